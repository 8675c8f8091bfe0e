// The parts that all views are made of: headings, panels, tiles, tabs, buttons and explanations.

/** Paths in a square of 16 units. */
const ICONS = {
  overview: 'M2.5 2.5h4.5v6h-4.5zM9.5 2.5h4v3.5h-4zM2.5 11h4.5v2.5h-4.5zM9.5 8.5h4v5h-4z',
  topics: 'M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3',
  groups: 'M6 7.5a2.3 2.3 0 1 0 0-4.6 2.3 2.3 0 0 0 0 4.6zM1.8 13.3a4.2 3.6 0 0 1 8.4 0M10.7 3.1a2.3 2.3 0 0 1 0 4.2M12.2 10a3.6 3.6 0 0 1 2 3.3',
  clients: 'M2 3h12v8h-12zM5.5 13.5h5M8 11v2.5',
  schemas: 'M6 2.5c-3.5 0-.5 5.5-3.7 5.5 3.2 0 .2 5.5 3.7 5.5M10 2.5c3.5 0 .5 5.5 3.7 5.5-3.2 0-.2 5.5-3.7 5.5',
  access: 'M3.5 7h9v6.5h-9zM5.5 7v-2a2.5 2.5 0 0 1 5 0v2M8 9.5v1.5',
  latency: 'M8 14a6 6 0 1 0 0-12 6 6 0 0 0 0 12zM8 4.8v3.2l2.2 1.4',
  search: 'M7 11.5a4.5 4.5 0 1 0 0-9 4.5 4.5 0 0 0 0 9zM10.4 10.4l3.1 3.1',
  filter: 'M2.5 4h11M4.5 8h7M6.5 12h3',
  download: 'M8 2.5v7.5M5 7.3l3 3 3-3M3 13.3h10',
  add: 'M8 3.5v9M3.5 8h9',
  check: 'M3 8.5l3.2 3.2 6.8-7.2',
  help: 'M8 14.5a6.5 6.5 0 1 0 0-13 6.5 6.5 0 0 0 0 13zM8 7.5v3.5M8 5v.1',
}

/** @param {keyof typeof ICONS} name */
const icon = name => svg('svg', { class: 'icon', viewBox: '0 0 16 16', 'aria-hidden': 'true' }, svg('path', { d: ICONS[name] }))

/**
 * @param {Content} content
 * @param {(event: Event) => unknown} onclick
 * @param {Attributes} [attributes] A view has at most one button of the class `main`.
 */
const button = (content, onclick, attributes) => el('button', { type: 'button', onclick, ...attributes }, content)

/** The title of a view, and its buttons. @type {(title: Content, ...actions: Content[]) => Element} */
const heading = (title, ...actions) => el('div', { class: 'row heading', 'data-key': 'heading' },
  el('h1', { tabindex: -1 }, title),
  el('div', { class: 'row' }, actions))

/** The title of a topic, group or subject. @type {(kind: string, name: string) => Content} */
const titleOf = (kind, name) => [el('span', { class: 'quiet' }, kind), ' ', untrusted(name)]

/** @type {(title: string, ...content: Content[]) => Element} */
const panel = (title, ...content) => el('section', { 'data-key': title }, el('h2', null, title), content)

/** A panel with the beginning of another view. @type {(title: string, further: [text: string, href: string], ...content: Content[]) => Element} */
const excerptPanel = (title, [text, href], ...content) =>
  el('section', { 'data-key': title }, el('div', { class: 'row' }, el('h2', null, title), el('a', { class: 'further', href }, text)), content)

/**
 * @typedef {object} Tile
 * @property {string} name
 * @property {Content} figure
 * @property {Content} [note]
 * @property {string} [help] What the name means.
 */

/** The key figures of a view. @param {(Tile | false)[]} all */
const tiles = all => el('dl', { class: 'tiles', 'data-key': 'tiles' }, all.map(tile => tile && el('div', { class: 'tile' },
  el('dt', null, tile.name, explained(tile.name, tile.help)),
  el('dd', { class: 'figure' }, tile.figure),
  tile.note && el('dd', { class: 'note' }, tile.note))))

/**
 * Tabs are links, so each has an address.
 * @param {string} label
 * @param {{ name: string, href: string, isShown: boolean, amount?: number }[]} all
 */
const tabs = (label, all) => el('nav', { class: 'tabs', 'aria-label': label, 'data-key': 'tabs' }, all.map(({ name, href, isShown, amount }) =>
  el('a', { href, 'aria-current': isShown && 'page' }, name, amount > 0 && [' ', el('span', { class: 'mark' }, number(amount))])))

/** What an empty view shows: what is missing, and what to do first. @type {(title: string, text: string, ...next: Content[]) => Element} */
const empty = (title, text, ...next) => el('div', { class: 'empty' }, el('strong', null, title), el('p', null, withCode(text)), next)

/**
 * The sentence that names a right which the person lacks, or `''`. The admin endpoint tells no rights.
 * @param {string} operation Such as `DescribeConfigs`.
 * @param {'topic' | 'group' | 'cluster'} kind
 * @param {{ rights?: string[] }} [holder] The data of the topic or group.
 */
function missingRight(operation, kind, holder = state?.person) {
  if (!holder?.rights || holder.rights.includes(operation)) return ''
  return `You lack the right ${operation} on ${kind === 'cluster' ? 'the' : 'this'} ${kind}.`
}

/** Stands in place of what a missing right hides. @param {string} sentence */
const lackingPanel = sentence => el('section', { 'data-key': 'lacking' }, empty(sentence, 'An administrator gives it with `chronik acl add`.'))

/** A field for searching, with its label as the placeholder. @type {(label: string, attributes: Attributes) => Element} */
const findField = (label, attributes) => el('div', { class: 'find' }, icon('search'),
  el('input', { type: 'search', 'aria-label': label, placeholder: label, autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', ...attributes }))

// The field that filters a list. Enter opens the only match, or else the typed name, which a long list may lack.
function filterForm(label, kind, text, names, setText) {
  const type = event => {
    setText(event.target.value)
    redraw()
  }
  const open = event => {
    event.preventDefault()
    const name = names.length === 1 ? names[0] : text
    if (name) location.hash = addressOf(kind, name)
  }
  return el('form', { role: 'search', 'data-key': 'filter', onsubmit: open }, findField(label, { value: text, oninput: type }))
}

/** A button that explains a word when it is pointed at, touched or focused. @type {(word: string, text?: string) => Content} */
const explained = (word, text) =>
  !!text && el('button', { type: 'button', class: 'help', 'aria-label': `About “${word}”`, 'aria-description': text }, icon('help'))

/** Shows the explanation of the button that the event is for, and hides it for any other event. @param {Event} event */
function explain({ target }) {
  const box = document.getElementById('explanation')
  if (target === box) return
  const source = target instanceof Element && target.closest('.help')
  box.hidden = !source
  if (!source) return
  box.textContent = source.getAttribute('aria-description')
  const { left, top, bottom } = source.getBoundingClientRect()
  box.style.left = `${Math.max(0, Math.min(left - 16, document.documentElement.clientWidth - box.offsetWidth - 8))}px`
  box.style.top = `${bottom + box.offsetHeight > innerHeight ? top - box.offsetHeight : bottom}px`
}
for (const kind of ['pointerover', 'focusin', 'click', 'scroll']) document.addEventListener(kind, explain)
document.addEventListener('keydown', event => {
  if (event.key === 'Escape') document.getElementById('explanation').hidden = true
})

const NOTICE_MS = 8000
let noticeTimer = 0

/** Says for some seconds what has happened. @param {string} text */
function notify(text) {
  const box = document.getElementById('notice')
  box.replaceChildren(el('p', null, el('bdi', null, visible(text))))
  clearTimeout(noticeTimer)
  noticeTimer = setTimeout(() => box.replaceChildren(), NOTICE_MS)
}

/** @type {(text: string, near: Element) => Promise<boolean>} `near` is in the open dialog, if there is one. */
async function copyText(text, near) {
  try {
    await navigator.clipboard.writeText(text)
    return true
  } catch {
    // Browsers offer the clipboard's API only on localhost and over HTTPS.
    const field = el('textarea', { class: 'visually-hidden' }, text)
    near.after(field)
    field.select()
    const isCopied = document.execCommand('copy')
    field.remove()
    return isCopied
  }
}

/**
 * @param {Content} what Follows the word "Copy".
 * @param {() => string | Promise<string>} text If it fails, its message is shown.
 */
const copyButton = (what, text) => button(['Copy', what], async event => {
  const pressed = /** @type {HTMLElement} */ (event.currentTarget)
  try {
    pressed.firstChild.textContent = await copyText(await text(), pressed) ? 'Copied' : 'Not copied'
    pressed.focus()
  } catch (error) {
    notify(error.message)
  }
}, { class: 'small' })

/** Words for screen readers, after those of a button. @param {string} text */
const unseen = text => el('span', { class: 'visually-hidden' }, ` ${text}`)

// A line shall not end within an option.
const withOptions = text => text.split(/(?<= )(--[a-z-]{1,20})/).map((part, place) => (place % 2 ? el('span', { class: 'unbroken' }, part) : visible(part)))

/** A command with a button that copies it. @param {string} text */
const command = text => el('div', { class: 'command' }, el('code', null, withOptions(text)), copyButton(unseen('the command'), () => text))
