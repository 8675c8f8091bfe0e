// The records of a topic, and the form that searches them.

const partPreview = part => {
  if (part === null) return el('span', { class: 'quiet' }, 'null')
  if (part.may_be) return el('span', { class: 'quiet' }, `${part.may_be.text} as ${part.may_be.type}`)
  if (part.hex !== undefined) return el('span', { class: 'quiet' }, `${several(part.bytes, 'byte')}: ${part.hex.slice(0, 40)}`)
  return part.text === '' ? el('span', { class: 'quiet' }, 'empty') : excerpt(part)
}

const typeOf = part => (part?.type || part?.may_be) && el('p', { class: 'note' },
  part.type ? `${part.type} of Java` : `It may be the ${part.may_be.type} ${part.may_be.text} of Java. To search for such numbers, choose their type under “Filters”.`)

// A field that chooses how keys or values are read or written. `none` names what happens without a type.
const typeField = (label, name, none, chosen) => field(label, select(name, [['', none], ...Object.entries(JAVA_TYPES)], chosen))

const partitionField = (label, none, partitions, chosen) =>
  field(label, select('partition', [['', none], ...partitions.map(at => [String(at.partition), String(at.partition)])], chosen))

const shownBytes = part => (part.hex === undefined ? new TextEncoder().encode(part.text).length : part.hex.length / 2)
const isCut = part => shownBytes(part) < part.bytes
/** The bytes that are shown of binary data. Each takes five characters. */
const DUMPED_BYTES_MAX = 200_000

/**
 * The key or the value of an open record.
 * @param {any} at
 * @param {'key' | 'value'} name
 * @param {string} title
 */
function recordPart(at, name, title) {
  const uncut = visit.uncut.get(recordKey(at))
  const part = uncut[name] ?? at[name]
  if (part === null || part.text === '') {
    return [el('div', { class: 'row' }, el('h3', null, title)), el('p', { class: 'note' }, part ? 'empty' : 'null')]
  }
  const load = async () => {
    try {
      uncut[name] = await uncutPart(at, name)
      redraw()
    } catch (error) {
      notify(error.message)
    }
  }
  // The uncut part can be binary although its beginning is text.
  const copied = async () => {
    const whole = await uncutPart(at, name)
    return whole.hex ?? whole.text
  }
  const isText = part.hex === undefined
  const isTooLong = isText ? part.text.length > SHOWN_LENGTH_MAX : part.hex.length > 2 * DUMPED_BYTES_MAX
  return [
    el('div', { class: 'row' }, el('h3', null, title), el('span', { class: 'note' }, !part.schema && !part.type && bytes(part.bytes)),
      copyButton([unseen(`the ${name}`), !isText && ' as hex'], copied)),
    isText ? textBox(part.text, part.marks)
      : lazy(el('pre', { class: 'data bytes', tabindex: 0 }), [part.hex], () => dump(part.hex.slice(0, 2 * DUMPED_BYTES_MAX))),
    schemaOf(part), typeOf(part),
    !uncut[name] && isCut(part) && el('p', { class: 'note' }, `The first ${bytes(shownBytes(part))} of ${bytes(part.bytes)}. `,
      button(`Show the whole ${name}`, load, { class: 'small' })),
    isTooLong && el('p', { class: 'note' }, 'The rest is too long for the page. Copies and downloads have it.'),
  ]
}

function headerValue(value) {
  if (value === null || value.text === '') return partPreview(value)
  const isLine = value.hex === undefined && value.text.length <= PREVIEW_LENGTH && !value.text.includes('\n')
  return [
    isLine ? excerpt(value, PREVIEW_LENGTH) : value.hex === undefined ? textBox(value.text, value.marks)
      : value.hex.length <= 40 ? partPreview(value) : el('pre', { class: 'data bytes', tabindex: 0 }, dump(value.hex)),
    isCut(value) && el('p', { class: 'note' }, `The first ${bytes(shownBytes(value))} of ${bytes(value.bytes)}. “Copy as JSON” has all.`),
  ]
}

const recordHeaders = ({ headers, headers_count: all }) => headers.length > 0 && [
  el('div', { class: 'row' }, el('h3', null, all > headers.length ? `The first ${headers.length} of ${all} headers` : 'Headers')),
  el('dl', { class: 'headers data' }, headers.map(([name, value]) =>
    el('div', null, el('dt', null, partPreview(name)), el('dd', null, headerValue(value))))),
]

const TRANSACTIONS = {
  aborted: ['bad', 'Its transaction was aborted. Consumers with `read_committed` skip it.'],
  undecided: ['warn', 'Its transaction, or an earlier one, was open when it was read. It may turn out to be aborted.'],
}

// A dead letter has the types of its original.
function recordLink(text, topic, partition, offset) {
  const types = queryOf({ key_type: search.asked.key_type, value_type: search.asked.value_type })
  return el('a', { href: `#/topic/${encodeURIComponent(topic)}/${partition}-${offset}${types}` }, untrusted(text))
}

// The record that a dead letter names, or null. Any producer can write these headers.
function originalOf({ headers }) {
  const [topic, partition, offset] = ['topic', 'partition', 'offset']
    .map(name => headers.findLast(([header]) => header.text === `__dlq.errors.${name}`)?.[1]?.text ?? '')
  return /^[\w.-]+$/.test(topic) && LINKED_RECORD.test(`${partition}-${offset}`) ? { topic, partition, offset } : null
}

function deadLetter(at) {
  const named = originalOf(at)
  if (!named) return false
  const { topic, partition, offset } = named
  const returned = returnedAs({ ...at, topic: visit.topic })
  return el('div', { class: 'row' },
    el('span', null, 'A dead letter of ', recordLink(`${topic} ${partition}:${offset}`, topic, partition, offset),
      returned && [', returned as ', recordLink(`${topic} ${returned.partition}:${returned.offset}`, topic, returned.partition, returned.offset)]),
    returnButton(at, named))
}

function record(at, row) {
  const key = recordKey(at)
  const { topic: name, opened, uncut } = visit
  const [kind, explanation] = TRANSACTIONS[at.transaction] ?? []
  const returned = returnedAs({ ...at, topic: name })
  const toggle = event => {
    if (event.target.open === opened.has(key)) return
    if (event.target.open) {
      opened.set(key, row)
      uncut.set(key, {})
    } else {
      opened.delete(key)
      uncut.delete(key)
    }
    redraw()
  }
  return el('li', { 'data-key': key }, el('details', { ontoggle: toggle, open: opened.has(key) },
    lazy(el('summary'), [at, returned], () => [
      el('span', null, dateAndTime(at.timestamp)),
      el('span', { class: 'quiet', title: `partition ${at.partition}, offset ${at.offset}` }, key),
      el('span', { class: 'data key' }, partPreview(at.key)),
      el('span', { class: 'data' }, kind && [mark(kind, at.transaction), ' '], returned && [mark('good', 'returned'), ' '], partPreview(at.value)),
    ]),
    opened.has(key) && el('div', { class: 'record' },
      deadLetter(at),
      kind && el('p', null, withCode(explanation)),
      el('div', { class: 'row note', 'data-key': 'buttons' }, sendingButtons(at), copyButton(' as JSON', () => uncutLine(at)),
        recordLink('Link to this record', name, at.partition, at.offset)),
      el('div', { 'data-key': 'value' }, recordPart(at, 'value', 'Value')),
      el('div', { 'data-key': 'key' }, recordPart(at, 'key', 'Key'), recordHeaders(at)))))
}

function searchForm(detail) {
  const { first } = visit
  const submit = event => {
    event.preventDefault()
    const form = new FormData(event.currentTarget)
    /** @type {Record<string, any>} */
    const asked = { ...Object.fromEntries(form), where: form.getAll('where').filter(Boolean), until: instantOf(String(form.get('until')), search.asked.until) }
    // The browser's Back button returns to the previous search.
    const address = `#/topic/${encodeURIComponent(visit.topic)}${queryOf(asked)}`
    if (address !== location.hash) window.history.pushState(null, '', address)
    current = place()
    // The link to a record has filled two filters that the user has not seen.
    if (visit.isLinked && asked.offset) visit.hasFilters = true
    visit.isLinked = false
    beginSearch(detail, asked)
  }
  // An empty field follows the last condition.
  const condition = (_, place) => el('label', { class: 'condition', 'data-key': `where ${place}` }, place ? 'And where' : 'Where',
    input('where', { type: 'search', value: first.where[place], placeholder: place ? 'value.total>=42' : 'key=order-17', oninput: () => {
      visit.conditions = Math.min(CONDITIONS_MAX, Math.max(visit.conditions, place + 2))
      redraw()
    } }))
  const toggle = () => {
    visit.hasFilters = !visit.hasFilters
    redraw()
  }
  const used = filtersIn(search.asked)
  return el('form', { role: 'search', onsubmit: submit },
    el('div', { class: 'row' },
      findField('Key, value or header contains', { name: 'text', value: first.text }),
      el('button', null, 'Search'),
      button([icon('filter'), 'Filters', used > 0 && el('span', { class: 'mark warn' }, String(used))], toggle, { 'aria-expanded': String(visit.hasFilters) }),
      button([icon('download'), 'Download'], openDownload, { disabled: !search.found.length })),
    el('div', { class: 'fields filters', hidden: !visit.hasFilters },
      Array.from({ length: visit.conditions }, condition),
      field('Regular expression', input('grep', { type: 'search', value: first.grep })),
      partitionField('Partition', 'all', detail.partitions, first.partition),
      field('Up to offset', input('offset', { inputmode: 'numeric', pattern: '[0-9]{1,15}', title: 'A whole number', value: first.offset })),
      field('Before', input('until', { type: 'datetime-local', step: 1, value: localTime(first.until) })),
      typeField('Type of keys', 'key_type', 'automatic', first.key_type),
      typeField('Type of values', 'value_type', 'automatic', first.value_type)))
}

function searchStatus() {
  const { spans, found, run, isFiltered, isCancelled, error } = search
  const sum = size => spans.reduce((sum, span) => sum + Math.max(0, size(span)), 0)
  const done = sum(span => span.high - span.low)
  const all = done + sum(span => span.low - span.start) + (run?.isForwards && !run.isQuiet || hasNewerMatches() ? sum(span => span.end - span.high) : 0)
  const isBusy = isSearching()
  let words = isBusy ? 'Reading …' : found.length > 0 && `${several(found.length, 'record')}, the newest first.`
  if (isFollowing() && isHeld()) words = 'New records wait while one is open.'
  if (isFiltered) {
    const where = isBusy || done < all || hasOlder() ? `${number(done)} of ${several(all, 'offset')}` : several(done, 'offset')
    words = `${isBusy ? 'Searching: ' : isCancelled ? 'Cancelled: ' : ''}${several(found.length, 'record')} found in ${where}.`
    const isDropped = search.dropped === 'newer' ? hasNewer() : search.dropped && hasOlder()
    if (isDropped && !isBusy) words += ` The list keeps ${FOUND_MAX}, so ${search.dropped} matches were dropped.`
  }
  const follow = event => {
    visit.isLive = event.target.checked
    if (visit.isLive && !isFollowing()) Object.assign(search, { isAtEnd: true, isCancelled: false })
    // Many offsets may be unread, so this search shows its progress.
    if (visit.isLive && isFiltered && hasNewer() && !search.run) runSearch({ isForwards: true })
    redraw()
  }
  return el('div', { class: 'row searching', 'data-key': 'status' },
    isBusy && isFiltered && [button('Cancel', cancelSearch, { class: 'small' }), progress('Progress of the search', done, all)],
    el('p', { class: 'quiet', role: 'status', 'data-key': 'words' }, (!error || done > 0) && words),
    (!search.asked.offset || search.isAtEnd) && el('label', { class: 'check', 'data-key': 'live' },
      el('input', { type: 'checkbox', checked: isFollowing(), 'data-controlled': true, onchange: follow }), 'Show new records'))
}

function noRecords({ summary: { topic: name, internal } }) {
  if (search.isFiltered) return empty('No record matches', 'Change the search, or keep it open: new matches appear here.')
  if (internal || search.asked.partition) return empty('There are no records', 'New ones appear here.')
  return empty('There are no records', `Write the first one${state.changes ? ' with the button above, or' : ''} with any Kafka client. It appears here.`,
    command(`echo hello | ${commandLine('produce', name)}`), developmentNote('write records'))
}

function records(detail) {
  const missing = missingRight('Read', 'topic', detail)
  if (missing) return lackingPanel(missing)
  if (!search) return el('p', { class: 'quiet' }, 'Reading …')
  const { found, isFiltered } = search
  const notes = new Set([...search.notes, ...search.failures.flat()])
  const more = (which, isForwards) => el('p', { class: 'more', 'data-key': which },
    button(`${isFiltered ? 'Search in' : 'Show'} ${which} records`, () => continueSearch(isForwards), { disabled: isSearching() }))
  return el('section', { 'data-key': 'records', 'aria-label': 'Records' },
    searchForm(detail),
    search.error && el('p', { class: 'problem warn', role: 'alert' }, withCode(search.error)),
    [...notes].map(note => el('p', { class: 'problem warn' }, note)),
    searchStatus(),
    !isSearching() && search.hints.map(({ text }) => text && el('p', { class: 'problem warn hint' }, el('bdi', null, sentence(text)))),
    !found.length && !isSearching() && !search.error && !hasOlder() && !(isFiltered ? hasNewerMatches() : hasNewer()) && noRecords(detail),
    hasNewer() && !isFollowing() && more('newer', true),
    found.length > 0 && el('div', { class: 'heads wide', 'aria-hidden': 'true', 'data-key': 'heads' }, ['Time', 'Partition:offset', 'Key', 'Value'].map(name => el('span', null, name))),
    found.length > 0 && el('ol', { class: 'records', 'data-key': 'list', 'aria-label': 'Records: time, partition and offset, key, value' }, found.map(record)),
    hasOlder() && more('older', false))
}
