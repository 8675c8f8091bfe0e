// Functions that build the document. Text is only added as text nodes, so names and records cannot contain markup.

/** A node, a text, nothing, or a list of these. @typedef {Node | string | false | null | undefined | any[]} Content */
/** `true` is an attribute without a value. `false` and `null` are none. @typedef {Record<string, unknown>} Attributes */

const HANDLERS = ['onclick', 'onsubmit', 'onchange', 'oninput', 'ontoggle', 'onkeydown', 'onpointermove', 'onpointerleave']
// Control characters, and those that are invisible or change the direction of text. Joiners stay, since emoji need them.
const HIDDEN_CHARACTERS = /([\0-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u061c\u200b\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff])/
const ALL_HIDDEN_CHARACTERS = new RegExp(HIDDEN_CHARACTERS, 'g')
// Those of one text that are shown by their numbers. Each is an element, and very many would stop the browser.
const NUMBERED_MAX = 500

function add(node, children) {
  for (const child of children.flat(Infinity)) {
    if (child !== null && child !== undefined && child !== false) node.append(child)
  }
  return node
}

function fill(node, attributes) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (HANDLERS.includes(name)) node[name] = value
    else if (value === true) node.setAttribute(name, '')
    else if (value !== null && value !== undefined && value !== false) node.setAttribute(name, value)
  }
  return node
}

const el = (tag, attributes, ...children) => add(fill(document.createElement(tag), attributes), children)
const svg = (tag, attributes, ...children) =>
  add(fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes), children)

/**
 * Replaces the hidden characters after the first `most` by U+FFFD. All characters keep their positions.
 * @param {string} text
 */
function withFewHidden(text, most = NUMBERED_MAX) {
  let seen = 0
  return text.replace(ALL_HIDDEN_CHARACTERS, hidden => (++seen > most ? '\ufffd' : hidden))
}

/** A text with its hidden characters shown by their numbers. @type {(text: string) => Content} */
const visible = text => withFewHidden(text).split(HIDDEN_CHARACTERS).map((part, place) =>
  (place % 2 ? el('span', { class: 'control' }, `U+${part.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0')}`) : part || null))
// Text that clients have chosen, such as names. <bdi> isolates its direction from the surrounding text.
const untrusted = text => el('bdi', { title: text.length > 200 ? text.slice(0, 2000) : null }, visible(shortened(text)))
// Text of the page itself. Parts between backticks are shown as code.
const withCode = text => text.split('`').map((part, place) => (place % 2 ? el('code', null, visible(part)) : visible(part)))
const mark = (kind, text) => el('span', { class: `mark ${kind}` }, text)
const addressOf = (...path) => `#/${path.map(encodeURIComponent).join('/')}`
const link = (text, ...path) => el('a', { href: addressOf(...path) }, untrusted(text))

/** @type {WeakMap<Element, { sources: unknown[], build: () => Content, builtFrom?: unknown[] }>} */
const lazyContents = new WeakMap()

/** Gives an element a content that is built again only if one of its `sources` has changed. @type {(node: Element, sources: unknown[], build: () => Content) => Element} */
function lazy(node, sources, build) {
  lazyContents.set(fill(node, { 'data-lazy': true }), { sources, build })
  return node
}

// Updates `old` to match `now`, and keeps unchanged nodes. So the focus, open details and text in input fields are
// preserved.
function morph(old, now) {
  const key = node => node.dataset?.key
  if (old.nodeName !== now.nodeName || key(old) !== key(now)) {
    old.replaceWith(now)
    return
  }
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== now.data) old.data = now.data
    return
  }
  for (const { name } of [...old.attributes]) if (!now.hasAttribute(name) && name !== 'open') old.removeAttribute(name)
  for (const { name, value } of [...now.attributes]) if (old.getAttribute(name) !== value) old.setAttribute(name, value)
  for (const name of HANDLERS) if (old[name] !== now[name]) old[name] = now[name]
  // Such a checkbox shows a state of the page. Others keep what the user has chosen.
  if (now.hasAttribute('data-controlled')) old.checked = now.checked
  if (lazyContents.has(now)) lazyContents.set(old, { ...lazyContents.get(old), ...lazyContents.get(now) })
  else if (lazyContents.delete(old)) old.replaceChildren(...now.childNodes)
  else morphChildren(old, now)
}

function morphChildren(old, now) {
  const key = node => node.dataset?.key
  const keyed = new Map([...old.childNodes].filter(key).map(child => [key(child), child]))
  let place = old.firstChild
  for (const wanted of [...now.childNodes]) {
    const same = key(wanted) ? keyed.get(key(wanted)) : place && !key(place) ? place : null
    if (!same) {
      old.insertBefore(wanted, place)
      continue
    }
    if (same === place) place = place.nextSibling
    else old.insertBefore(same, place)
    morph(same, wanted)
  }
  while (place) {
    const next = place.nextSibling
    place.remove()
    place = next
  }
}

/** Updates the content of an element of the document. @type {(node: HTMLElement, ...children: Content[]) => void} */
function show(node, ...children) {
  const had = /** @type {HTMLElement} */ (document.activeElement)
  morphChildren(node, add(document.createDocumentFragment(), children))
  for (const part of node.querySelectorAll('[data-lazy]')) {
    const content = lazyContents.get(part)
    if (content.builtFrom && content.sources.every((source, place) => source === content.builtFrom[place])) continue
    content.builtFrom = content.sources
    part.replaceChildren(add(document.createDocumentFragment(), [content.build()]))
  }
  // The keyboard must reach what scrolls.
  for (const part of node.querySelectorAll('.scroll')) if (part.scrollWidth > part.clientWidth) part.setAttribute('tabindex', '0')
  // Moving a node in the document removes its focus.
  if (had !== document.activeElement && had.isConnected) had.focus({ preventScroll: true })
}

// The sort column of each table, by its caption, and whether the order is descending.
const sorting = {}
let redraw = () => {}
const SHORT_ROWS_MAX = 12
// Each update draws all rows again, and a thousand would make typing slow.
const LONG_ROWS_MAX = 100
// The captions of the long tables whose rows are all shown.
const expanded = new Set()

// A table. A column has a name and `cell(row)`. Optional: `number` (aligned to the right), `wide` (hidden on phones),
// `value(row)` (the column can be sorted), and `help` (explains the name). With `titled`, the caption repeats the heading above
// the table, so it is only for screen readers. With `short`, a table with many rows scrolls, so that what follows it stays near.
// With `long`, the rows after the first hundred are behind a button.
function table(caption, columns, rows, { key = null, none = 'None.', titled = false, short = false, long = false } = {}) {
  if (!rows.length) return el('p', { class: 'quiet' }, withCode(none))
  const by = sorting[caption]
  const sorted = by && columns.find(column => column.name === by.name)
  if (sorted) {
    const order = (a, b) => (a < b ? -1 : a > b ? 1 : 0)
    const values = new Map(rows.map(row => [row, sorted.value(row) ?? -1]))
    rows = [...rows].sort((a, b) => order(values.get(a), values.get(b)) * (by.down ? -1 : 1))
  }
  const kind = column => [column.number && 'number', column.wide && 'wide'].filter(Boolean).join(' ') || null
  const sortBy = column => () => {
    sorting[caption] = { name: column.name, down: by?.name === column.name ? !by.down : !!column.number }
    redraw()
  }
  const head = columns.map(column =>
    el('th', { scope: 'col', class: kind(column), 'aria-sort': column === sorted && (by.down ? 'descending' : 'ascending') },
      column.value ? button(column.name, sortBy(column), { class: 'sort' }) : column.name, explained(column.name, column.help)))
  const line = row => el('tr', { 'data-key': key?.(row) },
    columns.map((column, place) =>
      el(place ? 'td' : 'th', { class: kind(column), scope: place ? null : 'row' }, column.cell(row))))
  const hasMore = long && rows.length > LONG_ROWS_MAX
  const isCut = hasMore && !expanded.has(caption)
  const toggle = () => {
    if (!expanded.delete(caption)) expanded.add(caption)
    redraw()
  }
  const scrolls = short && rows.length > SHORT_ROWS_MAX
  return el('div', scrolls ? { class: 'scroll short', tabindex: 0, role: 'region', 'aria-label': caption } : { class: 'scroll' },
    el('table', null, el('caption', titled ? { class: 'visually-hidden' } : null, caption), el('thead', null, el('tr', null, head)), el('tbody', null, (isCut ? rows.slice(0, LONG_ROWS_MAX) : rows).map(line))),
    hasMore && el('p', { class: 'more' }, button(isCut ? `Show all ${number(rows.length)}` : `Show only the first ${LONG_ROWS_MAX}`, toggle)))
}

const facts = pairs =>
  el('dl', { class: 'facts' }, pairs.map(([name, value]) => el('div', null, el('dt', null, name), el('dd', null, value))))
