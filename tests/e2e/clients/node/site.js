// Tests of the manual's site in Chromium, without a network and a server. Run by tests/site: `node site.js DIRECTORY`. The
// directory has the pages of a package, and their site. With CHRONIK_PAGE_PICTURES=DIRECTORY, it saves screenshots there.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const path = require('node:path')
const { pathToFileURL } = require('node:url')
const { chromium } = require('playwright-core')

const packaged = process.argv[2]
const site = path.join(packaged, 'site')
const pages = fs.readdirSync(packaged).filter(name => name.endsWith('.md')).map(name => name.slice(0, -3))
const urlOf = name => pathToFileURL(path.join(site, `${name}.html`)).href

// Each page is in the site, and each link leads to a file and a heading of it.
function checkLinks() {
  assert.ok(pages.length > 50, `only ${pages.length} pages`)
  const missing = pages.filter(name => !fs.existsSync(path.join(site, `${name}.html`)))
  assert.deepEqual(missing, [], 'chronik-api/docs/README.md must link to each page')
  const html = new Map(pages.map(name => [`${name}.html`, fs.readFileSync(path.join(site, `${name}.html`), 'utf8')]))
  const broken = []
  for (const [page, text] of html) {
    for (const [, file, heading] of text.matchAll(/<(?:a|img) [^>]*?(?:href|src)="([^"#:]*)(?:#([^"]*))?"/g)) {
      const target = file || page
      const exists = heading ? html.get(target)?.includes(` id="${heading}"`) : fs.existsSync(path.join(site, target))
      if (!exists) broken.push(`${page}: ${file}#${heading}`)
    }
  }
  assert.deepEqual(broken, [])
}

async function picture(page, name) {
  const folder = process.env.CHRONIK_PAGE_PICTURES
  if (folder) await page.screenshot({ path: path.join(folder, `site-${name}.png`), fullPage: name !== 'search' })
}

async function checkDiagrams(page) {
  let total = 0
  for (const name of pages) {
    const count = fs.readFileSync(path.join(packaged, `${name}.md`), 'utf8').split('\n```mermaid').length - 1
    if (count === 0) continue
    total += count
    await page.goto(urlOf(name))
    await page.locator('.diagram > svg').nth(count - 1).waitFor()
    await picture(page, name)
  }
  assert.ok(total > 0)
}

// An operator comes with the name of a problem.
async function checkSearch(page) {
  await page.goto(urlOf('index'))
  await picture(page, 'index')
  await page.locator('#mdbook-search-toggle').click()
  await page.getByRole('searchbox').pressSequentially('transaction_hangs')
  const result = page.locator('#mdbook-searchresults a', { hasText: 'Problems in the status' }).first()
  await result.waitFor()
  await picture(page, 'search')
  await result.click()
  await page.locator('main mark', { hasText: 'transaction_hangs' }).first().waitFor()
}

async function main() {
  checkLinks()
  const programs = process.env.PATH.split(path.delimiter).map(folder => path.join(folder, 'chromium'))
  const args = ['--disable-gpu', '--disable-background-networking', '--disable-component-update']
  const browser = await chromium.launch({ executablePath: programs.find(fs.existsSync), args })
  try {
    const page = await browser.newPage({ offline: true, viewport: { width: 1280, height: 900 } })
    const wrong = []
    page.on('pageerror', error => wrong.push(error.stack))
    page.on('request', request => request.url().startsWith('file:') || wrong.push(`request to ${request.url()}`))
    await checkDiagrams(page)
    await checkSearch(page)
    assert.deepEqual(wrong, [])
  } finally {
    await browser.close()
  }
}

main().catch(error => {
  console.error(error)
  process.exitCode = 1
})
