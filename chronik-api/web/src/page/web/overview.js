// The overview: problems, nodes, links, and the busiest topics and groups. Also the view of latencies.

const STATES = {
  serves: ['good', 'serves'],
  stopping: ['warn', 'stopping'],
  down: ['bad', 'down'],
  'no answer': ['bad', 'no answer'],
  'not ready': ['bad', 'not ready'],
}

const problem = ({ urgent, what, todo, command: line }) =>
  el('li', { class: `problem ${urgent ? 'bad' : 'warn'}`, 'data-key': what },
    el('strong', null, visible(what)), el('p', null, withCode(todo)), line && command(line))

/** The partitions of topics that are not internal. */
const ownPartitionsCount = state => state.partitions - state.internal.partitions

function well(state) {
  const nodes = several(state.nodes.length, 'node')
  const what = ownPartitionsCount(state)
    ? `${nodes} ${state.nodes.length === 1 ? 'serves' : 'serve'} ${several(ownPartitionsCount(state), 'partition')}, and all replicas are in sync.`
    : `${nodes} ${state.nodes.length === 1 ? 'is' : 'are'} ready for topics.`
  return el('div', { class: 'well good' }, icon('check'), el('strong', null, 'No problems'), ' ', what)
}

const problems = state =>
  state.problems.length ? el('ul', { class: 'problems', 'aria-label': 'Problems' }, state.problems.map(problem)) : well(state)

function keyFigures(state) {
  const { internal, stored, writes } = state
  const showsNodes = !missingRight('Alter', 'cluster')
  const serving = state.nodes.filter(node => node.state === 'serves').length
  const apart = amount => amount > 0 && `and ${number(amount)} internal`
  const lag = Math.max(0, ...state.groups.map(group => group.lag ?? 0))
  const atLeast = state.groups.some(group => group.unknown || group.has_no_commit) ? '≥ ' : ''
  return tiles([
    showsNodes && { name: 'Nodes', figure: serving < state.nodes.length ? `${serving} of ${state.nodes.length}` : number(serving), note: serving === 1 ? 'serves clients' : 'serve clients' },
    { name: 'Topics', figure: number(ownTopicsCount(state)), note: apart(internal.topics) },
    { name: 'Partitions', figure: number(ownPartitionsCount(state)), note: apart(internal.partitions) },
    showsBytes() && { name: 'Stored', figure: SIZE.cell(stored), note: 'without copies', help: 'The size of one replica of each partition on the nodes, without internal topics.' },
    { name: 'Records written', figure: perSecond(writes.records_per_second), note: writes.bytes_per_second !== null && byteRate(writes.bytes_per_second) },
    { name: 'Groups', figure: number(state.groups_count), note: state.groups_count > 0 && `greatest lag ${atLeast}${compact.format(lag)}` },
  ])
}

const firstSteps = () => panel('First steps',
  el('p', { class: 'quiet' }, withCode(`Any Kafka client can connect to \`${ownAddress()}\`. Or try it in a terminal:`)),
  el('ol', { class: 'steps' },
    el('li', null, 'Create a topic.', command(commandLine('topic create', 'orders', { partitions: '3' }))),
    el('li', null, 'Write a record.', command(`echo hello | ${commandLine('produce', 'orders')}`)),
    el('li', null, 'Read it in a group.', command(commandLine('consume', 'orders', { group: 'readers', 'from-beginning': true })))),
  developmentNote('create topics and write records'))

const disk = node => {
  if (!node.device_bytes) return '–'
  return [bytes(node.free_bytes), el('span', { class: 'quiet wide' }, ` of ${bytes(node.device_bytes)}`)]
}

const checked = ({ scrub }) => {
  if (!scrub) return '–'
  const age = scrub.age_seconds === null ? 'not yet' : `${roughTime(Math.max(2, scrub.age_seconds) * 1000)}\u00a0ago`
  return [age, scrub.found > 0 && [' ', mark('warn', `${several(scrub.found, 'finding')}, ${several(scrub.repaired, 'repair')}`)]]
}

const role = node => (node.votes === null ? 'single broker' : node.controller ? 'controller, voter' : node.votes ? 'voter' : 'no vote')

const nodes = state => table('Nodes', [
  { name: 'Node', cell: node => [String(node.node), node.node === state.node && el('span', { class: 'note unbroken' }, ' (this one)')] },
  { name: 'State', cell: node => [mark(...(STATES[node.state] ?? ['none', node.state])), node.drained && [' ', mark('none', node.replicas ? 'draining' : 'drained')]] },
  { name: 'Role', help: 'The controller decides about topics and leaders. The voters elect it.', wide: true, cell: role },
  { name: 'Address', wide: true, cell: node => el('span', { class: 'unbroken' }, untrusted(node.address)) },
  ...(state.nodes.some(node => node.rack) ? [{ name: 'Rack', wide: true, cell: node => (node.rack ? untrusted(node.rack) : '–') }] : []),
  { name: 'Scrubbed', help: 'When the node has last read all its logs to find and repair damage.', wide: true, cell: checked },
  { name: 'Replicas', help: 'The copies of partitions on the node, internal ones too.', number: true, cell: node => number(node.replicas) },
  { name: 'Leads', help: 'The partitions whose writes the node takes.', number: true, wide: true, cell: node => number(node.leads) },
  { name: 'Disk free', number: true, cell: disk },
], state.nodes, { key: node => node.node, titled: true })

const transport = it => `${it.transport}, ${it.encrypted ? 'with' : 'without'} TLS`

// That of the transport, as in the metrics. Where the system does not report it, that of a ping.
function roundTrip(peer) {
  const microseconds = peer?.up ? peer.path?.round_trip_us ?? peer.round_trip_us : null
  return milliseconds(microseconds === null ? null : microseconds / 1000)
}

// The two columns of a plane. A row has the links of both planes to one node.
const planeColumns = (name, plane, wide, help) => [
  { name, wide, help, cell: row => (row[plane]?.up ? transport(row[plane]) : mark('bad', 'not connected')) },
  { name: 'Round trip', wide, cell: row => roundTrip(row[plane]) },
]

function ownLinks(state) {
  const to = (plane, node) => state.peers[plane].find(peer => peer.node === node)
  const others = state.nodes.filter(({ node }) => node !== state.node)
  return table(`From node ${state.node}; the other nodes show their own round trips`, [
    { name: 'To node', cell: row => String(row.node) },
    ...planeColumns('Raft', 'raft', true, 'The link on which the nodes agree about topics and leaders.'),
    ...planeColumns('Replication', 'replication', false, 'The link on which records are copied.'),
  ], others.map(({ node }) => ({ node, raft: to('raft', node), replication: to('replication', node) })), { key: row => row.node })
}

const links = state => state.peers && state.nodes.length > 1 && el('section', { 'data-key': 'links' },
  el('h2', null, 'Links'), ownLinks(state), allLinks(state))

const allLinks = state => state.links.length > 0 && el('details', null,
  el('summary', null, `Links between all nodes: ${[...new Set(state.links.map(it => it.transport))].join(', ')}`),
  table('Links', [
    { name: 'Nodes', cell: it => it.nodes.join(' and ') },
    { name: 'Plane', cell: it => it.plane },
    { name: 'Transport', cell: transport },
    { name: 'Note', wide: true, cell: it => (it.why ? untrusted(it.why) : it.wanted === it.transport ? untrusted(it.ignored ?? '') : `changes to ${it.wanted}`) },
  ], state.links, { key: it => `${it.plane} ${it.nodes}`, titled: true }))

const release = node => (node.release ? untrusted(node.release) : node.protocol_revision === null ? 'not connected' : 'an earlier one')

const releasesDiffer = all => new Set(all.filter(node => node.protocol_revision !== null).map(node => node.release)).size > 1

const upgrade = ({ upgrade: it }) => (it.unfinalized.length > 0 || releasesDiffer(it.nodes)) && el('section', null,
  el('h2', null, 'Upgrade'),
  el('p', null, it.summary, ' ', it.todo && withCode(it.todo)),
  table('Releases', [
    { name: 'Node', cell: node => String(node.node) },
    { name: 'Release', cell: release },
  ], it.nodes, { key: node => node.node, titled: true }))

/** Stands for the name of a topic that the person may not describe. No topic can have it. */
const HIDDEN_TOPIC = '(hidden)'
const topicLink = (text, topic) => (topic === HIDDEN_TOPIC ? el('span', { class: 'quiet' }, 'a topic that you may not see') : link(text, 'topic', topic))
const partitionLink = at => topicLink(`${at.topic}-${at.partition}`, at.topic)

const behind = state => (state.not_in_sync_count > 0 || !state.in_sync_known) && el('section', null,
  el('h2', null, 'Partitions that are not in sync'),
  !state.in_sync_known ? el('p', null, 'Which replicas are in sync is not known without a controller.') : table(state.not_in_sync_count > state.not_in_sync.length
    ? `The first ${number(state.not_in_sync.length)} of ${number(state.not_in_sync_count)}; each topic shows its own`
    : several(state.not_in_sync_count, 'partition'), [
    { name: 'Partition', cell: partitionLink },
    { name: 'Clients', cell: at => at.leader === null ? mark('bad', 'no leader') : at.writable ? mark('warn', 'served') : mark('bad', 'acks=all refused') },
    { name: 'Leader', number: true, wide: true, cell: at => at.leader ?? '–' },
    { name: 'Not in sync', cell: at => {
      const out = at.replicas.filter(node => !at.in_sync.includes(node))
      return out.length ? `node ${out.join(', ')}` : '–'
    } },
    { name: 'In sync', wide: true, cell: at => at.in_sync.join(', ') || '–' },
  ], state.not_in_sync))

const busiestTopics = state => state.topics.filter(topic => !topic.internal)
  .sort((a, b) => (b.records_per_second ?? 0) - (a.records_per_second ?? 0) || b.bytes - a.bytes || b.records - a.records).slice(0, 5)

const activity = (state, busiest) => [
  panel('Throughput', writesChart(state, state.writes.history, state.writes.records_per_second)),
  el('div', { class: 'two', 'data-key': 'lists' },
    excerptPanel('Busiest topics', ['All topics', '#/topics'], topicsTable('Busiest topics', busiest, true)),
    excerptPanel('Greatest lag', ['All groups', '#/groups'], groupsTable(state, 'Greatest lag', state.groups.slice(0, 5), { isShort: true }))),
]

/** What a person sees who may describe no topic that exists. */
const noVisibleTopic = ({ person }) => (person.creates_topics
  ? empty('You have no topics yet', 'You see the topics on which you have a right. You may create one.')
  : empty('There is no topic that you may see', 'Ask an administrator. With this command, they let you read the topic `orders`.',
    command(`chronik acl add --principal ${shellWord(person.name)} --consumer --topic orders --group readers`)))

/** The topics and groups of a person who is not told the state of the cluster. */
function ownOverview(state) {
  const busiest = busiestTopics(state)
  return [
    heading('Overview', !busiest.length && state.person.creates_topics && createTopic('main')),
    el('p', { class: 'quiet' }, 'The topics and groups that ', untrusted(state.person.name), ' may see. Nodes and problems need the right Alter on the cluster.'),
    state.topics_count + state.groups_count > 0 && keyFigures(state),
    behind(state),
    busiest.length ? activity(state, busiest) : el('section', { 'data-key': 'none' }, noVisibleTopic(state)),
  ]
}

function overview(state) {
  if (state.starting) return [heading('Overview'), problems(state)]
  if (missingRight('Alter', 'cluster')) return ownOverview(state)
  const busiest = busiestTopics(state)
  const isNodeMissing = state.nodes.some(node => node.state !== 'serves')
  return [
    heading('Overview', !busiest.length && createTopic('main')),
    problems(state),
    ...state.not_asked.map(({ node, why }) => el('p', { class: 'note' }, `Problems that only node ${node} knows are missing: ${why}.`)),
    keyFigures(state),
    isNodeMissing && panel('Nodes', nodes(state)),
    behind(state),
    moves(state),
    busiest.length ? activity(state, busiest) : firstSteps(),
    !isNodeMissing && panel('Nodes', nodes(state)),
    disks(state),
    mirrors(state),
    links(state),
    rackTraffic(state),
    upgrade(state),
    el('div', { class: 'two', 'data-key': 'notes' },
      excerptPanel('Latency', ['All stages', '#/latency'], el('p', null, slowest(state))),
      panel('Backup and undo', el('p', null,
        state.last_backup === null ? 'The cluster knows of no backup.' : `The last backup is from ${dateAndMinute(state.last_backup)}.`, ' ',
        state.deleted_count > 0 && el('a', { href: '#/topics' }, `${undoable(state)} can be undone.`)))),
  ]
}

// A lower retention may not have deleted anything.
const undoable = ({ deleted_count: all, deleted_topics_count: deletions }) =>
  [deletions > 0 && several(deletions, 'deletion'), all > deletions && several(all - deletions, 'lowered retention')].filter(Boolean).join(' and ')

// When each stage ends.
const STAGE_ENDS = {
  read: 'the last byte of the request has arrived',
  decode: 'the batch is checked',
  queue: 'the log is asked to write',
  append: 'the operating system has the batch',
  local_sync: 'the batch is on the leader’s disk',
  followers: 'all in-sync replicas have the batch',
  watermark: 'the batch counts as committed',
  reply: 'the response is sent',
  send: 'the links to all followers have the batch',
  round_trip: 'all followers have confirmed the batch',
  follower_append: 'the operating system has the batch',
  follower_sync: 'the batch is on this node’s disk',
}
// The mean from which a stage counts as slow, and its likely causes are shown.
const SLOW_STAGE_MS = 50
const isSlow = stage => stage.mean_ms >= SLOW_STAGE_MS && Object.hasOwn(SLOW_CAUSES, stage.stage)
const SLOW_CAUSES = {
  read: 'the client’s network, requests of megabytes, or no free processor.',
  decode: 'requests of one connection wait for each other, or no free processor.',
  queue: 'many producers write to one partition: use more partitions.',
  append: 'writeback fills the page cache, or the storage engine is slow.',
  local_sync: 'a slow or shared disk: see iostat.',
  followers: 'a follower is slow: see “To the followers” under Latency, and the followers’ own pages.',
  watermark: 'no free processor on the leader.',
  reply: 'no free processor, a slow partition in the same request, or a client that does not read.',
  send: 'the connections to the followers are busy: raise replication.lanes.',
  round_trip: 'the network, or the followers’ disks: compare with the stages on the followers’ own pages.',
  follower_append: 'writeback fills the page cache, or the storage engine is slow.',
  follower_sync: 'a slow or shared disk: see iostat.',
}
const WAITS = { all: 'acks=all', 1: 'acks=1', '': '' }

const ofRequest = (state, acks) => state.acks.stages.filter(stage => stage.path === 'request' && stage.acks === acks)
const total = stages => stages.reduce((sum, stage) => sum + stage.mean_ms, 0)
const longest = stages => stages.reduce((a, b) => (b.mean_ms > a.mean_ms ? b : a))

function slowest(state) {
  const acks = ['all', '1'].find(acks => ofRequest(state, acks).length)
  if (!acks) return 'No write to this node was measured since it started.'
  const stages = ofRequest(state, acks)
  const most = longest(stages)
  const when = state.acks.recent ? 'now' : 'since the start'
  return `Writes with ${WAITS[acks]} take ${milliseconds(total(stages))} on this node ${when}, most of it in the stage ${most.stage} (${milliseconds(most.mean_ms)}).${isSlow(most) ? ` Likely causes: ${SLOW_CAUSES[most.stage]}` : ''}`
}

function stagesTable(caption, stages) {
  const sum = total(stages)
  return el('div', { class: 'stages' }, table(caption, [
    { name: 'Stage', cell: stage => [stage.stage, isSlow(stage) && [' ', mark('warn', 'slow'), el('div', { class: 'note' }, `Likely causes: ${SLOW_CAUSES[stage.stage]}`)]] },
    { name: 'Ends when', wide: true, cell: stage => el('span', { class: 'quiet' }, STAGE_ENDS[stage.stage]) },
    { name: 'Mean', number: true, cell: stage => milliseconds(stage.mean_ms) },
    { name: 'Share', cell: stage => bar(sum ? stage.mean_ms / sum : 0) },
    { name: '99% below', number: true, wide: true, cell: stage => milliseconds(stage.p99_ms) },
  ], stages, { key: stage => stage.stage }))
}

function latency(state) {
  const missing = missingRight('Alter', 'cluster')
  if (missing) return [heading('Latency'), lackingPanel(missing)]
  const when = state.acks.recent ? 'in the last seconds' : 'since the start of this node'
  const other = path => state.acks.stages.filter(stage => stage.path === path && (path === 'follower' || stage.acks === 'all'))
  const figuresOf = acks => {
    const stages = ofRequest(state, acks)
    return !stages.length ? [] : [
      { name: `Writes with ${WAITS[acks]}`, figure: milliseconds(total(stages)), note: `on average, ${when}` },
      { name: 'Their longest stage', figure: longest(stages).stage, note: milliseconds(longest(stages).mean_ms) },
    ]
  }
  if (!state.acks.stages.length) {
    return [heading('Latency'), el('section', null, empty('No write was measured yet', `Write to a partition that node ${state.node} leads. This view then shows where the time goes.`))]
  }
  const figures = ['all', '1'].flatMap(figuresOf)
  return [
    heading('Latency'),
    el('p', { class: 'quiet' }, withCode(
      `Where acknowledgements of node ${state.node} spend their time. Each node measures the partitions that it leads, and has its own page. The metric is \`chronik_ack_stage_seconds\`.`)),
    figures.length > 0 && tiles(figures),
    ['all', '1'].map(acks => {
      const stages = ofRequest(state, acks)
      return stages.length > 0 && panel(`Stages with ${WAITS[acks]}`,
        stagesTable('In the leader, one after the other', stages))
    }),
    other('replication').length > 0 && panel('To the followers', stagesTable('At the same time as the stages above', other('replication'))),
    other('follower').length > 0 && panel('As a follower', stagesTable('For partitions that other nodes lead', other('follower'))),
  ]
}
