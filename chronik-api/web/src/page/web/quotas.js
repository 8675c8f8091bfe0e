// The tab with the quotas, and its dialogs.

/** `key` is Kafka's name, and `option` that of `chronik quota set`. Without a `unit`, a quota counts bytes. */
const QUOTAS = [
  { key: 'producer_byte_rate', option: 'produce', title: 'Produce' },
  { key: 'consumer_byte_rate', option: 'fetch', title: 'Fetch' },
  { key: 'request_percentage', option: 'request', title: 'Request time', unit: '% of a thread' },
  { key: 'controller_mutation_rate', option: 'mutations', title: 'New or deleted partitions', unit: 'per second' },
  { key: 'connection_creation_rate', option: 'connections', title: 'New connections', unit: 'per second', isOfAddress: true },
]
const QUOTA_UNITS = ['B', 'KiB', 'MiB', 'GiB']
/** The parts of an entity: the label of its field, and the words for its default. */
const QUOTA_PARTS = { user: ['User', 'Each user'], 'client-id': ['Client id', 'Each client id'], ip: ['Address', 'Each address'] }

/** The parts of an entity by their types. A name that is null stands for the default. @typedef {Record<string, string | null>} Entity */

/** @param {Entity} entity */
const entityParts = entity => Object.keys(QUOTA_PARTS).filter(type => Object.hasOwn(entity, type))

/** As the commands take it. @param {Entity} entity */
const entityWords = entity => entityParts(entity).map(type => (entity[type] === null ? type : `${type}=${entity[type]}`))

/** @param {Entity} entity */
const entityName = entity => entityParts(entity).map((type, place) => [place > 0 && el('span', { class: 'quiet' }, ' and '),
  entity[type] === null ? QUOTA_PARTS[type][1] : [el('span', { class: 'quiet' }, QUOTA_PARTS[type][0]), ' ', untrusted(entity[type])]])

/** A number of bytes in the largest unit that keeps it exact. @type {(amount: number) => [number, string]} */
function inExactUnit(amount) {
  const power = QUOTA_UNITS.findLastIndex((unit, place) => amount % 1024 ** place === 0)
  return [amount / 1024 ** power, QUOTA_UNITS[power]]
}

/** A size as the command takes it, which refuses fractions of a byte. @type {(amount: number, unit: string) => string} */
function wholeBytes(amount, unit) {
  const bytes = amount * 1024 ** QUOTA_UNITS.indexOf(unit)
  return Number.isInteger(bytes) ? `${amount}${unit}` : `${Math.round(bytes)}`
}

/** @type {(quota: any, present?: number) => Element} */
function quotaField({ key, title, unit, isOfAddress }, present) {
  const [value, chosen] = unit || present === undefined ? [present, 'MiB'] : inExactUnit(present)
  const amount = input(key, { type: 'number', min: 0, step: isOfAddress ? 1 : 'any', value, placeholder: 'not set' })
  const units = () => fill(select(`${key} unit`, QUOTA_UNITS.map(it => [it, `${it}/s`]), chosen), { 'aria-label': `Unit of ${title}` })
  return el('div', { class: 'with-unit', 'data-key': key }, field([title, unit && unseen(`in ${unit}`)], amount), unit ? el('span', { class: 'note', 'aria-hidden': 'true' }, unit) : units())
}

/** @type {(present?: any) => FormDialog} `present` is an entry of the list. */
function quotaForm(present) {
  /** @type {(values: Values) => Entity} */
  const entityOf = values => present?.entity ?? Object.fromEntries((values.types ?? 'user').split(' ').map(type => [type, values[type] || null]))
  /** @param {Values} values */
  const quotasOf = values => QUOTAS.filter(it => !!it.isOfAddress === Object.hasOwn(entityOf(values), 'ip'))
  /** @type {(values: Values, quota: any) => string | null} */
  const entered = (values, { key, unit }) => {
    if (!values[key]) return null
    return unit ? `${Number(values[key])}` : wholeBytes(Number(values[key]), values[`${key} unit`] ?? 'MiB')
  }
  /** @param {Values} values */
  const removed = values => quotasOf(values).filter(it => present?.[it.key] !== undefined && !entered(values, it))
  /** Somebody else may have changed the other limits since the list was read. @type {(values: Values, quota: any) => boolean} */
  const isChanged = (values, { key, unit }) => {
    const factor = unit ? 1 : 1024 ** QUOTA_UNITS.indexOf(values[`${key} unit`] ?? 'MiB')
    return (values[key] ? Number(values[key]) * factor : undefined) !== present?.[key]
  }
  return {
    title: present ? ['Quotas: ', entityName(present.entity)] : 'New quota',
    action: 'Set the quotas',
    fields: values => [
      !present && [
        field('Limit', select('types', [['user', 'a user'], ['client-id', 'a client id'], ['user client-id', 'a user with a client id'], ['ip', 'an address']])),
        el('div', { 'data-key': 'names' },
          el('div', { class: 'fields' }, entityParts(entityOf(values)).map(type =>
            el('div', { 'data-key': type }, field(QUOTA_PARTS[type][0], input(type, { placeholder: QUOTA_PARTS[type][1].toLowerCase() }))))),
          el('p', { class: 'note' }, 'Without a name, it applies to each that has no quota of its own.')),
      ],
      el('div', { class: 'fields limits', 'data-key': 'limits' }, quotasOf(values).map(it => quotaField(it, present?.[it.key]))),
      el('p', { class: 'note', 'data-key': 'effect' }, 'A client that exceeds a limit pauses. Each node counts on its own.'),
    ],
    plan: present ? undefined : values => ({ change: 'set_quotas', who: entityWords(entityOf(values)), quotas: {} }),
    command: values => {
      const who = entityWords(entityOf(values))
      const named = quotasOf(values).filter(it => removed(values).length > 0 || isChanged(values, it))
      const options = Object.fromEntries(named.map(it => [it.option, entered(values, it)]))
      const removal = removed(values).length > 0 && commandLine('quota remove', who)
      // The command removes only all quotas together.
      return [removal, (!removal || Object.values(options).some(Boolean)) && commandLine('quota set', who, options)].filter(Boolean).join(' && ')
    },
    run: async values => {
      const changed = quotasOf(values).filter(it => isChanged(values, it))
      if (present && !changed.length) throw new Error('No limit was changed.')
      const quotas = Object.fromEntries(changed.map(it => [it.key, entered(values, it)]))
      return changeAccess({ change: 'set_quotas', who: entityWords(entityOf(values)), quotas, is_new: !present })
    },
  }
}

const quotaLimits = entry => el('div', { class: 'operations' }, QUOTAS.filter(({ key }) => entry[key] !== undefined).map(({ key, title, unit }) =>
  el('span', { class: 'limit' }, el('span', { class: 'quiet' }, title), ` ${unit ? `${entry[key]} ${unit}` : byteRate(entry[key])}`)))

/** @returns {FormDialog} */
const removeQuotasForm = entry => ({
  title: ['Remove quotas: ', entityName(entry.entity)],
  action: 'Remove the quotas',
  fields: () => [quotaLimits(entry), el('p', null, 'Afterwards a less specific quota applies, if there is one.')],
  command: () => commandLine('quota remove', entityWords(entry.entity)),
  run: () => changeAccess({ change: 'remove_quotas', who: entityWords(entry.entity) }),
})

/** @type {AccessTab} */
const QUOTAS_TAB = {
  title: 'Quotas',
  reads: 'DescribeConfigs',
  changes: 'AlterConfigs',
  filter: 'Filter by name or address',
  actions: missing => changeButton([icon('add'), 'New quota'], () => quotaForm(), 'main', missing),
  matches: ({ entity }, text) => entityWords(entity).join(' ').toLowerCase().includes(text),
  draw: (entries, list, mayChange) => table('Quotas', [
    {
      name: 'For', value: it => entityWords(it.entity).join(' '), cell: it => entityName(it.entity),
      help: 'The most specific quota applies: that of a user with a client id, then that of a user, then that of a client id.',
    },
    { name: 'Limits on each node', cell: quotaLimits },
    mayChange && {
      name: unseen('Changes'),
      cell: it => rowButtons(changeButton('Edit', () => quotaForm(it), 'small'), changeButton('Remove', () => removeQuotasForm(it), 'small')),
    },
  ].filter(Boolean), entries, { key: it => JSON.stringify(it.entity), none: 'No quota matches.', titled: true, long: true }),
  none: () => empty('There are no quotas', 'A quota keeps one application from slowing the others. It limits a user, a client id or an address.'),
}
