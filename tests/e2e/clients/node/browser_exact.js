// Scenarios of browser.js: each count and preview is exact or names its limit, and no form does what was not meant.

const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { Kafka, logLevel } = require('kafkajs')
const { url, bootstrap, DESKTOP, chronik, open, openFirefox, see, checkPage } = require('./browser_checks')

const DAY_MS = 86400000
const write = (to, records) => chronik(`produce ${to} --input json`, records.map(record => `${JSON.stringify(record)}\n`).join(''))
const inBash = (line, cwd) => execFileSync('bash', ['-ec', `chronik() { "$CHRONIK_BIN" "$@"; }\n${line}`], { cwd, stdio: 'pipe', encoding: 'utf8' })

// A new topic or group is missing until the broker's next sample.
function checkNewPage(page, where) {
  page.wrong = page.wrong.filter(text => !text.includes('status of 404'))
  return checkPage(page, where)
}

async function toolsOf(page) {
  await page.goto(url)
  await see(page, 'Topics')
  const dialog = page.locator('#dialog')
  return {
    page, dialog,
    go: address => page.evaluate(hash => { location.hash = hash }, `#/${address}`),
    press: name => page.getByRole('button', { name, exact: true }).click(),
    shown: () => dialog.locator('[data-key=command] .command code').textContent(),
    shows: (first, count) => page.locator(`.records li[data-key="${first}"]:first-child:nth-last-child(${count})`).waitFor(),
    async find(text) {
      await page.getByLabel('Key, value or header contains').fill(text)
      await page.getByRole('button', { name: 'Search', exact: true }).click()
    },
  }
}

module.exports = {
  // An empty broker for development, with a schema registry. So are the next two.
  async lists(browser) {
    const { page, dialog, go, press, shown, shows, find } = await toolsOf(await open(browser, DESKTOP))
    const live = page.getByLabel('Show new records')
    chronik('produce many', 'match\n'.repeat(820))
    await go('topic/many?text=match')
    await see(page, /500 records found in 500 of 820 offsets\./)
    await press('Search in older records')
    await see(page, '500 records found in 500 of 820 offsets. The list keeps 500, so newer matches were dropped.')
    await press('Download')
    await dialog.getByText('may have more matches than the list').waitFor()
    await press('Cancel')

    // A failed request is repeated, and the search stays below its offset.
    await go('topic/many?text=match&offset=699')
    await shows('0:699', 500)
    await page.route('**/page/records?*', route => route.fulfill({ status: 503, json: { error: 'Node 1 was not read.' } }), { times: 1 })
    await press('Search in older records')
    await see(page, '500 records found in 500 of 700 offsets. The list keeps 500, so newer matches were dropped.')
    await press('Search in newer records')
    await see(page, '500 records found in 500 of 700 offsets. The list keeps 500, so older matches were dropped.')
    await shows('0:699', 500)
    page.wrong.length = 0

    // The box is ticked only while new records appear.
    await go('topic/many')
    await shows('0:819', 50)
    await press('Show older records')
    await shows('0:819', 100)
    assert.equal(await live.isChecked(), false)
    chronik('produce many', 'one\n')
    await press('Show newer records')
    await page.locator('[data-key=live] :checked').waitFor()
    chronik('produce many', 'two\n')
    await shows('0:821', 50)
    await press('Show older records')
    await shows('0:821', 100)
    await live.check()
    chronik('produce many', 'three\n')
    await shows('0:822', 50)

    await go('topic/many/0-5')
    await shows('0:5', 6)
    await find('match')
    assert.equal(await page.getByLabel('Up to offset').isVisible(), true)

    await go('topic/many?text=t')
    await shows('0:822', 500)
    chronik('topic delete-records many --before-offset 820')
    await shows('0:822', 2)

    // The page does not see the time in which the topic is missing.
    await press('Download')
    await page.route('**/page/topic?*', route => route.abort())
    chronik('topic delete many')
    chronik('produce many', 'the new one\n')
    await dialog.getByRole('button', { name: 'Download' }).click()
    await dialog.getByRole('alert').getByText('the list is outdated').waitFor()
    await press('Cancel')
    await page.unroute('**/page/topic?*')
    await see(page, 'The former list was outdated')
    await shows('0:0', 1)

    // An error ends with its cause.
    await page.route('**/page/records?*', route => route.fulfill({ status: 503, json: { error: 'Node 1 was not read.' } }))
    await find('new')
    await see(page, 'Node 1 was not read.')
    await page.unroute('**/page/records?*')
    await shows('0:0', 1)
    assert.equal(await page.getByText('Node 1 was not read.').count(), 0)
    page.wrong.length = 0

    // The page goes on under an open dialog whose topic is deleted.
    await press('Download')
    chronik('topic delete many')
    await page.locator('.records').waitFor({ state: 'detached' })
    await press('Cancel')
    chronik('produce many', 'a third new one\n')
    await see(page, 'a third new one')
    page.wrong.length = 0

    const now = Date.now()
    const trace = Array.from({ length: 100 }, (_, line) => `  at Shop.method${line}(Shop.java:${line})`).join('\n')
    write('late', [now, now - DAY_MS, now - DAY_MS, now - DAY_MS, now].map(timestamp_ms => ({ value: 'x', timestamp_ms, headers: [{ key: 'trace', value: trace }] })))
    const until = new Date(now - 3600000).toJSON()
    await go(`topic/late?until=${until}`)
    await see(page, '3 records found in 5 offsets.')
    await go(`topic/late?until=${until}&offset=2`)
    await shows('0:2', 2)
    await press('Download')
    assert.deepEqual(inBash((await shown()).replace(/ > \S+$/, '')).trim().split('\n').map(line => JSON.parse(line).offset), [1, 2])
    await press('Cancel')
    await page.locator('.records summary').first().click()
    assert.equal(await page.locator('.headers pre').innerText(), trace)
    await checkNewPage(page, 'a long header')

    // Only some records have a schema.
    chronik('schema register mixed-value - --format avro', '"long"')
    chronik('produce mixed --schema', '17\n')
    chronik('produce mixed', 'plain\n')
    await go('topic/mixed')
    await shows('0:1', 2)
    await press('Download')
    await dialog.getByLabel('Add decoded').check()
    await dialog.getByText('Write the file to a topic').click()
    const writing = await dialog.locator('[data-key=writing] code').textContent()
    const [file] = await Promise.all([page.waitForEvent('download'), dialog.getByRole('button', { name: 'Download' }).click()])
    const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'chronik-page-'))
    await file.saveAs(path.join(folder, file.suggestedFilename()))
    inBash(writing, folder)
    fs.rmSync(folder, { recursive: true })
    assert.equal(chronik('consume mixed --from-beginning -e --decode'), '17\nplain\n17\nplain\n')
  },

  async lags(browser) {
    const { page, dialog, go, press, shown } = await toolsOf(await open(browser, { ...DESKTOP, timezoneId: 'Europe/Berlin' }))
    chronik('topic create orders --partitions 3')
    for (const partition of '012') chronik(`produce orders -p ${partition}`, 'x\n'.repeat(100))
    chronik('group reset-offsets half -t orders -p 0 --to-end')
    await go('group/half')
    await press('Reset offsets')
    await dialog.getByLabel('Continue at').selectOption('end')
    await dialog.getByText('The group skips up to 200 offsets.').waitFor()
    await dialog.getByLabel('Continue at').selectOption('time')
    await dialog.getByRole('textbox').fill('2025-07-01 10:00:00.250')
    await dialog.getByText('reads 100 offsets again').waitFor()
    assert.match(await shown(), / --to-time 2025-07-01T08:00:00.250Z/)
    // The zone has this hour twice.
    await dialog.getByRole('textbox').fill('2025-10-26 02:30')
    await dialog.getByText('Write 2025-10-26T00:30:00.000Z for the first, or 2025-10-26T01:30:00.000Z for the second').waitFor()
    await press('Cancel')
    page.wrong.length = 0

    chronik('group reset-offsets slow -t orders --to-end')
    chronik('group reset-offsets slow -t orders -p 2 --to-offset 10')
    chronik('topic delete-records orders --before-offset 90')
    await go('group/slow')
    await page.locator('.tile', { hasText: '10 to read, and 80 deleted before they were read' }).waitFor()
    assert.match(await page.locator('tbody tr').first().innerText(), /^orders-2\s[^]*90\s+80 deleted/)
    assert.match(inBash(`chronik group describe slow --bootstrap ${bootstrap} 2>&1`), /80 offsets were deleted before/)

    // They have the same client id, and commit nothing.
    const kafka = new Kafka({ brokers: [bootstrap], logLevel: logLevel.NOTHING })
    const consumers = [1, 2, 3].map(() => kafka.consumer({ groupId: 'stuck', heartbeatInterval: 300, maxWaitTimeInMs: 200 }))
    await Promise.all(consumers.map(async consumer => {
      await consumer.connect()
      await consumer.subscribe({ topic: 'orders', fromBeginning: true })
      await consumer.run({ autoCommit: false, eachMessage: async () => {} })
    }))
    await go('groups')
    await page.locator('tbody tr:first-child', { hasText: /^stuck.*no commit/ }).waitFor()
    await go('group/stuck')
    for (const partition of '012') await page.getByRole('cell', { name: `orders: ${partition}`, exact: true }).waitFor()
    const readers = await page.getByRole('cell', { name: /^kafkajs on / }).allTextContents()
    assert.equal(new Set(readers).size, 3, readers.join())
    await checkNewPage(page, 'members')
    await Promise.all(consumers.map(consumer => consumer.disconnect()))

    chronik('group reset-offsets jobs -t orders --to-start --share')
    await go('group/jobs')
    await see(page, 'Given up since the brokers started')
  },

  async forms(browser) {
    const { page, dialog, go, press, shown } = await toolsOf(await open(browser, DESKTOP))
    await go('topics')
    await press('New topic')
    await page.keyboard.type('orders')
    await dialog.getByLabel('Keep records for').fill('7')
    await press('Create the topic')
    await dialog.getByRole('alert').getByText('needs a unit').waitFor()
    assert.doesNotMatch(await shown(), /retention/)
    await dialog.getByLabel('Keep records for').fill('7 days')
    await dialog.getByLabel('Further configuration').fill('retention.ms=1000')
    await press('Create the topic')
    await dialog.getByRole('alert').getByText('etention.ms is given twice').waitFor()
    await dialog.getByLabel('Further configuration').fill('')
    await press('Create the topic')

    await press('Write a record')
    await dialog.getByLabel('Key', { exact: true }).fill('ann')
    await page.keyboard.press('Enter')
    await dialog.getByLabel('Value', { exact: true }).fill('paid')
    await press('Write the record')
    await dialog.waitFor({ state: 'hidden' })
    assert.equal(chronik('consume orders --from-beginning -e -f %k=%v;'), 'ann=paid;')

    const schema = count => JSON.stringify({ type: 'record', name: 'Order', fields: Array.from({ length: count }, (_, n) => ({ name: `f${n}`, type: 'int', default: 0 })) })
    for (const count of [1, 2]) chronik('schema register orders-value - --format avro', schema(count))
    await go('subject/orders-value')
    await press('New version')
    const text = dialog.locator('textarea')
    for (const [count, level, compared] of [[3, 'BACKWARD', 'only version 2'], [4, 'FULL_TRANSITIVE', 'all 2 versions up to version 2'], [5, 'NONE', 'no version']]) {
      chronik(`schema configure orders-value --compatibility ${level}`)
      await text.fill(schema(count))
      await dialog.getByText(`With the level ${level}, it was compared with ${compared}.`).waitFor()
    }
    await text.blur()
    for (const _ of [1, 2, 3]) await page.keyboard.press('Escape')
    assert.equal(await text.inputValue(), schema(5))
    await page.keyboard.press('Enter')
    await dialog.waitFor({ state: 'hidden' })
  },

  // An empty broker that is not for development.
  async readOnly(browser) {
    const { page, go } = await toolsOf(await open(browser, DESKTOP))
    for (const [view, what] of [['', 'create topics and write records'], ['topics', 'create topics'], ['topic/orders', 'write records']]) {
      if (view === 'topic/orders') chronik('topic create orders')
      await go(view)
      await see(page, `To ${what} on this page, start the broker with --development.`)
    }
  },

  // An empty broker for development.
  async firefox() {
    const long = 'ä'.repeat(20000)
    write('orders', [{ key: 'short', value: 'Größe' }, { key: 'long', value: long }])
    await openFirefox(async (opened, downloads) => {
      const { page, dialog, go, press } = await toolsOf(opened)
      await go('topic/orders')
      // The long value is copied after a request.
      for (const [key, value] of [['short', 'Größe'], ['long', long]]) {
        const record = page.locator('.records li', { has: page.locator('summary .key', { hasText: key }) })
        await record.locator('summary').click()
        await record.getByRole('button', { name: 'Copy the value' }).click()
        await record.getByRole('button', { name: 'Copied the value' }).waitFor()
        assert.equal(await page.evaluate(() => navigator.clipboard.readText()), value)
      }
      await press('Download')
      await dialog.getByRole('button', { name: 'Download' }).click()
      await page.locator('#notice', { hasText: 'orders.jsonl has 2 records.' }).waitFor({ state: 'attached' })
      const [file, printed] = [path.join(downloads, 'orders.jsonl'), chronik('consume orders --from-beginning -e --json')]
      for (let tries = 0; tries < 100 && !(fs.existsSync(file) && fs.statSync(file).size); tries += 1) await page.waitForTimeout(100)
      assert.equal(fs.readFileSync(file, 'utf8'), printed)
    })
  },
}
