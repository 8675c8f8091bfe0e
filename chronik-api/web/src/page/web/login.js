// The console's login. It covers the page and leaves it as it is, so a filled form outlasts the end of a session.

/** @type {{ box: HTMLDialogElement, ways: any, isBusy: boolean, failure: string } | null} */
let login = null

const ASK_OPERATOR = "An operator finds the reason in the broker's log."
const SSO_REFUSALS = new Map([
  ['state', 'The login took too long, or was begun in another tab or browser. Try again.'],
  ['declined', 'The provider has not logged you in. Try again.'],
  ['provider', `The console cannot use the provider now. ${ASK_OPERATOR}`],
  ['token', `The provider's answer is not valid. ${ASK_OPERATOR}`],
  ['claim', 'Your account is not among those who may use this console. Ask an operator for access.'],
  ['session', `The cluster cannot store a session now. ${ASK_OPERATOR}`],
])
// Why the last single sign-on has failed.
let ssoRefusal = returnFromSso()

// The provider returns to the start page, so this tab remembers its view.
function returnFromSso() {
  const refusal = SSO_REFUSALS.get(new URLSearchParams(location.search).get('sso'))
  const view = swapViewBeforeSso('')
  if (refusal || view) window.history.replaceState(null, '', location.pathname + view)
  return refusal
}

/** @param {string} view */
function swapViewBeforeSso(view) {
  try {
    const before = sessionStorage.getItem('view-before-sso') ?? ''
    if (view) sessionStorage.setItem('view-before-sso', view)
    else sessionStorage.removeItem('view-before-sso')
    return before
  } catch {
    // The browser stores nothing.
    return ''
  }
}

function beginSso() {
  // Leaving the page would discard what the person has entered. The next update finds the new session.
  if (state) return void window.open('sso/start', '_blank', 'noopener')
  swapViewBeforeSso(location.hash)
  location.assign('sso/start')
}

async function openLogin() {
  if (!login) {
    const box = /** @type {HTMLDialogElement} */ (el('dialog', { id: 'login', 'aria-labelledby': 'login-title' }))
    // Neither Escape nor the shortcuts of the page apply.
    box.addEventListener('keydown', event => event.stopPropagation())
    box.addEventListener('cancel', event => event.preventDefault())
    box.addEventListener('close', () => box.isConnected && box.showModal())
    login = { box, ways: null, isBusy: false, failure: '' }
  }
  const opened = login
  if (opened.ways) return
  const { data } = await ask('login')
  // The next update asks again.
  if (!data || opened !== login || opened.ways) return
  opened.ways = data
  drawLogin()
  document.body.append(opened.box)
  opened.box.showModal()
  opened.box.querySelector(/** @type {'input'} */ (isOfSso() ? '.sso' : state ? '[name=password]' : '[name=user]'))?.focus()
}

function closeLogin() {
  const box = login?.box
  login = null
  ssoRefusal = undefined
  // Closing returns the focus to where it was.
  box?.close()
  box?.remove()
}

/** @param {SubmitEvent} event */
async function submitLogin(event) {
  event.preventDefault()
  const opened = login
  if (opened.isBusy) return
  const values = Object.fromEntries(new FormData(opened.box.querySelector('form')))
  Object.assign(opened, { isBusy: true, failure: '' })
  drawLogin()
  const { error } = await ask('login', values)
  const next = error ? null : await ask('state')
  if (next?.needsLogin) opened.failure = 'The browser has not kept the login. Allow cookies for this site.'
  else opened.failure = error ?? next.error ?? ''
  // The update uncovers the page only for the person who saw it before.
  if (!opened.failure) await update()
  opened.isBusy = false
  drawLogin()
}

// The name of the person who saw this page, without the kind of the principal.
const ownName = () => state?.person?.name.replace(/^User:/, '')
const isOfSso = () => ownName()?.startsWith('sso:')

function drawLogin() {
  if (!login?.ways) return
  const { box, ways, isBusy, failure } = login
  const isAtOwnAddress = location.origin === ways.url
  const passwordFields = () => [
    field('User', input('user', { required: true, autocomplete: 'username', value: isOfSso() ? '' : ownName() })),
    field('Password', input('password', { type: 'password', required: true, autocomplete: 'current-password' })),
    failure && el('p', { class: 'problem bad', role: 'alert', 'data-key': 'failure' }, withCode(sentence(failure))),
    el('button', { class: 'main', 'data-key': 'submit' }, isBusy ? 'Logging in …' : 'Log in'),
  ]
  const certificateNote = 'Your browser has sent no certificate. To log in with one, install it, and open this page again.'
  show(box, el('form', { onsubmit: submitLogin },
    el('div', { class: 'name' }, document.querySelector('header .name svg').cloneNode(true), 'chronik'),
    el('h2', { id: 'login-title' }, state ? 'Log in again' : 'Log in'),
    state && el('p', { class: 'quiet' }, 'Your session has ended. What you have entered is kept.'),
    !isAtOwnAddress && el('p', null, 'Logins work only at ', el('a', { href: `${ways.url}/${location.hash}` }, ways.url), '.'),
    isAtOwnAddress && ways.passwords && passwordFields(),
    ssoRefusal && el('p', { class: 'problem bad', role: 'alert', 'data-key': 'sso-refusal' }, withCode(ssoRefusal)),
    isAtOwnAddress && ways.sso && button('Log in with single sign-on', beginSso, { class: ways.passwords ? 'sso' : 'sso main', 'data-key': 'sso' }),
    ways.certificates && el('p', { class: 'note', 'data-key': 'certificate' }, certificateNote)))
}

async function logOut() {
  const { error } = await ask('logout', {})
  if (error) return notify(`You are still logged in. ${error}`)
  // Nothing that this person saw stays in the page.
  storeLetters([])
  window.history.replaceState(null, '', '#/')
  location.reload()
}

/** The person's name, and the logout. @type {() => Content} */
const personInHeader = () => state?.person && [
  el('span', null, unseen('Logged in as '), untrusted(ownName())),
  state.person.has_session && button('Log out', logOut, { class: 'small' }),
]
