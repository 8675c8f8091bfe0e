// The records of a topic, and the form that searches them.

const preview = part => {
  if (part === null) return el('span', { class: 'quiet' }, 'null')
  if (part.may_be) return el('span', { class: 'quiet' }, `${part.may_be.text} as ${part.may_be.type}`)
  if (part.hex !== undefined) return el('span', { class: 'quiet' }, `${several(part.bytes, 'byte')}: ${part.hex.slice(0, 40)}`)
  return part.text === '' ? el('span', { class: 'quiet' }, 'empty') : excerpt(part)
}

const typeOf = part => (part?.type || part?.may_be) && el('p', { class: 'note' },
  part.type ? `${part.type} of Java` : `It may be the ${part.may_be.type} ${part.may_be.text} of Java. To search for such numbers, choose their type above.`)

// A field that chooses how keys or values are read or written. `none` names what happens without a type.
const typeField = (label, name, none, chosen) => el('label', null, label, el('select', { name }, el('option', { value: '' }, none),
  Object.entries(JAVA_TYPES).map(([value, text]) => el('option', { value, selected: value === chosen }, text))))

function whole(part) {
  if (part === null || part.text === '') return el('p', { class: 'quiet' }, part ? 'empty' : 'null')
  const shown = part.hex === undefined ? new TextEncoder().encode(part.text).length : part.hex.length / 2
  return [
    part.hex === undefined ? el('pre', { class: 'data', dir: 'auto', tabindex: 0 }, marked(indentedPieces(part.text), part.marks)) : el('pre', { class: 'data bytes', tabindex: 0 }, dump(part.hex)),
    shown < part.bytes && el('p', { class: 'quiet' }, `The first ${bytes(shown)} of ${bytes(part.bytes)}.`),
  ]
}

const TRANSACTIONS = {
  aborted: ['bad', 'Its transaction was aborted. Consumers with `read_committed` skip it.'],
  undecided: ['warn', 'Its transaction, or an earlier one, was open when it was read. It may turn out to be aborted.'],
}

// A dead letter has the types of its original.
function recordLink(text, topic, partition, offset) {
  const types = queryOf({ key_type: search.asked.key_type, value_type: search.asked.value_type })
  return el('a', { href: `#/topic/${encodeURIComponent(topic)}/${partition}-${offset}${types}` }, untrusted(text))
}

// Any producer can write these headers.
function originalOf({ headers }) {
  const [topic, partition, offset] = ['topic', 'partition', 'offset']
    .map(name => headers.findLast(([header]) => header.text === `__dlq.errors.${name}`)?.[1]?.text ?? '')
  return /^[\w.-]+$/.test(topic) && LINKED_RECORD.test(`${partition}-${offset}`) &&
    el('p', null, 'A dead letter of ', recordLink(`${topic} ${partition}:${offset}`, topic, partition, offset))
}

function record(at) {
  const key = recordKey(at)
  const { topic: name, opened } = visit
  const [kind, explanation] = TRANSACTIONS[at.transaction] ?? []
  const toggle = event => {
    if (event.target.open === opened.has(key)) return
    if (event.target.open) opened.add(key)
    else opened.delete(key)
    redraw()
  }
  const isCut = part => part !== null && (part.hex === undefined ? part.bytes > part.text.length * 4 || part.bytes > 16384 : part.bytes > part.hex.length / 2)
  return el('li', { 'data-key': key }, el('details', { ontoggle: toggle },
    el('summary', null,
      el('span', null, dateAndTime(at.timestamp)),
      el('span', { class: 'quiet', title: 'partition : offset' }, key),
      el('span', { class: 'data key' }, preview(at.key)),
      el('span', { class: 'data' }, kind && [mark(kind, at.transaction), ' '], preview(at.value))),
    opened.has(key) && el('div', { class: 'record' },
      el('p', null, recordLink('Link to this record', name, at.partition, at.offset)),
      originalOf(at),
      kind && el('p', null, withCode(explanation)),
      el('h3', null, 'Key'), schemaOf(at.key), typeOf(at.key), whole(at.key),
      el('h3', null, 'Value'), schemaOf(at.value), typeOf(at.value), whole(at.value),
      at.headers.length > 0 && [
        el('h3', null, at.headers_count > at.headers.length ? `The first ${at.headers.length} of ${at.headers_count} headers` : 'Headers'),
        at.headers.map(([header, value]) => el('div', null, preview(header), ': ', value?.text ? excerpt(value, PREVIEW_LENGTH) : preview(value))),
      ],
      isCut(at.value) && [el('h3', null, 'The whole value'), command(`chronik consume ${name} --partition ${at.partition} --offset ${at.offset} -n 1${at.value.schema ? ' --decode' : ''}`)])))
}

function searchForm(detail) {
  const { first } = visit
  const submit = event => {
    event.preventDefault()
    const form = new FormData(event.currentTarget)
    const asked = { ...Object.fromEntries(form), where: form.getAll('where').filter(Boolean) }
    // The browser's Back button returns to the previous search.
    const address = `#/topic/${encodeURIComponent(visit.topic)}${queryOf(asked)}`
    if (address !== location.hash) window.history.pushState(null, '', address)
    current = place()
    beginSearch(detail, asked)
  }
  // An empty field follows the last condition.
  const condition = (_, place) => el('label', { 'data-key': `where ${place}` }, place ? 'And where' : 'Where',
    el('input', { type: 'search', name: 'where', value: first.where[place], placeholder: place ? 'value.total>=42' : 'key=order-17', autocomplete: 'off', autocapitalize: 'off', oninput: () => {
      visit.conditions = Math.min(CONDITIONS_MAX, Math.max(visit.conditions, place + 2))
      redraw()
    } }))
  return el('form', { role: 'search', onsubmit: submit },
    el('label', null, 'Key, value or header contains', el('input', { type: 'search', name: 'text', value: first.text, autocomplete: 'off' })),
    el('label', null, 'Regular expression', el('input', { type: 'search', name: 'grep', value: first.grep, autocomplete: 'off', autocapitalize: 'off' })),
    Array.from({ length: visit.conditions }, condition),
    el('div', { class: 'break' }),
    el('label', null, 'Partition', el('select', { name: 'partition' }, el('option', { value: '' }, 'all'),
      detail.partitions.map(at => String(at.partition)).map(value => el('option', { value, selected: value === first.partition }, value)))),
    el('label', null, 'Up to offset', el('input', { name: 'offset', inputmode: 'numeric', pattern: '[0-9]{1,15}', title: 'A whole number', size: 12, value: first.offset, autocomplete: 'off' })),
    el('label', null, 'Before', el('input', { type: 'datetime-local', name: 'until', step: 1, value: first.until })),
    typeField('Type of keys', 'key_type', 'automatic', first.key_type),
    typeField('Type of values', 'value_type', 'automatic', first.value_type),
    el('button', null, 'Search'),
    el('label', { class: 'check' },
      el('input', { type: 'checkbox', checked: true, onchange: event => { visit.isLive = event.target.checked } }), 'Show new records'))
}

function searchStatus() {
  const { spans, found, run, isFiltered, isCancelled, error } = search
  const sum = size => spans.reduce((sum, span) => sum + Math.max(0, size(span)), 0)
  const done = sum(span => span.high - span.low)
  const all = done + sum(span => run?.isForwards ? span.end - span.high : span.low - span.start)
  const isBusy = isSearching()
  let words = isBusy ? 'Reading …' : !found.length && !hasOlder() && !hasNewer() && 'There are no records.'
  if (isFiltered) {
    const where = isBusy || hasOlder() ? `${number(done)} of ${several(all, 'offset')}` : several(done, 'offset')
    words = `${isBusy ? 'Searching: ' : isCancelled ? 'Cancelled: ' : ''}${several(found.length, 'record')} found in ${where}.`
  }
  return el('div', { class: 'searching', 'data-key': 'status' },
    isBusy && isFiltered && [el('button', { type: 'button', class: 'small', onclick: cancelSearch }, 'Cancel'), progress('Progress of the search', done, all)],
    el('p', { class: 'quiet', role: 'status', 'data-key': 'words' }, (!error || done > 0) && words))
}

function records(detail) {
  if (!search) return null
  const { asked, found, isFiltered } = search
  const notes = new Set([...search.notes, ...search.failures.flat()])
  const more = (which, isForwards) => el('p', { 'data-key': which }, el('button', { type: 'button', onclick: () => continueSearch(isForwards), disabled: isSearching() },
    `${isFiltered ? 'Search in' : 'Show'} ${which} records`))
  return el('section', { 'data-key': 'records' },
    el('h2', null, asked.offset || asked.until ? 'Records' : 'Newest records'),
    searchForm(detail),
    search.error && el('p', { class: 'problem warn', role: 'alert' }, withCode(search.error)),
    [...notes].map(note => el('p', { class: 'problem warn' }, note)),
    searchStatus(),
    !isSearching() && search.hints.map(({ text }) => text && el('p', { class: 'problem warn hint' }, el('bdi', null, sentence(text)))),
    hasNewer() && !isFollowing() && more('newer', true),
    found.length > 0 && el('div', { class: 'heads wide', 'aria-hidden': 'true', 'data-key': 'heads' }, ['Time', 'Offset', 'Key', 'Value'].map(name => el('span', null, name))),
    found.length > 0 && el('ol', { class: 'records', 'data-key': 'list', 'aria-label': 'Records: time, partition and offset, key, value' }, found.map(record)),
    hasOlder() && more('older', false))
}
