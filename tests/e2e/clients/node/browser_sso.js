// Single sign-on. Run by tests/e2e/console/sso.rs, whose folder has the provider's address, certificate and secret.

const assert = require('node:assert/strict')
const crypto = require('node:crypto')
const fs = require('node:fs')
const https = require('node:https')
const path = require('node:path')
const { default: Provider } = require('oidc-provider')
const { url, DESKTOP, PHONE, chronik, visit, see, picture, checkPage, forgetRefusals, run } = require('./browser_console')

const file = name => path.join(path.dirname(process.env.CHRONIK_PASSWORD_FILE), name)
const read = name => fs.readFileSync(file(name), 'utf8')
const issuer = read('issuer')
const newKey = () => crypto.generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey
const key = newKey()
const GROUPS = { ann: ['staff', 'kafka'], admin: ['operators'], guest: ['staff'] }

// The token with other claims, signed again.
function changed(token, claims, signer = key) {
  const [header, old] = token.split('.')
  const all = { ...JSON.parse(Buffer.from(old, 'base64url')), ...claims }
  const signed = `${header}.${Buffer.from(JSON.stringify(all)).toString('base64url')}`
  return `${signed}.${crypto.sign('sha256', Buffer.from(signed), signer).toString('base64url')}`
}

// Starts a provider that takes only this way of a client's login. `changeToken` of the result changes its ID tokens.
async function startProvider(method) {
  const secret = method === 'none' ? {} : { client_secret: read('secret').trim() }
  const provider = new Provider(issuer, {
    clients: [{ client_id: 'chronik', redirect_uris: [`${url}sso/callback`], token_endpoint_auth_method: method, ...secret }],
    clientAuthMethods: [method],
    pkce: { required: () => true },
    jwks: { keys: [key.export({ format: 'jwk' })] },
    cookies: { keys: ['test'] },
    claims: { openid: ['sub'], email: ['email', 'email_verified'], profile: ['groups'] },
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, email: `${sub}@example.org`, email_verified: true, groups: GROUPS[sub] }) }),
    // The provider's own pages load fonts from the internet.
    features: { devInteractions: { enabled: false } },
    renderError: (context, error) => { context.body = error },
  })
  const started = { changeToken: token => token }
  provider.use(async (context, next) => {
    if (context.path.startsWith('/interaction/')) return askPerson(provider, context)
    await next()
    if (context.body?.id_token) context.body.id_token = started.changeToken(context.body.id_token)
  })
  const server = https.createServer({ cert: read('console.pem'), key: read('console.key') }, provider.callback())
  await new Promise((resolve, reject) => server.on('error', reject).listen(new URL(issuer).port, '127.0.0.1', resolve))
  server.unref()
  return Object.assign(started, { stop: () => server.close().closeAllConnections() })
}

// The provider's login: a link for each person, and one to cancel.
async function askPerson(provider, context) {
  const accountId = context.query.person
  if (!accountId) {
    context.body = `<!doctype html>${[...Object.keys(GROUPS), 'cancel'].map(name => `<a href="?person=${name}">${name}</a> `).join('')}`
    return
  }
  const grant = new provider.Grant({ accountId, clientId: 'chronik' })
  grant.addOIDCScope('openid email profile')
  const result = accountId === 'cancel' ? { error: 'access_denied' } : { login: { accountId }, consent: { grantId: await grant.save() } }
  context.redirect(await provider.interactionResult(context.req, context.res, result))
}

const ssoButton = page => page.getByRole('button', { name: 'Log in with single sign-on' })
const choose = (page, person) => page.getByRole('link', { name: person, exact: true }).click()
const sessionOf = async page => (await page.context().cookies(url)).find(cookie => cookie.sameSite === 'Strict')

// `atProvider` runs while the provider waits for the person.
async function signOn(browser, person, { hash = '', options = DESKTOP, atProvider = async _page => {} } = {}) {
  const page = await visit(browser, options, hash)
  await ssoButton(page).click()
  await page.waitForURL(`${issuer}/interaction/*`)
  await atProvider(page)
  await choose(page, person)
  return page
}

async function seeName(page, name) {
  await page.locator('#person', { hasText: name }).waitFor()
}

async function daily(browser) {
  const provider = await startProvider('client_secret_basic')
  chronik('topic create orders')
  chronik('topic create salaries')
  chronik('acl add --principal User:sso:ann --consumer --topic orders --group *')
  for (const [name, options] of Object.entries({ light: DESKTOP, dark: { ...DESKTOP, colorScheme: 'dark' }, phone: PHONE })) {
    const page = await visit(browser, options)
    await ssoButton(page).waitFor()
    forgetRefusals(page, 401)
    await checkPage(page, `the login, ${name}`)
    await picture(page, `login-${name}`)
  }

  // The person returns to the view of the link.
  const page = await signOn(browser, 'ann', { hash: '#/topics' })
  await seeName(page, 'sso:ann')
  await page.locator('main').getByRole('link', { name: 'orders', exact: true }).waitFor()
  assert.equal(page.url(), `${url}#/topics`)
  assert.doesNotMatch(await page.locator('main').innerText(), /salaries/)
  assert.deepEqual((await page.context().cookies(url)).map(({ sameSite, httpOnly, secure }) => [sameSite, httpOnly, secure]), [['Strict', true, true]])

  // The provider's admin is not the cluster's.
  const admin = await signOn(browser, 'admin', { hash: '#/topics' })
  await seeName(admin, 'sso:admin')
  assert.deepEqual(await admin.evaluate(async () => (await (await fetch('page/state')).json()).person.rights), [])

  // After the end of a session, the login opens in another tab, and this one keeps its content.
  await page.evaluate(() => { window.isKept = true })
  assert.match(chronik('user logout sso:ann'), /ended 1 session/)
  const [other] = await Promise.all([page.context().waitForEvent('page'), ssoButton(page).click()])
  await seeName(other, 'sso:ann')
  await page.bringToFront()
  await page.locator('#login').waitFor({ state: 'detached' })
  assert.equal(await page.evaluate(() => window.isKept), true)

  // Sessions need no provider.
  provider.stop()
  await page.reload()
  await seeName(page, 'sso:ann')
}

async function secretInForm(browser) {
  await startProvider('client_secret_post')
  const page = await signOn(browser, 'ann')
  await seeName(page, 'sso:ann')
  const { name, value } = await sessionOf(page)
  fs.writeFileSync(file('cookie'), `${name}=${value}`)
}

async function publicClient(browser) {
  await startProvider('none')
  await seeName(await signOn(browser, 'ann'), 'sso:ann@example.org')
}

async function refusals(browser) {
  const provider = await startProvider('client_secret_basic')
  const isRefused = async (page, said) => {
    await page.locator('#login').getByRole('alert').filter({ hasText: said }).waitFor()
    assert.equal(await sessionOf(page), undefined)
    await page.context().close()
  }
  const guest = await signOn(browser, 'guest')
  await guest.getByRole('alert').waitFor()
  await picture(guest, 'not-allowed')
  await isRefused(guest, 'not among those who may')
  await isRefused(await signOn(browser, 'cancel'), 'has not logged you in')

  // The state belongs to another cookie.
  const beginAgain = page => page.request.get(`${url}sso/start`, { maxRedirects: 0 })
  await isRefused(await signOn(browser, 'ann', { atProvider: beginAgain }), 'begun in another')
  const forget = page => page.context().clearCookies({ name: /sso/ })
  await isRefused(await signOn(browser, 'ann', { atProvider: forget }), 'begun in another')

  const invented = await visit(browser)
  const state = new URL((await beginAgain(invented)).headers().location).searchParams.get('state')
  await invented.goto(`${url}sso/callback?state=${state}&code=invented`)
  await isRefused(invented, 'cannot use the provider')

  for (const claims of [{ nonce: 'other' }, { aud: 'other' }, { iss: `${issuer}/other` }, { exp: 1 }]) {
    provider.changeToken = token => changed(token, claims)
    await isRefused(await signOn(browser, 'ann'), 'answer is not valid')
  }
  provider.changeToken = token => changed(token, {}, newKey())
  await isRefused(await signOn(browser, 'ann'), 'answer is not valid')
  provider.changeToken = token => changed(token, { large: 'x'.repeat(300_000) })
  await isRefused(await signOn(browser, 'ann'), 'cannot use the provider')

  // Signing again is not why they are refused.
  provider.changeToken = token => changed(token, {})
  await seeName(await signOn(browser, 'ann'), 'sso:ann')

  // The provider stops while the node asks it.
  provider.changeToken = token => { provider.stop(); return token }
  await isRefused(await signOn(browser, 'ann'), 'cannot use the provider')
}

run({ daily, secretInForm, publicClient, refusals })
