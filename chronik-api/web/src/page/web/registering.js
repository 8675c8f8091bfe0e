// The dialog that registers a schema. It shows the result of the compatibility check first.

const SCHEMA_FILES = { AVRO: 'schema.avsc', PROTOBUF: 'schema.proto', JSON: 'schema.json' }
// The registry's number for the latest version.
const LATEST_VERSION = -1

/** The rows of references in the form, also the empty ones. @param {Values} values */
function referenceRows(values) {
  const rows = []
  for (let row = 0; `reference ${row} name` in values; row += 1) {
    const [name, subject, version] = ['name', 'subject', 'version'].map(part => values[`reference ${row} ${part}`])
    rows.push({ name, subject, version: version ? Number(version) : LATEST_VERSION })
  }
  return rows
}

/** One empty row follows those that are filled. @type {(values: Values, initial: any[]) => Element} */
function referenceFields(values, initial) {
  const rows = Math.max(initial.length, referenceRows(values).findLastIndex(it => it.name || it.subject) + 1) + 1
  const row = (_, place) => el('div', { class: 'reference', 'data-key': `reference ${place}` },
    field('Name in the text', input(`reference ${place} name`, { value: initial[place]?.name })),
    field('From subject', input(`reference ${place} subject`, { value: initial[place]?.written })),
    field('Version', input(`reference ${place} version`, { type: 'number', min: 1, value: initial[place]?.version, placeholder: 'latest' })))
  return el('details', { 'data-key': 'references', open: initial.length > 0 && !('text' in values) }, el('summary', null, 'References'),
    el('p', { class: 'note' }, withCode('Other schemas that this one needs. The name is the type, the import or the `$ref`.')),
    Array.from({ length: rows }, row))
}

function schemaFinding({ result, version, reasons, compared }) {
  const refused = { incompatible: 'It is not compatible with an earlier version.', invalid: 'It is no valid schema.', read_only: 'It cannot be registered.' }[result]
  if (refused) {
    return el('div', { class: 'problem bad', role: 'alert', 'data-key': 'refused' }, el('strong', null, refused),
      reasons.map(reason => el('p', null, el('bdi', null, visible(shortened(reason, 1000))))))
  }
  const accepted = {
    new_subject: 'It is valid, and becomes the first version.',
    compatible: `The subject accepts it. ${compared}`,
    registered: `Version ${version} has this schema already.`,
  }
  return el('p', { class: `problem ${result === 'registered' ? 'none' : 'good'}`, role: 'status', 'data-key': 'accepted' }, accepted[result])
}

/** @type {(subject?: string, base?: any) => FormDialog} `base` is the version with which the form begins. */
function registerSchemaForm(subject = '', base = null) {
  /** @param {Values} values */
  const entered = values => ({
    change: 'register_schema', subject: base ? subject : values.subject ?? subject, format: values.format ?? 'AVRO', text: values.text ?? '',
    references: referenceRows(values).filter(it => it.name || it.subject),
  })
  return {
    title: base ? ['New version of ', untrusted(subject)] : 'Register a schema',
    action: 'Register the schema',
    wide: true,
    fields: (values, plan) => [
      el('div', { class: 'fields' },
        !base && field('Subject', input('subject', { required: true, value: subject, placeholder: 'TOPIC-value or TOPIC-key' })),
        field('Format', select('format', Object.entries(FORMATS), base?.format))),
      field('Schema', el('textarea', { name: 'text', class: 'data', rows: 12, required: true, spellcheck: 'false' }, base && indented(base.text))),
      referenceFields(values, base?.references ?? []),
      plan && schemaFinding(plan),
    ],
    plan: values => {
      const request = entered(values)
      return request.subject && request.text.trim() && request.references.every(it => it.name && it.subject) ? request : null
    },
    commandTitle: 'The same in a terminal, with the schema in a file',
    command: values => {
      const { subject: name, format, references } = entered(values)
      if (references.some(it => it.subject.includes('='))) return '# The command cannot refer to a subject that contains =.'
      const reference = references.map(it => `${it.name}=${it.subject}@${it.version === LATEST_VERSION ? 'latest' : it.version}`)
      return commandLine('schema register', [name || 'SUBJECT', SCHEMA_FILES[format]], { format: format.toLowerCase(), reference })
    },
    run: async values => {
      const result = await change(entered(values))
      location.hash = addressOf('subject', result.data.subject, result.data.version)
      return result
    },
  }
}

/** @type {(subject?: string, missing?: string, kind?: string) => Content} */
const registerSchema = (subject, missing, kind = 'main') =>
  changeButton([icon('add'), 'Register a schema'], () => registerSchemaForm(subject), kind, missing)
