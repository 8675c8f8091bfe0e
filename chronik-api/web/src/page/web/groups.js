// The list of groups, and the details of one group with its lag over time.

const GROUP_STATES = {
  Stable: ['good', 'stable'],
  Empty: ['none', 'no members'],
  PreparingRebalance: ['warn', 'rebalancing'],
  CompletingRebalance: ['warn', 'rebalancing'],
  Assigning: ['warn', 'assigning partitions'],
  NotReady: ['warn', 'waiting for its topics'],
  Reconciling: ['warn', 'moving partitions'],
}
const groupState = group => (group.share?.waits.paused ? mark('warn', 'paused') : mark(...(GROUP_STATES[group.state] ?? ['none', group.state])))
const LAG_HELP = 'The offsets between the position of the group and the end. With ≥, the lag of some partitions is not known.'
// While the lag of some partitions is unknown, each figure of the group is a lower bound.
const lagFigure = (group, lag) => (group.unknown && lag !== null ? `≥ ${number(lag)}` : number(lag))
const lagOf = group => lagFigure(group, group.lag)
const deletedMark = ({ deleted }) => deleted > 0 && [' ', mark('warn', `${number(deleted)} deleted`)]
const lagCell = group => (group.has_no_commit ? mark('warn', 'no commit') : [lagOf(group), deletedMark(group)])
const lagNote = group => group.deleted > 0 && `${lagFigure(group, group.lag - group.deleted)} to read, and ${number(group.deleted)} deleted before they were read`
// Charts show the lag in the partitions with an offset. They have a gap while the end of one of these is unknown.
const drawnLag = group => (group.unknown > group.uncommitted ? null : group.lag)

function spark(state, group) {
  const values = [...(group.history ?? []), drawnLag(group)]
  return sparkline(`Lag since ${timeOfDay(state.history_since ?? state.now)}`, values)
}

const groupsTable = (state, caption, groups, { isPlain = false, isShort = false } = {}) => table(caption, [
  { name: 'Group', value: group => group.group, cell: group => link(group.group, 'group', group.group) },
  ...(isShort ? [] : [{ name: 'Type', wide: true, value: group => group.type, cell: group => group.type }]),
  { name: 'State', wide: true, value: group => group.state, cell: groupState },
  { name: 'Lag', help: LAG_HELP, number: true, value: group => (group.has_no_commit ? Infinity : group.lag), cell: lagCell },
  ...(isPlain ? [] : [{ name: 'Over time', cell: group => spark(state, group) }]),
], groups, { key: group => group.group, none: state.person ? 'No group that you may see has committed an offset.' : 'No group has committed an offset yet.', titled: true, long: true })

const failing = ({ failing }) => failing.reduce((sum, { records }) => sum + records, 0)
const givenUp = ({ records }) => records.rejected + records.exhausted
const GIVEN_UP = 'Given up since the brokers started'
// The lag of a share group includes the records that members work on, and those whose dead letters are not written yet.
const waiting = ({ lag, share }) => (lag === null ? null : Math.max(0, lag - share.acquired - share.dead_letters_waiting))
const counted = (name, value, wide) => ({ name, number: true, wide, value, cell: row => number(value(row)) })

const queuesTable = queues => table('Records of share groups', [
  { name: 'Group', value: group => group.group, cell: group => link(group.group, 'group', group.group) },
  counted('Waiting', waiting),
  { ...counted('Of these, not due', ({ share }) => share.waits.retries + share.waits.delayed, true), help: 'Records that are delayed, or wait for their next attempt.' },
  counted('In progress', ({ share }) => share.acquired),
  counted('Failed before', ({ share }) => failing(share), true),
  { ...counted(GIVEN_UP, ({ share }) => givenUp(share)), help: 'Records that a member has rejected, or that were delivered too often. Each node counts from its own start.' },
], queues, { key: group => group.group, titled: true })

const SHARE_EVENTS = {
  delivered: 'Delivered, each attempt counted',
  accepted: 'Accepted',
  released: 'Released by a member, or when it left',
  expired: 'Not acknowledged in time',
  rejected: 'Given up: rejected by a member',
  exhausted: 'Given up: too many deliveries',
  dead_letter_written: 'Dead letters written',
  dead_letter_lost: 'Dead letters lost or incomplete',
  deleted_before_retry: 'Deleted while waiting for a retry',
  deleted_unread: 'Offsets deleted before a delivery',
}

/** The dead-letter topic of a share group, and why it gets no letters. @param {{ topic: string | null, hindrances: string[] }} letters */
const deadLetters = ({ topic, hindrances }) => el('section', { 'data-key': 'letters' },
  el('p', null, topic === null
    ? withCode('The group has no dead-letter topic for its failed records. `errors.deadletterqueue.topic.name` names one.')
    : [el('span', { class: 'quiet' }, 'Dead-letter topic '), el('strong', null, link(topic, 'topic', topic))]),
  hindrances.map(warning))

function queue(detail) {
  const { share } = detail
  const { waits } = share
  const due = time => dateAndTime(time).replace(/\.\d+$/, '')
  return panel('Records',
    share.missing_nodes.length > 0 && el('p', { class: 'problem warn' }, `The numbers of node ${share.missing_nodes.join(', ')} are missing, because it does not answer.`),
    share.records.dead_letter_lost > 0 && el('p', { class: 'problem warn' }, 'Failed records have no complete dead letter. The status of the cluster and the logs of the brokers name them and the reason.'),
    share.records.deleted_before_retry > 0 && el('p', { class: 'problem warn' }, 'Records were deleted while they waited for a retry. The retention of their topic must be longer than all waits together.'),
    waits.paused && el('p', { class: 'problem warn' }, withCode('The group is paused. Its workers get no records until `chronik group resume`.')),
    waits.partitions_at_limit > 0 && el('p', { class: 'problem warn' }, `The group gets no new records of ${several(waits.partitions_at_limit, 'partition')}, because too many wait for a retry.`),
    facts([
      ['Waiting', number(waiting(detail))], ['In progress', number(share.acquired)], ['Failed before', number(failing(share))],
      [GIVEN_UP, number(givenUp(share))], ['Dead letters to write', number(share.dead_letters_waiting)],
    ]),
    waits.next_ms !== null && facts([
      ['In back-off', number(waits.retries)], ['Delayed', number(waits.delayed)], ['Next due', due(waits.next_ms)], ['All due by', due(waits.last_ms)],
    ]),
    table('Unfinished records that have failed before', [
      counted('Failed deliveries', row => row.deliveries),
      counted('Records', row => row.records),
    ], share.failing, { key: row => String(row.deliveries), none: 'No unfinished record has failed before.' }),
    table('Since the brokers started', [
      { name: 'Event', cell: event => SHARE_EVENTS[event] },
      counted('Records', event => share.records[event]),
    ], Object.keys(SHARE_EVENTS), { key: event => event }))
}

let groupFilter = ''

function groups(state) {
  const found = state.groups.filter(group => group.group.toLowerCase().includes(groupFilter.toLowerCase()))
  const left = state.groups_count - state.groups.length
  const queues = found.filter(group => group.share)
  const silent = state.nodes.filter(node => node.why).map(node => node.node)
  return [
    heading('Groups'),
    silent.length > 0 && el('p', { class: 'problem warn' }, `Groups that node ${silent.join(', ')} coordinates may be missing, because it does not answer.`),
    el('section', { 'data-key': 'list' }, state.groups.length ? [
      filterForm('Filter by name', 'group', groupFilter, found.map(group => group.group), text => { groupFilter = text }),
      left > 0 && el('p', null, withCode(`${several(left, 'group')} with a smaller lag are not listed. Type a whole name and press Enter to open one; \`chronik group list\` shows all.`)),
      found.length ? groupsTable(state, 'Groups', found) : el('p', { class: 'quiet' }, 'No group has such a name.'),
    ] : empty(missingRight('Describe', 'cluster') ? 'There is no group that you may see' : 'There are no groups yet', 'Start a consumer with a `group.id`. Its group appears here, with its lag.',
      command(commandLine('consume', state.topics.find(topic => !topic.internal)?.topic ?? 'orders', { group: 'readers', 'from-beginning': true })))),
    queues.length > 0 && panel('Queues', queuesTable(queues)),
  ]
}

const lagChart = (detail, now) => timeChart({
  what: 'Lag', points: [...detail.history, [now, drawnLag(detail)]], seconds: detail.sample_seconds,
  format: lag => lagFigure(detail, lag), now: lagOf(detail),
})

/** Such as `orders: 0, 2`, in a line for each topic. @param {string[]} names Such as `orders-0`. */
function partitionList(names) {
  const byTopic = new Map()
  for (const [, topic, partition] of names.map(name => /^(.*)-(\d+)$/.exec(name))) byTopic.set(topic, [...byTopic.get(topic) ?? [], Number(partition)])
  return names.length ? [...byTopic].map(([topic, all]) => el('div', null, untrusted(topic), `: ${all.sort((a, b) => a - b).join(', ')}`)) : '–'
}

function group(state, detail) {
  const readers = at => detail.members?.filter(member => member.partitions.includes(`${at.topic}-${at.partition}`)) ?? []
  const readBy = members => (members.length > 1 ? several(members.length, 'member') : members.length ? named(members[0]) : '–')
  // Many clients keep their default id.
  const named = ({ client, host, member }) => [untrusted(client), ' on ', untrusted(host), el('div', { class: 'note' }, untrusted(member))]
  const greatestLagFirst = (a, b) => (b.lag ?? b.lag_max ?? Infinity) - (a.lag ?? a.lag_max ?? Infinity) || 0
  const tasks = (name, role) => ({ name, cell: member => untrusted(member.tasks?.[role].join(' ') || '–') })
  return [
    heading(titleOf('Group', detail.group), resetGroup(detail)),
    tiles([
      { name: 'Lag', figure: detail.has_no_commit ? lagCell(detail) : lagOf(detail), note: lagNote(detail), help: LAG_HELP },
      { name: 'State', figure: groupState(detail) },
      { name: 'Members', figure: number(detail.members?.length) },
      { name: 'Type', figure: detail.type },
      { name: 'Coordinator', figure: `node ${detail.coordinator}`, help: 'The node that manages the members and the offsets of the group.' },
    ]),
    detail.dead_letters && deadLetters(detail.dead_letters),
    detail.is_partial ? el('p', { class: 'quiet' }, 'The group also reads a topic on which you lack the right Describe. Its lag there is not counted, and there is no chart.')
      : panel('Lag over time', lagChart(detail, state.now)),
    detail.share && queue(detail),
    panel('Partitions',
      detail.uncommitted > 0 && el('p', { class: 'problem warn' }, withCode(
        `The group has no offset in ${several(detail.uncommitted, 'partition')} that may have records, so its lag may be greater. ` +
        `\`${detail.share ? 'share.auto.offset.reset` of the group' : 'auto.offset.reset` of its consumers'} decides where it begins there.`)),
      table(detail.share ? 'Start offsets: all records before them are finished' : 'Committed offsets', [
        { name: 'Partition', value: at => `${at.topic}-${String(at.partition).padStart(6, '0')}`, cell: at => link(`${at.topic}-${at.partition}`, 'topic', at.topic) },
        { name: detail.share ? 'Start' : 'Committed', number: true, wide: true, cell: at => (at.committed === null ? 'none' : number(at.committed)) },
        { name: 'End', number: true, wide: true, cell: at => number(at.end) },
        { name: 'Lag', number: true, value: at => at.lag ?? at.lag_max, cell: at => (at.lag_max ? `up to ${number(at.lag_max)}` : [number(at.lag), deletedMark(at)]) },
        { name: 'Read by', cell: at => readBy(readers(at)) },
      ], detail.partitions.toSorted(greatestLagFirst), { key: at => `${at.topic}-${at.partition}`, short: true, none: detail.share ? 'No start offsets are known.' : 'The group has committed nothing.' })),
    panel('Members', detail.members_why
      ? el('p', { class: 'problem warn' }, `The members are not known: ${detail.members_why}`)
      : table('Clients that read now', [
        { name: 'Client', cell: member => untrusted(member.client) },
        { name: 'Host', cell: member => untrusted(member.host) },
        { name: 'Partitions', cell: member => partitionList(member.partitions) },
        ...(detail.type === 'streams' ? [tasks('Active tasks', 'active'), tasks('Standby tasks', 'standby')] : []),
        { name: 'Member', wide: true, cell: member => untrusted(member.member) },
      ], detail.members, { key: member => member.member, none: 'The group has no members now.' })),
  ]
}
