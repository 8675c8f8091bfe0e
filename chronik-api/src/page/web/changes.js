// Forms that change topics and groups. Only a broker for development offers them.

// The result of the last change, and the address of the view that shows it.
let changed = null

// Sends a change. After a success, the page goes to the view `then`.
async function change(what, then) {
  changed = { text: 'Working …', kind: 'quiet', at: location.hash, busy: true }
  redraw()
  const { data, error } = await ask('change', what)
  changed = { text: error ?? data.done, kind: error ? 'problem warn' : 'quiet', at: (!error && then) || location.hash }
  if (location.hash === changed.at) await update()
  else location.hash = changed.at
}

const changeForm = (name, submit, ...fields) =>
  el('form', { 'aria-label': name, 'data-key': name, onsubmit: event => {
    event.preventDefault()
    if (!changed?.busy) submit(event.currentTarget.elements)
  } }, fields, el('button', null, name))

const changes = (state, heading, ...forms) => state.changes && el('section', { 'data-key': 'changes' },
  el('h2', null, heading), forms,
  el('p', { class: changed?.at === location.hash ? changed.kind : 'quiet', role: 'status' }, changed?.at === location.hash && withCode(changed.text)))

const createTopic = state => changes(state, 'New topic', changeForm('Create the topic',
  ({ topic, partitions, compact }) =>
    change({ change: 'create_topic', topic: topic.value, partitions: Number(partitions.value), compact: compact.checked }),
  el('label', null, 'Name', el('input', { name: 'topic', required: true, autocomplete: 'off' })),
  el('label', null, 'Partitions', el('input', { name: 'partitions', type: 'number', min: 1, max: 10000, value: 1, required: true })),
  el('label', { class: 'check' }, el('input', { name: 'compact', type: 'checkbox' }), 'Compacted')))

const changeTopic = (state, { summary: { topic, internal }, partitions }) => !internal && changes(state, 'Change it',
  changeForm('Write the record',
    ({ key, value, partition, keyType, valueType }) => change({
      change: 'write_record', topic, key: key.value || null, value: value.value, partition: partition.value ? Number(partition.value) : null,
      key_type: keyType.value || null, value_type: valueType.value || null,
    }),
    el('label', null, 'Key', el('input', { name: 'key', autocomplete: 'off' })),
    el('label', null, 'Value', el('input', { name: 'value', autocomplete: 'off' })),
    typeField('Write the key as', 'keyType', 'text'),
    typeField('Write the value as', 'valueType', 'text'),
    el('label', null, 'To partition', el('select', { name: 'partition' },
      el('option', { value: '' }, 'by key'), partitions.map(at => el('option', { value: at.partition }, String(at.partition)))))),
  changeForm('Delete the topic',
    () => confirm(`Delete topic ${topic} with all its records?`) && change({ change: 'delete_topic', topic }, '#/topics')))

const resetGroup = (state, { group }) => changes(state, 'Reset it', changeForm('Reset the offsets',
  ({ to }) => change({ change: 'reset_group', group, to: to.value }),
  el('label', null, 'Continue at', el('select', { name: 'to' },
    el('option', { value: 'start' }, 'the oldest records'), el('option', { value: 'end' }, 'the end')))))
