// The dialogs that change topics and groups. Run by tests/e2e/console/changes.rs.

const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const path = require('node:path')
const { Kafka, ConfigResourceTypes, logLevel } = require('kafkajs')
const { url, bootstrap, DESKTOP, PHONE, HOSTILE, PASSWORD, chronik, logIn, forgetRefusals, see, goTo, openTab, picture, checkPage, run } = require('./browser_console')

const SCREENS = {
  light: DESKTOP,
  dark: { ...DESKTOP, colorScheme: 'dark' },
  phone: PHONE,
}

// Runs a line in bash. The login must come from its options, so only the files are given.
function inBash(line) {
  const { CHRONIK_BIN, CHRONIK_PASSWORD_FILE, PATH } = process.env
  const env = { CHRONIK_BIN, CHRONIK_PASSWORD_FILE, PATH, CHRONIK_CA: line.includes(' --tls') ? path.join(path.dirname(CHRONIK_PASSWORD_FILE), 'ca.pem') : undefined }
  return execFileSync('bash', ['-ec', `chronik() { "$CHRONIK_BIN" "$@"; }\n${line}`], { env, stdio: 'pipe', encoding: 'utf8' })
}

async function withAdmin(steps) {
  const sasl = { mechanism: 'plain', username: 'admin', password: PASSWORD }
  const admin = new Kafka({ brokers: bootstrap.split(','), sasl, logLevel: logLevel.NOTHING }).admin()
  await admin.connect()
  try {
    await steps(admin)
  } finally {
    await admin.disconnect()
  }
}

function toolsOf(page, screen) {
  const dialog = page.locator('#dialog')
  return {
    dialog,
    press: name => page.getByRole('button', { name, exact: true }).click(),
    shown: () => dialog.locator('.command code').textContent(),
    notice: text => page.locator('#notice p', { hasText: text }).waitFor(),
    async check(name) {
      await dialog.getByText('Checking …').waitFor({ state: 'detached' })
      for (const status of [400, 404, 409]) forgetRefusals(page, status)
      await checkPage(page, `${screen}: ${name}`)
      await picture(page, `${screen}-${name}`)
    },
  }
}

run({
  topics: browser => withAdmin(async admin => {
    const partitionsOf = async topic => (await admin.fetchTopicMetadata({ topics: [topic] })).topics[0].partitions.length
    async function ownConfigs(name) {
      const { resources: [{ configEntries }] } = await admin.describeConfigs({ resources: [{ type: ConfigResourceTypes.TOPIC, name }] })
      return Object.fromEntries(configEntries.filter(it => it.configSource === 1 && it.configName !== 'chronik.storage').map(it => [it.configName, it.configValue]))
    }
    for (const [screen, options] of Object.entries(SCREENS)) {
      const page = await logIn(browser, 'admin', options, '#/topics')
      const { dialog, press, shown, notice, check } = toolsOf(page, screen)
      // The shown commands are run for the twin, which must end up like the topic.
      const [topic, twin] = [`orders-${screen}`, `twin-${screen}`]
      const runForTwin = async () => inBash((await shown()).replace(topic, twin))
      const bothHave = async (read, expected) => assert.deepEqual([await read(topic), await read(twin)], [expected, expected])

      await press('New topic')
      await page.keyboard.type(topic)
      await dialog.getByRole('spinbutton', { name: 'Partitions' }).fill('3')
      await dialog.getByLabel('Replicas').fill('1')
      await dialog.getByLabel('Keep records for').fill('30 days')
      await dialog.getByLabel('Further configuration').fill(`segment.ms=${HOSTILE}`)
      await press('Create the topic')
      await dialog.getByRole('alert').getByText(HOSTILE).waitFor()
      await check('create-refused')
      const [title, alert, command] = await Promise.all(['h2', '[role=alert]', '.command'].map(async part => (await dialog.locator(part).boundingBox()).y))
      assert.ok(title > 0 && title < alert && alert < command, `the title is at ${title}, the error at ${alert}, the command at ${command}`)
      assert.match(await shown(), / retention.ms=30d /)
      await dialog.getByLabel('Further configuration').fill('max.message.bytes=4MiB\n')
      await runForTwin()
      await dialog.getByLabel('Name', { exact: true }).press('Enter')
      await notice(`Topic ${topic} was created.`)
      await bothHave(partitionsOf, 3)
      await bothHave(ownConfigs, { 'retention.ms': '2592000000', 'max.message.bytes': '4194304' })
      chronik(['produce', topic], 'a\nb\nc\n')

      await openTab(page, 'Partitions')
      await press('Add partitions')
      await dialog.getByLabel('Partitions afterwards').fill('5')
      await check('partitions')
      await runForTwin()
      await press('Add the partitions')
      await notice('has 5 partitions')
      await bothHave(partitionsOf, 5)

      await openTab(page, 'Configuration')
      await press('Edit max.message.bytes')
      assert.equal(await dialog.getByLabel('Value', { exact: true }).inputValue(), '4MiB')
      await dialog.getByLabel('Use the default').check()
      await dialog.getByText('Afterwards').waitFor()
      assert.equal(await dialog.getByLabel('to confirm').count(), 0)
      await check('default')
      await runForTwin()
      await press('Change the setting')
      await notice('Changed max.message.bytes')
      await bothHave(ownConfigs, { 'retention.ms': '2592000000' })

      // A shorter retention needs the typed name. Only the keyboard is used.
      await page.getByRole('button', { name: 'Edit retention.ms', exact: true }).press('Enter')
      await page.keyboard.press('Control+A')
      await page.keyboard.type('12 hours')
      await dialog.getByText('This deletes the records that are older than 12h.').waitFor()
      await page.keyboard.press('Enter')
      await check('retention')
      await bothHave(ownConfigs, { 'retention.ms': '2592000000' })
      await runForTwin()
      await page.keyboard.press('Tab')
      await page.keyboard.press('Tab')
      await page.keyboard.type(`${topic}\n`)
      await notice('Changed retention.ms')
      await bothHave(ownConfigs, { 'retention.ms': '43200000' })
      await see(page, '43200000')
      await check('configuration')

      await press('Delete')
      await dialog.getByText('5 partitions and 3 offsets').waitFor()
      await dialog.getByText('restore it from the list of topics for 24 hours, or').waitFor()
      await dialog.getByLabel('to confirm').fill(topic)
      await check('delete')
      await runForTwin()
      await press('Delete the topic')
      await notice(`Topic ${topic} was deleted.`)
      await bothHave(async name => (await admin.listTopics()).includes(name), false)

      await page.getByRole('button', { name: `Restore ${twin}` }).waitFor()
      await check('deleted')
      await press(`Restore ${twin}`)
      await check('restore')
      inBash(await shown())
      await press('Cancel')
      // Another topic has taken the name.
      chronik(['topic', 'create', topic])
      await press(`Restore ${topic}`)
      await dialog.getByLabel('to confirm').fill(topic)
      assert.match(await shown(), / --replace /)
      await check('replace')
      await press('Restore the topic')
      await notice(`Restored topic ${topic}`)
      await bothHave(partitionsOf, 5)
      assert.equal((await admin.fetchTopicOffsets(topic)).reduce((sum, at) => sum + Number(at.high), 0), 3)
      await page.context().close()
    }
  }),

  offsets: browser => withAdmin(async admin => {
    for (const topic of ['orders', 'payments']) {
      chronik(['topic', 'create', topic, '--partitions', '2'])
      for (const partition of '01') chronik(['produce', topic, '--partition', partition], 'x\n'.repeat(10))
    }
    const groups = { light: 'billing', dark: `-${HOSTILE}'$(echo ran)`, phone: 'a\u202eb\n`echo ran` \\ !' }
    for (const [screen, options] of Object.entries(SCREENS)) {
      const group = groups[screen]
      const setAll = offset => execFileSync(process.env.CHRONIK_BIN,
        ['group', 'reset-offsets', '--topic', 'orders', '--topic', 'payments', '--to-offset', offset, '--', group], { stdio: 'pipe' })
      async function committed() {
        const all = await admin.fetchOffsets({ groupId: group, topics: ['orders', 'payments'] })
        return all.sort((a, b) => a.topic.localeCompare(b.topic)).flatMap(it => it.partitions.map(at => Number(at.offset)))
      }
      setAll('4')
      const page = await logIn(browser, 'admin', options, `#/group/${encodeURIComponent(group)}`)
      const { dialog, press, shown, check } = toolsOf(page, screen)
      const cases = [['start', '', 0], ['end', '', 10], ['time', 'one hour ago', 0], ['offset', '99', 10], ['back', '3', 1], ['forward', '2', 6]]
      for (const [to, value, offset] of screen === 'light' ? cases : cases.slice(3, 4)) {
        await press('Reset offsets')
        await dialog.getByLabel('Continue at').selectOption(to)
        if (value) await dialog.getByRole('textbox').fill(value)
        await dialog.getByLabel('payments').uncheck()
        await dialog.locator('.preview', { hasText: offset < 4 ? `reads ${2 * (4 - offset)} offsets again` : `skips ${2 * (offset - 4)} offsets` }).waitFor()
        assert.deepEqual(await dialog.locator('tbody .mark').allTextContents(), offset > 4 ? Array(2).fill(`skips ${offset - 4}`) : [])
        if (to === 'offset') {
          await dialog.getByText('Offset 99 is after the end of 2 partitions').waitFor()
          await check('reset')
        }
        inBash(await shown())
        assert.deepEqual(await committed(), [offset, offset, 4, 4], `the command for ${to}`)
        setAll('4')
        await press(offset > 4 ? 'Reset and skip records' : 'Reset the offsets')
        await dialog.waitFor({ state: 'hidden' })
        assert.deepEqual(await committed(), [offset, offset, 4, 4], to)
        setAll('4')
      }

      // The group changes after the preview. The dialog then shows a new one.
      await press('Reset offsets')
      await dialog.getByText('reads 16 offsets again').waitFor()
      setAll('5')
      await press('Reset the offsets')
      await dialog.getByRole('alert').getByText('has changed since the preview').waitFor()
      await dialog.getByText('reads 20 offsets again').waitFor()
      assert.deepEqual(await committed(), [5, 5, 5, 5])
      await check('changed')

      // Without an answer of the broker, the result is not known, and the request is not sent again.
      const gateway = (status, json) => route => route.fulfill({ status, json })
      const answers = [route => route.abort(), gateway(502, { message: 'no' }), gateway(504, { error: 'late' }), gateway(500, { error: {} }), gateway(200, {})]
      const submissions = []
      await page.route('**/page/change', route => {
        const { preview, submission } = route.request().postDataJSON()
        return preview ? route.continue() : answers[submissions.push(submission.join()) - 1](route)
      })
      for (const _ of answers) {
        await Promise.all([page.waitForResponse(answer => answer.request().postData()?.includes('preview')), press('Reset the offsets')])
        await dialog.getByRole('alert').getByText('the result is not known').waitFor()
      }
      assert.deepEqual([submissions.length, new Set(submissions).size], [answers.length, answers.length])
      await page.context().close()
    }
  }),

  async recreated(browser) {
    chronik('topic create orders')
    const page = await logIn(browser, 'admin', DESKTOP, '#/topic/orders')
    const { dialog, press } = toolsOf(page, 'light')
    await press('Delete')
    await dialog.getByText('1 partition and').waitFor()
    await dialog.getByLabel('to confirm').fill('orders')
    chronik('topic delete orders')
    chronik('topic create orders --partitions 2')
    await page.keyboard.press('Enter')
    await dialog.getByRole('alert').getByText('created again').waitFor()
    await dialog.getByText('2 partitions and').waitFor()
    assert.equal(await dialog.getByLabel('to confirm').inputValue(), '')
    assert.ok(await dialog.getByRole('button', { name: 'Delete the topic' }).isDisabled())
  },

  async quotas(browser) {
    chronik('quota set client-id=shop --produce 1MiB --fetch 1MiB')
    const page = await logIn(browser, 'admin', DESKTOP, '#/access/quotas')
    const { dialog, press } = toolsOf(page, 'light')
    await press('Edit')
    chronik('quota set client-id=shop --produce 5MiB')
    await dialog.getByRole('spinbutton', { name: 'Fetch' }).fill('2')
    await press('Set the quotas')
    await page.getByRole('row', { name: /Produce 5 MiB\/s.*Fetch 2 MiB\/s/ }).waitFor()
  },

  async rights(browser) {
    chronik(['user', 'create', 'ann', '--new-password-file', process.env.CHRONIK_PASSWORD_FILE])
    chronik('topic create orders')
    chronik('group reset-offsets billing --topic orders --to-start')
    chronik('acl add --principal ann --operation describe --operation describe-configs --topic orders')
    chronik('acl add --principal ann --operation describe --group billing')
    const page = await logIn(browser, 'ann')
    for (const [hash, name, right] of [
      ['#/topics', 'New topic', 'Create on the cluster'],
      ['#/topic/orders/partitions', 'Add partitions', 'Alter on this topic'],
      ['#/group/billing', 'Reset offsets', 'Read on this group'],
      ['#/topic/orders/configuration', 'Delete', 'Delete on this topic'],
      ['#/topic/orders/configuration', 'Change a setting', 'AlterConfigs on this topic'],
    ]) {
      await page.goto(url + hash)
      await page.locator('.unavailable', { has: page.getByRole('button', { name, exact: true, disabled: true }) }).locator('.help').focus()
      await page.locator('#explanation', { hasText: `You lack the right ${right}` }).waitFor()
    }
    await checkPage(page, 'disabled buttons')
    await picture(page, 'disabled')

    chronik('acl add --principal ann --operation create --topic payments')
    const { dialog, press } = toolsOf(page, 'light')
    await page.goto(`${url}#/topics`)
    await page.locator('.heading > .row > button', { hasText: 'New topic' }).click()
    await page.keyboard.type('other')
    await press('Create the topic')
    await dialog.getByRole('alert').getByText(/needs the right Create on topic other[^]*chronik acl add/).waitFor()
  },

  async commands(browser) {
    const page = await logIn(browser, 'admin')
    // The script is a module, so the test adds a line that exports the functions.
    const document = await page.evaluate(async () => (await fetch('/')).text())
    await page.route(url, route => route.fulfill({ contentType: 'text/html', body: document.replace(/<\/script>\s*<\/body>/, '\nObject.assign(window, { commandLine, shortSpan, perSecond })\n$&') }))
    await page.reload()
    await goTo(page, 'Topics')
    await page.getByRole('button', { name: 'New topic' }).click()
    await page.keyboard.type('over-tls')
    const line = await page.locator('#dialog .command code').textContent()
    assert.equal(line, `chronik topic create over-tls --partitions 1 --bootstrap ${bootstrap} --tls --user admin`)
    assert.match(inBash(line), /topic over-tls created/)

    const spans = { '1 Day and 1.5 hours': '1d1.5h', '500 milliseconds': '500ms', '6 minutes': '6m', '6 months': '6 months', '6M': '6M', '-1 days': '-1 days', '1,5 days': '1,5 days' }
    assert.deepEqual(await page.evaluate(all => all.map(window.shortSpan), Object.keys(spans)), Object.values(spans))
    assert.deepEqual(await page.evaluate(() => [0, 0.01, 0.0901, 12.34, 1234.5].map(window.perSecond)), ['0/s', '<\u00a00.1/s', '0.1/s', '12.3/s', '1,235/s'])

    const ascii = Array.from({ length: 127 }, (_, code) => String.fromCharCode(code + 1))
    const words = [
      ...ascii, ...ascii.map(character => `a${character}b`), ...ascii.map(character => `\u202e${character}1`), ascii.join(''),
      '$(echo ran)', '`echo ran`', "'; echo ran; '", '"; echo ran; "', "\\'", "\\'$(echo ran)\u001b", '${PATH}', '$&', '{a,b}', '~root', 'a=~', '!!',
      '--help', '-', 'line\nend\n', ' ä 漢 👩‍💻 ', '\u0085\u00a0\u2028\ufeff', HOSTILE,
    ]
    const lines = await page.evaluate(all => all.map(word => window.commandLine('x', word, { option: word })), words)
    for (const shown of lines) assert.doesNotMatch(shown, /[\0-\x09\x0b-\x1f\x7f-\x9f\u202e\u2028\ufeff]/)
    // History expansion is on, as in a terminal.
    const script = `set -o history -H\nchronik() { printf '%s\\0' "$@" NEXT; }\n${lines.join('\n')}\n`
    const received = execFileSync('bash', [], { input: script, encoding: 'utf8' }).split('NEXT\0').slice(0, -1).map(all => all.split('\0').slice(0, -1))
    const login = ['--bootstrap', bootstrap, '--tls', '--user', 'admin']
    assert.deepEqual(received, words.map(word => (word[0] === '-' ? ['x', `--option=${word}`, ...login, '--', word] : ['x', word, '--option', word, ...login])))
    assert.match(await page.evaluate(() => window.commandLine('group reset-offsets', 'billing\0other')), /^# /)
  },
})
