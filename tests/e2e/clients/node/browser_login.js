// The login of the console. Run by tests/e2e/console/login_form.rs, with the users `admin` and `ann`, and the topic `orders`.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { readFileSync } = require('node:fs')
const https = require('node:https')
const path = require('node:path')
const { url, DESKTOP, PHONE, PASSWORD, chronik, visit, submitLogin, forgetRefusals, logIn, see, picture, checkPage, run } = require('./browser_console')

const loginOf = page => page.locator('#login')
const seeLogin = (page, text) => loginOf(page).getByText(text).first().waitFor()
const focused = page => page.evaluate(() => document.activeElement.getAttribute('name'))

async function check(page, name) {
  forgetRefusals(page, 401)
  await checkPage(page, name)
  await picture(page, name)
}

async function fillNewTopic(page, name) {
  await page.getByRole('button', { name: 'New topic' }).first().click()
  await page.locator('#dialog').getByLabel('Name', { exact: true }).fill(name)
}

run({
  async login(browser) {
    for (const [name, options] of Object.entries({ light: DESKTOP, dark: { ...DESKTOP, colorScheme: 'dark' }, phone: PHONE })) {
      const page = await visit(browser, options, '#/topic/orders')
      await seeLogin(page, 'Password')
      assert.equal(await focused(page), 'user')
      await check(page, `${name}-empty`)
      for (const key of ['Escape', 'Escape', 'Control+k']) await page.keyboard.press(key)
      await submitLogin(page, 'admin', 'wrong')
      await seeLogin(page, 'the user name or the password is wrong')
      assert.equal(await page.locator('#dialog[open]').count(), 0)
      await check(page, `${name}-wrong`)

      await submitLogin(page, 'admin')
      await see(page, 'orders')
      assert.match(await page.locator('#person').innerText(), /admin/)
      const stored = await page.evaluate(() => [document.cookie, localStorage.length, sessionStorage.length, document.querySelectorAll('[type=password]').length])
      assert.deepEqual(stored, ['', 0, 0, 0], 'scripts can read the session or the password')
      await check(page, `${name}-in`)
      await page.reload()
      await page.getByRole('button', { name: 'Log out' }).click()
      await seeLogin(page, 'Password')
      assert.deepEqual(await page.context().cookies(), [])
      assert.doesNotMatch(await page.locator('body').innerText(), /orders|admin/)
      await page.context().close()
    }
  },

  async expiry(browser) {
    const page = await logIn(browser, 'admin', DESKTOP, '#/topics')
    await fillNewTopic(page, 'kept')
    chronik('user logout admin')
    await seeLogin(page, 'Log in again')
    assert.equal(await focused(page), 'password')
    await check(page, 'ended')
    await page.keyboard.type(`${PASSWORD}\n`)
    await loginOf(page).waitFor({ state: 'detached' })
    assert.equal(await focused(page), 'topic')
    await page.getByRole('button', { name: 'Create the topic' }).click()
    await page.waitForURL(/#\/topic\/kept/)
    assert.match(chronik('topic list'), /kept/)

    await see(page, 'There are no records')
    chronik('user logout admin')
    await seeLogin(page, 'Log in again')
    chronik('produce kept', 'written meanwhile\n')
    await submitLogin(page, 'admin')
    await see(page, 'written meanwhile')

    await page.goto(`${url}#/topics`)
    await fillNewTopic(page, 'secret')
    chronik('user logout admin')
    await submitLogin(page, 'ann')
    await page.locator('#person', { hasText: 'ann' }).waitFor()
    assert.equal(await page.locator('dialog[open]').count(), 0)
    assert.doesNotMatch(await page.locator('body').innerText(), /kept|secret|No problems|Latency|Clients/)
    await check(page, 'other')
  },

  async origins(browser) {
    const page = await logIn(browser, 'admin')
    const release = await page.locator('html').getAttribute('data-release')
    const home = path.dirname(process.env.CHRONIK_PASSWORD_FILE)
    const [cert, key] = ['pem', 'key'].map(kind => readFileSync(path.join(home, `console.${kind}`)))
    const server = https.createServer({ cert, key }, (_, response) => response.end('another page')).listen(0, '127.0.0.1').unref()
    await once(server, 'listening')
    const other = await page.context().newPage()
    for (const host of ['127.0.0.1', 'other.test']) {
      await other.goto(`https://${host}:${server.address().port}/`)
      const answers = await other.evaluate(async ([url, release]) => {
        const headers = { 'content-type': 'application/json', 'x-chronik-release': release }
        const body = JSON.stringify({ change: 'create_topic', topic: 'foreign', partitions: 1 })
        const sent = ['change', 'logout'].flatMap(what => ['cors', 'no-cors'].map(mode =>
          fetch(`${url}page/${what}`, { method: 'POST', credentials: 'include', mode, headers, body })))
        const all = await Promise.allSettled([...sent, fetch(`${url}page/state`, { credentials: 'include' })])
        return all.map(it => it.status)
      }, [url, release])
      assert.deepEqual(answers, Array(5).fill('rejected'))
    }
    assert.doesNotMatch(chronik('topic list'), /foreign/)
    await page.reload()
    await page.getByRole('button', { name: 'Log out' }).waitFor()

    await other.goto(url.replace('127.0.0.1', 'other.test'))
    await seeLogin(other, 'Logins work only at')
    assert.equal(await loginOf(other).getByLabel('Password').count(), 0)
    await loginOf(other).getByRole('link').click()
    await other.getByRole('button', { name: 'Log out' }).waitFor()
    server.close()
  },
})
