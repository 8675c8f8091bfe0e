// The lists of topics and of deleted ones, and the details of one topic with its records.

let filter = ''
const isWanted = name => name.toLowerCase().includes(filter.toLowerCase())

const TOPIC = { name: 'Topic', value: topic => topic.topic, cell: topic => link(topic.topic, 'topic', topic.topic) }
const SIZE = { name: 'Size', number: true, value: topic => topic.bytes, cell: topic => `${topic.missing ? '≥ ' : ''}${bytes(topic.bytes)}` }
const WRITES = { name: 'Writes', number: true, value: topic => topic.records_per_second, cell: topic => perSecond(topic.records_per_second) }
const MORE = [
  { name: 'Partitions', number: true, wide: true, value: topic => topic.partitions, cell: topic => number(topic.partitions) },
  { name: 'Records', number: true, wide: true, value: topic => topic.records, cell: topic => number(topic.records) },
]
const BYTES = { name: 'Bytes', number: true, wide: true, value: topic => topic.bytes_per_second, cell: topic => topic.bytes_per_second === null ? '–' : `${bytes(topic.bytes_per_second)}/s` }

// With a remote tier, the size is shown in two columns.
const REMOTE = { name: 'Remote', number: true, value: row => row.remote_bytes, cell: row => bytes(row.remote_bytes) }
const sizes = (size, rows) => rows.some(row => row.remote_bytes !== null) ? [{ ...size, name: 'Local' }, { ...size, ...REMOTE }] : [size]

const topicsTable = (caption, topics, isShort) =>
  table(caption, isShort ? [TOPIC, SIZE, WRITES] : [TOPIC, ...MORE, ...sizes(SIZE, topics), WRITES, BYTES], topics,
    { key: topic => topic.topic, none: filter && !isShort ? 'No topic has such a name.' : 'There are no topics yet. `chronik topic create NAME` makes one.' })

function deleted(state) {
  const found = state.deleted.filter(kept => isWanted(kept.topic))
  // Without an id, the command restores the newest entry of a name.
  const isNewest = kept => state.deleted.find(other => other.topic === kept.topic) === kept
  const left = state.deleted_count - state.deleted.length
  return (found.length > 0 || left > 0) && el('section', { 'data-key': 'deleted' },
    el('h2', null, 'Deleted topics'),
    left > 0 && el('p', null, withCode(`${several(left, 'older deletion')} are not listed. \`chronik topic list --deleted\` shows all.`)),
    table('They are erased earlier if a disk needs the room', [
      { name: 'Topic', cell: kept => [untrusted(kept.topic), kept.kept === 'records' && el('div', { class: 'note' }, 'only the records that a lower retention has removed')] },
      { name: 'Partitions', number: true, wide: true, cell: kept => number(kept.partitions) },
      { name: 'Deleted', wide: true, cell: kept => dateAndMinute(kept.since_ms) },
      { name: 'Kept until', cell: kept => dateAndMinute(kept.until_ms) },
      { name: 'Restore it', wide: true, cell: kept => command(`chronik topic restore ${kept.topic}${isNewest(kept) ? '' : ` --id=${kept.id}`}`) },
    ], found, { key: kept => kept.id }))
}

function topics(state) {
  const heading = el('h1', { tabindex: -1 }, 'Topics')
  if (state.starting) return [heading, problems(state)]
  const found = state.topics.filter(topic => isWanted(topic.topic))
  const left = state.topics_count - state.topics.length
  return [
    heading,
    filterForm('Filter by name', 'topic', filter, found.map(topic => topic.topic), text => { filter = text }),
    left > 0 && el('p', null, withCode(`${several(left, 'topic')} are not listed. Type a whole name and press Enter to open one; \`chronik topic list\` shows all names.`)),
    topicsTable('Sizes are those of one replica; writes are records per second', found),
    deleted(state),
    createTopic(state),
  ]
}

// The present search and its results. `pages` has several responses if older records were loaded.
const query = { topic: null, text: '', partition: '', until: '', live: true, pages: [], error: null, busy: false, end: null }
const opened = new Set()

async function readRecords(before = '') {
  const { topic, text, partition, until } = query
  query.busy = true
  redraw()
  const asked = new URLSearchParams({ name: topic, text, partition, until: until ? new Date(until).getTime() : '', before })
  const { data, error } = await ask(`records?${asked}`)
  // Ignore the response if the user has changed the search or the view in the meantime.
  if (query.topic !== topic || query.text !== text || query.partition !== partition || query.until !== until) return
  query.busy = false
  query.error = error
  if (data) query.pages = before ? [...query.pages, data] : [data]
  redraw()
}

function searchRecords(event) {
  event.preventDefault()
  const form = event.currentTarget.elements
  Object.assign(query, { text: form.text.value, partition: form.partition.value, until: form.until.value, pages: [] })
  readRecords()
}

// Loads new records, unless there is a search or older records are shown.
function followRecords(detail) {
  const name = detail.summary.topic
  const end = detail.partitions.map(at => at.end).join()
  if (query.topic !== name) {
    Object.assign(query, { topic: name, text: '', partition: '', until: '', live: true, pages: [], error: null, end })
    opened.clear()
    readRecords()
  } else if (query.live && !query.busy && end !== query.end && query.pages.length < 2 && !query.until) {
    query.end = end
    if (!query.text) readRecords()
  }
}

const preview = part => {
  if (part === null) return el('span', { class: 'quiet' }, 'null')
  if (part.hex !== undefined) return el('span', { class: 'quiet' }, `${several(part.bytes, 'byte')}: ${part.hex.slice(0, 40)}`)
  return part.text === '' ? el('span', { class: 'quiet' }, 'empty') : untrusted(part.text.slice(0, 300).replace(/\s+/g, ' '))
}

function whole(part) {
  if (part === null || part.text === '') return el('p', { class: 'quiet' }, part ? 'empty' : 'null')
  const shown = part.hex === undefined ? new TextEncoder().encode(part.text).length : part.hex.length / 2
  return [
    part.hex === undefined ? el('pre', { class: 'data', dir: 'auto', tabindex: 0 }, indented(part.text)) : el('pre', { class: 'data bytes', tabindex: 0 }, dump(part.hex)),
    shown < part.bytes && el('p', { class: 'quiet' }, `The first ${bytes(shown)} of ${bytes(part.bytes)}.`),
  ]
}

function record(at) {
  const key = `${at.partition}:${at.offset}`
  const toggle = event => {
    if (event.target.open === opened.has(key)) return
    if (event.target.open) opened.add(key)
    else opened.delete(key)
    redraw()
  }
  const name = query.topic
  const isCut = part => part !== null && (part.hex === undefined ? part.bytes > part.text.length * 4 || part.bytes > 16384 : part.bytes > part.hex.length / 2)
  return el('li', { 'data-key': key }, el('details', { ontoggle: toggle },
    el('summary', null,
      el('span', null, dateAndTime(at.timestamp)),
      el('span', { class: 'quiet', title: 'partition : offset' }, key),
      el('span', { class: 'data key' }, preview(at.key)),
      el('span', { class: 'data' }, preview(at.value))),
    opened.has(key) && el('div', { class: 'record' },
      el('h3', null, 'Key'), schemaOf(at.key), whole(at.key),
      el('h3', null, 'Value'), schemaOf(at.value), whole(at.value),
      at.headers.length > 0 && [
        el('h3', null, at.headers_count > at.headers.length ? `The first ${at.headers.length} of ${at.headers_count} headers` : 'Headers'),
        at.headers.map(([header, value]) => el('div', null, preview(header), ': ', value?.text !== undefined ? untrusted(value.text) : preview(value))),
      ],
      isCut(at.value) && [el('h3', null, 'The whole value'), command(`chronik consume ${name} --partition ${at.partition} --offset ${at.offset} -n 1${at.value.schema ? ' --decode' : ''}`)])))
}

function records(detail) {
  const pages = query.pages
  const all = pages.flatMap(page => page.records)
  const older = pages.at(-1)?.older
  const read = pages.reduce((sum, page) => sum + page.read, 0)
  const notes = new Set(pages.flatMap(page => [...page.missing, ...page.unreadable.map(why => `A batch cannot be shown: ${why}`)]))
  const live = event => {
    query.live = event.target.checked
    redraw()
  }
  const result = query.text || query.until ? `${several(all.length, 'record')} found in the newest ${number(read)}.` : null
  return el('section', null,
    el('h2', null, 'Newest records'),
    el('form', { role: 'search', onsubmit: searchRecords },
      el('label', null, 'Key, value or header contains', el('input', { type: 'search', name: 'text', autocomplete: 'off' })),
      el('label', null, 'Partition', el('select', { name: 'partition' },
        el('option', { value: '' }, 'all'), detail.partitions.map(at => el('option', { value: at.partition }, String(at.partition))))),
      el('label', null, 'Before', el('input', { type: 'datetime-local', name: 'until', step: 1 })),
      el('button', null, 'Search'),
      el('label', { class: 'check' }, el('input', { type: 'checkbox', checked: true, onchange: live }), 'Show new records')),
    query.error && el('p', { class: 'problem warn', role: 'alert' }, withCode(query.error)),
    [...notes].map(note => el('p', { class: 'problem warn' }, note)),
    el('p', { class: 'quiet', role: 'status' }, query.busy && !pages.length ? 'Reading …' : result),
    all.length > 0 && el('div', { class: 'heads wide', 'aria-hidden': 'true' }, ['Time', 'Offset', 'Key', 'Value'].map(name => el('span', null, name))),
    all.length > 0 && el('ol', { class: 'records', 'aria-label': 'Records: time, partition and offset, key, value' }, all.map(record)),
    pages.length > 0 && !all.length && !result && !older && el('p', { class: 'quiet' }, 'There are no records.'),
    older && el('p', null, el('button', { type: 'button', onclick: () => readRecords(older), disabled: query.busy },
      query.text ? 'Search in older records' : 'Show older records')))
}

// A replica that is still being copied is not missed.
function inSync({ in_sync: ids, replicas, adding }) {
  const complete = replicas.filter(node => !adding.includes(node))
  return [
    complete.every(node => ids.includes(node)) ? ids.join(', ') : mark('warn', `${ids.join(', ') || 'none'} of ${complete.join(', ')}`),
    adding.length > 0 && [' ', mark('none', `copying to ${adding.join(', ')}`)],
  ]
}

function topic(state, detail) {
  const { summary, partitions, configs, groups: readers } = detail
  const settings = Object.entries(configs)
  return [
    el('h1', { tabindex: -1 }, 'Topic ', untrusted(summary.topic)),
    facts([
      ['Partitions', number(summary.partitions)], ['Replicas', number(summary.replicas)], ['Records', number(summary.records)],
      ...sizes(SIZE, [summary]).map(size => [size.name, size.cell(summary)]), ['Writes', perSecond(summary.records_per_second)],
    ]),
    el('h2', null, 'Partitions'),
    table('Offsets, and the nodes that have the replicas', [
      { name: 'Partition', value: at => at.partition, cell: at => String(at.partition) },
      { name: 'Leader', number: true, cell: at => at.leader === null ? mark('bad', 'none') : String(at.leader) },
      { name: 'In sync', cell: inSync },
      { name: 'Start', number: true, wide: true, cell: at => number(at.start) },
      { name: 'End', number: true, value: at => at.end, cell: at => number(at.end) },
      ...sizes({ name: 'Size', number: true, wide: true, value: at => at.bytes, cell: at => bytes(at.bytes) }, partitions),
      { name: 'Writes', number: true, wide: true, value: at => at.records_per_second, cell: at => perSecond(at.records_per_second) },
    ], partitions, { key: at => at.partition, short: true }),
    validation(state, detail),
    changeTopic(state, detail),
    records(detail),
    el('h2', null, 'Groups that read it'),
    groupsTable(state, 'Lag in this topic', readers, true),
    el('h2', null, 'Configuration'),
    settings.length
      ? table('Set for this topic; the others have their defaults', [
        { name: 'Name', cell: ([name]) => name },
        { name: 'Value', cell: ([, value]) => untrusted(value) },
      ], settings)
      : el('p', { class: 'quiet' }, 'All settings have their defaults.'),
  ]
}
