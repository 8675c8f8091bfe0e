// Uncut records, for downloads and copies. The broker reads them again by their offsets, and sends the lines of
// `chronik consume --json`.

/** The time that a browser gets to store a file. */
const SAVE_WITHIN_MS = 60000

/** What `chronik consume` does with `--decode`, `--key-type` and `--value-type`. @typedef {{ decode?: 'true', key_type?: string, value_type?: string }} Decoding */

/** Asks also for the records of aborted and undecided transactions. Their lines are marked. @type {{ uncommitted: 'true' }} */
const UNCOMMITTED = { uncommitted: 'true' }

/** The decoding of the records in the list. @returns {Decoding} */
const shownDecoding = () => ({ decode: 'true', key_type: search.asked.key_type ?? '', value_type: search.asked.value_type ?? '' })

/**
 * The lines of records, ordered by partition and offset, in several texts. A record that was deleted in the meantime has none.
 * `leftOut` counts the uncommitted records without a line.
 * @param {{ topic: string, id: string }} topic The broker refuses if another topic has its name by now.
 * @param {{ partition: number, offset: number }[]} wanted
 * @param {Decoding & { uncommitted?: 'true' }} [options]
 * @param {AbortSignal} [signal]
 */
async function* uncutLines(topic, wanted, options, signal) {
  let left = [...wanted].sort((a, b) => a.partition - b.partition || a.offset - b.offset)
  const run = newRun()
  while (left.length) {
    if (signal?.aborted) throw new Error('The download was cancelled.')
    const { partition } = left[0]
    const offsets = left.filter(at => at.partition === partition).map(at => at.offset).join()
    const read = async answer => ({
      text: await answer.text(), done: Number(answer.headers.get('x-chronik-offsets')), leftOut: Number(answer.headers.get('x-chronik-left-out')),
    })
    const { data, error } = await ask(`download?${new URLSearchParams({ name: topic.topic, ...(topic.id && { id: topic.id }), partition: String(partition), offsets, run, ...options })}`, null, read)
    if (!data?.done) throw new Error(error ?? 'The response lacks the header x-chronik-offsets. A proxy may have removed it.')
    left = left.slice(data.done)
    yield /** @type {{ text: string, leftOut: number }} */ (data)
  }
}

/** @type {(at: any, decoding?: Decoding) => Promise<string>} */
async function uncutLine(at, decoding) {
  for await (const { text } of uncutLines(visit, [at], { ...decoding, ...UNCOMMITTED })) if (text) return text
  throw new Error(`The record ${recordKey(at)} has been deleted.`)
}

/** The whole key or value of a record, in the form of the list. @type {(at: any, name: 'key' | 'value') => Promise<{ text?: string, hex?: string, bytes?: number }>} */
async function uncutPart(at, name) {
  const part = at[name]
  if (!isCut(part)) return part
  const line = await uncutLine(at, part.schema && { decode: 'true' })
  const stored = JSON.parse(line)
  const text = fieldText(line, `${name}_decoded`) ?? stored[name]
  if (text === undefined) return { ...part, text, hex: stored[`${name}_hex`] }
  if (part.hex === undefined) return { ...part, text, bytes: new TextEncoder().encode(text).length }
  // The list shows text with control characters as bytes.
  return { ...part, hex: hexOf(text) }
}

/** The command that prints all matches of the search. @param {Decoding} decoding @param {boolean} hasUncommitted */
function searchCommand({ decode }, hasUncommitted) {
  const { text, grep, where, partition, offset, until, key_type: keyType, value_type: valueType } = search.asked
  const expressions = [text && `(?i)${text.replace(/[\\.+*?()|[\]{}^$]/g, '\\$&')}`, grep]
  // The page also searches decoded records, and a type makes a number searchable.
  const hasTypes = decode || search.isFiltered
  const hasSchemas = search.found.some(at => at.key?.schema || at.value?.schema)
  return commandLine('consume', visit.topic, {
    'from-beginning': true, 'exit-at-end': true, json: true, partition, where, grep: expressions,
    'until-offset': offset && String(Number(offset) + 1), 'until-time': until,
    decode: hasSchemas && !!(decode || text || grep), 'key-type': hasTypes && keyType, 'value-type': hasTypes && valueType,
    'isolation-level': hasUncommitted && 'read_uncommitted',
  })
}

// The dialog keeps the records that the list has when it is opened.
function openDownload() {
  const { topic, id } = visit
  const file = `./${topic}.jsonl`
  const { isFiltered } = search
  const isPartial = hasOlder() || hasNewerMatches()
  const wanted = [...search.found]
  const decoding = shownDecoding()
  const commands = [{}, decoding].map(chosen => [searchCommand(chosen, false), searchCommand(chosen, true)])
  const uncommitted = wanted.filter(at => at.transaction).length
  const isDecoded = wanted.some(at => [at.key, at.value].some(part => part?.schema || part?.type))
  openForm({
    title: `Download ${several(wanted.length - uncommitted, uncommitted ? 'committed record' : 'record')}`,
    action: 'Download',
    fields: values => [
      el('p', null, 'The file has the records of the list, uncut, with one JSON object in each line.'),
      isPartial && warning(`The topic may have more ${isFiltered ? 'matches' : 'records'} than the list. The last command below prints all`),
      isDecoded && checkField('Add decoded keys and values', 'decode', 'Adds `key_decoded` and `value_decoded` beside the stored bytes.'),
      uncommitted > 0 && checkField(`Add ${several(uncommitted, 'record')} of aborted or undecided transactions`, 'uncommitted',
        'Their lines have the field `transaction`, and `chronik produce` refuses them.'),
      !values.uncommitted && el('details', { 'data-key': 'writing' }, el('summary', null, 'Write the file to a topic'),
        el('p', { class: 'note' }, 'This writes the stored bytes to the same topic again. Change the name for another one.'),
        command(commandLine('produce', topic, { input: 'json', file, 'ignore-decoded': !!values.decode, 'keep-dead-letters': wanted.some(hasLetterHeaders) }))),
    ],
    commandTitle: isFiltered ? 'All matches, in a terminal' : 'All records, in a terminal',
    command: values => `${commands[values.decode ? 1 : 0][values.uncommitted ? 1 : 0]} > ${shellWord(file)}`,
    async run(values, signal) {
      const parts = []
      let saved = 0
      let omitted = 0
      const options = { ...(values.decode ? decoding : {}), ...(values.uncommitted ? UNCOMMITTED : {}) }
      for await (const { text, leftOut } of uncutLines({ topic, id }, wanted, options, signal)) {
        omitted += leftOut
        // The browser can keep a blob on the disk.
        parts.push(new Blob([text]))
        saved += text.split('\n').length - 1
      }
      if (signal.aborted) throw new Error('The download was cancelled.')
      const href = URL.createObjectURL(new Blob(parts, { type: 'application/x-ndjson' }))
      el('a', { href, download: `${topic}.jsonl` }).click()
      setTimeout(() => URL.revokeObjectURL(href), SAVE_WITHIN_MS)
      const deleted = wanted.length - saved - omitted
      return [
        `${topic}.jsonl has ${several(saved, 'record')}.`,
        omitted > 0 && `Left out: ${several(omitted, 'record')} of aborted or undecided transactions.`,
        deleted > 0 && `Deleted in the meantime: ${several(deleted, 'record')}.`,
      ].filter(Boolean).join(' ')
    },
  })
}
