// Scenarios of browser.js for daily work: the looks of each view and dialog, and what is done with records.

const assert = require('node:assert/strict')
const { execFileSync, spawn } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { setTimeout: sleep } = require('node:timers/promises')
const { url, bootstrap, TIMEOUT_MS, DESKTOP, HOSTILE, chronik, open, see, goTo, openTab, picture, checkPage } = require('./browser_checks')

// What a browser has of a screen of 1366 × 768.
const LAPTOP = { viewport: { width: 1366, height: 640 } }
const SCREENS = {
  light: LAPTOP,
  dark: { ...LAPTOP, colorScheme: 'dark' },
  phone: { viewport: { width: 390, height: 844 }, isMobile: true, hasTouch: true },
}
// Records are written for this time before the pictures of the manual, so that the charts have a course.
const PICTURES_AFTER_MS = 140000

const at = address => url.replace(/#.*/, `#/${address}`)
const lines = records => records.map(record => `${JSON.stringify(record)}\n`).join('')

function withFile(text, use) {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'chronik-page-'))
  try {
    const file = path.join(folder, 'file')
    fs.writeFileSync(file, text)
    return use(file)
  } finally {
    fs.rmSync(folder, { recursive: true })
  }
}

function register(subject, fields) {
  const schema = JSON.stringify({ type: 'record', name: 'Payment', fields })
  withFile(schema, file => chronik(['schema', 'register', subject, file]))
}

const PAYMENT = [{ name: 'order', type: 'long' }, { name: 'cents', type: 'int' }, { name: 'method', type: 'string' }]
const pick = (n, ...choices) => choices[n * 7919 % 101 % choices.length]

const order = n => ({
  key: `order-${48000 + n}`,
  value: JSON.stringify({
    id: 48000 + n,
    state: pick(n, 'paid', 'paid', 'shipped', 'open'),
    customer: { name: pick(n + 1, 'Ada Okafor', 'Jonas Weber', 'Mei Tanaka', 'Lucía Ortiz', 'Sam Patel'), returning: n % 3 > 0 },
    items: [{ sku: pick(n, 'TEA-204', 'CUP-017', 'POT-330'), count: 1 + n % 4 }],
    total: (1290 + n * 731 % 9000) / 100,
    coupon: null,
  }),
  headers: [{ key: 'source', value: pick(n, 'web', 'app') }, { key: 'trace-id', value: (n * 2654435761 % 2 ** 32).toString(16).padStart(8, '0') }],
})

// The topics and groups of a shop, with producers and consumers that run until the returned function is called.
function runShop() {
  for (const [topic, options] of Object.entries({ orders: '-p 6 -c retention.ms=30d', clicks: '-p 12', payments: '-p 3', stock: '-p 3 -c cleanup.policy=compact', drafts: '-p 1' })) {
    chronik(`topic create ${topic} -r 3 ${options}`)
  }
  chronik('topic delete drafts')
  register('payments-value', PAYMENT)
  register('payments-value', [...PAYMENT, { name: 'currency', type: 'string', default: 'EUR' }])
  chronik('produce stock -k :', 'TEA-204:118\nCUP-017:42\nPOT-330:7\n')
  chronik('produce orders --input json', lines(Array.from({ length: 600 }, (_, n) => order(n))))
  chronik('group reset-offsets reports --topic orders --to-start')
  const start = (words, input) => spawn(process.env.CHRONIK_BIN, [...words.split(' '), '--bootstrap', bootstrap], { stdio: [input, 'ignore', 'ignore'] })
  const [orders, clicks, payments] = ['orders --input json', 'clicks', 'payments --schema'].map(words => start(`produce ${words}`, 'pipe'))
  const readers = ['orders --group shipping', 'payments --group billing'].map(words => start(`consume ${words} --from-beginning`, 'ignore'))
  let written = 600
  let second = 0
  const timer = setInterval(() => {
    second += 1
    const some = (mean, make) => lines(Array.from({ length: Math.round(mean * (1 + 0.3 * Math.sin(second / 11 + mean) + second / 400)) }, () => make(written++)))
    orders.stdin.write(some(24, order))
    clicks.stdin.write(some(180, n => ({ page: pick(n, '/', '/tea', '/cart'), visitor: n % 977 })))
    payments.stdin.write(some(9, n => ({ order: 48000 + n, cents: n * 731 % 9000, method: pick(n, 'card', 'invoice'), currency: 'EUR' })))
  }, 1000)
  return () => {
    clearInterval(timer)
    for (const child of [orders, clicks, payments, ...readers]) child.kill('SIGKILL')
  }
}

async function checkEmptyViews(page, check) {
  await page.goto(url)
  await see(page, 'First steps')
  await check('first-steps')
  for (const [view, text] of [['Topics', 'topic create orders'], ['Groups', '--group readers'], ['Schemas', 'schema register']]) {
    await goTo(page, view)
    await page.locator('.empty code', { hasText: text }).waitFor()
    await check(`no-${view.toLowerCase()}`)
  }
}

async function checkShop(page, check) {
  const press = button => page.getByRole('button', { name: button }).click()
  const checkDialog = async (button, view) => {
    await press(button)
    await page.getByRole('dialog').locator('[data-key=command] .command').waitFor()
    await check(view)
    await page.keyboard.press('Escape')
  }
  const jump = async (text, match) => {
    await press('Jump to')
    await page.keyboard.type(text)
    await page.getByRole('option', { name: match, exact: true }).waitFor()
    if (text === 'pay') await check('jump')
    await page.getByRole('option', { name: match, exact: true }).click()
  }
  await goTo(page, 'Topics')
  await page.getByText(/^\d internal topics$/).click()
  await check('topics')
  await checkDialog('New topic', 'new-topic')

  await page.getByRole('link', { name: 'orders' }).click()
  const first = page.locator('.records summary').first()
  const { y, height } = await first.boundingBox()
  assert.ok(y + height <= page.viewportSize().height, `the first record ends at ${y + height}`)
  await page.getByLabel('Show new records').uncheck()
  await check('records')
  await first.click()
  await press('Filters')
  await check('record')
  for (const [button, view] of [['Write a record', 'write'], ['Download', 'download'], ['Delete', 'delete']]) await checkDialog(button, view)
  const tabs = { Partitions: 'In sync', Groups: 'shipping', Configuration: /retention.ms30\sd 2592000000/, Schemas: 'No subject is named', Throughput: /highest point \d\d(\.\d)?\/s/ }
  for (const [tab, text] of Object.entries(tabs)) {
    await openTab(page, tab)
    // A chart needs three samples, which are 10 seconds apart.
    await page.locator('main', { hasText: text }).waitFor({ timeout: 4 * TIMEOUT_MS })
    await check(`topic-${tab.toLowerCase()}`)
  }

  // The producers write between 149 and 500 records in each second.
  await goTo(page, 'Overview')
  await page.getByRole('img', { name: /^Records written per second from / }).waitFor()
  const { writes } = await (await page.request.get(new URL('page/state', url).href)).json()
  assert.ok(writes.history.some(([, rate]) => rate > 120 && rate < 500), JSON.stringify(writes))
  await page.locator('.tile', { hasText: /^Partitions24and \d+ internal$/ }).waitFor()
  await check('overview')
  await goTo(page, 'Groups')
  await see(page, 'reports')
  await check('groups')
  await jump('rep', 'reports group')
  await page.getByRole('img', { name: /^Lag from / }).hover()
  await page.locator('figcaption strong', { hasText: /^\d\d:\d\d:\d\d: [\d,]+$/ }).waitFor()
  await check('group')
  await checkDialog('Reset offsets', 'reset')
  await jump('pay', 'payments-value subject')
  await see(page, 'Changes from version 1 to 2')
  await check('subject')
  for (const [view, text] of [['Schemas', 'Avro'], ['Clients', 'ANONYMOUS'], ['Latency', 'Stages with acks=all']]) {
    await goTo(page, view)
    await see(page, text)
    await check(view.toLowerCase())
  }
}

async function saveManualPictures(browser) {
  for (const [name, colorScheme] of [['overview', 'dark'], ['records', 'light']]) {
    const page = await open(browser, { viewport: { width: 1280, height: 820 }, colorScheme, locale: 'en-GB' })
    await page.goto(url)
    await see(page, 'highest point')
    // The present rates are computed from updates that are some seconds apart.
    await sleep(6000)
    if (name === 'records') {
      await page.getByRole('link', { name: 'orders' }).click()
      await page.locator('.records summary').nth(2).click()
      await page.getByRole('button', { name: 'Fold "items"' }).click()
      await page.mouse.move(0, 0)
    }
    await page.screenshot({ path: path.join(process.env.CHRONIK_PAGE_PICTURES, `page-${name}.png`) })
    await page.context().close()
  }
}

// For an empty cluster for development, with a schema registry.
async function checkLooks(browser, screen) {
  const page = await open(browser, SCREENS[screen])
  const check = async view => {
    await picture(page, view)
    await checkPage(page, view)
  }
  await checkEmptyViews(page, check)
  const stop = runShop()
  await checkShop(page, check).finally(stop)
}

module.exports = {
  light: browser => checkLooks(browser, 'light'),
  dark: browser => checkLooks(browser, 'dark'),
  phone: browser => checkLooks(browser, 'phone'),

  // No test: it saves the pictures of the manual. For an empty cluster of `chronik dev --registry`.
  async manual(browser) {
    const stop = runShop()
    await sleep(PICTURES_AFTER_MS).then(() => saveManualPictures(browser)).finally(stop)
  },

  // An empty broker with a schema registry.
  async uncut(browser) {
    const exact = `{"id":9007199254740993,"price":1.10,"tags":["a","b"],"note":${JSON.stringify(`${HOSTILE}\u202e`)}}`
    const long = JSON.stringify({ filler: 'ä'.repeat(20000), last: 'the end' })
    const headers = Array.from({ length: 60 }, (_, n) => ({ key: `h${n}`, value: HOSTILE }))
    chronik('topic create mixed -p 2')
    chronik('produce mixed -p 0 --input json', lines([{ key: 'exact', value: exact }, { key: 'long', value: long, headers }, { key: 'gone', value: null }]))
    chronik('produce mixed -p 1 --input json', lines([{ key: 'binary', value_hex: 'ff00'.repeat(400) }, { key: 'deep', value: `${'['.repeat(5000)}${']'.repeat(5000)}` }]))
    register('payments-value', PAYMENT)
    const payment = `{"order":9007199254740993,"cents":1,"method":"${'\\"},'.repeat(5000)}"}`
    chronik('produce payments --schema --key-type long -k |', `17|${payment}\n`)

    const page = await open(browser, { ...DESKTOP, permissions: ['clipboard-read', 'clipboard-write'] })
    const record = text => page.locator('.records li', { has: page.locator('summary .key', { hasText: text }) })
    const copied = async (text, button) => {
      await page.evaluate(() => navigator.clipboard.writeText(''))
      await record(text).getByRole('button', { name: button }).click()
      for (;;) {
        const found = await page.evaluate(() => navigator.clipboard.readText())
        if (found) return found
        assert.equal(await page.locator('#notice', { hasText: /not|deleted/ }).count(), 0)
      }
    }
    // The downloaded file, and what the command of the dialog prints.
    const download = async (isDecoded = false) => {
      await page.getByRole('button', { name: 'Download' }).click()
      const dialog = page.getByRole('dialog')
      if (isDecoded) await dialog.getByLabel('Add decoded').check()
      const command = (await dialog.locator('[data-key=command] code').first().textContent()).replace(/ > \S+$/, '')
      const [file] = await Promise.all([page.waitForEvent('download'), dialog.getByRole('button', { name: 'Download' }).click()])
      const printed = execFileSync('bash', ['-ec', `chronik() { "$CHRONIK_BIN" "$@"; }\n${command}`], { stdio: 'pipe', encoding: 'utf8' })
      const saved = fs.readFileSync(await file.path(), 'utf8')
      assert.deepEqual(saved.split('\n').sort(), printed.split('\n').sort(), command)
      return saved.trimEnd().split('\n')
    }
    await page.goto(url)
    await page.getByRole('link', { name: 'mixed' }).click()

    // Numbers stay as they were written, and what is folded stays so over updates.
    await record('exact').locator('summary').click()
    const value = record('exact').locator('[data-key=value] pre')
    assert.deepEqual(await value.locator('.json-number').allTextContents(), ['9007199254740993', '1.10'])
    assert.deepEqual(await value.locator('.json-name').allTextContents(), ['"id"', '"price"', '"tags"', '"note"'])
    assert.ok((await value.innerText()).includes('>U+202E"'))
    await page.getByRole('button', { name: 'Fold "tags"' }).click()
    chronik('produce mixed -p 1 --record-key later', 'x\n')
    await record('later').waitFor()
    assert.match(await value.innerText(), /"tags": \[\s*\],/)
    await page.getByRole('button', { name: 'Fold "tags"' }).click()
    assert.match(await value.innerText(), /"a",\s+"b"/)
    assert.equal(await copied('exact', 'Copy the value'), exact)

    await record('long').locator('summary').click()
    assert.equal(await copied('long', 'Copy the value'), long)
    assert.equal(await copied('long', 'Copy as JSON'), chronik('consume mixed -p 0 -o 1 -n 1 --json'))
    assert.equal(await page.getByText('"the end"').count(), 0)
    await page.getByRole('button', { name: 'Show the whole value' }).click()
    await page.getByText('"the end"').waitFor()
    await record('binary').locator('summary').click()
    assert.equal(await copied('binary', 'Copy the value'), 'ff00'.repeat(400))
    await record('deep').locator('summary').click()
    await record('deep').locator('[data-key=value] pre').waitFor()
    await checkPage(page, 'open records')
    await picture(page, 'open')
    assert.equal((await download()).length, 6)

    // Many new records would push the open ones out of the list.
    chronik('produce mixed -p 1 --record-key many', 'x\n'.repeat(60))
    await see(page, 'New records wait')
    assert.equal(await record('many').count(), 0)
    for (const key of ['exact', 'long', 'binary', 'deep']) await record(key).locator('summary').click()
    await record('many').first().waitFor()

    await page.getByLabel('Key, value or header contains').fill('WINDOW.RAN=1')
    await page.keyboard.press('Enter')
    await see(page, '2 records found in 66 offsets')
    assert.deepEqual((await download()).map(line => JSON.parse(line).key), ['exact', 'long'])

    await page.goto(at('topic/payments?key_type=long'))
    await record('17').locator('summary').click()
    assert.equal(await copied('17', 'Copy the value'), payment)
    assert.ok(!(await download())[0].includes('_decoded'))
    assert.ok((await download(true))[0].endsWith(`"key_decoded":17,"value_decoded":${payment}}`))
    await checkPage(page, 'decoded')
  },

  // The JSDoc types of the page's script are consistent.
  async types() {
    const document = await (await fetch(url, { headers: { accept: 'text/html' } })).text()
    withFile('', file => {
      fs.writeFileSync(`${file}.mjs`, /<script [^>]*>(.*)<\/script>/s.exec(document)[1])
      const options = '--allowJs --checkJs --strict false --noEmit --skipLibCheck --noUnusedLocals --target es2023'.split(' ')
      const tsc = path.join(path.dirname(require.resolve('typescript/package.json')), 'bin/tsc')
      execFileSync(process.execPath, [tsc, ...options, `${file}.mjs`], { cwd: path.dirname(file), stdio: 'inherit' })
    })
  },
}
