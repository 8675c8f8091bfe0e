// What persons with few rights see on the console, and its views with thousands of names.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const path = require('node:path')
const { DESKTOP, PHONE, run, logIn, inShell, forgetRefusals, see, goTo, openTab, picture, checkPage } = require('./browser_console')

const text = (page, selector = 'main') => page.locator(selector).innerText()

async function rights(browser) {
  const screens = { light: DESKTOP, dark: { ...DESKTOP, colorScheme: 'dark' }, phone: { ...PHONE, viewport: { width: 390, height: 800 } } }
  for (const [screen, options] of Object.entries(screens)) {
    const page = await logIn(browser, 'shop', options)
    const check = async (name, expected) => {
      await see(page, expected)
      assert.doesNotMatch(await text(page, 'body'), /bank|undefined|NaN|No problems/, name)
      await checkPage(page, `${name}, ${screen}`)
      await picture(page, `${name}-${screen}`)
    }
    await check('overview', 'shop-reports')
    assert.doesNotMatch(await text(page, '#views'), /Clients|Access|Latency/)
    await goTo(page, 'Topics')
    await check('topics', 'shop-old')
    assert.doesNotMatch(await text(page), /Size|Bytes/)
    await page.getByRole('link', { name: 'shop-orders' }).click()
    await openTab(page, 'Configuration')
    await check('configuration', 'You lack the right DescribeConfigs on this topic.')
    await page.evaluate(() => { location.hash = '#/group/shop-reports' })
    await check('group', 'Its lag there is not counted')
    await page.evaluate(() => { location.hash = '#/latency' })
    await check('latency', 'You lack the right Alter on the cluster.')
    await page.keyboard.press('/')
    await page.keyboard.type('orders')
    assert.deepEqual(await page.getByRole('option').allInnerTexts().then(all => all.map(it => it.split(/\s/)[0])), ['shop-orders'])
    await page.keyboard.press('Escape')
    await page.evaluate(() => { location.hash = '#/topic/bank-orders' })
    await see(page, 'There is no topic bank-orders, or none that you may see.')
    forgetRefusals(page, 404)
    assert.deepEqual(page.wrong, [])
    await page.context().close()
  }

  // The shown command gives a first right, which applies without a new login.
  const page = await logIn(browser, 'newcomer', { viewport: { width: 1366, height: 768 } })
  await see(page, 'There is no topic that you may see')
  for (const part of [page.locator('#person bdi', { hasText: 'newcomer' }), page.getByRole('button', { name: 'Log out' })]) {
    const { y, height } = await part.boundingBox()
    assert.ok(y >= 0 && y + height <= 768, `the name or the logout is at ${y}`)
  }
  await checkPage(page, 'no rights')
  await picture(page, 'none')
  inShell('chronik topic create orders')
  inShell(await text(page, 'main .command code'))
  await page.getByRole('link', { name: 'orders' }).waitFor()
}

// Each view with a text that it shows.
const VIEWS = [
  ['#/topics', 'topic-0000'],
  ['#/groups', 'group-0000'],
  ['#/topic/topic-0000', 'xxxxxxxx'],
  ['#/topic/topic-0000/partitions', 'In sync'],
  ['#/group/group-0000', 'Committed offsets'],
  ['#/clients', 'Grouped'],
  ['#/', 'Busiest topics'],
]
const ROUNDS = 5

// The milliseconds from an action in the page until the frame after it shows the text.
const timeUntil = (page, { hash, typed }, expected) => page.evaluate(async ([hash, typed, expected]) => {
  const frame = () => new Promise(requestAnimationFrame)
  const main = document.querySelector('main')
  const began = performance.now()
  if (hash) {
    const changed = new Promise(resolve => addEventListener('hashchange', resolve, { once: true }))
    location.hash = hash
    await changed
  } else {
    const field = main.querySelector('input[type=search]')
    field.value = typed
    field.dispatchEvent(new Event('input'))
  }
  do await frame()
  while (!main.textContent.includes(expected) && performance.now() - began < 60000)
  await frame()
  return main.textContent.includes(expected) ? performance.now() - began : null
}, [hash, typed, expected])

async function scale(browser) {
  const page = await logIn(browser, 'visitor-0')
  await see(page, 'Busiest topics')
  const times = new Map()
  const measure = async (name, action, expected) => {
    const time = await timeUntil(page, action, expected)
    assert.ok(time !== null, `${name} does not show ${expected}:\n${await text(page)}`)
    times.set(name, [...times.get(name) ?? [], Math.round(time)])
    // A person reads before the next click.
    await page.waitForTimeout(300)
  }
  for (let round = 0; round < ROUNDS; round++) {
    for (const [hash, expected] of VIEWS) {
      await measure(`view ${hash}`, { hash }, expected)
      if (hash !== '#/topics') continue
      await measure('filtering the topics', { typed: 'topic-0029' }, 'topic-0029')
      await measure('clearing the filter', { typed: '' }, 'topic-0000')
    }
  }
  await goTo(page, 'Topics')
  const all = page.getByRole('button', { name: /^Show all/ })
  await all.scrollIntoViewIfNeeded()
  await picture(page, 'topics')
  const count = Number((await all.innerText()).replace(/\D/g, ''))
  await all.press('Enter')
  assert.equal(await page.locator('[data-key=list] tbody tr').count(), count)
  assert.deepEqual(page.wrong, [])
  const lines = [...times].map(([name, all]) => `${name}: median ${all.sort((a, b) => a - b)[ROUNDS >> 1]} ms, longest ${all.at(-1)} ms\n`)
  // The test prints this file of its directory.
  fs.writeFileSync(path.join(path.dirname(process.env.CHRONIK_PASSWORD_FILE), 'times'), lines.join(''))
}

run({ rights, scale })
