// The list of subjects, the versions of one subject with their changes, and what a topic validates.

const FORMATS = { AVRO: 'Avro', PROTOBUF: 'Protobuf', JSON: 'JSON Schema' }
const formatName = format => (Object.hasOwn(FORMATS, format) ? FORMATS[format] : format ?? '–')
const versionLink = (subject, version) => [link(subject, 'subject', subject, version), `, version ${version}`]

let subjectFilter = ''

function subjectsTable(found) {
  const latest = [
    { name: 'Format', value: it => it.format, cell: it => formatName(it.format) },
    { name: 'Version', number: true, value: it => it.version, cell: it => String(it.version ?? '–') },
    { name: 'Id', help: 'The number by which records name the schema.', number: true, wide: true, value: it => it.id, cell: it => String(it.id ?? '–') },
  ]
  return table('Subjects and their latest versions', [
    { name: 'Subject', value: it => it.subject, cell: it => link(it.subject, 'subject', it.subject) },
    ...(found.some(it => it.format) ? latest : []),
    { name: 'Topic', wide: true, cell: it => (it.topic ? link(it.topic, 'topic', it.topic) : '–') },
  ], found, { key: it => it.subject, none: 'No subject has such a name.', titled: true })
}

/** @type {(title: string, topic: string, register?: Content) => Element} */
const noSchemas = (title, topic, register) => empty(title, 'Register a schema in Avro, Protobuf or JSON Schema. Records that name it are then shown as JSON.',
  register || command(commandLine('schema register', [`${topic}-value`, 'FILE'])))

const registryIsOff = why => empty('The schema registry is off', why)

function subjects(state, detail) {
  const found = detail.subjects.filter(it => it.subject.toLowerCase().includes(subjectFilter.toLowerCase()))
  const none = state.person ? 'There are no schemas yet, or none that you may see' : 'There are no schemas yet'
  const list = () => [
    filterForm('Filter by subject', 'subject', subjectFilter, found.map(it => it.subject), text => { subjectFilter = text }),
    detail.has_more && el('p', null, withCode('Further subjects are not listed. Type a whole name and press Enter to open one; `chronik schema list` shows all.')),
    subjectsTable(found),
  ]
  return [
    heading('Schemas', !detail.off && registerSchema()),
    el('section', null, detail.off ? registryIsOff(detail.off) : detail.subjects.length ? list() : noSchemas(none, 'TOPIC')),
  ]
}

/** The tab of a topic. `registry` is the response to the request for all subjects. */
function topicSchemas(state, detail) {
  const { registry: { data, error } = { data: null, error: null }, summary: { topic: name } } = detail
  const own = data?.subjects.filter(it => it.topic === name) ?? []
  let content = el('p', { class: error ? 'problem warn' : 'quiet' }, withCode(error ?? 'Loading …'))
  if (data?.off) content = registryIsOff(data.off)
  else if (own.length) content = subjectsTable(own)
  else if (data?.has_more) content = el('p', null, 'There are too many subjects for a list. Open ', link(`${name}-value`, 'subject', `${name}-value`), ' by its name.')
  else if (data) content = noSchemas('No subject is named after this topic', name,
    registerSchema(`${name}-value`, missingRight('Write', 'topic', detail), ''))
  return [el('section', { 'data-key': 'subjects' }, content), validation(state, detail)]
}

// Everything that makes a version differ from another one, as lines.
function versionLines({ format, text, references, metadata, rules }) {
  const named = (name, value) => (value ? [`${name}: ${indented(JSON.stringify(value))}`] : [])
  return [
    `Format: ${formatName(format)}`,
    ...references.map(it => `Reference ${it.name}: ${it.subject}, version ${it.version}`),
    ...named('Metadata', metadata), ...named('Rules', rules), indented(text).trimEnd(),
  ].join('\n').split('\n')
}

// Above this product of the numbers of changed lines, they are all shown as replaced.
const COMPARED_MAX = 4_000_000
// Unchanged lines around a change.
const CONTEXT_LINES = 3

// The lines of both versions in order, each with its sign: ' ', '-' or '+'.
function differences(old, now) {
  // A comma at the end only says that another line follows.
  const [a, b] = [old, now].map(lines => lines.map(line => line.replace(/,$/, '')))
  let [start, end] = [0, 0]
  while (start < Math.min(a.length, b.length) && a[start] === b[start]) start += 1
  while (end < Math.min(a.length, b.length) - start && a.at(-1 - end) === b.at(-1 - end)) end += 1
  const [rows, columns] = [a.length - start - end, b.length - start - end]
  const isCompared = rows * columns <= COMPARED_MAX
  // The length of the longest common subsequence of the lines from i and from j on.
  const common = new Uint16Array(isCompared ? (rows + 1) * (columns + 1) : 0)
  const at = (i, j) => i * (columns + 1) + j
  for (let i = rows - 1; isCompared && i >= 0; i -= 1) {
    for (let j = columns - 1; j >= 0; j -= 1) {
      common[at(i, j)] = a[start + i] === b[start + j] ? common[at(i + 1, j + 1)] + 1 : Math.max(common[at(i + 1, j)], common[at(i, j + 1)])
    }
  }
  const lines = now.slice(0, start).map(line => [' ', line])
  for (let [i, j] = [0, 0]; i < rows || j < columns;) {
    if (isCompared && i < rows && j < columns && a[start + i] === b[start + j]) {
      lines.push([' ', now[start + j]])
      i += 1
      j += 1
    } else if (i < rows && (j === columns || !isCompared || common[at(i + 1, j)] >= common[at(i, j + 1)])) lines.push(['-', old[start + i++]])
    else lines.push(['+', now[start + j++]])
  }
  return lines.concat(now.slice(now.length - end).map(line => [' ', line]))
}

// The last comparison, since the page is drawn every two seconds.
let compared = { key: null, lines: [] }

function versionChanges({ subject, shown, previous }) {
  const key = JSON.stringify([subject, shown.id, previous.id])
  if (compared.key !== key) compared = { key, lines: differences(versionLines(previous), versionLines(shown)) }
  const { lines } = compared
  if (lines.every(([sign]) => sign === ' ')) return el('p', { class: 'quiet' }, 'The two versions are equal.')
  const isNear = place => lines.slice(Math.max(0, place - CONTEXT_LINES), place + CONTEXT_LINES + 1).some(([sign]) => sign !== ' ')
  // Consecutive lines with the same sign are one element.
  const parts = []
  lines.forEach(([sign, line], place) => {
    const kind = isNear(place) ? sign : '…'
    if (parts.at(-1)?.kind !== kind) parts.push({ kind, text: kind === '…' ? '…\n' : '' })
    if (kind !== '…') parts.at(-1).text += `${sign} ${line}\n`
  })
  const tags = { '+': 'ins', '-': 'del' }
  return el('pre', { class: 'data changes', tabindex: 0 },
    parts.map(({ kind, text }) => el(tags[kind] ?? 'span', kind === '…' ? { class: 'quiet' } : null, visible(text))))
}

const COMPATIBILITY_HELP = 'What a new version must allow. Backward: it reads the records of the version before. Forward: that version reads its records. ' +
  'Full: both. Transitive: the same for all earlier versions.'

function subject(state, detail) {
  const { shown, previous, versions, deleted } = detail
  const asJson = (name, value) => value && panel(name, textBox(JSON.stringify(value)))
  const isDeleted = new Set(deleted)
  /** @type {(label: string, offered: number[], chosen: number | undefined, address: (version: string) => string) => Element} */
  const versionChoice = (label, offered, chosen, address) =>
    el('select', { 'aria-label': label, onchange: event => { location.hash = address(event.target.value) }, 'data-key': `${label} ${chosen}` },
      chosen === undefined && el('option', { value: '' }, label),
      offered.map(version => el('option', { value: version, selected: version === chosen }, `Version ${version}${isDeleted.has(version) ? ' (deleted)' : ''}`)).reverse())
  const others = versions.filter(version => version !== shown.version)
  const missing = missingRight('Write', 'topic', detail).replace('this topic', 'the topic of this subject')
  return [
    heading(titleOf('Subject', detail.subject),
      versionChoice('Version', versions, shown.version, version => addressOf('subject', detail.subject, version)),
      changeButton([icon('add'), 'New version'], () => registerSchemaForm(detail.subject, shown), 'main', missing)),
    tiles([
      { name: 'Format', figure: formatName(shown.format) },
      { name: 'Versions', figure: number(versions.length - deleted.length) },
      { name: 'Compatibility', figure: detail.compatibility?.toLowerCase().replace('_', ', ') ?? '–', help: COMPATIBILITY_HELP },
      detail.topic && { name: 'Topic', figure: link(detail.topic, 'topic', detail.topic) },
    ]),
    others.length > 0 && el('section', { 'data-key': 'changes' },
      el('div', { class: 'row' }, el('h2', null, previous ? `Changes from version ${previous.version} to ${shown.version}` : 'This is the first version'),
        previous && el('span', { class: 'note', 'aria-hidden': 'true' }, 'Compare with'),
        versionChoice('Compare with', others, previous?.version, version => `${addressOf('subject', detail.subject, shown.version)}?with=${version}`)),
      previous && versionChanges(detail)),
    el('section', { 'data-key': 'text' },
      el('div', { class: 'row' }, el('h2', null, `Version ${shown.version}`), copyButton(unseen('the schema'), () => shown.text)),
      facts([['Id', String(shown.id)], ...(shown.guid ? [['Guid', untrusted(shown.guid)]] : [])]),
      textBox(shown.text)),
    shown.references.length > 0 && panel('References', table('References', [
      { name: 'Name', cell: it => untrusted(it.name) },
      { name: 'Subject', cell: it => versionLink(it.subject, it.version) },
    ], shown.references, { titled: true })),
    asJson('Metadata', shown.metadata),
    asJson('Rules', shown.rules),
  ]
}

// The schema of a decoded key or value, or why it is shown as bytes.
function schemaOf(part) {
  if (part?.undecoded) return el('p', { class: 'note' }, 'Not decoded: ', el('bdi', null, shortened(part.undecoded, 1000)))
  const schema = part?.schema
  return schema && el('p', { class: 'note' }, `Schema ${schema.id}`, schema.subject !== null && [': ', versionLink(schema.subject, schema.version)])
}

function validation(state, { validation: rules }) {
  if (!rules) return null
  const parts = [['Keys', rules.key], ['Values', rules.value]].filter(([, rule]) => rule)
  const subjectOf = ({ subject: name, by_type: byType }) =>
    (byType ? [untrusted(name), el('div', { class: 'note' }, 'NAME is the name of the record\'s type')] : link(name, 'subject', name))
  const invalid = number(rules.invalid)
  return el('section', { 'data-key': 'validation' },
    el('h2', null, 'Validation'),
    table(rules.only_counts ? 'Invalid records are stored, and only counted' : 'A batch with an invalid record is refused', [
      { name: 'Part', cell: ([name]) => name },
      { name: 'Checked', cell: ([, rule]) => (rule.level === 'full' ? 'the schema id and the content' : 'the schema id') },
      { name: 'Subject', cell: ([, rule]) => subjectOf(rule) },
    ], parts),
    facts([['Valid', number(rules.valid)], ['Invalid', rules.invalid ? mark('warn', invalid) : invalid], ['Unchecked', number(rules.unchecked)]]),
    el('p', { class: 'note' }, `These are the records that node ${state.node} has received since it started.`))
}
