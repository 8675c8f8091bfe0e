// The list of consumer groups, and the details of one group with its lag over time.

const GROUP_STATES = {
  Stable: ['good', 'stable'],
  Empty: ['none', 'no members'],
  PreparingRebalance: ['warn', 'rebalancing'],
  CompletingRebalance: ['warn', 'rebalancing'],
  Assigning: ['warn', 'assigning partitions'],
  Reconciling: ['warn', 'moving partitions'],
}
const groupState = group => mark(...(GROUP_STATES[group.state] ?? ['none', group.state]))
const lagOf = group => (group.unknown ? `≥ ${number(group.lag)}` : number(group.lag))

function spark(state, group) {
  const values = [...(group.history ?? []), group.unknown ? null : group.lag]
  const known = values.filter(value => value !== null)
  if (known.length < 2) return ''
  const label = `Lag since ${timeOfDay(state.history_since ?? state.now)}: at first ${number(known[0])}, at most ${number(Math.max(...known))}, now ${number(known.at(-1))}`
  return chart('spark', label, values, 130, 26)
}

const groupsTable = (state, caption, groups, isPlain) => table(caption, [
  { name: 'Group', value: group => group.group, cell: group => link(group.group, 'group', group.group) },
  { name: 'State', wide: true, value: group => group.state, cell: groupState },
  { name: 'Lag', number: true, value: group => group.lag, cell: lagOf },
  ...(isPlain ? [] : [{ name: 'Over time', cell: group => spark(state, group) }]),
], groups, { key: group => group.group, none: 'There are no groups.' })

function groups(state) {
  const heading = el('h1', { tabindex: -1 }, 'Groups')
  if (state.starting) return [heading, problems(state)]
  const left = state.groups_count - state.groups.length
  const silent = state.nodes.filter(node => node.why).map(node => node.node)
  return [
    heading,
    silent.length > 0 && el('p', { class: 'problem warn' }, `Groups that node ${silent.join(', ')} coordinates may be missing, because it does not answer.`),
    left > 0 && el('p', null, withCode(`${several(left, 'group')} with a smaller lag are not listed. \`chronik group list\` shows all.`)),
    groupsTable(state, `Lag: records that are still to be read${state.history_since ? `, since ${timeOfDay(state.history_since)}` : ''}`, state.groups),
  ]
}

function history(detail, now) {
  const points = [...detail.history, [now, detail.unknown ? null : detail.lag]]
  const known = points.map(([, lag]) => lag).filter(lag => lag !== null)
  if (points.length < 3 || !known.length) {
    return el('p', { class: 'quiet' }, `The lag is recorded every ${detail.sample_seconds} seconds. There is not enough data for a chart yet.`)
  }
  const most = Math.max(...known)
  const begin = timeOfDay(points[0][0])
  return el('figure', { class: 'history' },
    el('div', { class: 'axis' }, el('span', null, `at most ${number(most)}`), el('span', null, `now ${lagOf(detail)}`)),
    chart('chart', `Lag from ${begin} until now: at first ${number(known[0])}, at most ${number(most)}, now ${lagOf(detail)}`, points.map(([, lag]) => lag), 600, 170),
    el('div', { class: 'axis' }, el('span', null, begin), el('span', null, timeOfDay(points[Math.floor(points.length / 2)][0])), el('span', null, 'now')))
}

function group(state, detail) {
  const owner = at => detail.members?.find(member => member.partitions.includes(`${at.topic}-${at.partition}`))
  return [
    el('h1', { tabindex: -1 }, 'Group ', untrusted(detail.group)),
    facts([['State', groupState(detail)], ['Lag', lagOf(detail)], ['Coordinator', `node ${detail.coordinator}`]]),
    el('h2', null, 'Lag over time'),
    history(detail, state.now),
    el('h2', null, 'Partitions'),
    table('Committed offsets', [
      { name: 'Partition', value: at => `${at.topic}-${String(at.partition).padStart(6, '0')}`, cell: at => link(`${at.topic}-${at.partition}`, 'topic', at.topic) },
      { name: 'Committed', number: true, wide: true, cell: at => number(at.committed) },
      { name: 'End', number: true, wide: true, cell: at => number(at.end) },
      { name: 'Lag', number: true, value: at => at.lag, cell: at => number(at.lag) },
      { name: 'Read by', cell: at => (owner(at) ? untrusted(owner(at).client) : '–') },
    ], detail.partitions, { key: at => `${at.topic}-${at.partition}`, none: 'The group has committed nothing.' }),
    resetGroup(state, detail),
    el('h2', null, 'Members'),
    detail.members_why
      ? el('p', { class: 'problem warn' }, `The members are not known: ${detail.members_why}`)
      : table('Clients that read now', [
        { name: 'Client', cell: member => untrusted(member.client) },
        { name: 'Host', cell: member => untrusted(member.host) },
        { name: 'Partitions', number: true, cell: member => number(member.partitions.length) },
        { name: 'Member', wide: true, cell: member => untrusted(member.member) },
      ], detail.members, { key: member => member.member, none: 'The group has no members now.' }),
  ]
}
