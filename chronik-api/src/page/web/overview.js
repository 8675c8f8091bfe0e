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
    el('strong', null, what), el('p', null, withCode(todo)), line && command(line))

function well(state) {
  const nodes = several(state.nodes.length, 'node')
  const what = state.partitions
    ? `${nodes} ${state.nodes.length === 1 ? 'serves' : 'serve'} ${several(state.partitions, 'partition')}, and all replicas are in sync.`
    : `${nodes} ${state.nodes.length === 1 ? 'is' : 'are'} ready for topics.`
  return el('div', { class: 'well good' }, el('strong', null, 'No problems'), what)
}

const problems = state =>
  state.problems.length ? el('ul', { class: 'problems', 'aria-label': 'Problems' }, state.problems.map(problem)) : well(state)

const disk = node => {
  if (!node.device_bytes) return '–'
  return `${bytes(node.free_bytes)} of ${bytes(node.device_bytes)}`
}

const checked = ({ scrub }) => {
  if (!scrub) return '–'
  const minutes = Math.floor(scrub.age_seconds / 60)
  const age = scrub.age_seconds === null ? 'not yet' : minutes < 120 ? `${minutes} min ago` : `${Math.floor(minutes / 60)} h ago`
  return [age, scrub.found > 0 && [' ', mark('warn', `${several(scrub.found, 'finding')}, ${several(scrub.repaired, 'repair')}`)]]
}

const role = node => (node.votes === null ? 'single broker' : node.controller ? 'controller, voter' : node.votes ? 'voter' : 'no vote')

const nodes = state => table('Nodes', [
  { name: 'Node', cell: node => [String(node.node), node.node === state.node && el('span', { class: 'quiet' }, ' (this one)')] },
  { name: 'State', cell: node => [mark(...(STATES[node.state] ?? ['none', node.state])), node.drained && [' ', mark('none', node.replicas ? 'draining' : 'drained')]] },
  { name: 'Role', wide: true, cell: role },
  { name: 'Address', wide: true, cell: node => el('span', { class: 'address' }, untrusted(node.address)) },
  { name: 'Rack', wide: true, cell: node => (node.rack ? untrusted(node.rack) : '–') },
  { name: 'Scrubbed', wide: true, cell: checked },
  { name: 'Replicas', number: true, cell: node => number(node.replicas) },
  { name: 'Leads', number: true, wide: true, cell: node => number(node.leads) },
  { name: 'Disk free', number: true, cell: disk },
], state.nodes, { key: node => node.node, titled: true })

const transport = it => `${it.transport}, ${it.encrypted ? 'with' : 'without'} TLS`

// That of the transport, as in the metrics. Where the system does not report it, that of a ping.
function roundTrip(peer) {
  const microseconds = peer?.up ? peer.path?.round_trip_us ?? peer.round_trip_us : null
  return milliseconds(microseconds === null ? null : microseconds / 1000)
}

// The two columns of a plane. A row has the links of both planes to one node.
const planeColumns = (name, plane, wide) => [
  { name, wide, cell: ({ [plane]: it }) => (it?.up ? transport(it) : mark('bad', 'not connected')) },
  { name: 'Round trip', wide, cell: ({ [plane]: it }) => roundTrip(it) },
]

function ownLinks(state) {
  const to = (plane, node) => state.peers[plane].find(peer => peer.node === node)
  const others = state.nodes.filter(({ node }) => node !== state.node)
  return table(`From node ${state.node}; the other nodes show their own round trips`, [
    { name: 'To node', cell: row => String(row.node) },
    ...planeColumns('Raft', 'raft', true),
    ...planeColumns('Replication', 'replication', false),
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

const behind = state => (state.not_in_sync_count > 0 || !state.in_sync_known) && el('section', null,
  el('h2', null, 'Partitions that are not in sync'),
  !state.in_sync_known ? el('p', null, 'Which replicas are in sync is not known without a controller.') : table(state.not_in_sync_count > state.not_in_sync.length
    ? `The first ${number(state.not_in_sync.length)} of ${number(state.not_in_sync_count)}; each topic shows its own`
    : several(state.not_in_sync_count, 'partition'), [
    { name: 'Partition', cell: at => link(`${at.topic}-${at.partition}`, 'topic', at.topic) },
    { name: 'Clients', cell: at => at.leader === null ? mark('bad', 'no leader') : at.writable ? mark('warn', 'served') : mark('bad', 'acks=all refused') },
    { name: 'Leader', number: true, wide: true, cell: at => at.leader ?? '–' },
    { name: 'Not in sync', cell: at => {
      const out = at.replicas.filter(node => !at.in_sync.includes(node))
      return out.length ? `node ${out.join(', ')}` : '–'
    } },
    { name: 'In sync', wide: true, cell: at => at.in_sync.join(', ') || '–' },
  ], state.not_in_sync, { key: at => `${at.topic}-${at.partition}` }))

function overview(state) {
  if (state.starting) return [el('h1', { tabindex: -1 }, 'Overview'), problems(state)]
  const busiest = state.topics.filter(topic => !topic.internal)
    .sort((a, b) => (b.records_per_second ?? 0) - (a.records_per_second ?? 0) || b.bytes - a.bytes).slice(0, 5)
  return [
    el('h1', { tabindex: -1 }, 'Overview'),
    problems(state),
    ...state.not_asked.map(({ node, why }) => el('p', { class: 'note' }, `Problems that only node ${node} knows are missing: ${why}.`)),
    el('h2', null, 'Nodes'),
    nodes(state),
    disks(state),
    behind(state),
    moves(state),
    mirrors(state),
    links(state),
    rackTraffic(state),
    upgrade(state),
    el('div', { class: 'two' },
      el('section', null, el('h2', null, 'Busiest topics'), topicsTable('Writes are records per second', busiest, true)),
      el('section', null, el('h2', null, 'Groups with the greatest lag'), groupsTable(state, 'Records that are still to be read', state.groups.slice(0, 5)))),
    el('h2', null, 'Latency'),
    el('p', null, slowest(state), ' ', el('a', { href: '#/latency' }, 'All stages')),
    el('h2', null, 'Backup and undo'),
    el('p', null,
      state.last_backup === null ? 'The cluster knows of no backup.' : `The last backup is from ${dateAndMinute(state.last_backup)}.`, ' ',
      state.deleted_count > 0 && el('a', { href: '#/topics' }, `${undoable(state)} can be undone.`)),
  ]
}

// A lower retention may not have deleted anything.
const undoable = ({ deleted_count: all, deleted_topics_count: deletions }) =>
  [deletions > 0 && several(deletions, 'deletion'), all > deletions && several(all - deletions, 'lowered retention')].filter(Boolean).join(' and ')

// The likely causes of a high value, by stage.
const STAGES = {
  read: 'the client’s network, requests of megabytes, or no free processor.',
  decode: 'requests of one connection wait for each other, or no free processor.',
  queue: 'many producers write to one partition: use more partitions.',
  append: 'writeback fills the page cache, or the storage engine is slow.',
  local_sync: 'a slow or shared disk: see iostat.',
  followers: 'a follower is slow: look at “To the followers” in the view Latency, and at the followers’ own pages.',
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

function slowest(state) {
  const acks = ['all', '1'].find(acks => ofRequest(state, acks).length)
  if (!acks) return 'No write to this node was measured since it started.'
  const stages = ofRequest(state, acks)
  const most = stages.reduce((a, b) => (b.mean_ms > a.mean_ms ? b : a))
  const when = state.acks.recent ? 'now' : 'since the start'
  return `Writes with ${WAITS[acks]} take ${milliseconds(total(stages))} on this node ${when}, most of it in the stage ${most.stage} (${milliseconds(most.mean_ms)}). A high value there means: ${STAGES[most.stage] ?? 'see the manual.'}`
}

function stagesTable(caption, stages) {
  const sum = total(stages)
  return table(caption, [
    { name: 'Stage', cell: stage => stage.stage },
    { name: 'Mean', number: true, cell: stage => milliseconds(stage.mean_ms) },
    { name: 'Share', cell: stage => bar(sum ? stage.mean_ms / sum : 0) },
    { name: '99% below', number: true, wide: true, cell: stage => milliseconds(stage.p99_ms) },
    { name: 'A high value means', wide: true, cell: stage => STAGES[stage.stage] ?? '' },
  ], stages, { key: stage => stage.stage })
}

function latency(state) {
  const heading = el('h1', { tabindex: -1 }, 'Latency')
  if (state.starting) return [heading, problems(state)]
  const when = state.acks.recent ? 'in the last seconds' : 'since the start of this node'
  const other = path => state.acks.stages.filter(stage => stage.path === path && (path === 'follower' || stage.acks === 'all'))
  const section = (name, ...content) => el('section', null, el('h2', null, name), content)
  return [
    heading,
    el('p', null, slowest(state)),
    el('p', { class: 'quiet' },
      `Where acknowledgements of node ${state.node} spend their time, ${when}. Each node measures the partitions that it leads: the others have pages of their own, at their admin.listen. `,
      'The metric is chronik_ack_stage_seconds.'),
    ['all', '1'].map(acks => {
      const stages = ofRequest(state, acks)
      return stages.length > 0 && section(`Writes with ${WAITS[acks]}`,
        stagesTable(`${milliseconds(total(stages))} in the leader, one stage after the other`, stages))
    }),
    other('replication').length > 0 && section('To the followers', stagesTable('At the same time as the stages above', other('replication'))),
    other('follower').length > 0 && section('As a follower', stagesTable('For partitions that other nodes lead', other('follower'))),
  ]
}
