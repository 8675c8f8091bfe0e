// What the scenarios on the console share. Run by tests/e2e/console: `node browser_NAME.js SCENARIO URL BROKERS`. Commands log in as
// the super user.

const { execFileSync } = require('node:child_process')
const path = require('node:path')
const checks = require('./browser_checks')

const PASSWORD = 'correct horse'

// Opens the console without a login. The browser does not know the authority of the test.
async function visit(browser, options = checks.DESKTOP, hash = '') {
  const page = await checks.open(browser, { ...options, ignoreHTTPSErrors: true })
  await page.goto(checks.url + hash)
  return page
}

async function submitLogin(page, user, password = PASSWORD) {
  const form = page.locator('#login')
  await form.getByLabel('User').fill(user)
  await form.getByLabel('Password').fill(password)
  await form.getByLabel('Password').press('Enter')
}

// Chromium reports each refused request as an error.
function forgetRefusals(page, status) {
  page.wrong.splice(0, Infinity, ...page.wrong.filter(text => !text.includes(`status of ${status}`)))
}

async function logIn(browser, user, options = checks.DESKTOP, hash = '') {
  const page = await visit(browser, options, hash)
  await submitLogin(page, user)
  await page.getByRole('button', { name: 'Log out' }).waitFor()
  forgetRefusals(page, 401)
  return page
}

// Runs a command that the page shows, and returns what it prints.
function inShell(line, user = 'admin') {
  const env = { ...process.env, CHRONIK_USER: user, PATH: `${path.dirname(process.env.CHRONIK_BIN)}${path.delimiter}${process.env.PATH}` }
  return execFileSync('sh', ['-c', line], { env, stdio: 'pipe', encoding: 'utf8' })
}

module.exports = { ...checks, PASSWORD, visit, submitLogin, forgetRefusals, logIn, inShell }
