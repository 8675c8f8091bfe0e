// The lists of topics and of deleted ones, and the details of one topic.

let filter = ''
const isWanted = name => name.toLowerCase().includes(filter.toLowerCase())

const OFFSETS_HELP = 'The number of records. It also counts markers of transactions, and records that compaction has removed.'
const SIZE_HELP = 'The size of one replica. With ≥, the leader of a partition does not answer.'

const TOPIC = { name: 'Topic', value: topic => topic.topic, cell: topic => link(topic.topic, 'topic', topic.topic) }
const SIZE = { name: 'Size', help: SIZE_HELP, number: true, value: topic => topic.bytes, cell: topic => `${topic.missing ? '≥ ' : ''}${bytes(topic.bytes)}` }
const WRITES = { name: 'Records written', number: true, value: topic => topic.records_per_second, cell: topic => perSecond(topic.records_per_second) }
const MORE = [
  { name: 'Partitions', number: true, wide: true, value: topic => topic.partitions, cell: topic => number(topic.partitions) },
  { name: 'Offsets', help: OFFSETS_HELP, number: true, wide: true, value: topic => topic.records, cell: topic => number(topic.records) },
]
const BYTES = { name: 'Bytes written', number: true, wide: true, value: topic => topic.bytes_per_second, cell: topic => byteRate(topic.bytes_per_second) }
const writesSpark = (history, now) => sparkline('Records written per second, over time', [...history, now])
const OVER_TIME = { name: 'Over time', wide: true, cell: topic => topic.history && writesSpark(topic.history, topic.records_per_second) }

// With a remote tier, the size is shown in two columns.
const REMOTE = { name: 'Remote', help: 'The size in the object store.', number: true, value: row => row.remote_bytes, cell: row => bytes(row.remote_bytes) }
const showsBytes = () => !missingRight('Describe', 'cluster')
function sizes(size, rows) {
  if (!showsBytes()) return []
  return rows.some(row => row.remote_bytes !== null) ? [{ ...size, name: 'Local' }, { ...size, ...REMOTE }] : [size]
}

const topicsTable = (caption, topics, isShort) =>
  table(caption, [TOPIC, ...(isShort ? sizes(SIZE, []) : [...MORE, ...sizes(SIZE, topics), ...sizes(BYTES, [])]), WRITES, OVER_TIME], topics,
    { key: topic => topic.topic, none: 'No topic has such a name.', titled: true, long: true })

const ownTopicsCount = state => state.topics_count - state.internal.topics

function deleted(state) {
  const found = state.deleted.filter(kept => isWanted(kept.topic))
  // Without an id, the command restores the newest entry of a name.
  const isNewest = kept => state.deleted.find(other => other.topic === kept.topic) === kept
  const left = state.deleted_count - state.deleted.length
  return (found.length > 0 || left > 0) && el('section', { 'data-key': 'deleted' },
    el('h2', null, state.deleted_count > state.deleted_topics_count ? 'Deleted topics and lowered retentions' : 'Deleted topics'),
    left > 0 && el('p', null, withCode(`${several(left, 'older change')} are not listed. \`chronik topic list --deleted\` shows all.`)),
    table('They are erased earlier if a disk needs the space', [
      { name: 'Topic', cell: kept => [untrusted(kept.topic), kept.kept === 'records' && el('div', { class: 'note' }, 'its retention was lowered; records that this removes are soft-deleted')] },
      { name: 'Partitions', number: true, wide: true, cell: kept => number(kept.partitions) },
      { name: 'Since', wide: true, cell: kept => dateAndMinute(kept.since_ms) },
      { name: 'Restorable until', cell: kept => dateAndMinute(kept.until_ms) },
      state.changes ? { name: 'Restore it', cell: restoreTopic }
        : { name: 'Restore it', wide: true, cell: kept => command(commandLine('topic restore', kept.topic, { id: !isNewest(kept) && kept.id })) },
    ], found, { key: kept => `${kept.kept} ${kept.id}` }))
}

function topics(state) {
  const found = state.topics.filter(topic => isWanted(topic.topic))
  const internal = found.filter(topic => topic.internal)
  const left = state.topics_count - state.topics.length
  return [
    heading('Topics', createTopic('main')),
    el('section', { 'data-key': 'list' }, ownTopicsCount(state) ? [
      filterForm('Filter by name', 'topic', filter, found.map(topic => topic.topic), text => { filter = text }),
      left > 0 && el('p', null, withCode(`${several(left, 'topic')} are not listed. Type a whole name and press Enter to open one; \`chronik topic list\` shows all names.`)),
      topicsTable('Topics', found.filter(topic => !topic.internal)),
    ] : missingRight('Alter', 'cluster') ? noVisibleTopic(state) : empty('There are no topics yet', `Create the first one${state.changes ? ' with the button above, or' : ''} in a terminal.`,
      command(commandLine('topic create', 'orders', { partitions: '3' })), developmentNote('create topics'))),
    deleted(state),
    internal.length > 0 && el('section', { 'data-key': 'internal' }, el('details', null,
      el('summary', null, several(internal.length, 'internal topic')),
      el('p', { class: 'note' }, 'The broker keeps its own data in them, such as the offsets of groups.'),
      topicsTable('Internal topics', internal))),
  ]
}

// A replica that is still being copied is not missed.
function inSync({ in_sync: ids, replicas, adding }) {
  const complete = replicas.filter(node => !adding.includes(node))
  return [
    complete.every(node => ids.includes(node)) ? ids.join(', ') : mark('warn', `${ids.join(', ') || 'none'} of ${complete.join(', ')}`),
    adding.length > 0 && [' ', mark('none', `copying to ${adding.join(', ')}`)],
  ]
}

const partitionsTable = ({ partitions }) => table('Partitions', [
  { name: 'Partition', value: at => at.partition, cell: at => String(at.partition) },
  { name: 'Leader', help: 'The node that takes the writes.', cell: at => at.leader === null ? mark('bad', 'none') : String(at.leader) },
  { name: 'In sync', help: 'The nodes whose replicas have all committed records.', cell: inSync },
  { name: 'Start', help: 'The offset of the oldest record.', number: true, wide: true, cell: at => number(at.start) },
  { name: 'End', help: 'The offset of the next record.', number: true, value: at => at.end, cell: at => number(at.end) },
  ...sizes({ name: 'Size', number: true, wide: true, value: at => at.bytes, cell: at => bytes(at.bytes) }, partitions),
  { name: 'Records written', number: true, wide: true, value: at => at.records_per_second, cell: at => perSecond(at.records_per_second) },
], partitions, { key: at => at.partition, titled: true })

/** The value of a configuration with its unit, followed by the exact number. @type {(at: { name: string, value: string | null }) => Content} */
function configValue({ name, value }) {
  const format = /\.ms$/.test(name) ? duration : /\.bytes$/.test(name) && bytes
  const isUnlimited = value === '9223372036854775807' || (value === '-1' && /^retention\./.test(name))
  const readable = isUnlimited ? 'no limit' : format && /^\d+$/.test(value) && format(Number(value))
  return readable ? [readable, ' ', el('span', { class: 'note' }, value)] : untrusted(value || '–')
}

function configuration(state, detail) {
  const missing = missingRight('AlterConfigs', 'topic', detail)
  const isEditable = state.changes && !detail.summary.internal
  const edit = { name: 'Change it', number: true, cell: at => changeButton(['Edit', unseen(at.name)], () => configureForm(detail, at.name), 'small') }
  const settings = (caption, areDefaults) => table(caption, [
    { name: 'Name', cell: at => untrusted(at.name) },
    { name: 'Value', cell: configValue },
    ...(areDefaults ? [] : [{ name: 'Source', wide: isEditable, cell: at => at.source }]),
    ...(isEditable && !missing ? [edit] : []),
  ], detail.effective_configs.filter(at => (at.source === 'default') === areDefaults), { key: at => at.name, none: 'All settings have their defaults.' })
  return el('div', { class: 'view configs' },
    el('section', { 'data-key': 'Changed' },
      el('div', { class: 'row' }, el('h2', null, 'Changed'),
        isEditable && changeButton('Change a setting', () => configureForm(detail, 'retention.ms'), undefined, missing)),
      settings(`The values that apply on node ${state.node}`, false),
      !state.changes && !detail.summary.internal && el('p', { class: 'note' }, withCode('`chronik topic configure` changes a setting.'))),
    panel('Defaults', settings('The other values that apply', true)))
}

function partitionsTab(_, detail) {
  const adding = addPartitions(detail)
  return el('section', null, adding && el('div', { class: 'row' }, el('h2', null, several(detail.partitions.length, 'partition')), adding), partitionsTable(detail))
}

const readersOf = (state, { summary, groups: readers }) => el('section', null, readers.length ? groupsTable(state, 'Lag in this topic', readers, { isPlain: true })
  : empty(state.person ? 'No group that you may see reads this topic' : 'No group reads this topic', 'A group appears here when it has committed an offset.',
    command(commandLine('consume', summary.topic, { group: 'readers', 'from-beginning': true }))))

/** The tabs of a topic, by their part of the address. */
const TOPIC_TABS = {
  records: { name: 'Records', draw: (_, detail) => records(detail) },
  throughput: { name: 'Throughput', draw: (state, { history = [], summary }) => el('section', null, summary.internal
    ? el('p', { class: 'quiet' }, 'Internal topics have no chart.') : writesChart(state, history, summary.records_per_second)) },
  partitions: { name: 'Partitions', amount: detail => detail.partitions.length, draw: partitionsTab },
  groups: { name: 'Groups', amount: detail => detail.groups.length, draw: readersOf },
  configuration: {
    name: 'Configuration',
    draw: (state, detail) => (detail.effective_configs ? configuration(state, detail) : lackingPanel(missingRight('DescribeConfigs', 'topic', detail))),
  },
  schemas: { name: 'Schemas', draw: (state, detail) => topicSchemas(state, detail) },
}

/** The address may also end with a record. @param {string} [part] */
const topicTab = part => (Object.hasOwn(TOPIC_TABS, part) ? part : 'records')

function topic(state, detail) {
  const { summary, partitions, history = [] } = detail
  const shown = topicTab(current.part)
  // Each tab's address keeps the search.
  const href = tab => addressOf('topic', summary.topic, ...(tab === 'records' ? [] : [tab])) + (current.query && `?${current.query}`)
  const troubled = partitions.filter(at => at.leader === null || at.replicas.some(node => !at.in_sync.includes(node) && !at.adding.includes(node)))
  return [
    heading(titleOf('Topic', summary.topic), deleteTopic(detail), writeRecord(detail, 'main')),
    tiles([
      { name: 'Offsets', figure: number(summary.records), help: OFFSETS_HELP },
      ...sizes(SIZE, [summary]).map(size => ({ name: size.name, figure: size.cell(summary), help: size.help })),
      { name: 'Replicas', figure: [number(summary.replicas), troubled.length > 0 && el('a', { href: href('partitions') }, mark('warn', 'not in sync'))] },
      { name: 'Records written', figure: [perSecond(summary.records_per_second), writesSpark(history.map(([, rate]) => rate), summary.records_per_second)] },
    ]),
    tabs('Parts of the topic', Object.keys(TOPIC_TABS).map(tab =>
      ({ name: TOPIC_TABS[tab].name, href: href(tab), isShown: tab === shown, amount: TOPIC_TABS[tab].amount?.(detail) }))),
    el('div', { class: 'view', 'data-key': shown }, TOPIC_TABS[shown].draw(state, detail)),
  ]
}
