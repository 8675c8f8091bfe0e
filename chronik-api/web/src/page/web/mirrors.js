// The topics that follow another cluster, or have come from one.

const MIRROR_MARKS = { following: 'good', stopped: 'bad', switching: 'warn', returning: 'warn', 'ending-return': 'warn' }

const mirrorNote = it => it.reason ?? it.trouble

const mirrors = ({ mirrors: all, mirrors_count: total, now }) => all.length > 0 && el('section', { 'data-key': 'mirrors' },
  el('h2', null, 'Mirrored topics'),
  table(total > all.length ? `The first ${number(all.length)} of ${number(total)}. The lag is in offsets` : 'The lag is in offsets', [
    { name: 'Topic', cell: it => [link(it.topic, 'topic', it.topic), mirrorNote(it) && el('div', { class: 'note' }, untrusted(mirrorNote(it)))] },
    { name: 'State', value: it => it.state, cell: it => mark(MIRROR_MARKS[it.state] ?? 'none', it.state) },
    { name: 'Lag', number: true, value: it => it.lag, cell: it => number(it.lag) },
    { name: 'Reported', number: true, wide: true, cell: it => (it.reported_ms === null ? '–' : `${number(Math.max(0, now - it.reported_ms) / 1000)} s ago`) },
    { name: 'Source', wide: true, cell: it => untrusted(it.source) },
  ], all, { key: it => it.topic, short: true }))
