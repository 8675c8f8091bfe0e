// Navigation between views, and regular updates from the broker.

// The update interval, and the one while the page is not visible.
const UPDATE_MS = 2000
const HIDDEN_UPDATE_MS = 20000
// The timeout of a request.
const TIMEOUT_MS = 15000
// Logins and logouts wait up to 20 s for a controller.
const LOGIN_TIMEOUT_MS = 30000

// A view with a `title` is in the navigation. The others belong to the one named by `of`. `detail` names its further data.
// `needs` is a right on the cluster, without which the navigation omits it. So it does if `address` returns none.
const VIEWS = {
  overview: { title: 'Overview', draw: overview, address: () => '#/' },
  topics: { title: 'Topics', draw: topics },
  groups: { title: 'Groups', draw: groups },
  schemas: { title: 'Schemas', draw: subjects, detail: 'subjects' },
  clients: { title: 'Clients', draw: clients, detail: 'clients', needs: 'Describe' },
  access: { title: 'Access', draw: access, address: firstAccessAddress },
  latency: { title: 'Latency', draw: latency, needs: 'Alter' },
  topic: { draw: topic, detail: 'topic', of: 'topics' },
  group: { draw: group, detail: 'group', of: 'groups' },
  subject: { draw: subject, detail: 'subject', of: 'schemas' },
}

/** @returns {{ view: any, title: string, href: string }[]} */
const mainViews = () => Object.keys(VIEWS).filter(view => VIEWS[view].title)
  .filter(view => !VIEWS[view].needs || !missingRight(VIEWS[view].needs, 'cluster'))
  .map(view => ({ view, title: VIEWS[view].title, href: VIEWS[view].address ? VIEWS[view].address() : addressOf(view) }))
  .filter(({ href }) => href)

// Where the browser keeps the key of the link that the broker prints. Without it, the broker shows no records.
const KEY = 'chronik-key'
let key = ''

function takeKey() {
  const linked = /^#key=(\w+)$/.exec(location.hash)
  try {
    if (linked) localStorage.setItem(KEY, linked[1])
    key = localStorage.getItem(KEY) ?? ''
  } catch {
    // The browser stores nothing. The key is lost when the page is closed.
    key = linked?.[1] ?? key
  }
  if (!linked) return
  // The key shall not remain in the address bar and in bookmarks of views.
  window.history.replaceState(null, '', '#/')
}
takeKey()

let state = null
let detail = null
let detailError = null
// Why the broker refuses to answer, for example because it does not know the host name in the address.
let refusal = null
// The time of the last response, and whether the last request failed.
let lastResponseAt = null
let isUnreachable = false
let lastRefresh = 0

// With `sent`, the request changes something. `read` reads the response, unless it is an error.
async function ask(what, sent = null, read = answer => answer.json()) {
  try {
    const headers = key ? { 'x-chronik-key': key } : {}
    const postHeaders = { ...headers, 'content-type': 'application/json', 'x-chronik-release': document.documentElement.dataset.release }
    const post = sent && { method: 'POST', headers: postHeaders, body: JSON.stringify(sent) }
    const signal = AbortSignal.timeout(['login', 'logout'].includes(what) ? LOGIN_TIMEOUT_MS : TIMEOUT_MS)
    const answer = await fetch(`page/${what}`, { headers, ...post, signal })
    if (answer.ok) return { data: await read(answer) }
    // For the admin endpoint, the browser itself asks for the token.
    const needsLogin = answer.status === 401 && !answer.headers.has('www-authenticate')
    if (needsLogin && sent && !login) update()
    return { error: (await answer.json()).error, needsLogin, status: answer.status }
  } catch {
    return { error: 'The broker does not answer.', isUnreachable: true }
  }
}

function place() {
  const [, path, query] = /^#?\/?([^?]*)\??(.*)$/s.exec(location.hash)
  // `part` is the version of a subject, or a tab or a record of a topic.
  const [view, name, part] = path.split('/')
  let decoded = ''
  try {
    decoded = decodeURIComponent(name ?? '')
  } catch {
    // The name of an invalid link is used as it is. It does not exist, and the view says so.
    decoded = name
  }
  return Object.hasOwn(VIEWS, view) ? { view, name: decoded, part, query } : { view: 'overview', name: '', part: '', query: '' }
}

// Other fragments, such as that of the link "Skip to the content", do not change the view.
const isView = () => location.hash === '' || location.hash.startsWith('#/')
let current = place()

const main = document.getElementById('content')

function summary() {
  if (isUnreachable) return ['bad', `No answer since ${lastResponseAt ? timeOfDay(lastResponseAt) : 'the page was opened'}`]
  if (refusal) return ['bad', 'No access']
  if (!state) return ['none', 'Asking …']
  // This person is not told of problems.
  if (missingRight('Alter', 'cluster')) return []
  const found = state.problems.length
  if (!found) return ['good', 'No problems']
  return [state.problems.some(one => one.urgent) ? 'bad' : 'warn', several(found, 'problem')]
}

redraw = () => {
  const { view, name } = current
  const { draw, of } = VIEWS[view]
  const [kind, words] = summary()
  const title = VIEWS[view].title ?? name
  document.title = `${isUnreachable || state?.problems.length ? `(${words}) ` : ''}${title} – chronik`
  show(document.getElementById('summary'), words && el('a', { href: '#/', class: `mark ${kind}` }, words))
  show(document.getElementById('person'), personInHeader())
  show(document.getElementById('views'), mainViews().map(it =>
    el('a', { href: it.href, 'aria-current': it.view === (of ?? view) && (of ? 'true' : 'page') }, icon(it.view), it.title)))
  const lost = isUnreachable && el('div', { class: 'problem bad', role: 'alert' },
    el('strong', null, `The broker at ${location.host} does not answer.`),
    el('p', null, `${lastResponseAt ? `What is shown below is from ${timeOfDay(lastResponseAt)}. ` : ''}Start it, or open this page at another node of the cluster. This page continues by itself when the broker is back.`))
  const refused = refusal && el('p', { class: 'problem bad', role: 'alert' }, withCode(refusal))
  const needsDetail = VIEWS[view].detail && !state?.starting
  let content = el('p', { class: 'quiet' }, isUnreachable || refusal ? '' : 'Loading …')
  if (state && needsDetail && detailError) {
    content = [heading(untrusted(title)), el('p', { class: 'problem warn' }, withCode(detailError))]
  } else if (state?.starting) content = overview(state)
  else if (state && (!needsDetail || detail)) content = draw(state, detail)
  show(main, lost, refused, el('div', { class: 'view', 'data-key': `${view}/${name}` }, content))
  drawDialog()
  show(document.getElementById('footer'), state?.cluster_id
    ? `chronik ${state.version}, node ${state.node} of cluster ${state.cluster_id}. Updated at ${timeOfDay(lastResponseAt)}.`
    : '')
}

// The data of the view besides the state.
async function askForDetail({ view, name, part, query: further }) {
  const query = new URLSearchParams(view === 'subject' ? { name, version: part ?? '', with: new URLSearchParams(further).get('with') ?? '' } : { name })
  const [more, registry] = await Promise.all([ask(`${VIEWS[view].detail}?${query}`), view === 'topic' && part === 'schemas' && ask('subjects')])
  if (more.data && registry) more.data.registry = registry
  return more
}

async function refresh() {
  const thisRefresh = ++lastRefresh
  const { view, part, query } = current
  const needsDetail = () => VIEWS[view].detail && state && !isUnreachable && !refusal && !state.starting
  // If the broker has answered before, both requests are sent at once.
  const early = needsDetail() && askForDetail(current)
  const news = await ask('state')
  if (thisRefresh !== lastRefresh) return
  if (news.needsLogin) return void openLogin()
  // Another person has logged in, here or in another tab.
  if (state && news.data && state.person?.name !== news.data.person?.name) {
    storeLetters([])
    return location.reload()
  }
  isUnreachable = !!news.isUnreachable
  if (news.data) {
    closeLogin()
    state = news.data
    lastResponseAt = Date.now()
  }
  if (!isUnreachable) refusal = news.error ?? null
  if (needsDetail()) {
    const more = await (early || askForDetail(current))
    if (thisRefresh !== lastRefresh) return
    if (!more.isUnreachable && !more.needsLogin) {
      detail = more.data ?? null
      detailError = more.error ?? null
      if (!detail) endVisit()
    }
  }
  if (detail && view === 'topic' && topicTab(part) === 'records') followRecords(detail, part, query)
  redraw()
}

let timer
async function update() {
  clearTimeout(timer)
  await refresh()
  clearTimeout(timer)
  timer = setTimeout(update, document.hidden ? HIDDEN_UPDATE_MS : UPDATE_MS)
}

addEventListener('hashchange', async () => {
  takeKey()
  if (!isView()) return
  const before = current
  current = place()
  endVisit()
  closeDialog()
  // The tabs of a topic share its data.
  if (current.view !== 'topic' || before.view !== 'topic' || current.name !== before.name) {
    detail = null
    detailError = null
    scrollTo(0, 0)
  }
  redraw()
  await update()
  // Screen readers continue at the focused element. Keep the focus if the user has already moved it into the content.
  if (!dialog && !main.contains(document.activeElement)) main.querySelector('h1')?.focus({ preventScroll: true })
})
document.addEventListener('visibilitychange', () => document.hidden || update())
show(document.getElementById('jump'), button([icon('search'), 'Jump to', el('kbd', { 'aria-hidden': 'true' }, '/')], openJump, { 'aria-keyshortcuts': '/ Control+K' }))
redraw()
update()
