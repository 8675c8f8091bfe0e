// Records on the console: writing, sending again, dead letters, and the tail. Run by tests/e2e/console/records.rs, which checks the
// stored bytes and the audit log.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const { TIMEOUT_MS, DESKTOP, PHONE, chronik, see, picture, checkPage, run, logIn, inShell, forgetRefusals } = require('./browser_console')

// Markup that would run a script if it were not escaped, and words that a shell would run.
const HOSTILE = '<img src=x onerror="window.ran=1">\'$(exit 1)\' `exit 1` \\n!'
const CLIPBOARD = { ...DESKTOP, permissions: ['clipboard-read', 'clipboard-write'] }

const lines = records => records.map(record => `${JSON.stringify(record)}\n`).join('')
const field = (page, label) => page.getByRole('dialog').getByLabel(label, { exact: true })
const choice = (page, name) => page.getByRole('dialog').getByRole('combobox', { name })
const valueField = page => page.getByRole('textbox', { name: 'Value', exact: true })
const press = (scope, name) => scope.getByRole('button', { name, exact: true }).press('Enter')

// Opens a record by its link.
async function openRecord(page, topic, partition, offset) {
  await page.evaluate(hash => { location.hash = hash }, `#/topic/${topic}/${partition}-${offset}`)
  const record = page.locator(`.view[data-key="topic/${topic}"] li[data-key="${partition}:${offset}"] .record`)
  await record.waitFor()
  return record
}

// Runs the shown command, and then presses the main button.
async function doBoth(page, action) {
  const dialog = page.getByRole('dialog')
  const command = await dialog.locator('[data-key=command] .command code').textContent()
  assert.doesNotMatch(command, /[\0-\x08\r\x1b\u202e\ufeff]|U\+/)
  inShell(command)
  await press(dialog, action)
  await dialog.waitFor({ state: 'detached' })
}

// Checks the open dialog in both themes, and on a phone.
async function checkLooks(page, name) {
  for (const [screen, colorScheme, { viewport }] of [['dark', 'dark', DESKTOP], ['phone', 'light', PHONE], ['light', 'light', DESKTOP]]) {
    await page.emulateMedia({ colorScheme })
    await page.setViewportSize(viewport)
    await picture(page, `${name}-${screen}`)
    await checkPage(page, `${name}, ${screen}`)
  }
}

// Presses a button for copying, and returns the new content of the clipboard.
async function copied(record, what) {
  await record.evaluate(() => navigator.clipboard.writeText(''))
  await press(record, `Copy ${what}`)
  for (const end = Date.now() + TIMEOUT_MS; Date.now() < end;) {
    const found = await record.evaluate(() => navigator.clipboard.readText())
    if (found) return found
  }
  assert.fail(`${what} was not copied`)
}

function register(subject, format, schema) {
  chronik(['schema', 'register', subject, '-', '--format', format], schema)
}

run({
  // Partition 1 of `odd` has five whole records, and then three that the list cuts.
  async again(browser) {
    const page = await logIn(browser, 'admin', CLIPBOARD)
    const target = async partition => {
      await choice(page, 'To topic').fill('copies')
      await field(page, 'To partition').fill(partition)
    }
    for (let offset = 0; offset < 8; offset += 1) {
      const record = await openRecord(page, 'odd', 1, offset)
      const [buttons, value] = await Promise.all(['buttons', 'value'].map(part => record.locator(`[data-key=${part}]`).boundingBox()))
      assert.ok(buttons.y < value.y, 'the buttons are above the value')
      await press(record, 'Send again')
      await target('0')
      if (offset === 0) await checkLooks(page, 'send')
      await doBoth(page, 'Send the record')
      if (offset >= 5) {
        assert.ok(await record.getByRole('button', { name: 'Edit and send' }).isDisabled())
        assert.match(await record.locator('.unavailable .help').getAttribute('aria-description'), /is shown cut/)
        continue
      }
      await press(record, 'Edit and send')
      await target('1')
      if (offset === 0) await checkLooks(page, 'edit')
      await doBoth(page, 'Write the record')
    }

    const long = await openRecord(page, 'odd', 1, 5)
    assert.equal(await copied(long, 'the value'), 'ä'.repeat(100000))
    await checkLooks(page, 'cut')
    assert.equal(await copied(await openRecord(page, 'odd', 1, 6), 'the value as hex'), 'ff'.repeat(513))
    const first = await openRecord(page, 'odd', 1, 0)
    assert.equal(await copied(first, 'the key'), HOSTILE)
    assert.equal(await copied(first, 'as JSON'), chronik('consume odd -p 1 -o 0 -n 1 --json'))
    await press(first, 'Send again')
    await doBoth(page, 'Send the record')
    await page.locator('#notice p', { hasText: 'offset 9 in partition 1 of odd' }).waitFor()
  },

  async write(browser) {
    chronik('topic create plain payments events')
    register('payments-value', 'avro', '{"type":"record","name":"Payment","fields":[{"name":"order","type":"long"},{"name":"note","type":"string"}]}')
    register('kinds', 'protobuf', 'syntax = "proto3"; package shop; message First { int32 n = 1; string name = 2; } message Second { string name = 1; }')
    chronik('produce events --schema kinds --message Second --id-in-header', '{"name":"a"}\n')
    const page = await logIn(browser, 'admin', DESKTOP, '#/topic/plain')
    const addHeader = async (name, value, form = 'text') => {
      await press(page, 'Add a header')
      await page.keyboard.insertText(name)
      await page.keyboard.press('Tab')
      await page.keyboard.insertText(value)
      await choice(page, /^Write header/).last().selectOption(form)
    }
    await press(page, 'Write a record')
    await field(page, 'Key').fill('--help')
    await valueField(page).fill(HOSTILE)
    for (const [name, value] of [['-a', '1'], ['removed', '2'], [HOSTILE, HOSTILE], ['-a', '']]) await addHeader(name, value)
    await addHeader('none', '', 'null')
    await press(page, 'Remove header 2')
    await doBoth(page, 'Write the record')

    await press(page, 'Write a record')
    await field(page, 'Key').fill('9007199254740993')
    await choice(page, 'Write the key as').selectOption('long')
    await choice(page, 'Write the value as').selectOption('null')
    await addHeader('a=b', 'unused', 'null')
    await addHeader('bytes', '00 FF', 'hex')
    await checkLooks(page, 'null')
    await doBoth(page, 'Write the record')

    await page.evaluate(() => { location.hash = '#/topic/payments' })
    await see(page, 'There are no records')
    await press(page, 'Write a record')
    await choice(page, 'Write the value as').selectOption('schema')
    await page.getByRole('dialog').locator('pre', { hasText: /^order: long\nnote: string$/ }).waitFor()
    assert.equal(await page.getByRole('textbox', { name: 'Protobuf message' }).count(), 0)
    await valueField(page).fill('{"order": "x", "note": "first"}')
    await press(page, 'Write the record')
    await page.getByRole('alert').getByText('does not match version 1 of payments-value').waitFor()
    forgetRefusals(page, 400)
    await valueField(page).fill('{\n  "order": 9007199254740993,\n  "note": "first"\n}')
    await doBoth(page, 'Write the record')

    await press(await openRecord(page, 'payments', 0, 0), 'Edit and send')
    await valueField(page).fill((await valueField(page).inputValue()).replace('first', 'edited'))
    await checkLooks(page, 'schema')
    await doBoth(page, 'Write the record')

    await press(await openRecord(page, 'events', 0, 0), 'Edit and send')
    await page.getByRole('dialog').locator('pre', { hasText: 'message Second' }).waitFor()
    assert.match(await page.getByRole('textbox', { name: 'Protobuf message' }).inputValue(), /Second$/)
    await valueField(page).fill('{"name": "b"}')
    await doBoth(page, 'Write the record')
  },

  async edits(browser) {
    chronik('topic create prices accounts --partitions 6 --config retention.ms=-1')
    register('prices-key', 'json', '{}')
    register('prices-value', 'protobuf', 'syntax = "proto3"; message Price { string item = 1; }')
    // The key has a space, and the value has the unknown field 2.
    chronik('produce prices -p 0 --input json', lines([{ key: '\0\0\0\0\x01[1, 2]', value_hex: '0000000002000a01611001' }]))
    const stored = topic => chronik(`consume ${topic} --from-beginning -e --json`).trimEnd().split('\n').map(line => JSON.parse(line))
    const page = await logIn(browser, 'admin', { ...DESKTOP, timezoneId: 'Europe/Berlin' })
    for (const item of ['a', 'b']) {
      await press(await openRecord(page, 'prices', 0, 0), 'Edit and send')
      await valueField(page).fill((await valueField(page).inputValue()).replace('"a"', `"${item}"`))
      await page.getByRole('dialog').getByText('has fields that its schema lacks').waitFor({ state: item === 'a' ? 'detached' : 'visible' })
      await doBoth(page, 'Write the record')
    }
    const [first, ...copies] = stored('prices').map(({ key, key_hex: keyHex, value, value_hex: valueHex }) => [key ?? keyHex, value ?? valueHex])
    assert.deepEqual(copies.map(([key, value]) => [key, value === first[1]]), [true, true, false, false].map(isSame => [first[0], isSame]))

    // Berlin repeats the hour that began at 00:00 UTC on this day.
    const at = minutes => Date.UTC(2025, 9, 26, 1, minutes)
    chronik('produce accounts --input json', lines([-50, 20, 40].map((minutes, nth) => ({ key: `a-${nth}`, value: `at ${minutes}`, timestamp_ms: at(minutes) }))))
    await page.evaluate(() => { location.hash = '#/topic/accounts?until=2025-10-26T01:30:00.000Z' })
    await see(page, 'at 20')
    await press(page, 'Search')
    assert.match(await page.evaluate(() => decodeURIComponent(location.hash)), /until=2025-10-26T01:30:00/)

    const [one, ...others] = stored('accounts')
    const other = others.find(({ partition }) => partition !== one.partition)
    await press(await openRecord(page, 'accounts', one.partition, one.offset), 'Edit and send')
    await field(page, 'Key').fill(other.key)
    await doBoth(page, 'Write the record')
    assert.deepEqual(stored('accounts').filter(({ key }) => key === other.key).map(({ partition }) => partition), Array(3).fill(other.partition))
  },

  // `jobs` has one record.
  async letters(browser) {
    chronik('topic create old')
    chronik('topic create dlq.jobs --config errors.deadletterqueue.group.enable=true')
    chronik('group configure workers share.auto.offset.reset=earliest share.delivery.count.limit=2 errors.deadletterqueue.topic.name=dlq.jobs')
    // A worker that cannot print a record releases it.
    for (let delivery = 0; delivery < 2; delivery += 1) assert.throws(() => inShell('chronik consume jobs --share-group workers -n 1 > /dev/full'))
    chronik('consume dlq.jobs --from-beginning -n 1')
    const headers = Object.entries({ topic: 'old', partition: '0', offset: '17' }).map(([name, value]) => ({ key: `__dlq.errors.${name}`, value }))
    chronik('produce dlq.jobs --input json --keep-dead-letters', lines([{ key: 'job-3', value: HOSTILE, headers }, { value: null, headers }]))

    const page = await logIn(browser, 'admin')
    const dialog = page.getByRole('dialog')
    await press(await openRecord(page, 'dlq.jobs', 0, 0), 'Return the letter')
    for (const text of ['To topic jobs, partition 0', 'can forge', 'The original record 0:0', 'send invoice', 'Every group that reads jobs']) await dialog.getByText(text).waitFor()
    await checkLooks(page, 'original')
    await doBoth(page, 'Return the letter')
    await page.locator('#notice p', { hasText: 'The letter stays in dlq.jobs.' }).waitFor()
    await page.reload()
    await see(page, 'returned as jobs 0:2')
    assert.deepEqual(await page.locator('.records li:has(summary .mark)').evaluateAll(all => all.map(it => it.dataset.key)), ['0:0'])
    await checkLooks(page, 'returned')
    await press(page, 'Return the letter')
    await dialog.getByText('returned this letter before, as record 0:2').waitFor()
    await press(dialog, 'Cancel')

    await press(await openRecord(page, 'dlq.jobs', 0, 1), 'Return the letter')
    for (const text of ['To topic old', 'The copy in the letter', 'The original record has been deleted']) await dialog.getByText(text).waitFor()
    await checkLooks(page, 'copy')
    await doBoth(page, 'Return the letter')

    await press(await openRecord(page, 'dlq.jobs', 0, 2), 'Return the letter')
    await dialog.getByRole('alert').getByText('no copy of its value').waitFor()
    assert.ok(await dialog.getByRole('button', { name: 'Return the letter' }).isDisabled())
    forgetRefusals(page, 409)
    await picture(page, 'refused')
    await checkPage(page, 'refused')

    await page.evaluate(() => { location.hash = '#/group/workers' })
    const letters = page.locator('[data-key=letters]')
    assert.equal(await letters.getByRole('link', { name: 'dlq.jobs' }).getAttribute('href'), '#/topic/dlq.jobs')
    assert.equal(await letters.locator('.problem').count(), 0)
    chronik('group configure workers errors.deadletterqueue.topic.name=jobs-dlq')
    for (const text of ['jobs-dlq does not begin with dlq.', 'jobs-dlq does not exist']) await letters.getByText(text).waitFor()
    chronik('topic create jobs-dlq')
    await letters.getByText('jobs-dlq is not enabled').waitFor()
    await checkLooks(page, 'group')
  },

  async hidden(browser) {
    const values = ['a\u200b'.repeat(250000), JSON.stringify(Array(500).fill('\u202e'.repeat(300)))]
    const headers = Array(50).fill({ key: '\u200b'.repeat(50), value: '\u200b'.repeat(50) })
    chronik('produce hidden --input json', lines([...Array(48).fill({ key: '\u200b'.repeat(200), value: '\u200b'.repeat(200) }), ...values.map(value => ({ value, headers }))]))
    const page = await logIn(browser, 'admin', CLIPBOARD)
    for (const [place, value] of values.entries()) {
      const record = await openRecord(page, 'hidden', 0, 48 + place)
      await press(record, 'Show the whole value')
      await record.getByRole('button', { name: 'Show the whole value' }).waitFor({ state: 'detached' })
      const elements = await page.locator('.control').count()
      assert.ok(elements > 500 && elements < 3000, `${elements} elements for hidden characters`)
      const shown = await record.locator('[data-key=value] pre').textContent()
      assert.match(shown, /^After the first 500, hidden characters are shown as/)
      assert.doesNotMatch(shown, /[\u200b\u202e]/)
      assert.ok(await copied(record, 'the value') === value, 'a copy has the stored characters')
    }
    await picture(page, 'many')

    // As one paragraph, this text would stop the browser for minutes.
    const mixed = 'a\u05d0'.repeat(90000)
    chronik('produce hidden', `${mixed}\n`)
    const record = await openRecord(page, 'hidden', 0, 50)
    await press(record, 'Show the whole value')
    await record.locator('pre .block').nth(89).waitFor({ state: 'attached' })
    assert.ok(await record.locator('[data-key=value] pre').textContent() === mixed, 'the blocks have all characters')
  },

  // The user may read `orders`, and only describe `unread`.
  async tail(browser) {
    const write = (partition, value) => chronik(['produce', 'orders', '-p', partition, '--record-key', HOSTILE, '-H', HOSTILE], `${value}\n`)
    write('0', 'order 1')
    const page = await logIn(browser, 'ann', DESKTOP, '#/topic/unread')
    await see(page, 'You lack the right Read on this topic.')
    await page.evaluate(() => { location.hash = '#/topic/orders' })
    await see(page, 'order 1')
    assert.ok(await page.getByRole('button', { name: 'Write a record' }).isDisabled())
    write('1', 'order 2')
    await see(page, 'order 2')
    await page.getByLabel('Key, value or header contains').fill('order')
    await page.keyboard.press('Enter')
    await see(page, '2 records found')
    write('0', 'order 3')
    await see(page, '3 records found')
    await press(page, 'Download')
    const [file] = await Promise.all([page.waitForEvent('download'), press(page.getByRole('dialog'), 'Download')])
    const saved = fs.readFileSync(await file.path(), 'utf8').trimEnd().split('\n')
    assert.deepEqual(saved.sort(), chronik('consume orders --from-beginning -e --json').trimEnd().split('\n').sort())
    await checkPage(page, 'tail')
  },
})
