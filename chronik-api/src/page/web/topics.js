// The lists of topics and of deleted ones, and the details of one topic.

let filter = ''
const isWanted = name => name.toLowerCase().includes(filter.toLowerCase())

const TOPIC = { name: 'Topic', value: topic => topic.topic, cell: topic => link(topic.topic, 'topic', topic.topic) }
const SIZE = { name: 'Size', number: true, value: topic => topic.bytes, cell: topic => `${topic.missing ? '≥ ' : ''}${bytes(topic.bytes)}` }
const WRITES = { name: 'Writes', number: true, value: topic => topic.records_per_second, cell: topic => perSecond(topic.records_per_second) }
const MORE = [
  { name: 'Partitions', number: true, wide: true, value: topic => topic.partitions, cell: topic => number(topic.partitions) },
  { name: 'Offsets', number: true, wide: true, value: topic => topic.records, cell: topic => number(topic.records) },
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
    el('h2', null, state.deleted_count > state.deleted_topics_count ? 'Deleted topics and lowered retentions' : 'Deleted topics'),
    left > 0 && el('p', null, withCode(`${several(left, 'older change')} are not listed. \`chronik topic list --deleted\` shows all.`)),
    table('They are erased earlier if a disk needs the room', [
      { name: 'Topic', cell: kept => [untrusted(kept.topic), kept.kept === 'records' && el('div', { class: 'note' }, 'its retention was lowered; records that this removes are kept')] },
      { name: 'Partitions', number: true, wide: true, cell: kept => number(kept.partitions) },
      { name: 'Since', wide: true, cell: kept => dateAndMinute(kept.since_ms) },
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

// A replica that is still being copied is not missed.
function inSync({ in_sync: ids, replicas, adding }) {
  const complete = replicas.filter(node => !adding.includes(node))
  return [
    complete.every(node => ids.includes(node)) ? ids.join(', ') : mark('warn', `${ids.join(', ') || 'none'} of ${complete.join(', ')}`),
    adding.length > 0 && [' ', mark('none', `copying to ${adding.join(', ')}`)],
  ]
}

function topic(state, detail) {
  const { summary, partitions, effective_configs: configs, groups: readers } = detail
  const settings = (caption, areDefaults) => table(caption, [
    { name: 'Name', cell: at => untrusted(at.name) },
    { name: 'Value', cell: at => untrusted(at.value ?? '–') },
    { name: 'Source', cell: at => at.source },
  ], configs.filter(at => (at.source === 'default') === areDefaults), { key: at => at.name, none: 'All settings have their defaults.' })
  return [
    el('h1', { tabindex: -1 }, 'Topic ', untrusted(summary.topic)),
    facts([
      ['Partitions', number(summary.partitions)], ['Replicas', number(summary.replicas)], ['Offsets', number(summary.records)],
      ...sizes(SIZE, [summary]).map(size => [size.name, size.cell(summary)]), ['Writes', perSecond(summary.records_per_second)],
    ]),
    el('h2', null, 'Partitions'),
    table('Offsets also count markers of transactions, and records that compaction has removed', [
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
    el('section', { 'data-key': 'configs' },
      settings(`The values that apply on node ${state.node}`, false),
      el('details', null, el('summary', null, 'Defaults'), settings('The other values that apply', true))),
  ]
}
