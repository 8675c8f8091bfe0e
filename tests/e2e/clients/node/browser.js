// Tests of the web page in Chromium. Run by tests/e2e/browser.rs: `node browser.js SCENARIO URL BROKERS`. With
// CHRONIK_PAGE_PICTURES=DIRECTORY, each scenario saves screenshots there. Further scenarios are in browser_daily.js
// and browser_exact.js.

const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const { once } = require('node:events')
const net = require('node:net')
const { scenario, url, bootstrap, TIMEOUT_MS, DESKTOP, PHONE, HOSTILE, chronik, open, see, goTo, openTab, picture, checkPage, run } = require('./browser_checks')

// Opens a connection to the broker, and sends ApiVersions with this client id.
async function connect(clientId) {
  const [host, port] = bootstrap.split(':')
  const id = Buffer.from(clientId)
  const socket = net.connect(Number(port), host).unref()
  socket.write(Buffer.from([0, 0, 0, 10 + id.length, 0, 18, 0, 0, 0, 0, 0, 1, 0, id.length, ...id]))
  await once(socket, 'data')
  return socket
}

// Shows the fields that a search has besides its text.
async function showFilters(page) {
  const filters = page.getByRole('button', { name: 'Filters' })
  if (await filters.getAttribute('aria-expanded') === 'false') await filters.click()
}

const SCENARIOS = {
  ...require('./browser_daily'),
  ...require('./browser_exact'),

  // The topic `orders` has records with markup. A group with markup in its name has a lag.
  async records(browser) {
    for (const [name, options] of Object.entries({ desktop: DESKTOP, dark: { ...DESKTOP, colorScheme: 'dark' }, phone: PHONE })) {
      const page = await open(browser, options)
      await page.goto(url)
      await see(page, 'No problems')
      await see(page, HOSTILE)
      await checkPage(page, `${name}: overview`)
      await picture(page, `${name}-overview`)
      await goTo(page, 'Topics')
      await page.getByRole('link', { name: 'orders' }).click()
      await see(page, HOSTILE)
      await page.locator('.records summary', { hasText: 'onerror' }).first().click()
      await page.getByText('Headers', { exact: true }).waitFor()
      assert.equal(await page.getByRole('button', { name: /^Delete|^Write/ }).count(), 0, 'the page is read-only')
      await checkPage(page, `${name}: topic`)
      await picture(page, `${name}-topic`)
      // New records appear without a reload, and an open record stays open.
      const value = `written while ${name} looked`
      execFileSync(process.env.CHRONIK_BIN, ['produce', 'orders', '--bootstrap', bootstrap], { input: `${value}\n` })
      await see(page, value)
      await page.getByText('Headers', { exact: true }).waitFor()
      await goTo(page, 'Groups')
      await page.getByRole('link', { name: HOSTILE }).click()
      await page.getByRole('heading', { name: `Group ${HOSTILE}` }).waitFor()
      await checkPage(page, `${name}: group`)
      await picture(page, `${name}-group`)
      // The consumer of the group has closed its connections. A client with the same id is connected.
      const client = await connect(HOSTILE)
      await goTo(page, 'Clients')
      await page.getByRole('row', { name: HOSTILE }).getByText('ANONYMOUS').waitFor()
      await checkPage(page, `${name}: clients`)
      await picture(page, `${name}-clients`)
      await page.getByRole('link', { name: 'Single connections' }).click()
      await page.getByRole('row', { name: HOSTILE }).getByText(`127.0.0.1:${client.localPort}`).waitFor()
      await checkPage(page, `${name}: connections`)
      client.end()
      await page.getByRole('link', { name: 'Closed connections' }).click()
      await page.getByRole('row', { name: HOSTILE }).getByText('the client closed the connection').first().waitFor()
      await checkPage(page, `${name}: closed connections`)
      await picture(page, `${name}-closed`)
      await goTo(page, 'Latency')
      await see(page, 'Stages with acks=all')
      await checkPage(page, `${name}: latency`)
      await picture(page, `${name}-latency`)
      await page.context().close()
    }
    // Without the link that the broker prints, which contains a key, the page shows no records.
    const [plain] = url.split('#')
    const other = await (await browser.newContext(DESKTOP)).newPage()
    other.setDefaultTimeout(TIMEOUT_MS)
    await other.goto(`${plain}#/topic/orders`)
    await see(other, 'open this page by the link')
    assert.equal(await other.locator('.records').count(), 0)
    // The key of the link is kept for later visits, and does not stay in the address.
    await other.goto(url)
    await see(other, 'No problems')
    assert.equal(other.url(), `${plain}#/`)
    await other.goto(`${plain}#/topic/orders`)
    await other.locator('.records').waitFor()
    // Another web site could point its own host name at the broker. The page then shows why it has no data.
    const page = await (await browser.newContext(DESKTOP)).newPage()
    page.setDefaultTimeout(TIMEOUT_MS)
    await page.goto(url.replace('127.0.0.1', 'other.test'))
    await see(page, 'other.test')
    assert.equal(await page.getByText('orders').count(), 0)
  },

  // `orders-value` has two versions with markup. The second refers to a subject with markup in its name. The topic `orders`
  // has a valid record and an invalid one.
  async schemas(browser) {
    const inJson = JSON.stringify(HOSTILE)
    for (const [name, options] of Object.entries({ desktop: DESKTOP, dark: { ...DESKTOP, colorScheme: 'dark' }, phone: PHONE })) {
      const page = await open(browser, options)
      const check = async view => {
        await checkPage(page, `${name}: ${view}`)
        assert.equal(await page.locator('script').count(), 1, `${name}: ${view}`)
        await picture(page, `${name}-${view}`)
      }
      await page.goto(url)
      await goTo(page, 'Schemas')
      await page.getByRole('row', { name: /^orders-value JSON Schema 2/ }).waitFor()
      await see(page, HOSTILE)
      await check('subjects')
      await page.getByRole('link', { name: 'orders-value' }).click()
      await page.getByRole('heading', { name: 'Changes from version 1 to 2' }).waitFor()
      const added = (await page.locator('ins').allInnerTexts()).join('')
      assert.ok(added.includes(`${inJson}: {`) && added.includes('</pre><script>') && !added.includes('"id"'), added)
      assert.equal(await page.locator('del').count(), 0)
      await check('subject')
      await page.getByRole('link', { name: HOSTILE }).click()
      await page.getByRole('heading', { name: `Subject ${HOSTILE}` }).waitFor()
      await check('reference')
      await page.goBack()
      await page.getByRole('heading', { name: 'Version 2', exact: true }).waitFor()
      await page.getByRole('combobox', { name: 'Version' }).selectOption('1')
      await page.getByRole('heading', { name: 'Version 1', exact: true }).waitFor()
      assert.equal(await page.locator('.changes').count(), 0)
      await page.getByRole('link', { name: 'orders', exact: true }).click()
      await openTab(page, 'Schemas')
      await page.getByRole('row', { name: 'Values the schema id and the content orders-value' }).waitFor()
      await page.getByRole('row', { name: /^orders-value JSON Schema 2/ }).waitFor()
      await check('validation')
      await openTab(page, 'Records')
      await page.locator('.records summary', { hasText: '9007199254740993' }).click()
      await page.locator('.record', { hasText: 'orders-value, version 2' }).locator('pre', { hasText: `${inJson}: ${inJson}` }).waitFor()
      await page.locator('.records summary', { hasText: 'bytes: 00' }).click()
      await page.locator('.record .note', { hasText: /^Not decoded: .*<img src=x/ }).waitFor()
      await check('topic')
      await page.context().close()
    }
  },

  // The topic `payments` has one record, of an aborted transaction.
  async search(browser) {
    const write = (to, records) => chronik(`produce ${to} --input json`, records.map(one => `${JSON.stringify(one)}\n`).join(''))
    const began = Math.floor(Date.now() / 60000) * 60000 - 1200000
    const order = n => ({ key: `order-${n}`, value: JSON.stringify({ customer: { id: n % 100 }, note: HOSTILE }), timestamp_ms: began + n * 1000 })
    const orders = (from, length) => Array.from({ length }, (_, n) => order(from + n))
    const letter = topic => ({ value: topic, headers: Object.entries({ topic, partition: '69', offset: '17' }).map(([name, value]) => ({ key: `__dlq.errors.${name}`, value })) })
    chronik('broker configure log.retention.ms=3600000')
    // One request reads fewer partitions.
    chronik('topic create orders --partitions 70 --config max.message.bytes=2000000')
    chronik('topic create letters')
    write('orders -p 69', orders(0, 600))
    write('letters --keep-dead-letters', [letter('orders'), letter(HOSTILE)])

    const page = await open(browser, { ...DESKTOP, timezoneId: 'UTC' })
    const go = path => page.goto(url.replace(/#.*/, `#/topic/${path}`))
    const press = name => page.getByRole('button', { name, exact: true }).click()
    const find = async fields => {
      await showFilters(page)
      for (const [label, text] of Object.entries(fields)) await page.getByLabel(label, { exact: true }).first().fill(text)
      await press('Search')
    }
    const shows = async (first, count) => {
      await page.locator(`.records li[data-key="${first}"]:first-child:nth-last-child(${count})`).waitFor()
      await page.getByRole('button', { name: 'Cancel' }).waitFor({ state: 'detached' })
    }
    const check = async name => {
      await checkPage(page, name)
      await picture(page, name)
    }
    await page.goto(url)
    await page.getByRole('link', { name: 'orders' }).click()
    await shows('69:599', 50)
    await openTab(page, 'Configuration')
    await page.getByRole('row', { name: 'retention.ms 1 h 3600000 changed for all brokers' }).waitFor()
    await page.getByRole('row', { name: 'max.message.bytes 1.91 MiB 2000000 changed for this topic' }).waitFor()
    assert.equal(await page.getByRole('row', { name: /min.insync.replicas.*changed/ }).count(), 0)
    await openTab(page, 'Records')
    await find({ Where: 'value.customer.id=42', 'And where': `value.note=${HOSTILE}`, 'Regular expression': '^order-[1-6]42$' })
    await shows('69:542', 5)
    write('orders -p 3', orders(600, 150))
    await shows('3:42', 6)
    await see(page, '6 records found in 750 offsets.')
    await check('found')

    // The second request of this search gets no answer before the search is cancelled.
    let requests = 0
    const held = new Promise(resolve => page.route('**/page/records?*text=order*', route => ++requests === 2 ? resolve(route) : route.continue()))
    await find({ Where: '', 'And where': '', 'Regular expression': '', 'Key, value or header contains': 'order' })
    const route = await held
    await page.getByRole('progressbar').waitFor()
    await check('searching')
    await press('Cancel')
    await route.continue()
    await page.waitForResponse('**/page/topic?*')
    await see(page, 'Cancelled: 50 records found')
    assert.equal(requests, 2)
    // The page keeps 500 records, and skips none when it continues.
    await press('Search')
    await shows('3:149', 500)
    await press('Search in older records')
    await shows('69:499', 500)

    await find({ 'Key, value or header contains': '', Before: new Date(began + 61000).toISOString().slice(0, 19) })
    await see(page, '61 records found in 750 offsets.')
    await shows('69:60', 61)
    await page.getByRole('combobox', { name: 'Partition' }).selectOption('69')
    await find({ Before: '', 'Up to offset': '9' })
    await shows('69:9', 10)
    await press('Show newer records')
    await shows('69:59', 60)

    await go('letters/0-1')
    await page.getByText('Headers', { exact: true }).waitFor()
    assert.equal(await page.getByText('A dead letter of').count(), 0)
    await page.locator('.records summary', { hasText: 'orders' }).click()
    await see(page, 'A dead letter of')
    await check('letters')
    await page.getByRole('link', { name: 'orders 69:17' }).click()
    await page.locator('.record', { hasText: 'order-17' }).waitFor()
    assert.equal(await page.getByRole('link', { name: 'Link to this record' }).evaluate(link => link.href), page.url())
    await page.setViewportSize(PHONE.viewport)
    await go('payments/0-1')
    await see(page, 'Partition 0 has no record at offset 1. That is the marker')
    await page.locator('.records summary', { hasText: `aborted ${HOSTILE}` }).click()
    await check('phone-aborted')
    for (const isAsked of [false, true]) {
      await press('Download')
      const dialog = page.getByRole('dialog')
      await dialog.getByLabel('Add 1 record of aborted').setChecked(isAsked)
      const [file] = await Promise.all([page.waitForEvent('download'), dialog.getByRole('button', { name: 'Download', exact: true }).click()])
      const saved = require('node:fs').readFileSync(await file.path(), 'utf8')
      assert.equal(saved && JSON.parse(saved).transaction, isAsked ? 'aborted' : '')
      await page.locator('#notice p', { hasText: isAsked ? 'payments.jsonl has 1 record.' : 'Left out: 1 record' }).waitFor()
    }
    await openTab(page, 'Configuration')
    await page.getByRole('heading', { name: 'Defaults' }).waitFor()
    await check('phone-configuration')
    await openTab(page, 'Records')
    chronik('topic configure letters retention.ms=30m')
    await find({ Where: HOSTILE })
    await page.getByRole('alert').getByText('<img src=x').waitFor()
    // The browser logs the status of the refusal.
    page.wrong = page.wrong.filter(text => !text.includes('status of 400'))
    await check('phone-refused')
    await goTo(page, 'Overview')
    await page.getByRole('link', { name: /^\d+ lowered retentions? can be undone/ }).waitFor()
  },

  // The topic `pay` has two records in Protobuf, with keys of the type Long. `people` has JSON with escapes and markup.
  async matches(browser) {
    for (const [name, options] of Object.entries({ desktop: DESKTOP, dark: { ...DESKTOP, colorScheme: 'dark' }, phone: PHONE })) {
      const page = await open(browser, { ...options, timezoneId: 'Asia/Tokyo' })
      const field = label => page.getByLabel(label, { exact: true }).first()
      const go = path => page.goto(url.replace(/#.*/, `#/topic/${path}`))
      const find = async fields => {
        await showFilters(page)
        for (const [label, text] of Object.entries(fields)) await field(label).fill(text)
        await page.getByRole('button', { name: 'Search', exact: true }).click()
      }
      // Waits until the element has exactly these highlights.
      const marks = (selector, texts) => page.waitForFunction(([selector, wanted]) =>
        JSON.stringify([...document.querySelectorAll(`${selector} mark`)].map(mark => mark.textContent)) === wanted, [selector, JSON.stringify(texts)])
      const check = async view => {
        await checkPage(page, `${name}: ${view}`)
        await picture(page, `${name}-${view}`)
      }
      await page.goto(url)
      await page.getByRole('link', { name: 'people' }).click()
      await find({ 'Key, value or header contains': 'zoë', Where: 'value.tags.*>9', 'Regular expression': '<img.*?>' })
      const inJson = JSON.stringify(HOSTILE).slice(1, -1)
      const found = ['Zo\\u00eb', '10', inJson]
      await marks('.records summary', found)
      await page.locator('.records summary').click()
      await marks('.record pre', found)
      await marks('.record .headers', [HOSTILE])
      assert.deepEqual(JSON.parse(await page.locator('.record [data-key=value] pre').textContent()), { text: '😀'.repeat(30), name: 'Zoë', tags: [9, 10], note: HOSTILE })
      await check('marks')

      // The address has the search, also for a reload and for the Back button.
      await find({ 'Key, value or header contains': '', Where: `value.nmae=${HOSTILE}`, 'Regular expression': '', Before: '2100-01-01T09:00' })
      assert.match(page.url(), /#\/topic\/people\?where=value.nmae.*&until=2100-01-01T00%3A00%3A00.000Z$/)
      await page.reload()
      await page.locator('.hint', { hasText: 'No searched record has value.nmae. The nearest is value.name.' }).waitFor()
      assert.deepEqual([await field('Where').inputValue(), await field('Before').inputValue()], [`value.nmae=${HOSTILE}`, '2100-01-01T09:00'])
      await find({ Where: 'value.note>5' })
      await page.locator('.hint', { hasText: HOSTILE }).waitFor()
      await check('hint')
      await page.goBack()
      await page.locator('.hint', { hasText: 'value.nmae' }).waitFor()
      await page.goBack()
      await marks('.records summary', found)
      assert.equal(await field('Key, value or header contains').inputValue(), 'zoë')

      await go('pay?partition=x&until=never&key_type=other')
      await see(page, '9007199254740993 as Long')
      await page.locator('.records summary', { hasText: '17 as Long' }).click()
      await see(page, 'It may be the Long 17 of Java')
      assert.equal(await page.getByText('names schema').count(), 0)
      await find({ Where: 'key=17' })
      await page.locator('.hint', { hasText: 'choose its type with "Type of keys"' }).waitFor()
      await page.getByRole('combobox', { name: 'Type of keys' }).selectOption('long')
      await find({ Where: 'key<18', 'And where': 'value.is_done=false' })
      await marks('.records summary', ['17', 'false'])
      assert.equal(await page.locator('.hint').count(), 0)
      await check('protobuf')
      await go('pay/0-1?key_type=long')
      await page.locator('.record [data-key=key]', { hasText: '9007199254740993Long of Java' }).waitFor()
      assert.equal(await page.getByRole('link', { name: 'Link to this record' }).evaluate(link => link.href), page.url())
      await page.context().close()
    }
  },

  // The group `half` has a lag of 1 in partition 0 of `orders`. It has no offset in partition 1, with 3 records, and in the empty
  // partition 2.
  async uncommitted(browser) {
    for (const [name, options] of Object.entries({ desktop: DESKTOP, phone: PHONE })) {
      const page = await open(browser, options)
      await page.goto(url)
      await page.locator('.tile', { hasText: 'greatest lag ≥ 1' }).waitFor()
      await page.getByRole('row', { name: /^half .*≥ 1/ }).getByRole('link').click()
      await page.getByRole('row', { name: /^orders-1 .*up to 3/ }).waitFor()
      await page.getByRole('row', { name: /^orders-2 / }).waitFor()
      await see(page, 'The group has no offset in 1 partition')
      // The chart needs two samples, which are 10 seconds apart.
      await page.getByRole('img', { name: /at first ≥ 1, highest point ≥ 1, now ≥ 1$/ }).waitFor({ timeout: 4 * TIMEOUT_MS })
      await page.getByText('highest point ≥ 1', { exact: true }).waitFor()
      await checkPage(page, name)
      await picture(page, name)
      await page.context().close()
    }
  },

  // The topic of `records`, with the keyboard only.
  async keyboard(browser) {
    const page = await open(browser, DESKTOP)
    await page.goto(url)
    await see(page, 'No problems')
    const focused = () => page.evaluate(() => document.activeElement.innerText || document.activeElement.name || document.activeElement.tagName)
    const tabTo = async wanted => {
      for (let steps = 0; steps < 40; steps += 1) {
        await page.keyboard.press('Tab')
        if ((await focused()).includes(wanted)) return
      }
      assert.fail(`Tab does not lead to ${wanted}`)
    }
    await tabTo('Topics')
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: 'Topics', exact: true }).waitFor()
    await tabTo('INPUT')
    await page.keyboard.type('rder')
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: 'Topic orders' }).waitFor()
    await page.locator('.records').waitFor()
    await tabTo('text')
    await page.keyboard.type('ONERROR')
    await page.keyboard.press('Enter')
    await see(page, '3 records found')
    await tabTo('onerror')
    await page.keyboard.press('Enter')
    await page.getByText('Headers', { exact: true }).waitFor()
    // In this time, the page is updated.
    await page.waitForTimeout(2500)
    assert.match(await focused(), /onerror/, 'the focus is lost')
    await checkPage(page, 'keyboard')
    // A dialog takes the focus, and returns it.
    await page.keyboard.press('/')
    await page.getByRole('dialog', { name: 'Jump to' }).waitFor()
    await page.keyboard.press('Escape')
    await page.getByRole('dialog').waitFor({ state: 'detached' })
    assert.match(await focused(), /onerror/)
    await page.keyboard.press('Control+k')
    await page.keyboard.type('or')
    await page.getByRole('option', { name: 'orders topic', selected: true }).waitFor()
    await page.keyboard.press('ArrowDown')
    await page.getByRole('option', { name: `${HOSTILE} group`, selected: true }).waitFor()
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: `Group ${HOSTILE}` }).waitFor()
    await page.locator('h1:focus').waitFor()
    // The first button of this view explains the lag.
    await page.keyboard.press('Tab')
    await page.locator('#explanation', { hasText: 'between the position of the group and the end' }).waitFor()
    await page.keyboard.press('Escape')
    await page.locator('#explanation').waitFor({ state: 'hidden' })
    await checkPage(page, 'jump')
    await page.context().close()
  },

  // A broker for development. Its group has read one of the records of `orders`.
  async changes(browser) {
    for (const [name, options] of Object.entries({ desktop: DESKTOP, phone: PHONE })) {
      const page = await open(browser, options)
      const dialog = page.getByRole('dialog')
      const press = button => page.getByRole('button', { name: button, exact: true }).click()
      const notice = text => page.locator('#notice p', { hasText: text }).waitFor()
      const check = async view => {
        await checkPage(page, `${name}: ${view}`)
        await picture(page, `${name}-${view}`)
      }
      // Runs the command that the dialog shows, in a shell.
      const runShown = async () => execFileSync('bash', ['-ec', `chronik() { "$CHRONIK_BIN" "$@"; }\n${await dialog.locator('.command code').textContent()}`], { stdio: 'pipe' })
      const stored = () => chronik(`consume ${name} --from-beginning -e --json`).trim().split('\n').map(line => ({ ...JSON.parse(line), offset: 0, timestamp_ms: 0 }))
      await page.goto(url)
      await goTo(page, 'Topics')
      await press('New topic')
      await page.getByLabel('Name', { exact: true }).fill(`-${name}`)
      await page.getByRole('spinbutton', { name: 'Partitions' }).fill('2')
      await runShown()
      await press('Create the topic')
      await dialog.getByRole('alert').getByText('already exists').waitFor()
      // The browser logs the status of a refusal.
      const forgetRefusal = () => { page.wrong = page.wrong.filter(text => !/status of 40[09]/.test(text)) }
      forgetRefusal()
      await check('refused')
      await page.getByLabel('Name', { exact: true }).fill(name)
      await press('Create the topic')
      await notice(`Topic ${name} was created.`)
      await page.getByRole('link', { name: 'Partitions 2' }).waitFor()
      await see(page, 'There are no records')
      await check('empty-topic')

      // The dialog and its command write the same bytes, and the shell runs nothing of them.
      const value = `${HOSTILE}\n'$(exit 1)' \`exit 1\` \\n!`
      for (const key of ["--help'; exit 1; '", 'a\u202eb\u001b[2J\'\\x41']) {
        await press('Write a record')
        await page.getByLabel('Key', { exact: true }).fill(key)
        await page.getByRole('textbox', { name: 'Value', exact: true }).fill(value)
        await page.getByLabel('To partition').selectOption('1')
        assert.doesNotMatch(await dialog.locator('.command code').textContent(), /[\u202e\u001b]/)
        await runShown()
        await press('Write the record')
        await dialog.waitFor({ state: 'detached' })
        const record = { topic: name, partition: 1, offset: 0, timestamp_ms: 0, key, value }
        assert.deepEqual(stored().slice(-2), [record, record])
      }
      await notice('offset 3 in partition 1')
      await page.locator('.records', { hasText: HOSTILE }).waitFor()
      await press('Write a record')
      await page.getByRole('textbox', { name: 'Value', exact: true }).fill(HOSTILE)
      await page.getByLabel('To partition').selectOption('1')
      await page.getByLabel('Write the value as').selectOption('long')
      await press('Write the record')
      await dialog.getByRole('alert').getByText('is no Long').waitFor()
      forgetRefusal()
      await check('write')
      await page.getByRole('textbox', { name: 'Value', exact: true }).fill('-17')
      await runShown()
      await press('Write the record')
      await page.locator('.records li[data-key="1:5"]', { hasText: '-17 as Long' }).waitFor()
      assert.deepEqual(stored().at(-2), stored().at(-1))
      await check('topic')
      await page.locator('.records li[data-key="1:2"] summary').click()
      await press('Send again')
      await runShown()
      await press('Send the record')
      await notice('offset 7 in partition 1')
      assert.deepEqual(stored().slice(-2), [stored()[2], stored()[2]])

      // Only the topic's name confirms its deletion.
      await press('Delete')
      await page.getByLabel('to confirm').fill(name.toUpperCase())
      await page.keyboard.press('Enter')
      assert.ok(await page.getByRole('button', { name: 'Delete the topic' }).isDisabled())
      assert.equal(stored().length, 8)
      assert.equal(await dialog.locator('.command code').textContent(), `chronik topic delete ${name} --bootstrap ${bootstrap}`)
      await page.getByLabel('to confirm').fill(name)
      await press('Delete the topic')
      await notice(`Topic ${name} was deleted.`)
      await page.getByRole('link', { name: 'orders' }).waitFor()
      await page.getByRole('link', { name, exact: true }).waitFor({ state: 'detached' })
      await goTo(page, 'Groups')
      await page.getByRole('link', { name: HOSTILE }).click()
      const lagIs = lag => page.locator('.tile', { hasText: new RegExp(`^Lag${lag}$`) }).waitFor()
      for (const [to, lag] of [['end', 0], ['start', 3]]) {
        await press('Reset offsets')
        await page.getByLabel('Continue at').selectOption(to)
        await press(lag ? 'Reset the offsets' : 'Reset and skip records')
        await lagIs(lag)
      }
      await press('Reset offsets')
      await page.getByLabel('Continue at').selectOption('end')
      await runShown()
      await press('Cancel')
      await lagIs(0)
      chronik(['group', 'reset-offsets', HOSTILE, '--to-start'])
      await checkPage(page, `${name}: group`)
      await page.context().close()
    }
  },

  // A cluster of four nodes, of which the last has no vote. `orders` has 70 MB, `payments` has moved to another storage engine,
  // `drafts` was deleted, and there is a backup.
  async moves(browser) {
    const row = (page, table, name) => page.getByRole('table', { name: table }).getByRole('row', { name })
    const page = await open(browser, DESKTOP)
    await page.goto(url)
    await row(page, 'Nodes', /controller, voter/).waitFor()
    const replicas = Number(await row(page, 'Nodes', /^4 serves no vote/).getByRole('cell').nth(4).innerText())
    for (const node of [2, 3, 4]) {
      await row(page, /^From node 1/, new RegExp(`^${node}( (tcp|grpc|quic), with TLS [\\d.,]+ ms){2}$`)).waitFor()
    }
    await row(page, 'Running moves', /Storage of payments from segment to fjall.*--confirm.* 100% 0 of 3 replicas/).waitFor()
    await see(page, 'The last backup is from')

    // The copies of `orders` take minutes at this rate.
    chronik('cluster drain 4 --rate 100KiB --no-wait')
    await row(page, 'Nodes', /^4 serves draining/).waitFor()
    await row(page, 'Running moves', new RegExp(`^Drain of node 4 .*[1-9]\\d% [3-9] of ${replicas} replicas [\\d.]+ MiB`)).waitFor()
    await row(page, /being copied/, /^orders-\d .* [1-9]\d?% node 4 node [123] [\d.]+ MiB/).first().waitFor()
    await checkPage(page, 'overview')
    await picture(page, 'desktop-overview')

    for (const [name, options] of Object.entries({ dark: { ...DESKTOP, colorScheme: 'dark' }, phone: PHONE })) {
      const page = await open(browser, options)
      await page.goto(url)
      await row(page, 'Running moves', /^Drain of node 4/).waitFor()
      await checkPage(page, `${name}: overview`)
      await picture(page, `${name}-overview`)
      await page.getByRole('link', { name: '1 deletion can be undone.' }).click()
      await page.getByRole('heading', { name: 'Deleted topics' }).waitFor()
      await page.getByRole('rowheader', { name: 'drafts' }).waitFor()
      await checkPage(page, `${name}: topics`)
      await picture(page, `${name}-topics`)
      await page.getByRole('link', { name: 'orders' }).click()
      await page.locator('.records').waitFor()
      await openTab(page, 'Partitions')
      await see(page, /copying to [123]/)
      await checkPage(page, `${name}: topic`)
      await picture(page, `${name}-topic`)
      await page.context().close()
    }

    // Many partitions do not push the records off the screen.
    await page.goto(url.replace(/#.*/, '#/topic/clicks'))
    assert.ok((await page.getByRole('region', { name: 'Records' }).boundingBox()).y < 300)
    // The command that the page shows restores the topic.
    await goTo(page, 'Topics')
    execFileSync(process.env.CHRONIK_BIN, (await page.locator('[data-key=deleted] code').innerText()).split(' ').slice(1))
    await page.getByRole('link', { name: 'drafts' }).waitFor()
    await page.getByRole('heading', { name: 'Deleted topics' }).waitFor({ state: 'detached' })
    await goTo(page, 'Overview')
    chronik('cluster drain 4 --cancel')
    chronik('topic replicas orders 4 --no-wait')
    await row(page, 'Running moves', /^More replicas for orders .* [1-4] of 16 replicas/).waitFor()
    assert.equal(await row(page, 'Running moves', /^Drain/).count(), 0)
    await checkPage(page, 'the end')
  },

  // A cluster of three nodes. Node 3 was killed.
  async broken(browser) {
    for (const [name, options] of Object.entries({ desktop: DESKTOP, dark: { ...DESKTOP, colorScheme: 'dark' }, phone: PHONE })) {
      const page = await open(browser, options)
      await page.goto(url)
      await page.getByRole('status').getByText('problem').waitFor()
      const first = page.getByRole('list', { name: 'Problems' }).getByRole('listitem').first()
      await first.getByText('Partition only-on-3-0 has no leader').waitFor()
      await first.getByText('Start node 3').waitFor()
      await page.getByRole('row', { name: /^3 down/ }).waitFor()
      await page.getByRole('row', { name: /^3 not connected/ }).waitFor()
      await see(page, /Node 3 at 127\.0\.0\.1:\d+ is down/)
      assert.match(await page.title(), /problem/)
      // The other topics are still shown.
      await goTo(page, 'Topics')
      await page.getByRole('link', { name: 'everywhere' }).click()
      await see(page, 'still here')
      await checkPage(page, name)
      await goTo(page, 'Overview')
      await page.getByRole('heading', { name: 'Nodes' }).waitFor()
      await checkPage(page, `${name}: overview`)
      await picture(page, name)
      await page.context().close()
    }
  },

  // The mirrored topic `orders` has a lag of 1,200 offsets, and has stopped for a reason with markup.
  async mirrors(browser) {
    for (const [name, options] of Object.entries({ desktop: DESKTOP, phone: PHONE })) {
      const page = await open(browser, options)
      await page.goto(url)
      await see(page, 'Copying has stopped for topic orders')
      const row = await page.locator('section[data-key=mirrors] tbody tr').innerText()
      assert.ok([HOSTILE, 'stopped', '1,200'].every(part => row.includes(part)), row)
      await checkPage(page, name)
      await picture(page, name)
      await page.context().close()
    }
  },
}

run(SCENARIOS)
