// Who is connected to the nodes, and why the latest connections were closed.

const clientText = text => (text === null ? '–' : untrusted(text))
const clientSoftware = row => (row.software === null ? null : `${row.software} ${row.version}`)
const clientLogin = row => [row.mechanism, row.has_old_password && 'old password'].filter(Boolean).join(', ')
const clientNote = text => !!text && el('div', { class: 'note' }, untrusted(text))

function clientColumns({ closed, grouped }) {
  const amount = (name, field, format, wide = true) => ({ name, number: true, wide, value: row => row[field], cell: row => format(row[field]) })
  const addresses = row => [...row.addresses, ...(row.has_more_addresses ? ['…'] : [])].join(', ')
  return [
    { name: 'Client', value: row => row.client_id ?? '', cell: row => [clientText(row.client_id), clientNote(clientSoftware(row))] },
    { name: 'User', value: row => row.user ?? '', cell: row => [clientText(row.user), clientNote(clientLogin(row))] },
    { name: 'Listener', wide: true, value: row => row.listener, cell: row => [untrusted(row.listener), clientNote(nodeList(row.nodes))] },
    { name: 'Address', wide: grouped, value: addresses, cell: row => untrusted(addresses(row)) },
    closed && { name: 'Reason', value: row => row.reason, cell: row => el('bdi', null, row.reason) },
    grouped && amount('Connections', 'connections', number, closed),
    amount('Requests', 'requests', number),
    amount('Received', 'received_bytes', bytes),
    amount('Sent', 'sent_bytes', bytes),
    { ...amount('Throttled', 'throttled_ms', ms => (ms ? roughTime(ms) : '–')), help: 'The time for which quotas have made the client wait.' },
    !closed && amount('Age', 'age_ms', roughTime),
    closed ? amount('Closed', 'idle_ms', ms => `${roughTime(ms)} ago`) : amount('Idle', 'idle_ms', roughTime),
  ].filter(Boolean)
}

function clients(_, listing) {
  const { rows, closed, grouped, missing, omitted_rows: omitted } = listing
  const shown = closed ? 'closed' : grouped ? '' : 'connections'
  const [caption, flag] = {
    '': ['Open connections, grouped', ''],
    connections: ['Open connections', ' --connections'],
    closed: ['The latest closed connections, grouped', ' --closed'],
  }[shown]
  const tab = ([part, name]) => ({ name, href: addressOf('clients', part), isShown: part === shown })
  const none = closed ? empty('No connection has been closed', 'The latest closed connections appear here, each with its reason.')
    : empty('No client is connected', `Connect any Kafka client to \`${ownAddress()}\`. It appears here.`)
  return [
    heading('Clients'),
    tabs('Kinds of connections', [['', 'Grouped'], ['connections', 'Single connections'], ['closed', 'Closed connections']].map(tab)),
    missing.map(({ node, why }) => el('p', { class: 'problem warn' }, `The connections of node ${node} are missing: ${why}.`)),
    el('section', { class: 'clients' }, rows.length ? table(caption, clientColumns(listing), rows, { titled: true }) : none),
    omitted > 0 && el('p', { class: 'quiet' },
      withCode(`Left out: ${several(omitted, 'row')} with ${several(listing.omitted_connections, 'connection')}. \`chronik client list${flag}\` has filters.`)),
  ]
}
