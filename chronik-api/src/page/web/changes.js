// The dialogs that change topics and groups. Only a broker for development offers them.

/**
 * Sends a change, and returns the broker's sentence about it. It is never sent twice.
 * @param {object} what
 * @param {string} [then] The address of the view that follows.
 */
async function change(what, then) {
  const { data, error, isUnreachable } = await ask('change', what)
  if (isUnreachable) throw new Error('The broker has not answered, so the result is not known. Check it before you try again.')
  if (error) throw new Error(error)
  if (then && then !== location.hash) location.hash = then
  else update()
  return data.done
}

/** A button for a change, if the broker offers changes. @type {(content: Content, form: FormDialog, kind?: string) => Content} */
const changeButton = (content, form, kind) => state.changes && button(content, () => openForm(form), { class: kind })

/** @param {string} [kind] */
const createTopic = kind => changeButton([icon('add'), 'New topic'], {
  title: 'New topic',
  action: 'Create the topic',
  fields: () => [
    field('Name', input('topic', { required: true, maxlength: 249 }), 'Letters, digits, dots, hyphens and underscores.'),
    field('Partitions', input('partitions', { type: 'number', min: 1, max: 10000, value: 1, required: true }), 'So many consumers of a group can read at the same time.'),
    checkField('Compacted', 'compact', 'Keeps the latest record of each key, instead of deleting records by their age.'),
  ],
  command: ({ topic, partitions, compact }) => commandLine('topic create', topic || 'NAME', { partitions, config: compact && 'cleanup.policy=compact' }),
  run: ({ topic, partitions, compact }) => change({ change: 'create_topic', topic, partitions: Number(partitions), compact: !!compact }, addressOf('topic', topic)),
}, kind)

/** @type {(detail: any, kind?: string) => Content} */
const writeRecord = ({ summary: { topic, internal }, partitions }, kind) => !internal && changeButton([icon('add'), 'Write a record'], {
  title: ['Write a record to ', untrusted(topic)],
  action: 'Write the record',
  fields: () => [
    field('Key', input('key', { placeholder: 'none' })),
    field('Value', el('textarea', { name: 'value', class: 'data', rows: 6, spellcheck: 'false' })),
    el('div', { class: 'fields' },
      typeField('Write the key as', 'keyType', 'text'),
      typeField('Write the value as', 'valueType', 'text'),
      partitionField('To partition', 'by key', partitions)),
  ],
  command: ({ key, value = '', partition, keyType, valueType }) => `printf %s ${shellWord(value)} | ${
    commandLine('produce', topic, { input: 'whole', 'record-key': key, partition, 'key-type': key && keyType, 'value-type': valueType })}`,
  run: ({ key, value, partition, keyType, valueType }) => change({
    change: 'write_record', topic, key: key || null, value, partition: partition ? Number(partition) : null,
    key_type: keyType || null, value_type: valueType || null,
  }),
}, kind)

const deleteTopic = ({ summary: { topic, internal, partitions, bytes: size }, groups: readers }) => !internal && changeButton('Delete', {
  title: ['Delete topic ', untrusted(topic)],
  action: 'Delete the topic',
  destroys: topic,
  fields: () => el('p', { class: 'problem warn' }, `This deletes all its records: ${bytes(size)} in ${several(partitions, 'partition')}.`,
    readers.length > 0 && ` It also deletes its offsets in ${several(readers.length, 'group')}.`),
  command: () => commandLine('topic delete', topic),
  run: () => change({ change: 'delete_topic', topic }, '#/topics'),
})

const resetGroup = ({ group }) => changeButton('Reset offsets', {
  title: ['Reset the offsets of ', untrusted(group)],
  action: 'Reset the offsets',
  // `detail` has the latest data of the group.
  fields: ({ to }) => [
    field('Continue at', select('to', [['start', 'the oldest records'], ['end', 'the end']]),
      to === 'end' ? `The group skips the records that it has not read: ${detail ? lagOf(detail) : 'all'} now.` : 'The group reads all records of its topics again.'),
    detail?.members?.length > 0 && el('p', { class: 'problem warn' }, `The group has ${several(detail.members.length, 'member')}. Stop its consumers first.`),
  ],
  command: ({ to = 'start' }) => commandLine('group reset-offsets', group, { [`to-${to}`]: true }),
  run: ({ to }) => change({ change: 'reset_group', group, to }),
}, 'main')
