// Functions that build the document. Text is only added as text nodes, so names and records cannot contain markup.

const HANDLERS = ['onclick', 'onsubmit', 'onchange', 'oninput', 'ontoggle']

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

// Text that clients have chosen, such as names. <bdi> isolates its direction from the surrounding text.
const untrusted = text => el('bdi', { title: text.length > 200 ? text.slice(0, 2000) : null }, shortened(text))
// Text of the page itself. Parts between backticks are shown as code.
const withCode = text => text.split('`').map((part, place) => (place % 2 ? el('code', null, part) : part))
const mark = (kind, text) => el('span', { class: `mark ${kind}` }, text)
const link = (text, ...path) => el('a', { href: `#/${path.map(encodeURIComponent).join('/')}` }, untrusted(text))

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

// The sort column of each table, by its caption, and whether the order is descending.
const sorting = {}
let redraw = () => {}
const SHORT_ROWS_MAX = 12

// A table. A column has a name and `cell(row)`. Optional: `number` (aligned to the right), `wide` (hidden on phones),
// and `value(row)` (the column can be sorted). With `titled`, the caption repeats the heading above the table, so it is
// only for screen readers. With `short`, a table with many rows scrolls, so that what follows it stays near.
function table(caption, columns, rows, { key, none = 'None.', titled = false, short = false } = {}) {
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
      column.value ? el('button', { type: 'button', onclick: sortBy(column) }, column.name) : column.name))
  const line = row => el('tr', { 'data-key': key?.(row) },
    columns.map((column, place) =>
      el(place ? 'td' : 'th', { class: kind(column), scope: place ? null : 'row' }, column.cell(row))))
  const scrolls = short && rows.length > SHORT_ROWS_MAX
  return el('div', scrolls ? { class: 'scroll short', tabindex: 0, role: 'region', 'aria-label': caption } : { class: 'scroll' },
    el('table', null, el('caption', titled ? { class: 'visually-hidden' } : null, caption), el('thead', null, el('tr', null, head)), el('tbody', null, rows.map(line))))
}

// A command with a button that copies it.
function command(text) {
  const copy = async event => {
    const button = event.currentTarget
    try {
      await navigator.clipboard.writeText(text)
      button.textContent = 'Copied'
    } catch {
      // Browsers allow access to the clipboard only on localhost and over HTTPS.
      getSelection().selectAllChildren(button.previousSibling)
      button.textContent = 'Selected'
    }
  }
  return el('div', { class: 'command' }, el('code', null, text),
    el('button', { type: 'button', class: 'small', onclick: copy, 'aria-label': `Copy the command ${text}` }, 'Copy'))
}

// Lines for a series of values. `null` is a gap.
function lines(values, width, height) {
  const top = Math.max(1, ...values.filter(value => value !== null))
  const x = place => ((place / Math.max(1, values.length - 1)) * width).toFixed(1)
  const y = value => (height - 2 - (value / top) * (height - 4)).toFixed(1)
  const parts = [[]]
  values.forEach((value, place) => {
    if (value === null) parts.push([])
    else parts.at(-1).push(`${x(place)},${y(value)}`)
  })
  // A single point is drawn as a dot.
  const drawn = parts.filter(part => part.length).map(part => (part.length === 1 ? [...part, ...part] : part))
  return drawn.map(part => svg('polyline', { class: 'line', points: part.join(' ') }))
}

function chart(kind, label, values, width, height) {
  return svg('svg', { class: kind, role: 'img', 'aria-label': label, viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: 'none' },
    lines(values, width, height))
}

const bar = share =>
  svg('svg', { class: 'bar', 'aria-hidden': 'true' }, svg('rect', { width: `${Math.max(0.5, share * 100).toFixed(1)}%`, height: '100%', rx: 2 }))

const facts = pairs =>
  el('dl', { class: 'facts' }, pairs.map(([name, value]) => el('div', null, el('dt', null, name), el('dd', null, value))))

// The field that filters a list. Enter opens the only match, or else the typed name, which a long list may lack.
function filterForm(label, kind, text, names, setText) {
  const type = event => {
    setText(event.target.value)
    redraw()
  }
  const open = event => {
    event.preventDefault()
    const name = names.length === 1 ? names[0] : text
    if (name) location.hash = `#/${kind}/${encodeURIComponent(name)}`
  }
  return el('form', { role: 'search', onsubmit: open },
    el('label', null, label, el('input', { type: 'search', value: text, oninput: type, autocomplete: 'off' })))
}
