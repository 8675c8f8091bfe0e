// The view of the console with the tabs for ACLs, users and quotas. Reading such a list is in the audit log, so it is loaded only
// when its tab is opened, after a change, and on request.

/**
 * @typedef {object} AccessTab
 * @property {string} title
 * @property {string} reads The right on the cluster that its list needs.
 * @property {string} changes The right that its changes need.
 * @property {string} filter The label of its filter.
 * @property {(missing: string) => Content} actions
 * @property {(entry: any, text: string) => boolean} matches The text is in lower case.
 * @property {(entries: any[], list: any, mayChange: boolean) => Content} draw
 * @property {() => Content} none What an empty list shows.
 */

/** `place` is the address for which it was loaded. @type {{ place?: object, data?: any, error?: string, at?: number }} */
let accessList = {}
let accessFilter = ''

/** The name by which the broker has narrowed the list. */
const accessName = () => new URLSearchParams(current.query).get('name') ?? ''

/** @type {(tab: string, name?: string) => string} */
const accessAddress = (tab, name) => `${addressOf('access', tab)}${name ? `?${new URLSearchParams({ name })}` : ''}`

/** The first tab that the person may read, or `''`. */
function firstAccessAddress() {
  if (!state?.person) return ''
  if (!missingRight(ACLS_TAB.reads, 'cluster')) return addressOf('access')
  return missingRight(QUOTAS_TAB.reads, 'cluster') ? '' : accessAddress('quotas')
}

async function loadAccessList() {
  if (current.view !== 'access') return
  if (accessList.place !== current) accessFilter = ''
  const loading = accessList = accessList.place === current ? { ...accessList } : { place: current }
  const { data, error, isUnreachable, needsLogin } = await ask(`${current.name || 'acls'}?${new URLSearchParams({ name: accessName() })}`)
  if (loading !== accessList) return
  // The next update of the page tries again.
  if (isUnreachable || needsLogin) return void (accessList = {})
  accessList = { place: loading.place, data, error, at: Date.now() }
  redraw()
}

/** Sends a change, and loads the list again: one that fails may have had an effect, too. @param {object} what */
const changeAccess = what => change(what).finally(loadAccessList)

/** Whether a principal is the person's. @param {string} principal */
const isOwn = principal => principal === state.person.name

/** @type {(...buttons: Content[]) => Element} */
const rowButtons = (...buttons) => el('div', { class: 'row row-buttons' }, buttons)

/** @type {(tab: AccessTab, key: string) => Content} */
function accessContent(tab, key) {
  if (accessList.place !== current) loadAccessList()
  const { data, error, at } = accessList
  const reload = button('Reload', loadAccessList, { class: 'small' })
  if (error) return [el('p', { class: 'problem warn' }, withCode(sentence(error))), reload]
  if (!data) return el('p', { class: 'quiet' }, 'Loading …')
  if (data.is_off) return empty('Authorization is off', 'Every user may do everything. Rules need `authorization.enabled = true` in the configuration.')
  const name = accessName()
  const type = event => {
    accessFilter = event.target.value
    redraw()
  }
  const narrow = event => {
    event.preventDefault()
    location.hash = accessAddress(key, accessFilter)
  }
  const found = data.entries.filter(entry => tab.matches(entry, accessFilter.toLowerCase()))
  const mayChange = state.changes && !missingRight(tab.changes, 'cluster')
  const isCut = data.total > data.entries.length
  return [
    el('div', { class: 'row access-tools', 'data-key': 'tools' },
      el('form', { role: 'search', onsubmit: narrow, 'data-key': `filter ${name}` }, findField(tab.filter, { value: accessFilter, oninput: type })),
      el('span', { class: 'note' }, `Read at ${timeOfDay(at)}`), reload),
    name && el('p', { 'data-key': 'narrowed' }, 'Only for ', el('strong', null, untrusted(name)), '. ', el('a', { href: accessAddress(key) }, 'Show all')),
    isCut && el('p', { 'data-key': 'cut' }, `These are the first ${number(data.entries.length)} of ${number(data.total)}. Type a name and press Enter to find others.`),
    data.total || name ? tab.draw(found, data, mayChange) : tab.none(),
  ].filter(Boolean)
}

function access() {
  if (!state.person) {
    return [heading('Access'), el('section', null, empty('Only the console shows ACLs, users and quotas',
      'It needs `console.listen` and a personal login. In a terminal, use `chronik acl`, `chronik user` and `chronik quota`.'))]
  }
  /** @type {Record<string, AccessTab>} */
  const all = { acls: ACLS_TAB, users: USERS_TAB, quotas: QUOTAS_TAB }
  const key = current.name || 'acls'
  const links = tabs('Access', Object.keys(all).map(it => ({ name: all[it].title, href: accessAddress(it), isShown: it === key })))
  if (!Object.hasOwn(all, key)) return [heading('Access'), links]
  const tab = all[key]
  const missing = missingRight(tab.reads, 'cluster')
  if (missing) accessList = {}
  return [
    heading('Access', !missing && !accessList.data?.is_off && tab.actions(missingRight(tab.changes, 'cluster'))),
    links,
    missing ? lackingPanel(missing) : el('section', { class: 'access', 'data-key': 'list' }, accessContent(tab, key)),
  ]
}
