// The tab with the ACLs, and the dialogs that add and remove rules.

/** By the words of `chronik acl list`. `option` is that of `chronik acl add`. */
const ACL_RESOURCES = {
  topic: { title: 'Topic', option: 'topic', operations: ['read', 'write', 'create', 'delete', 'alter', 'describe', 'describe-configs', 'alter-configs'] },
  group: { title: 'Group', option: 'group', operations: ['read', 'delete', 'describe', 'describe-configs', 'alter-configs'] },
  cluster: { title: 'Cluster', option: 'cluster', operations: ['create', 'alter', 'describe', 'cluster-action', 'describe-configs', 'alter-configs', 'idempotent-write'] },
  'transactional-id': { title: 'Transactional id', option: 'transactional-id', operations: ['write', 'describe', 'two-phase-commit'] },
  'delegation-token': { title: 'Delegation token', option: 'delegation-token', operations: ['describe'] },
  user: { title: 'Tokens of user', option: 'token-owner', operations: ['create-tokens', 'describe-tokens'] },
}

/** Rules that differ only in their operations are one row. @param {any[]} rules */
function ruleRows(rules) {
  const rows = new Map()
  for (const { operation, ...common } of rules) {
    const key = JSON.stringify(common)
    if (!rows.has(key)) rows.set(key, { key, common, operations: [] })
    rows.get(key).operations.push(operation)
  }
  return [...rows.values()]
}

/** @param {string} principal */
function principalName(principal) {
  if (principal === 'User:*') return 'All users'
  if (principal.startsWith('User:')) return untrusted(principal.replace(/^User:/, ''))
  return [untrusted(principal), ' ', mark('warn', 'not a user')]
}

function ruleResource({ resource, name, pattern }) {
  const title = ACL_RESOURCES[resource]?.title ?? resource
  if (resource === 'cluster') return title
  const kind = el('span', { class: 'quiet' }, title)
  if (pattern === 'prefixed') return [kind, ' ', untrusted(name), ' ', mark('none', 'prefix')]
  return [kind, ' ', name === '*' ? mark('none', 'all') : untrusted(name)]
}

const ruleOperations = ({ common: { permission, host }, operations }) => [
  el('div', { class: 'operations' }, permission === 'deny' && mark('bad', 'Denied:'), operations.map(it => mark(permission === 'deny' ? 'bad' : 'good', it))),
  host !== '*' && el('div', { class: 'note' }, 'from ', untrusted(host)),
]

/** The options of `chronik acl` for resources. @param {{ resource: string, name?: string }[]} resources */
const resourceOptions = resources =>
  Object.fromEntries(resources.map(({ resource, name }) => [ACL_RESOURCES[resource]?.option ?? resource, resource === 'cluster' || name || 'NAME']))

/** @type {(name: string, label: string, checked?: boolean) => Element} */
const operationBox = (name, label, checked) => el('label', { class: 'check', 'data-key': name }, el('input', { name, type: 'checkbox', checked }), label)

/** @type {(...boxes: Content[]) => Element} */
const operationBoxes = (...boxes) => el('fieldset', { class: 'choices boxes', 'data-key': 'operations' }, el('legend', null, 'Operations'), boxes)

const ACL_PURPOSES = [
  ['consumer', 'Read a topic, as a consumer'],
  ['producer', 'Write to a topic, as a producer'],
  ['both', 'Read and write a topic'],
  ['allow', 'Allow single operations'],
  ['deny', 'Deny single operations'],
]

/** @param {Values} values */
function enteredRules(values) {
  const { user = '', purpose = 'consumer', resource = 'topic', name = '' } = values
  // The command would take what stands before a colon for the type of the principal.
  const principal = user.includes(':') && !user.startsWith('User:') ? `User:${user}` : user
  const [producer, consumer] = ['producer', 'consumer'].map(it => purpose === it || purpose === 'both')
  const isSingle = !producer && !consumer
  const resources = isSingle ? [{ resource, name }] : [
    { resource: 'topic', name: values.topic ?? '' },
    consumer && values.group && { resource: 'group', name: values.group },
    producer && values.transactional_id && { resource: 'transactional-id', name: values.transactional_id },
  ].filter(Boolean)
  const operations = isSingle ? ['all', ...ACL_RESOURCES[resource].operations].filter(it => values[`may ${it}`]) : []
  const prefixed = !!values.prefixed && !(isSingle && resource === 'cluster')
  return { change: 'add_acls', principal, resources, operations, producer, consumer, prefixed, host: values.host || '*', deny: purpose === 'deny' }
}

/** @type {(user?: string) => FormDialog} */
const addRulesForm = user => ({
  title: 'Add rules',
  action: 'Add the rules',
  fields: (values, plan) => {
    const { producer, consumer } = enteredRules(values)
    const { resource = 'topic' } = values
    const keyed = (key, ...content) => el('div', { class: 'fields', 'data-key': key }, content)
    const single = () => [
      keyed('resource',
        field('Resource', select('resource', Object.keys(ACL_RESOURCES).map(it => [it, ACL_RESOURCES[it].title]))),
        resource !== 'cluster' && field('Name', input('name', { required: true, placeholder: '* for all' }))),
      operationBoxes([...ACL_RESOURCES[resource].operations, 'all'].map(it => operationBox(`may ${it}`, it))),
    ]
    const usual = () => keyed('usual',
      keyed('topic', field('Topic', input('topic', { required: true, autofocus: !!user, placeholder: '* for all' }))),
      consumer && keyed('group', field('Group', input('group', { placeholder: 'none' }))),
      producer && keyed('id', field('Transactional id', input('transactional_id', { placeholder: 'none' }))))
    return [
      keyed('who',
        field('User', input('user', { required: true, value: user, placeholder: '* for all' })),
        field('From address', input('host', { placeholder: 'any, or like 10.0.0.0/8' }))),
      keyed('purpose', field('Purpose', select('purpose', ACL_PURPOSES), values.purpose === 'deny' ? 'A rule that denies overrides all rules that allow.' : undefined)),
      producer || consumer ? usual() : single(),
      (producer || consumer || resource !== 'cluster') &&
        keyed('prefixed', checkField('The names are prefixes', 'prefixed', 'The rules apply to all names that begin with them, also to later ones.')),
      plan && consumer && !values.group && el('div', { class: 'problems', role: 'status', 'data-key': 'no group' },
        warning('These rules name no group, so a consumer with a `group.id` is refused. Enter its group, unless another rule allows it.')),
      plan && el('div', { 'data-key': 'rules' }, el('h3', null, several(plan.rules.length, 'rule')),
        el('ul', { class: 'rules' }, ruleRows(plan.rules).map(row => el('li', null, el('span', null, ruleResource(row.common)), el('div', null, ruleOperations(row)))))),
    ]
  },
  plan: values => {
    const rules = enteredRules(values)
    const isNamed = rules.resources.every(it => it.name || it.resource === 'cluster')
    return rules.principal && isNamed && (rules.producer || rules.consumer || rules.operations.length) ? rules : null
  },
  command: values => {
    const { principal, resources, operations, producer, consumer, prefixed, host, deny } = enteredRules(values)
    return commandLine('acl add', [], {
      principal: principal || 'USER', producer, consumer, deny, operation: operations, ...resourceOptions(resources), prefixed, host: host !== '*' && host,
    })
  },
  run: values => changeAccess(enteredRules(values)),
})

/** @returns {FormDialog} */
function removeRulesForm({ common, operations }) {
  /** @param {Values} values */
  const chosen = values => operations.filter(it => values[`remove ${it}`])
  /** @param {Values} values */
  const request = values => ({ change: 'remove_acls', rules: chosen(values).map(operation => ({ ...common, operation })) })
  const line = (words, operation, deny) => commandLine(words, [], {
    principal: common.principal, deny, operation, ...resourceOptions([common]), prefixed: common.pattern === 'prefixed', host: common.host,
  })
  return {
    title: ['Remove rules of ', principalName(common.principal)],
    action: 'Remove the rules',
    fields: () => [
      el('p', null, ruleResource(common), common.host !== '*' && [', from ', untrusted(common.host)], common.permission === 'deny' && [' ', mark('bad', 'Denied')]),
      operationBoxes(operations.map(it => operationBox(`remove ${it}`, it, true))),
    ],
    plan: values => (chosen(values).length ? request(values) : null),
    command: (values, plan) => {
      // Without an operation, the command would remove all.
      const removal = line('acl remove', chosen(values).length ? chosen(values) : 'OPERATION', common.permission === 'deny')
      // It has no option for only the rules that allow.
      const kept = plan?.denying_twins.map(it => it.operation) ?? []
      return kept.length ? `${removal} && ${line('acl add', kept, true)}` : removal
    },
    run: values => changeAccess(request(values)),
  }
}

/** @type {AccessTab} */
const ACLS_TAB = {
  title: 'ACLs',
  reads: 'Describe',
  changes: 'Alter',
  filter: 'Filter by user or resource',
  actions: missing => changeButton([icon('add'), 'Add rules'], () => addRulesForm(/^User:(.*)/s.exec(accessName())?.[1]), 'main', missing),
  matches: ({ principal, resource, name, pattern }, text) => [principal, resource, name].some(it => it.toLowerCase().includes(text)) ||
    pattern === 'prefixed' && text.startsWith(name.toLowerCase()),
  draw: (rules, list, mayChange) => [
    list.allows_without_rules && el('p', { class: 'problem warn' }, withCode('All users may do everything with a resource that has no rule: `authorization.allow_everyone_if_no_acl_found` is on.')),
    table('Rules', [
      { name: 'User', value: it => it.common.principal, cell: it => el('a', { href: accessAddress('acls', it.common.principal) }, principalName(it.common.principal)) },
      { name: 'Resource', value: it => `${it.common.resource} ${it.common.name}`, cell: it => ruleResource(it.common) },
      { name: 'Operations', help: 'Read, write, delete and alter include describe. What is denied overrides what is allowed. Super users need no rules.', cell: ruleOperations },
      mayChange && { name: unseen('Changes'), cell: it => rowButtons(changeButton('Remove', () => removeRulesForm(it), 'small')) },
    ].filter(Boolean), ruleRows(rules), { key: it => it.key, none: 'No rule matches.', titled: true, long: true }),
  ],
  none: () => empty('There are no rules yet', accessList.data.allows_without_rules
    ? 'All users may do everything with a resource until it has a rule.'
    : 'Only super users may do anything. Add rules for each application and each person.'),
}
