// The field that leads to any topic, group, subject or view. The keys / and Ctrl+K open it.

const JUMPS_MAX = 10

/** @typedef {{ kind: string, name: string, href: string, icon: keyof typeof ICONS }} Jump */

/** @type {(kind: string, picture: keyof typeof ICONS) => (name: string) => Jump} */
const jumpTo = (kind, picture) => name => ({ kind, name, href: addressOf(kind, name), icon: picture })

/**
 * The best matches: the name itself, then those that begin with the text, then those that contain all its words.
 * @param {string} text
 * @param {{ subjects: { subject: string }[], has_more?: boolean }} registry
 * @returns {Jump[]}
 */
function jumps(text, registry) {
  const kinds = [
    { make: jumpTo('topic', 'topics'), names: state?.topics?.map(it => it.topic) ?? [], isCut: state?.topics_count > state?.topics?.length },
    { make: jumpTo('group', 'groups'), names: state?.groups?.map(it => it.group) ?? [], isCut: state?.groups_count > state?.groups?.length },
    { make: jumpTo('subject', 'schemas'), names: registry.subjects.map(it => it.subject), isCut: registry.has_more },
  ]
  const views = mainViews().map(({ view, title, href }) => ({ kind: 'view', name: title, href, icon: view }))
  const wanted = text.trim().toLowerCase()
  const words = wanted.split(/\s+/)
  const rank = ({ name }) => (name.toLowerCase() === wanted ? 0 : name.toLowerCase().startsWith(wanted) ? 1 : 2)
  const found = [...kinds.flatMap(({ make, names }) => names.map(make)), ...views]
    .filter(({ name }) => words.every(word => name.toLowerCase().includes(word)))
    .sort((a, b) => rank(a) - rank(b))
  // The broker cuts long lists. The others are opened by their whole name.
  const unlisted = kinds.filter(({ isCut, names }) => isCut && text && !names.includes(text))
    .map(({ make }) => make(text)).map(jump => ({ ...jump, kind: `${jump.kind}, if it exists` }))
  return [...found.slice(0, JUMPS_MAX - unlisted.length), ...unlisted]
}

async function openJump() {
  let text = ''
  /** The address of the chosen match, since updates change the order. */
  let chosen = ''
  let registry = { subjects: [] }
  const go = ({ href }) => {
    closeDialog()
    location.hash = href
  }
  openDialog(() => {
    const found = jumps(text, registry)
    const active = Math.max(0, found.findIndex(jump => jump.href === chosen))
    const type = event => {
      text = event.target.value
      chosen = ''
      drawDialog()
    }
    const press = event => {
      const step = { ArrowDown: 1, ArrowUp: -1, Enter: 0 }[event.key]
      if (step === undefined || !found.length || event.isComposing) return
      event.preventDefault()
      chosen = found.at((active + step) % found.length).href
      if (step) drawDialog()
      else go(found[active])
    }
    return el('div', { class: 'jump' },
      el('h2', { id: 'dialog-title', class: 'visually-hidden' }, 'Jump to'),
      findField('Topic, group or subject', {
        type: 'text', role: 'combobox', 'aria-controls': 'jumps', 'aria-expanded': String(found.length > 0),
        'aria-activedescendant': found.length > 0 && `jump-${active}`, oninput: type, onkeydown: press,
      }),
      el('ul', { id: 'jumps', role: 'listbox', 'aria-label': 'Matches', hidden: !found.length }, found.map((jump, place) =>
        el('li', { id: `jump-${place}`, role: 'option', 'aria-selected': String(place === active), onclick: () => go(jump) },
          icon(jump.icon), untrusted(jump.name), ' ', el('span', { class: 'note' }, jump.kind)))),
      el('p', { class: 'note', role: 'status' }, found.length ? '↑ and ↓ choose, Enter opens, Esc closes.' : 'Nothing has such a name.'))
  })
  // Visitors who may not see schemas get no subjects.
  registry = (await ask('subjects')).data ?? registry
  drawDialog()
}

document.addEventListener('keydown', event => {
  const isTyping = event.target instanceof Element && event.target.matches('input:not([type=checkbox]), select, textarea')
  const hasModifier = event.ctrlKey || event.metaKey
  if (dialog || !(hasModifier ? event.key === 'k' : event.key === '/' && !isTyping)) return
  event.preventDefault()
  openJump()
})
// A click beside it closes the field. Forms stay open, since they would lose what was entered.
dialogBox.addEventListener('click', ({ target }) => target === dialogBox && dialogBox.querySelector('.jump') && closeDialog())
