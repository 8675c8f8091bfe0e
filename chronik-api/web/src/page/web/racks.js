// The bytes between racks, if nodes have racks.

const SECONDS_OF_30_DAYS = 30 * 24 * 3600
const RACKS_DIFFER = { different: 'yes', same: 'no', unknown: 'not known' }

const rackName = name => (name ? untrusted(name) : 'no rack')

const rackTraffic = ({ racks: it }) => it.rows.length > 0 && el('section', { 'data-key': 'racks' },
  el('h2', null, 'Traffic between racks'),
  el('p', null,
    it.between_per_second !== null
      && `${byteRate(it.between_per_second)} cross racks now. That is ${bytes(it.between_per_second * SECONDS_OF_30_DAYS)} in 30 days. `,
    'Producers and share groups are not counted.'),
  table(it.rows_count > it.rows.length ? `The busiest ${number(it.rows.length)} of ${number(it.rows_count)}` : 'The busiest first', [
    { name: 'Traffic', cell: row => row.traffic },
    { name: 'From', cell: row => rackName(row.from) },
    { name: 'To', cell: row => rackName(row.to) },
    { name: 'Crosses racks', wide: true, cell: row => RACKS_DIFFER[row.racks] },
    { name: 'Now', number: true, cell: row => byteRate(row.bytes_per_second) },
    { name: 'Since the nodes started', number: true, wide: true, cell: row => bytes(row.bytes) },
  ], it.rows, { key: row => JSON.stringify([row.traffic, row.from, row.to]), short: true }))
