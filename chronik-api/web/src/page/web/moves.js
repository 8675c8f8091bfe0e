// Running drains, rebalances and other moves, and the copies that they consist of.

// `done` and `total` may be unknown.
function progress(label, done, total) {
  if (!total || done === null) return '–'
  return el('span', { class: 'progress' },
    el('progress', { max: total, value: done, 'aria-label': label }), `${Math.floor((done / total) * 100)}%`)
}

const leftOf = ({ left, total }, one) => (total === null ? several(left, one) : `${number(left)} of ${several(total, one)}`)
const nodeList = ids => (ids.length ? `node ${ids.join(', ')}` : '–')

// For each kind of move: its title, its unit, and a note with the next step.
const MOVES = {
  drain: ({ about: id, left }, state) => {
    const node = state.nodes.find(node => node.node === id)
    const end = node?.votes ? 'Its vote is being passed on.' : node?.state === 'serves' ? 'It is empty, and can be stopped.' : 'It is empty.'
    return [`Drain of node ${id}`, 'replica', left ? '' : end]
  },
  rebalance: () => ['Rebalance', 'step', ''],
  growth: ({ about: { topic, topics } }) =>
    [['More replicas for ', topics > 1 ? several(topics, 'topic') : topicLink(topic, topic)], 'replica', ''],
  storage: ({ about: it, left }) => {
    const next = it.engine === it.to ? '--confirm` ends the move.' : `${it.to}\` lets the new engine serve it.`
    const note = it.failure ? untrusted(it.failure)
      : it.silent.length ? `There is no report from ${nodeList(it.silent)}.`
        : left ? `${several(it.offsets_left, 'offset')} to copy or compare.` : withCode(`\`chronik topic move-storage ${it.topic} ${next}`)
    return [['Storage of ', link(it.topic, 'topic', it.topic), ` from ${it.from} to ${it.to}`], 'replica', note]
  },
}

function procedures(state) {
  const rows = state.moves.running.map(move => {
    const [title, unit, note] = MOVES[move.kind](move, state)
    return { ...move, title, unit, note }
  })
  return table('Running moves', [
    { name: 'Move', cell: row => [row.title, row.note && el('div', { class: 'note' }, row.note)] },
    { name: 'Progress', cell: row => progress('Progress of the move', row.total - row.left, row.total) },
    { name: 'Left', cell: row => leftOf(row, row.unit) },
    { name: 'To copy', number: true, wide: true, cell: row => bytes(row.bytes_left) },
  ], rows, { key: row => `${row.kind} ${row.kind === 'drain' ? row.about : row.about?.topic}`, titled: true })
}

const copies = ({ copies: all, copies_count: count }) =>
  table(count > all.length ? `The ${all.length} largest of the ${number(count)} partitions that are being copied now` : 'Partitions that are being copied now', [
    { name: 'Partition', cell: partitionLink },
    { name: 'Progress', cell: at => progress('Progress of the copy', at.bytes_left === null ? null : at.bytes - at.bytes_left, at.bytes) },
    { name: 'From', wide: true, cell: at => nodeList(at.from) },
    { name: 'To', cell: at => nodeList(at.to) },
    { name: 'To copy', number: true, wide: true, cell: at => bytes(at.bytes_left) },
  ], all)

function moves(state) {
  const { running, copies_count: count, hindrances } = state.moves
  return running.length + count > 0 && el('section', { class: 'moves', 'data-key': 'moves' },
    el('h2', null, 'Moves'),
    hindrances.map(why => el('p', { class: 'problem warn' }, withCode(why))),
    running.length > 0 && procedures(state),
    count > 0 && copies(state.moves))
}
