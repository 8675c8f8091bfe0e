// The disks of the nodes, if a node has several.

function diskState(disk) {
  if (disk.state !== 'online') return mark(disk.state === 'unused' ? 'none' : 'bad', disk.state.replaceAll('_', ' '))
  const cordon = !disk.is_draining ? 'cordoned' : disk.left_to_drain ? 'draining' : 'drained'
  return [disk.is_full ? mark('bad', 'full') : mark('good', 'online'), disk.is_cordoned && [' ', mark('none', cordon)]]
}

const diskNote = disk => [
  disk.is_data_dir && 'data directory',
  disk.why,
  disk.moves_in > 0 && `${several(disk.moves_in, 'move')} to it`,
  disk.moves_out > 0 && `${several(disk.moves_out, 'move')} from it, ${bytes(disk.bytes_to_move)} to copy`,
  disk.stuck,
  disk.same_file_system_as && `shares its space with ${disk.same_file_system_as}`,
].filter(Boolean).join('; ')

const disks = state => state.disks.some(disk => !disk.is_data_dir) && el('section', { 'data-key': 'disks' },
  el('h2', null, 'Disks'),
  table('Disks', [
    { name: 'Node', cell: disk => String(disk.node) },
    { name: 'Path', cell: disk => untrusted(disk.path) },
    { name: 'State', help: 'A cordoned disk gets no new replicas. A draining one gives its replicas to the others.', cell: diskState },
    { name: 'Replicas', number: true, cell: disk => number(disk.replicas) },
    { name: 'Logs', number: true, wide: true, cell: disk => bytes(disk.log_bytes) },
    { name: 'Free', number: true, cell: disk => (disk.total_bytes ? `${bytes(disk.free_bytes)} of ${bytes(disk.total_bytes)}` : '–') },
    { name: 'Note', wide: true, cell: disk => untrusted(diskNote(disk)) },
  ], state.disks, { key: disk => `${disk.node} ${disk.path}`, titled: true }))
