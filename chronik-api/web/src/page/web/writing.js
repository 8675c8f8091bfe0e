// The dialogs that write a record, send one again, and return a dead letter.
//
// What the user enters goes to the broker as a line of `chronik produce --input json`, with keys and values as texts. So no
// number is rounded. A stored record is named by its position, and the broker reads its bytes again.

/**
 * A key, a value or the value of a header, as the fields show it at first.
 * @typedef {object} DraftPart
 * @property {string} form `text`, `hex`, `null`, `schema`, or a key of `JAVA_TYPES`.
 * @property {string} [text]
 * @property {{ subject: string, version: number, message?: string, has_unknown_fields?: boolean }} [schema]
 */
/** @typedef {DraftPart & { id: number, name: string }} DraftHeader */
/** @typedef {{ key: DraftPart, value: DraftPart, headers: DraftHeader[], hasIdInHeader?: boolean }} Draft */

const KEY_FORMS = [['text', 'text'], ['schema', 'JSON with a schema'], ...Object.entries(JAVA_TYPES), ['hex', 'hexadecimal']]
const VALUE_FORMS = [...KEY_FORMS, ['null', 'null']]
const HEADER_FORMS = [['text', 'text'], ['hex', 'hex'], ['null', 'null']]

/** Whether the broker adds a header with this name to dead letters. @type {(name?: string) => boolean} */
const isLetterHeader = name => !!name?.startsWith('__dlq.errors.')

/** The fields of a line for a key or a value. @type {(name: string, form: string, text?: string) => object} */
function lineField(name, form, text = '') {
  if (form === 'hex') return { [`${name}_hex`]: text.replace(/\s/g, '') }
  return { [name]: form === 'null' ? null : text }
}

/**
 * The record in the fields, as a line of `chronik produce --input json`.
 * @type {(values: Values, rows: DraftHeader[], kept: Kept) => any}
 */
function enteredRecord(values, rows, { names, stored }) {
  const headers = rows.map(({ id }) => ({ key: values[`name${id}`] ?? '', ...lineField('value', values[`form${id}`], values[`value${id}`]) }))
  headers.push(...(stored?.headers ?? []).filter(header => names.some(name => header.key === `__${name}_schema_id`)))
  const part = name => (names.includes(name) && stored
    ? { [name]: stored[name], [`${name}_hex`]: stored[`${name}_hex`] }
    : lineField(name, values[`${name}Form`], values[name]))
  // Without the fields that are undefined.
  return JSON.parse(JSON.stringify({
    // An empty key, unlike none, is written in hexadecimal.
    ...(values.key || values.keyForm === 'hex' ? part('key') : {}),
    ...part('value'),
    ...(headers.length ? { headers } : {}),
  }))
}

/**
 * The parts with a schema that keep their bytes, and the stored record as a line, once it has arrived. Encoded again, they could
 * get other bytes.
 * @typedef {{ names: string[], stored?: any }} Kept
 */

/** Whether the fields of the key or the value are as they began. @type {(first: Draft, values: Values, name: 'key' | 'value') => boolean} */
function isUntouched(first, values, name) {
  const { form, text = '', schema } = first[name]
  const began = { '': text, Form: form, ...(schema && { Subject: schema.subject, Version: schema.version, Message: schema.message }) }
  return Object.entries(began).every(([field, was]) => values[name + field] === undefined || values[name + field] === String(was ?? '')) &&
    (!schema || values.keyForm === undefined || !!values.idInHeader === !!first.hasIdInHeader)
}

/** How the broker encodes the text of the key or the value. @type {(values: Values, name: 'key' | 'value', kept: Kept) => { type?: string, schema?: any } | null} */
function encodingOf(values, name, kept) {
  const form = values[`${name}Form`]
  if (name === 'key' && !values.key || kept.names.includes(name)) return null
  if (form !== 'schema') return Object.hasOwn(JAVA_TYPES, form) ? { type: form } : null
  const [subject, version, message] = ['Subject', 'Version', 'Message'].map(field => values[name + field] || undefined)
  return { schema: { subject, version: version && Number(version), message, id_in_header: !!values.idInHeader } }
}

/** @type {(topic: string, partition: string, values: Values, rows: DraftHeader[], kept: Kept) => string} */
function writeCommand(topic, partition, values, rows, kept) {
  if (kept.names.length && !kept.stored) return ''
  const record = enteredRecord(values, rows, kept)
  const key = encodingOf(values, 'key', kept) ?? {}
  const value = encodingOf(values, 'value', kept) ?? {}
  const options = {
    partition, 'key-type': key.type, 'value-type': value.type,
    'key-schema': key.schema && (key.schema.subject ?? true), 'key-schema-version': key.schema?.version?.toString(), 'key-message': key.schema?.message,
    schema: value.schema && (value.schema.subject ?? true), 'schema-version': value.schema?.version?.toString(), message: value.schema?.message,
    'id-in-header': (key.schema ?? value.schema)?.id_in_header,
  }
  const headers = record.headers ?? []
  // Options can have only text that a terminal shows.
  const texts = [record.value, ...headers.flatMap(header => [header.key, header.value === null ? '' : header.value]), 'key_hex' in record ? null : record.key ?? '']
  if (texts.every(text => typeof text === 'string' && !HIDDEN_CHARACTERS.test(text)) && !headers.some(header => header.key.includes('='))) {
    const header = headers.map(({ key, value }) => (value === null ? key : `${key}=${value}`))
    return `printf %s ${shellWord(record.value)} | ${commandLine('produce', topic, { input: 'whole', 'record-key': record.key, header, ...options })}`
  }
  const line = JSON.stringify(record).replace(ALL_HIDDEN_CHARACTERS, hidden => `\\u${hidden.charCodeAt(0).toString(16).padStart(4, '0')}`)
  return `printf %s ${shellWord(line)} | ${commandLine('produce', topic, { input: 'json', 'keep-dead-letters': headers.some(header => isLetterHeader(header.key)), ...options })}`
}

function avroFields(text) {
  try {
    return JSON.parse(text).fields
  } catch {
    // Avro allows comments, which are no JSON.
    return null
  }
}

/** What a record must have: the fields of an Avro record, or else the whole schema. @param {{ format: string, text: string }} schema */
function schemaInBrief({ format, text }) {
  const fields = format === 'AVRO' && avroFields(text)
  if (!Array.isArray(fields)) return textBox(text)
  const line = field => `${field.name}: ${typeof field.type === 'string' ? field.type : JSON.stringify(field.type)}${'default' in field ? ' (has a default)' : ''}`
  return el('pre', { class: 'data', tabindex: 0 }, visible(shortened(fields.map(line).join('\n'), SHOWN_LENGTH_MAX)))
}

/** Returns a function that loads the schema of the chosen subject and version. An answer for an earlier choice is dropped. */
function schemaLoader() {
  /** @type {{ query?: string, data?: any, error?: string }} */
  let latest = {}
  let timer = 0
  return (subject, version) => {
    const query = String(new URLSearchParams({ name: subject, version }))
    if (query === latest.query) return latest
    clearTimeout(timer)
    const asked = { query }
    timer = setTimeout(async () => {
      Object.assign(asked, await ask(`subject?${query}`))
      drawDialog()
    }, latest.query ? PREVIEW_DELAY_MS : 0)
    latest = asked
    return latest
  }
}

/** @type {(name: 'key' | 'value', topic: string, first: DraftPart, values: Values, load: ReturnType<typeof schemaLoader>) => Element} */
function schemaFields(name, topic, { schema }, values, load) {
  const isUsed = values[`${name}Form`] === 'schema'
  const subject = values[`${name}Subject`] || `${topic}-${name}`
  // The broker looks for a subject in the context of the topic.
  const rule = topic === detail?.summary?.topic && detail.validation?.[name]
  const context = (subject[0] !== ':' && /^:[^:]*:/.exec(rule?.subject)?.[0]) || ''
  const { data, error } = isUsed ? load(context + subject, values[`${name}Version`] ?? '') : { data: null, error: null }
  // The schema may be Protobuf although this person cannot see it.
  const hasMessage = data?.shown.format === 'PROTOBUF' || !!error || !!values[`${name}Message`]
  return el('div', { class: 'fields schema', role: 'group', 'aria-label': `Schema of the ${name}`, hidden: !isUsed },
    field('Subject', input(`${name}Subject`, { value: schema?.subject, placeholder: `${topic}-${name}` })),
    field('Version', input(`${name}Version`, { type: 'number', min: 1, value: schema?.version, placeholder: 'latest' })),
    fill(field('Protobuf message', input(`${name}Message`, { value: schema?.message, placeholder: 'the first' })), { hidden: !hasMessage }),
    error && el('p', { class: 'note chosen' }, 'The schema cannot be shown. ', el('bdi', null, withCode(sentence(error)))),
    data && el('div', { class: 'chosen', 'data-key': `schema ${data.shown.id}` },
      el('h3', null, `${formatName(data.shown.format)}, version ${data.shown.version} of `, untrusted(data.subject)), schemaInBrief(data.shown)))
}

/** The buttons add and remove `rows`. @type {(rows: DraftHeader[], values: Values) => Element} */
function headerFields(rows, values) {
  const update = focused => {
    drawDialog()
    const target = /** @type {HTMLElement} */ (dialogBox.querySelector(focused))
    target.focus()
    // The dialog reads its fields again.
    target.dispatchEvent(new Event('input', { bubbles: true }))
  }
  const append = () => {
    const id = (rows.at(-1)?.id ?? -1) + 1
    rows.push({ id, name: '', form: 'text' })
    update(`[name=name${id}]`)
  }
  const row = ({ id, name, form, text }, place) => el('div', { class: 'header', 'data-key': `header ${id}` },
    input(`name${id}`, { 'aria-label': `Name of header ${place + 1}`, placeholder: 'Name', value: name, required: true }),
    input(`value${id}`, { 'aria-label': `Value of header ${place + 1}`, placeholder: 'Value', value: text, disabled: (values[`form${id}`] ?? form) === 'null' }),
    fill(select(`form${id}`, HEADER_FORMS, form), { 'aria-label': `Write header ${place + 1} as` }),
    button('×', () => {
      rows.splice(place, 1)
      update('.header-fields > button')
    }, { 'aria-label': `Remove header ${place + 1}` }))
  return el('div', { class: 'header-fields', role: 'group', 'aria-label': 'Headers' },
    rows.length > 0 && el('span', { 'data-key': 'name', 'aria-hidden': 'true' }, 'Headers'),
    rows.map(row),
    button('Add a header', append, { class: 'small', 'data-key': 'add' }))
}

/**
 * A record stays in its partition, unless it gets another topic or another key.
 * @type {(at: any, values: Values, hasSameKey?: boolean) => { topic: string, partition: string }}
 */
const targetOf = (at, { topic = at.topic, partition }, hasSameKey = true) =>
  ({ topic, partition: partition || (topic === at.topic && hasSameKey ? String(at.partition) : '') })

const numberOrNull = text => (text ? Number(text) : null)

/** @type {(at: any, values: Values, hasSameKey?: boolean) => Element} */
const targetFields = (at, { topic = at.topic }, hasSameKey = true) => el('div', { class: 'fields pair' },
  field('To topic', input('topic', { value: at.topic, required: true, list: 'topic-names' })),
  field('To partition', input('partition', { type: 'number', min: 0, placeholder: topic === at.topic && hasSameKey ? `${at.partition}, as before` : 'by key' })),
  el('datalist', { id: 'topic-names' }, state.topics.filter(other => !other.internal).map(other => el('option', { value: other.topic }))))

/**
 * @param {Draft} first
 * @param {{ topic: string, partitions: any[] } | { topic: string, partition: number, transaction?: string }} place The topic, or the record that is edited.
 * @returns {FormDialog}
 */
function writeForm(first, place) {
  const rows = [...first.headers]
  const isNew = 'partitions' in place
  const [loadKeySchema, loadValueSchema] = [schemaLoader(), schemaLoader()]
  const target = values => (isNew ? { topic: place.topic, partition: values.partition } : targetOf(place, values, isUntouched(first, values, 'key')))
  const withSchemas = /** @type {('key' | 'value')[]} */ (['key', 'value']).filter(name => !isNew && first[name].schema)
  let stored
  const reading = withSchemas.length ? uncutLine(place).then(line => { stored = JSON.parse(line) }) : null
  // The action repeats a failure.
  reading?.then(drawDialog, () => {})
  const kept = values => ({ names: withSchemas.filter(name => isUntouched(first, values, name)), stored })
  return {
    title: isNew ? ['Write a record to ', untrusted(place.topic)] : `Edit and send record ${recordKey(place)}`,
    action: 'Write the record',
    needsButton: true,
    wide: true,
    fields(values) {
      const { keyForm = first.key.form, valueForm = first.value.form } = values
      const { topic } = target(values)
      return [
        el('div', { class: 'fields pair' },
          field('Key', input('key', { value: first.key.text, placeholder: keyForm === 'hex' ? 'empty' : 'none' })),
          field('Write the key as', select('keyForm', KEY_FORMS, first.key.form))),
        schemaFields('key', topic, first.key, values, loadKeySchema),
        el('div', { class: 'fields pair' },
          fill(field('Value', el('textarea', { name: 'value', class: 'data', rows: 6, spellcheck: 'false' }, first.value.text)), { hidden: valueForm === 'null' }),
          el('p', { class: 'problem warn', hidden: valueForm !== 'null' }, 'In a compacted topic, a null value deletes the records of its key.'),
          el('div', { class: 'fields' },
            field('Write the value as', select('valueForm', VALUE_FORMS, first.value.form)),
            isNew && partitionField('To partition', 'by key', place.partitions))),
        schemaFields('value', topic, first.value, values, loadValueSchema),
        el('label', { class: 'check', hidden: keyForm !== 'schema' && valueForm !== 'schema' },
          el('input', { name: 'idInHeader', type: 'checkbox', checked: first.hasIdInHeader }), 'Name the schema in a header, instead of before the bytes'),
        headerFields(rows, values),
        !isNew && targetFields(place, values, isUntouched(first, values, 'key')),
        withSchemas.filter(name => first[name].schema.has_unknown_fields && !isUntouched(first, values, name))
          .map(name => warning(`The ${name} has fields that its schema lacks. They are not shown, and the edited copy loses them.`)),
        'transaction' in place && place.transaction && warning(`The transaction of this record is ${place.transaction}, but the new record is committed.`),
      ]
    },
    command: values => writeCommand(target(values).topic || 'TOPIC', target(values).partition, values, rows, kept(values)),
    async run(values) {
      if (kept(values).names.length) await reading
      const { topic, partition } = target(values)
      const line = JSON.stringify(enteredRecord(values, rows, kept(values)))
      const [key, value] = [encodingOf(values, 'key', kept(values)), encodingOf(values, 'value', kept(values))]
      return change({ change: 'write_record', topic, partition: numberOrNull(partition), line, key, value })
    },
  }
}

/** @type {(detail: any, kind?: string) => Content} */
function writeRecord(detail, kind) {
  const { summary: { topic, internal }, partitions, validation } = detail
  // The fields begin with the form that the topic demands, or that its newest record has.
  const usual = name => {
    const { form, schema } = draftPart(search?.found[0]?.[name] ?? null)
    if (schema?.subject) return { form, schema: { ...schema, version: undefined } }
    return { form: validation?.[name] ? 'schema' : Object.hasOwn(JAVA_TYPES, form) ? form : 'text' }
  }
  const form = () => writeForm({ key: usual('key'), value: usual('value'), headers: [] }, { topic, partitions })
  return !internal && changeButton([icon('add'), 'Write a record'], form, kind, missingRight('Write', 'topic', detail))
}

/** A part of a listed record, in a form that keeps its bytes. Browsers change the line ends that `lost` matches. @returns {DraftPart} */
function draftPart(part, lost = /[\r\n]/) {
  if (part === null) return { form: 'null' }
  if (part.schema) return { form: 'schema', text: part.text, schema: part.schema }
  if (part.type) return { form: part.type.toLowerCase(), text: part.text }
  if (part.hex === undefined && !lost.test(part.text)) return { form: 'text', text: part.text }
  return { form: 'hex', text: part.hex ?? hexOf(part.text) }
}

/** @returns {Draft} */
function draftOf(at) {
  // The broker writes these headers itself.
  const namesSchema = ([name]) => ['key', 'value'].some(part => at[part]?.schema && name.text === `__${part}_schema_id`)
  const value = draftPart(at.value, /\r/)
  return {
    key: at.key === null ? { form: 'text' } : draftPart(at.key, /^$|[\r\n]/),
    value: value.schema ? { ...value, text: indented(value.text) } : value,
    headers: at.headers.filter(header => !namesSchema(header)).map(([name, value], id) => ({ id, name: name.text, ...draftPart(value) })),
    hasIdInHeader: at.headers.some(namesSchema),
  }
}

/** Why the fields cannot have all of a record, if so. @returns {string} */
function whyNotEditable({ key, value, headers, headers_count: count }) {
  const parts = [key, value, ...headers.flat()].filter(Boolean)
  if (count > headers.length || parts.some(isCut)) return 'This record is shown cut, so it cannot be edited. “Send again” sends all of it.'
  if (headers.some(([name]) => !name.text || /[\r\n]/.test(name.text))) return 'This record cannot be edited: the name of a header is no line of text.'
  if (parts.some(part => part.schema && !part.schema.subject)) return 'This record cannot be edited: no subject that you may see has its schema.'
  return ''
}

/** The position of a listed record. Its time tells it from a record of an earlier topic with this name. */
const positionOf = ({ topic, partition, offset, timestamp }) => ({ topic, partition, offset, timestamp })

/** @type {(from: any, topic: string, partition: string, keepsLetter?: boolean) => string} */
function sendCommand(from, topic, partition, keepsLetter) {
  const read = commandLine('consume', from.topic, { partition: String(from.partition), offset: String(from.offset), 'until-offset': String(from.offset + 1), json: true })
  const write = commandLine('produce', topic, { input: 'json', timestamp: 'now', partition, 'keep-dead-letters': keepsLetter })
  // In a pipe, both commands would ask for the password at the same time.
  return state.person?.login?.user ? `record=$(${read}) &&\nprintf %s "$record" | ${write}` : `${read} | ${write}`
}

const recordInBrief = at => el('dl', { class: 'headers brief data' },
  [['Time', dateAndTime(at.timestamp)], ['Key', partPreview(at.key)], ['Value', partPreview(at.value)], ['Headers', number(at.headers_count)]]
    .map(([name, content]) => el('div', null, el('dt', null, name), el('dd', null, content))))

const readAgain = (topic, at) => el('p', { class: 'problem warn' }, 'Every group that reads ', el('b', null, untrusted(topic)), ' gets this record as a new one.',
  at.value === null && ' In a compacted topic, its null value deletes the records of its key.')

// The list may lack the last headers.
const hasLetterHeaders = at => at.headers_count > at.headers.length || at.headers.some(([name]) => isLetterHeader(name.text))

/** @returns {FormDialog} */
const sendForm = at => ({
  title: `Send record ${recordKey(at)} again`,
  action: 'Send the record',
  fields: values => [
    el('div', null, recordInBrief(at), el('p', { class: 'note' }, 'Key, value and headers keep their bytes. The time is the present one.')),
    targetFields(at, values),
    readAgain(targetOf(at, values).topic || 'the topic', at),
  ],
  command: values => sendCommand(at, targetOf(at, values).topic || 'TOPIC', targetOf(at, values).partition, hasLetterHeaders(at)),
  run(values) {
    const { topic, partition } = targetOf(at, values)
    return change({ change: 'send_record', record: positionOf(at), topic, partition: numberOrNull(partition) })
  },
})

// The letters that were returned in this tab, with the positions of their new records. The broker does not mark them.
const RETURNED_LETTERS = 'returned-letters'
// The browser's storage is small, so the oldest are forgotten.
const RETURNED_LETTERS_MAX = 1000
/** @type {Map<string, { partition: number, offset: number }>} */
const returnedLetters = new Map(storedLetters())

function storedLetters() {
  try {
    return JSON.parse(sessionStorage.getItem(RETURNED_LETTERS)) ?? []
  } catch {
    return []
  }
}

function storeLetters(letters) {
  try {
    sessionStorage.setItem(RETURNED_LETTERS, JSON.stringify(letters))
  } catch {
    // The browser stores nothing. The list is lost with a reload.
  }
}

const letterKey = at => JSON.stringify([state.person?.name, positionOf(at)])
const returnedAs = at => returnedLetters.get(letterKey(at))

function markReturned(at, position) {
  returnedLetters.set(letterKey(at), position)
  if (returnedLetters.size > RETURNED_LETTERS_MAX) returnedLetters.delete(returnedLetters.keys().next().value)
  storeLetters([...returnedLetters])
  redraw()
}

/** @type {(at: any, named: { topic: string, partition: string, offset: string }) => FormDialog} `named` is what the letter's headers name. */
function returnForm(at, named) {
  const request = { change: 'return_letter', letter: positionOf(at), topic: named.topic }
  let original = null
  let whyUnseen = ''
  let loading = null
  const returned = returnedAs(at)
  const load = async () => {
    const { data, error } = await ask(`records?${new URLSearchParams({ name: named.topic, before: `${named.partition}:${Number(named.offset) + 1}` })}`)
    original = data?.records.find(found => found.offset === Number(named.offset))
    whyUnseen = original ? '' : error ?? data.missing[0] ?? 'It has been deleted.'
    drawDialog()
  }
  return {
    title: `Return dead letter ${recordKey(at)}`,
    action: 'Return the letter',
    plan: () => request,
    fields(_, plan) {
      if (plan?.is_original) loading ??= load()
      const sent = plan?.is_original ? original : { ...at, headers_count: at.headers_count - at.headers.filter(([name]) => isLetterHeader(name.text)).length }
      return [
        returned && warning(`You have returned this letter before, as record ${returned.partition}:${returned.offset}.`),
        el('div', { 'data-key': 'target' },
          el('p', null, 'To topic ', el('strong', null, untrusted(named.topic)), `, partition ${named.partition}`),
          el('p', { class: 'note' }, 'Check this target. It is from the letter’s headers, which anyone who may write to ', untrusted(at.topic), ' can forge.')),
        plan && el('div', { 'data-key': 'sent' },
          el('h3', null, plan.is_original ? `The original record ${named.partition}:${named.offset}, with its own headers` : 'The copy in the letter'),
          sent ? recordInBrief(sent) : whyUnseen && warning(`The record cannot be shown. ${whyUnseen}`)),
        // The preview warns of a null value.
        plan && readAgain(named.topic, {}),
      ]
    },
    command: (_, plan) => (plan ? sendCommand(plan.is_original ? { ...named, offset: Number(named.offset) } : at, named.topic, named.partition) : ''),
    async run(_, __, plan) {
      const result = await change({ ...request, is_original: plan.is_original })
      markReturned(at, result.data)
      return result
    },
  }
}

const returnButton = (listed, named) => changeButton('Return the letter', () => returnForm({ ...listed, topic: visit.topic }, named), 'small')

/** The buttons of an open record that write it again. @returns {Content} */
function sendingButtons(listed) {
  const at = { ...listed, topic: visit.topic }
  return [
    changeButton('Send again', () => sendForm(at), 'small', at.transaction ? `The transaction of this record is ${at.transaction}, and a copy would be committed.` : ''),
    changeButton('Edit and send', () => writeForm(draftOf(at), at), 'small', whyNotEditable(at)),
  ]
}
