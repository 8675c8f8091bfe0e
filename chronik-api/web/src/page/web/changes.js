// Changes, and the dialogs that change topics and groups. The console and a broker for development offer them.

/** @typedef {{ done: string, warnings?: string[], data?: any, next?: { why: string, form: FormDialog } }} Done */

/**
 * Sends a change once, with the name that the user has typed.
 * @param {object} what
 * @param {string} [then] The address of the view that follows.
 * @returns {Promise<Done>}
 */
async function change(what, then) {
  const typed = dialogBox.querySelector(/** @type {'input'} */ ('[name=typed_name]'))?.value
  // The browser itself may repeat a request. The node recognizes it by these numbers.
  const submission = [...crypto.getRandomValues(new Uint32Array(4))]
  const { data, error, status } = await ask('change', { ...what, typed_name: typed, submission })
  if (!data?.done) {
    // Only a refusal of the broker is certain. A gateway may answer in its place, in any form.
    const isCertain = typeof error === 'string' && status !== undefined && status !== 502 && status !== 504
    const unknown = 'The broker has not answered, so the result is not known. Check it before you try again.'
    throw new Error(isCertain || String(error).includes('result is not known') ? error : unknown)
  }
  // Another view would close the dialog with the warnings.
  if (then && then !== location.hash && !data.warnings) location.hash = then
  else update()
  return data
}

/** What a change would do. @param {object} what */
async function preview(what) {
  const { data, error } = await ask('change', { ...what, preview: true })
  if (!data) throw new Error(typeof error === 'string' ? error : 'The broker does not answer.')
  return data
}

/**
 * A button for a change, if the broker offers changes.
 * @param {Content} content
 * @param {FormDialog | (() => FormDialog)} form
 * @param {string} [kind]
 * @param {string} [missing] Why it is disabled, such as a missing right.
 */
function changeButton(content, form, kind, missing) {
  if (!state.changes) return false
  if (!missing) return button(content, () => openForm(typeof form === 'function' ? form() : form), { class: kind })
  return el('span', { class: 'unavailable' }, button(content, () => {}, { class: kind, disabled: true, title: missing }), explained('not available', missing))
}

/** Tells how this broker would offer changes, if it can. @param {string} what @returns {Content} */
const developmentNote = what => state.changes_need_development &&
  el('p', { class: 'note', 'data-key': 'development' }, withCode(`To ${what} on this page, start the broker with \`--development\`.`))

/** A setting as commands read it. @param {string} line NAME=VALUE */
const withShortSpan = line => line.replace(/^([^=]*\.ms=)(.*)$/, (_, name, value) => name + shortSpan(value))

/** The configurations of a new topic, each as NAME=VALUE. @param {Values} values */
const newConfigs = ({ compact, retention, configs = '' }) =>
  [compact && 'cleanup.policy=compact', retention && `retention.ms=${retention}`, ...configs.split('\n').map(line => line.trim())].filter(Boolean).map(withShortSpan)

/** Why a time to keep records is refused, if it is. @param {Values} values */
function retentionFault(values) {
  const retention = values.retention?.trim()
  const lacksUnit = retention && retention !== '-1' && !Number.isNaN(Number(retention))
  return lacksUnit && `“Keep records for” needs a unit. Write \`${retention} days\` or \`${retention}h\`, or \`-1\` for no limit.`
}

/** @param {string} [kind] */
const createTopic = kind => changeButton([icon('add'), 'New topic'], {
  title: 'New topic',
  action: 'Create the topic',
  fields: ({ compact }) => [
    field('Name', input('topic', { required: true, maxlength: 249 }), 'Letters, digits, dots, hyphens and underscores.'),
    el('div', { class: 'fields' },
      field('Partitions', input('partitions', { type: 'number', min: 1, max: 10000, value: 1, required: true }), 'So many consumers of a group can read at once.'),
      field('Replicas', input('replicas', { type: 'number', min: 1, max: 1000, placeholder: 'default' }), 'Copies of each partition, each on another node.'),
      field('Keep records for', input('retention', { placeholder: compact ? 'no limit' : 'default', disabled: !!compact }), 'Like `12h` or `3 days`. `-1` is no limit.')),
    checkField('Compacted', 'compact', 'Keeps the latest record of each key, instead of deleting records by their age.'),
    field('Further configuration', el('textarea', { name: 'configs', class: 'data', rows: 2, spellcheck: 'false', placeholder: 'max.message.bytes=4MiB' }), 'One setting in each line.'),
  ],
  command: values => retentionFault(values) ? '# “Keep records for” needs a unit.' : commandLine('topic create', values.topic || 'NAME',
    { partitions: values.partitions, 'replication-factor': values.replicas, config: newConfigs(values) }),
  async run(values) {
    if (retentionFault(values)) throw new Error(retentionFault(values))
    return change({
      change: 'create_topic', topic: values.topic, partitions: Number(values.partitions), replicas: Number(values.replicas) || null, configs: newConfigs(values),
    }, addressOf('topic', values.topic))
  },
}, kind, state.person?.creates_topics === false ? 'You lack the right Create on the cluster, and on any name of a topic.' : '')

function addPartitions(detail) {
  const { topic, internal, partitions } = detail.summary
  return !internal && changeButton([icon('add'), 'Add partitions'], {
    title: ['Add partitions to ', untrusted(topic)],
    action: 'Add the partitions',
    fields: () => [
      field('Partitions afterwards', input('total', { type: 'number', min: partitions + 1, value: partitions + 1, required: true }), `The topic has ${number(partitions)} now.`),
      warning('The number cannot be reduced later. Present records stay where they are, but new records with the same key may go to another partition.'),
    ],
    command: ({ total }) => commandLine('topic add-partitions', topic, { total }),
    run: ({ total }) => change({ change: 'add_partitions', topic, total: Number(total) }),
  }, undefined, missingRight('Alter', 'topic', detail))
}

/** The units of configurations, as the commands read them. @type {[RegExp, [number, string][]][]} */
const CONFIG_UNITS = [
  [/\.ms$/, [[86400000, 'd'], [3600000, 'h'], [60000, 'm'], [1000, 's']]],
  [/\.bytes$/, [[2 ** 30, 'GiB'], [2 ** 20, 'MiB'], [2 ** 10, 'KiB']]],
]
const unitsOf = name => CONFIG_UNITS.find(([ending]) => ending.test(name))?.[1] ?? []

/** A value in the largest unit that fits exactly. @param {{ name: string, value: string | null }} config */
function editableValue({ name, value }) {
  const amount = Number(value)
  const unit = Number.isSafeInteger(amount) && amount > 0 && unitsOf(name).find(([size]) => amount % size === 0)
  return unit ? `${amount / unit[0]}${unit[1]}` : value ?? ''
}

/**
 * @param {any} detail
 * @param {string} chosen The setting that is shown first.
 * @returns {FormDialog}
 */
function configureForm({ summary: { topic }, configs: own, effective_configs: all }, chosen) {
  // A preview brings the description of its setting.
  const descriptions = new Map()
  const settings = ({ name = chosen, value = '', reset = '' }) => (reset ? { set: [], reset: [name] } : { set: [withShortSpan(`${name}=${value}`)], reset: [] })
  const request = values => ({ change: 'configure_topic', topic, ...settings(values) })
  return {
    title: ['Configure ', untrusted(topic)],
    action: 'Change the setting',
    plan: request,
    destroys: (_, plan) => (plan?.destroys ? topic : undefined),
    fields({ name = chosen, reset }, plan) {
      const planned = plan?.changes[0]
      if (planned) descriptions.set(name, planned.documentation)
      const units = unitsOf(name).map(([, unit]) => `\`${unit}\``).join(', ')
      return [
        field('Setting', select('name', all.map(config => [config.name, config.name]), chosen), descriptions.get(name)),
        el('div', { 'data-key': `value ${name}` }, field('Value',
          input('value', { value: editableValue(all.find(config => config.name === name)), disabled: !!reset, autofocus: true }), units && `A number, with or without a unit: ${units}.`)),
        Object.hasOwn(own, name) && el('div', { 'data-key': `reset ${name}` }, checkField('Use the default', 'reset', 'Removes the setting from this topic.')),
        planned && planned.before !== planned.after && el('div', { 'data-key': 'effect' },
          facts([['Now', configValue({ name, value: planned.before })], ['Afterwards', configValue({ name, value: planned.after })]])),
      ]
    },
    command: values => commandLine('topic configure', [topic, ...settings(values).set], { reset: settings(values).reset }),
    run: values => change(request(values)),
  }
}

/** @param {number | null} [ms] It is missing if the person may not read the topic's configuration. */
function undoNote(ms) {
  if (ms === 0) return warning('This topic cannot be restored.')
  const time = ms ? spanInWords(ms) : '24 hours unless it has another setting'
  return el('p', null, `You can restore it from the list of topics for ${time}, or for less if a disk needs the space.`)
}

function deleteTopic(detail) {
  const { topic, internal, bytes: size } = detail.summary
  const readers = detail.groups.length
  return !internal && changeButton('Delete', {
    title: ['Delete topic ', untrusted(topic)],
    action: 'Delete the topic',
    destroys: topic,
    plan: () => ({ change: 'delete_topic', topic }),
    fields: (_, plan) => plan && [
      warning(`This deletes all its records: ${plan.amount}${size ? `, ${bytes(size)}` : ''}.${readers ? ` It also deletes its offsets in ${several(readers, 'group')}.` : ''}`),
      undoNote(plan.undo_ms),
    ],
    command: () => commandLine('topic delete', topic),
    run: (_, __, { id }) => change({ change: 'delete_topic', topic, id }, '#/topics'),
  }, undefined, missingRight('Delete', 'topic', detail))
}

/** @param {any} kept An entry of the list of deleted topics. */
function restoreTopic(kept) {
  const { topic, id } = kept
  const isTopic = kept.kept === 'topic'
  return changeButton(['Restore', unseen(topic)], {
    title: [isTopic ? 'Restore topic ' : 'Restore the records of ', untrusted(topic)],
    action: isTopic ? 'Restore the topic' : 'Restore the records',
    plan: () => ({ change: 'restore_topic', topic, id }),
    destroys: (_, plan) => (plan?.replaces ? topic : undefined),
    fields: () => el('p', null, isTopic
      ? `It returns as it was at ${dateAndMinute(kept.since_ms)}, with its records, its configuration and the offsets of its groups.`
      : `The retention returns to what it was before ${dateAndMinute(kept.since_ms)}, together with the records that the lower one has removed.`),
    command: (_, plan) => commandLine('topic restore', topic, { id, replace: !!plan?.replaces }),
    run: (_, __, { replaces }) => change({ change: 'restore_topic', topic, id, replaces }, addressOf('topic', topic)),
  }, 'small', missingRight(isTopic ? 'Create' : 'AlterConfigs', 'topic', kept))
}

/** Where a group can continue. `value` is the label and the note of the field that it needs. */
const RESET_TARGETS = {
  start: { name: 'the oldest records', option: 'to-start' },
  end: { name: 'the end', option: 'to-end' },
  time: { name: 'a time', option: 'to-time', value: ['Time', 'How long ago, like `10m` or `2 days`, or a time as this page shows it, like `2026-05-01 08:00`.'] },
  offset: { name: 'an offset', option: 'to-offset', value: ['Offset', 'The same in each partition.'] },
  back: { name: 'some offsets back', option: 'back', value: ['Offsets to read again', 'In each partition.'] },
  forward: { name: 'some offsets forward', option: 'forward', value: ['Offsets to skip', 'In each partition.'] },
}

/**
 * The unread offsets that a partition of a preview passes. It is negative for those that are read again. Without an offset, the
 * consumers may begin at the oldest record.
 */
const skippedBy = at => at.to - Math.max(at.before ?? 0, at.start)
const skipWords = (amount, isExact) => `skips ${isExact ? '' : 'up to '}${amount}`

/** The value of a reset, as the command reads it. @type {(to: string, value?: string) => string | undefined} */
function resetValue(to, value) {
  const text = value?.trim()
  if (to !== 'time' || !text) return text
  const instants = instantsOfShown(text)
  return instants.length === 1 ? instants[0] : shortSpan(text.replace(/ ago$/i, ''))
}

/** A warning for a time that the browser's zone repeats. @type {(to: string, value?: string) => Content} */
function repeatedTime(to, value = '') {
  const [first, second] = to === 'time' ? instantsOfShown(value.trim()) : []
  return !!second && warning(`This time occurs twice in your time zone. Write \`${first}\` for the first, or \`${second}\` for the second`)
}

function resetPreview({ partitions }) {
  const sum = moved => partitions.reduce((all, at) => all + Math.max(0, moved(at)), 0)
  const [again, skipped] = [sum(at => -skippedBy(at)), sum(skippedBy)]
  // Those that skip come first, since a long table scrolls.
  const rows = [...partitions.filter(at => skippedBy(at) > 0), ...partitions.filter(at => skippedBy(at) <= 0)]
  const isExact = partitions.every(at => at.before !== null || !skippedBy(at))
  const effects = [again > 0 && `reads ${several(again, 'offset')} again`, skipped > 0 && skipWords(several(skipped, 'offset'), isExact)].filter(Boolean)
  return el('div', { class: 'preview', 'data-key': 'preview' },
    el('p', skipped ? { class: 'problem warn' } : null, `The group ${effects.join(', and ') || 'reads nothing again, and skips nothing'}.`),
    table('New offsets', [
      { name: 'Partition', cell: at => [untrusted(`${at.topic}-${at.partition}`), skippedBy(at) > 0 && [' ', mark('warn', skipWords(number(skippedBy(at)), at.before !== null))]] },
      { name: 'Now', number: true, cell: at => (at.before === null ? 'none' : number(at.before)) },
      { name: 'New', number: true, cell: at => number(at.to) },
      { name: 'New lag', number: true, cell: at => number(at.lag) },
    ], rows, { key: at => `${at.topic}-${at.partition}`, titled: true, short: true, long: true }))
}

/** @returns {FormDialog} */
function resetForm({ group, partitions }) {
  const all = [...new Set(partitions.filter(at => at.committed !== null).map(at => at.topic))]
  // An empty list stands for all topics, and `null` for none.
  function chosenTopics(values) {
    const chosen = all.filter(topic => values[`topic ${topic}`])
    if (all.length < 2 || chosen.length === all.length) return []
    return chosen.length ? chosen : null
  }
  return {
    title: ['Reset the offsets of ', untrusted(group)],
    action: plan => (plan?.partitions.some(at => skippedBy(at) > 0) ? 'Reset and skip records' : 'Reset the offsets'),
    plan({ to, value, ...values }) {
      const topics = chosenTopics(values)
      const isComplete = (value || !RESET_TARGETS[to].value) && topics && !repeatedTime(to, value)
      return isComplete ? { change: 'reset_group', group, topics, to, value: resetValue(to, value) } : null
    },
    fields({ to = 'start', value }, plan) {
      const [label, note] = RESET_TARGETS[to].value ?? []
      return [
        el('div', { class: 'fields' },
          field('Continue at', select('to', Object.entries(RESET_TARGETS).map(([target, { name }]) => [target, name]))),
          label && el('div', { 'data-key': to }, field(label, input('value', { required: true, inputmode: to !== 'time' && 'numeric' }), note))),
        all.length > 1 && el('fieldset', { class: 'choices' }, el('legend', null, 'Topics'), all.map(topic =>
          el('label', { class: 'check' }, el('input', { type: 'checkbox', name: `topic ${topic}`, checked: true }), untrusted(topic)))),
        plan && resetPreview(plan),
        repeatedTime(to, value),
      ]
    },
    command({ to = 'start', value, ...values }) {
      const target = RESET_TARGETS[to]
      const topic = chosenTopics(values) ?? 'TOPIC'
      return commandLine('group reset-offsets', group, { topic, [target.option]: !target.value || resetValue(to, value) || to.toUpperCase() })
    },
    run: (_, __, { plan }) => change({ change: 'reset_group', group, plan }),
  }
}

const resetGroup = detail => changeButton('Reset offsets', () => resetForm(detail), 'main', missingRight('Read', 'group', detail))
