// What the scenarios of browser.js share: the command line, pages, and the checks of each view.

const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const axe = require('axe-core')
const { chromium, firefox } = require('playwright-core')

const [scenario, url, bootstrap] = process.argv.slice(2)
const TIMEOUT_MS = 15000
const DESKTOP = { viewport: { width: 1280, height: 900 } }
const PHONE = { viewport: { width: 360, height: 740 }, isMobile: true, hasTouch: true }
// Markup that would run a script if it were not escaped.
const HOSTILE = '<img src=x onerror="window.ran=1">'

const OPTIONS = ['--headless', '--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update', '--disable-sync', '--host-resolver-rules=MAP other.test 127.0.0.1']

const onPath = name => (process.env.PATH ?? '').split(path.delimiter).map(folder => path.join(folder, name)).find(file => fs.existsSync(file))
const executablePath = onPath('chromium')

// Calls `steps` with a page of Debian's Firefox, and with the folder of its downloads.
async function openFirefox(steps) {
  const downloads = fs.mkdtempSync(path.join(os.tmpdir(), 'chronik-page-'))
  const firefoxUserPrefs = { 'browser.download.folderList': 2, 'browser.download.dir': downloads, 'dom.events.testing.asyncClipboard': true }
  const browser = await firefox.launch({ channel: 'moz-firefox', executablePath: onPath('firefox-esr'), firefoxUserPrefs })
  try {
    // This Firefox cannot set the colour scheme, and Playwright does not report its downloads. So both stay with Firefox.
    const session = browser._connection.toImpl(browser)._browserSession
    const send = session.send.bind(session)
    session.send = (method, ...rest) => (/setMediaFeaturesOverride|setDownloadBehavior/.test(method) ? Promise.resolve({}) : send(method, ...rest))
    await steps(await open(browser, DESKTOP), downloads)
  } finally {
    await browser.close()
    fs.rmSync(downloads, { recursive: true })
  }
}

async function open(browser, options) {
  const context = await browser.newContext(options)
  const page = await context.newPage()
  page.setDefaultTimeout(TIMEOUT_MS)
  page.wrong = []
  page.on('pageerror', error => page.wrong.push(error.stack))
  page.on('console', message => message.type() === 'error' && page.wrong.push(message.text()))
  page.on('request', request => new URL(request.url()).origin === new URL(url).origin || page.wrong.push(`request to another origin: ${request.url()}`))
  return page
}

const see = (page, text) => page.locator('main', { hasText: text }).waitFor()

const goTo = (page, view) => page.getByRole('navigation', { name: 'Views' }).getByRole('link', { name: view }).click()
const openTab = (page, tab) => page.locator('.tabs').getByRole('link', { name: tab }).click()

// Runs a command, given as a list of words or as one text, and returns what it prints.
const chronik = (words, input) =>
  execFileSync(process.env.CHRONIK_BIN, [...(Array.isArray(words) ? words : words.split(' ')), '--bootstrap', bootstrap], { input, stdio: 'pipe', encoding: 'utf8' })

async function picture(page, name) {
  const folder = process.env.CHRONIK_PAGE_PICTURES
  if (folder) await page.screenshot({ path: path.join(folder, `${scenario}-${name}.png`), fullPage: !await page.locator('dialog[open]').count() })
}

// Checks that there were no errors, that no markup of clients became part of the page, that nothing is wider than the
// screen, and that axe-core finds nothing serious.
async function checkPage(page, where) {
  assert.deepEqual(page.wrong, [], where)
  const [ran, images, width, screen] = await page.evaluate(() =>
    [window.ran, document.images.length, document.documentElement.scrollWidth, window.innerWidth])
  assert.deepEqual([ran, images], [undefined, 0], `${where}: markup of clients became part of the page`)
  // A phone widens its window to the content, so the window is compared, too.
  assert.ok(width <= screen && screen <= page.viewportSize().width, `${where}: ${width} pixels on a screen of ${screen}`)
  assert.ok(await page.locator('dialog').evaluateAll(boxes => boxes.every(box => box.scrollWidth <= box.clientWidth)), `${where}: the dialog is too wide`)
  if (!await page.evaluate(() => 'axe' in window)) await page.evaluate(axe.source)
  const { violations } = await page.evaluate(() => window.axe.run({ resultTypes: ['violations'], preload: false }))
  const serious = violations.filter(({ impact }) => impact === 'serious' || impact === 'critical')
  assert.deepEqual(serious.flatMap(({ id, nodes }) => nodes.map(node => `${id}: ${node.html}: ${node.failureSummary}`)), [], where)
}

// Runs the scenario that the command line names.
async function run(scenarios) {
  let browser
  try {
    assert.ok(executablePath, 'chromium is not on the PATH')
    browser = await chromium.launch({ executablePath, args: OPTIONS, chromiumSandbox: process.getuid() !== 0 })
    await scenarios[scenario](browser)
    await browser.close()
  } catch (error) {
    console.error(error)
    await browser?.close()
    process.exit(1)
  }
}

module.exports = { scenario, url, bootstrap, TIMEOUT_MS, DESKTOP, PHONE, HOSTILE, chronik, open, openFirefox, see, goTo, openTab, picture, checkPage, run }
