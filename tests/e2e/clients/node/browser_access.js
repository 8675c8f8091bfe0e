// Schemas, ACLs, users and quotas on the console. Run by tests/e2e/console/access.rs. The user ann exists, and has no rights.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { DESKTOP, PHONE, HOSTILE, PASSWORD, chronik, see, goTo, openTab, picture, checkPage, run, logIn, forgetRefusals, inShell } = require('./browser_console')

// It also tries to end a quoted word of a shell.
const NAME = `-${HOSTILE}'; echo $(id) \`id\` \\`

const listed = words => JSON.parse(chronik([...words.split(' '), '--json']))
const press = (within, name) => within.getByRole('button', { name, exact: true }).click()
const row = (page, text) => page.locator('main tbody tr', { hasText: text })
const box = page => page.locator('#dialog')
const inBox = (page, text) => box(page).getByText(text).first().waitFor()
const addUser = (name, ...options) => chronik(['user', 'create', name, '--new-password-file', '-', '--iterations', '4096', ...options], PASSWORD)

// Fills the fields of the dialog in this order. A text is typed or chosen, and a boolean sets a checkbox.
async function enter(page, values) {
  for (const [name, value] of Object.entries(values)) {
    const control = box(page).locator(`[name="${name}"]`)
    if (typeof value === 'boolean') await control.setChecked(value)
    else if (await control.evaluate(node => node.tagName === 'SELECT')) await control.selectOption(value)
    else await control.fill(value)
  }
}

// Carries out the change of the dialog with the keyboard, and returns the command that it has shown. `then` is the text of a
// dialog that follows.
async function submit(page, then) {
  await box(page).locator('button.main:enabled').waitFor()
  await checkPage(page, await box(page).locator('h2').textContent())
  const line = await box(page).locator('.command code').textContent()
  await box(page).locator('button.main').press('Enter')
  await (then ? inBox(page, then) : box(page).waitFor({ state: 'hidden' }))
  return line
}

// Checks that the shown command has the effect of the dialog. `undo` restores the state before it, as `list` shows it.
async function submitAndRepeat(page, list, undo) {
  const before = listed(list)
  const line = await submit(page)
  const after = listed(list)
  undo()
  assert.deepEqual(listed(list), before)
  inShell(line)
  assert.deepEqual(listed(list), after, line)
  return after
}

const order = (...fields) => JSON.stringify({
  type: 'record', name: 'Order', namespace: 'shop', fields: [{ name: 'id', type: 'long' }, { name: 'customer', type: 'string' }, ...fields],
})
const COUPON = { name: 'coupon', type: ['null', 'string'], default: null }
const CHANNEL = { name: 'channel', type: 'string', default: 'web' }

function addExamples() {
  for (const user of ['billing', 'checkout', 'fraud-detection', 'warehouse']) addUser(user)
  for (const words of [
    'acl add --principal checkout --producer --topic orders --transactional-id checkout',
    'acl add --principal billing --consumer --topic orders --group billing',
    'acl add --principal fraud-detection --consumer --topic payments. --group fraud- --prefixed --host 10.2.0.0/16',
    'acl add --principal ann --topic * -o read -o describe-configs',
    'acl add --principal ann --topic customers -o read --deny',
    'acl add --principal ann --cluster -o describe',
    'quota set user --produce 10MiB --fetch 20MiB',
    'quota set user=checkout --produce 50MiB --request 200',
    'quota set user=warehouse client-id=nightly-export --fetch 5MiB',
    'quota set ip --connections 100',
  ]) chronik(words)
  for (const fields of [[], [COUPON], [COUPON, CHANNEL]]) chronik('schema register orders-value -', order(...fields))
}

// Checks each view and dialog.
async function lookAtAll(browser, options) {
  addExamples()
  const page = await logIn(browser, 'admin', options, '#/access')
  const look = async name => {
    await checkPage(page, name)
    await picture(page, name)
  }
  // Opens a dialog with the keyboard, and looks at it when it shows a text.
  const dialog = async (name, within, opener, values, text) => {
    await within.getByRole('button', { name: opener, exact: true }).first().press('Enter')
    await enter(page, values)
    await inBox(page, text)
    await box(page).getByText('Checking …').waitFor({ state: 'detached' })
    await look(name)
    await page.keyboard.press('Escape')
    // With a typed text, Escape leads to the button Cancel.
    if (await box(page).isVisible()) await page.keyboard.press('Enter')
  }
  await see(page, 'fraud-detection')
  await look('acls')
  const words = await page.locator('#views a').evaluateAll(links => links.map(link => {
    const range = document.createRange()
    range.selectNode(link.lastChild)
    return range.getBoundingClientRect().toJSON()
  }))
  assert.ok(words.slice(1).every((word, place) => word.top > words[place].top || word.left - words[place].right >= 12), 'the words of the navigation are apart')
  await dialog('add-usual', page, 'Add rules', { user: 'warehouse', topic: 'orders', group: 'warehouse' }, '3 rules')
  await dialog('add-single', page, 'Add rules', { user: '*', purpose: 'deny', name: 'customers', 'may delete': true }, 'apply to all users')
  await dialog('remove', row(page, 'create'), 'Remove', {}, 'Operations')
  await openTab(page, 'Users')
  await see(page, 'super user')
  await look('users')
  await dialog('new-user', page, 'New user', { user: 'shipping', password: PASSWORD, repeated: PASSWORD }, 'Super user')
  await dialog('password', row(page, 'billing'), 'Set password', {}, 'New password')
  await dialog('sessions', page, 'End sessions', { user: 'sso:maria' }, 'logged out')
  await dialog('delete-user', row(page, 'billing'), 'Delete', { typed_name: 'billing' }, 'keeps 3 rules')
  await openTab(page, 'Quotas')
  await see(page, 'nightly-export')
  await look('quotas')
  await dialog('new-quota', page, 'New quota', { user: 'billing', consumer_byte_rate: '25' }, 'Produce')
  await dialog('edit-quota', row(page, 'checkout'), 'Edit', {}, 'Produce')
  await dialog('remove-quota', row(page, 'checkout'), 'Remove', {}, 'Afterwards')
  await goTo(page, 'Schemas')
  await dialog('register', page, 'Register a schema', { subject: 'payments-value', format: 'PROTOBUF', text: 'syntax = "proto3";\n\nmessage Payment {\n  int64 order = 1;\n  int64 cents = 2;\n}' }, 'first version')
  await page.getByRole('link', { name: 'orders-value' }).click()
  await page.getByLabel('Compare with').selectOption('1')
  await see(page, 'from version 1 to 3')
  await look('compare')
  await dialog('incompatible', page, 'New version', { text: JSON.stringify(JSON.parse(order({ name: 'total', type: 'long' })), null, 2) }, 'not compatible')
}

run({
  async acls(browser) {
    chronik('topic create orders')
    const page = await logIn(browser, 'admin')
    await goTo(page, 'Access')
    await see(page, 'There are no rules yet')
    assert.throws(() => inShell('echo a | chronik produce orders', 'ann'))
    await press(page, 'Add rules')
    await enter(page, { user: 'anne', purpose: 'both', topic: 'orders', group: 'billing' })
    await inBox(page, 'There is no user anne')
    await enter(page, { user: 'ann' })
    await inBox(page, '5 rules')
    await submitAndRepeat(page, 'acl list', () => chronik('acl remove --all'))
    assert.equal(inShell('echo a | chronik produce orders >&2 && chronik consume orders --group billing --from-beginning -e', 'ann'), 'a\n')

    await press(page, 'Add rules')
    await enter(page, { user: NAME, purpose: 'deny', resource: 'group', name: NAME, 'may read': true, 'may delete': true, prefixed: true, host: 'a.test' })
    await inBox(page, 'do not look up names')
    forgetRefusals(page, 400)
    await enter(page, { host: '10.0.0.0/8' })
    const denied = (await submitAndRepeat(page, 'acl list', () => chronik('acl remove --deny'))).filter(it => it.permission === 'deny')
    const common = { resource: 'group', name: NAME, pattern: 'prefixed', principal: `User:${NAME}`, permission: 'deny', host: '10.0.0.0/8' }
    assert.deepEqual(denied, ['delete', 'read'].map(operation => ({ ...common, operation })))
    await press(row(page, NAME), 'Remove')
    await submitAndRepeat(page, 'acl list', () =>
      chronik(['acl', 'add', `--principal=${NAME}`, `--group=${NAME}`, ...'--prefixed --deny -o read -o delete --host 10.0.0.0/8'.split(' ')]))

    // A rule that denies the same operation stays.
    chronik('acl add --principal ann --topic orders -o write --deny')
    await press(page, 'Reload')
    await row(page, 'Denied').waitFor()
    await page.getByRole('searchbox').fill('ORD')
    assert.equal(await row(page, 'ann').count(), 2)
    await press(row(page, 'create'), 'Remove')
    await enter(page, { 'remove read': false, 'remove describe': false })
    const left = await submitAndRepeat(page, 'acl list', () => chronik('acl add --principal ann --topic orders -o write -o create'))
    assert.deepEqual(left.map(it => `${it.permission} ${it.operation} ${it.name}`), ['allow read billing', 'allow describe orders', 'allow read orders', 'deny write orders'])

    // Only rules of the type User apply to clients.
    for (const principal of ['Group:ops', 'User:Group:ops']) chronik(`acl add --principal ${principal} --topic orders -o read`)
    await press(page, 'Reload')
    await row(page, 'not a user').waitFor()
    assert.deepEqual([await row(page, 'Group:ops').count(), await row(page, 'not a user').count()], [2, 1])

    const ann = await logIn(browser, 'ann', DESKTOP, '#/access')
    await see(ann, 'You lack the right Describe on the cluster')
    const entry = ann.locator('#views').getByRole('link', { name: 'Access' })
    assert.equal(await entry.count(), 0)
    chronik('acl add --principal ann --cluster -o describe')
    await entry.waitFor()
    await ann.locator('button:disabled[title="You lack the right Alter on the cluster."]').waitFor()
    await openTab(ann, 'Quotas')
    await see(ann, 'You lack the right DescribeConfigs on the cluster')
    chronik('acl add --principal ann --cluster -o alter')
    await openTab(ann, 'ACLs')
    await press(row(ann, 'Cluster'), 'Remove')
    await inBox(ann, 'You lock yourself out')
    await picture(ann, 'lockout')

    // Each reading of a list is in the audit log.
    const asked = []
    page.on('request', request => asked.push(new URL(request.url()).pathname))
    for (let update = 0; update < 2; update += 1) await page.waitForResponse(/page\/state/)
    assert.deepEqual(asked.filter(it => it !== '/page/state'), [])
  },

  async users(browser) {
    const page = await logIn(browser, 'admin', DESKTOP, '#/access/users')
    const addresses = []
    page.on('request', request => addresses.push(request.url()))
    const logsIn = password => {
      try {
        return !!inShell(`echo ${password} | chronik topic list --json --password-file /dev/stdin`, NAME)
      } catch {
        return false
      }
    }
    await press(page, 'New user')
    await enter(page, { user: NAME, password: 'first-secret', repeated: 'other-secret' })
    await press(box(page), 'Create the user')
    await inBox(page, 'The two passwords differ')
    await enter(page, { repeated: 'first-secret' })
    assert.ok(!(await page.content()).includes('-secret'))
    const creation = await submit(page, 'It needs rules')
    await checkPage(page, 'created')
    await picture(page, 'created')
    await page.keyboard.press('Enter')
    assert.equal(await box(page).locator('[name=user]').inputValue(), NAME)
    await page.keyboard.type('orders')
    await inBox(page, 'These rules name no group')
    await picture(page, 'no-group')
    await enter(page, { group: 'billing' })
    await inBox(page, '3 rules')
    assert.equal(await box(page).getByText('name no group').count(), 0)
    await press(box(page), 'Cancel')
    assert.ok(logsIn('first-secret'))

    await press(row(page, NAME), 'Set password')
    await enter(page, { password: 'second-secret', repeated: 'second-secret' })
    assert.equal(await submit(page), creation)
    assert.deepEqual(['first-secret', 'second-secret'].map(logsIn), [false, true])
    assert.ok(!`${addresses} ${creation}`.includes('-secret'))

    await press(row(page, NAME), 'Delete')
    await inBox(page, 'to confirm')
    assert.ok(await box(page).locator('button.main').isDisabled())
    await enter(page, { typed_name: NAME })
    const users = await submitAndRepeat(page, 'user list', () => inShell(`echo third | ${creation}`))
    assert.deepEqual(users.map(it => it.user), ['admin', 'ann'])

    const ann = await logIn(browser, 'ann')
    await press(row(page, 'ann'), 'End sessions')
    const line = await submit(page)
    await ann.locator('#login').waitFor()
    await logIn(browser, 'ann')
    assert.match(inShell(line), /ended 1 session of user ann/)
    await press(row(page, 'admin'), 'Delete')
    await inBox(page, 'admin is the last super user')
  },

  async quotas(browser) {
    const page = await logIn(browser, 'admin', DESKTOP, '#/access/quotas')
    await see(page, 'There are no quotas')
    const who = [`user=${NAME}`, 'client-id']
    const set = () => chronik(['quota', 'set', ...who, '--produce', '1537KiB', '--request', '12.5'])
    const entity = { user: NAME, 'client-id': null }
    await press(page, 'New quota')
    await enter(page, { types: 'user client-id', user: NAME, producer_byte_rate: '1537', 'producer_byte_rate unit': 'KiB', request_percentage: '12.5' })
    assert.deepEqual(await submitAndRepeat(page, 'quota list', () => chronik(['quota', 'remove', ...who])),
      [{ entity, producer_byte_rate: 1537 * 1024, request_percentage: 12.5 }])

    // The quota that is not touched stays exact.
    await press(row(page, NAME), 'Edit')
    await enter(page, { request_percentage: '', consumer_byte_rate: '2' })
    const reset = () => {
      chronik(['quota', 'remove', ...who])
      set()
    }
    assert.deepEqual(await submitAndRepeat(page, 'quota list', reset), [{ entity, producer_byte_rate: 1537 * 1024, consumer_byte_rate: 2 << 20 }])
    reset()
    await press(row(page, NAME), 'Remove')
    assert.deepEqual(await submitAndRepeat(page, 'quota list', set), [])

    // A fraction of a byte is rounded.
    await press(page, 'New quota')
    await enter(page, { user: 'bob', producer_byte_rate: '1.5', consumer_byte_rate: '0.1' })
    assert.deepEqual(await submitAndRepeat(page, 'quota list', () => chronik('quota remove user=bob')),
      [{ entity: { user: 'bob' }, producer_byte_rate: 3 << 19, consumer_byte_rate: 104858 }])
    chronik('quota remove user=bob')

    await press(page, 'New quota')
    await enter(page, { types: 'ip', ip: 'a.test', connection_creation_rate: '50' })
    await press(box(page), 'Set the quotas')
    await inBox(page, 'is not an IP address')
    forgetRefusals(page, 409)
    await enter(page, { ip: '10.0.0.7' })
    assert.deepEqual(await submitAndRepeat(page, 'quota list', () => chronik('quota remove ip=10.0.0.7')), [{ entity: { ip: '10.0.0.7' }, connection_creation_rate: 50 }])
  },

  async schemas(browser) {
    const page = await logIn(browser, 'admin', DESKTOP, '#/schemas')
    const money = JSON.stringify({ type: 'record', name: 'Money', doc: HOSTILE, fields: [{ name: 'cents', type: 'long' }] })
    await see(page, 'There are no schemas yet, or none that you may see')
    await press(page, 'Register a schema')
    const subject = `${NAME.replaceAll('=', ' ')}@2`
    await enter(page, { subject, text: '{"type": "record"' })
    await inBox(page, 'It is no valid schema')
    await enter(page, { text: money })
    await inBox(page, 'becomes the first version')
    await submit(page)
    await see(page, 'Version 1')
    assert.equal(JSON.parse(chronik(['schema', 'list', '--json']))[0].subject, subject)

    const total = { name: 'total', type: 'Money' }
    await goTo(page, 'Schemas')
    await press(page, 'Register a schema')
    await box(page).getByText('References').click()
    await enter(page, { subject: 'orders-value', text: order(total), 'reference 0 name': 'Money', 'reference 0 subject': subject })
    const line = await submit(page)
    const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'chronik-schema-'))
    try {
      fs.writeFileSync(path.join(folder, 'schema.avsc'), order(total))
      assert.match(inShell(`cd '${folder}' && ${line}`), /version 1 of subject orders-value exists already/)
    } finally {
      fs.rmSync(folder, { recursive: true })
    }

    await press(page, 'New version')
    await inBox(page, 'Version 1 has this schema already')
    await enter(page, { text: order(total, { name: 'coupon', type: 'string' }) })
    await box(page).getByRole('alert').getByText(/coupon/).first().waitFor()
    assert.ok(await box(page).locator('button.main').isDisabled())
    await enter(page, { text: order(total, COUPON) })
    await submit(page)
    await see(page, 'Changes from version 1 to 2')
    await press(page, 'New version')
    await enter(page, { text: order(total, COUPON, CHANNEL) })
    await submit(page)
    await see(page, 'Changes from version 2 to 3')
    assert.deepEqual(JSON.parse(chronik('schema get orders-value')).fields.map(it => it.name), ['id', 'customer', 'total', 'coupon', 'channel'])

    const changed = async tag => (await page.locator(`.changes ${tag}`).allTextContents()).join('').match(/coupon|channel/g)
    assert.deepEqual(await changed('ins'), ['channel'])
    await page.getByLabel('Compare with').selectOption('1')
    await see(page, 'Changes from version 1 to 3')
    assert.deepEqual(await changed('ins'), ['coupon', 'channel'])
    await page.getByLabel('Version', { exact: true }).selectOption('1')
    await see(page, 'This is the first version')
    await page.getByLabel('Compare with').selectOption('3')
    await see(page, 'Changes from version 3 to 1')
    assert.deepEqual(await changed('del'), ['coupon', 'channel'])
    await checkPage(page, 'compared')

    chronik('acl add --principal ann --topic orders -o read')
    const ann = await logIn(browser, 'ann', DESKTOP, '#/subject/orders-value')
    await ann.locator('button:disabled[title^="You lack the right Write"]').waitFor()
  },

  light: browser => lookAtAll(browser, DESKTOP),
  dark: browser => lookAtAll(browser, { ...DESKTOP, colorScheme: 'dark' }),
  phone: browser => lookAtAll(browser, PHONE),
})
