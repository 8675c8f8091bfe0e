// Uncut records, for downloads and copies. The broker reads them again by their offsets, and sends the lines of
// `chronik consume --json`.

/** The time that a browser gets to store a file. */
const SAVE_WITHIN_MS = 60000

/** What `chronik consume` does with `--decode`, `--key-type` and `--value-type`. @typedef {{ decode?: 'true', key_type?: string, value_type?: string }} Decoding */

/** The decoding of the records in the list. @returns {Decoding} */
const shownDecoding = () => ({ decode: 'true', key_type: search.asked.key_type ?? '', value_type: search.asked.value_type ?? '' })

/**
 * The lines of records, ordered by partition and offset, in several texts. A record that was deleted in the meantime has none.
 * @param {string} topic
 * @param {{ partition: number, offset: number }[]} wanted
 * @param {Decoding} [decoding]
 * @param {AbortSignal} [signal]
 */
async function* uncutLines(topic, wanted, decoding, signal) {
  let left = [...wanted].sort((a, b) => a.partition - b.partition || a.offset - b.offset)
  const run = newRun()
  while (left.length) {
    if (signal?.aborted) throw new Error('The download was cancelled.')
    const { partition } = left[0]
    const offsets = left.filter(at => at.partition === partition).map(at => at.offset).join()
    const read = async answer => ({ text: await answer.text(), done: Number(answer.headers.get('x-chronik-offsets')) })
    const { data, error } = await ask(`download?${new URLSearchParams({ name: topic, partition: String(partition), offsets, run, ...decoding })}`, null, read)
    if (!data?.done) throw new Error(error ?? 'The response lacks the header x-chronik-offsets. A proxy may have removed it.')
    left = left.slice(data.done)
    yield /** @type {string} */ (data.text)
  }
}

/** @type {(at: any, decoding?: Decoding) => Promise<string>} */
async function uncutLine(at, decoding) {
  const { value: line } = await uncutLines(visit.topic, [at], decoding).next()
  if (!line) throw new Error(`The record ${recordKey(at)} has been deleted.`)
  return line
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

/** The command that prints all matches of the search. @param {Decoding} decoding */
function searchCommand({ decode }) {
  const { text, grep, where, partition, offset, until, key_type: keyType, value_type: valueType } = search.asked
  const expressions = [text && `(?i)${text.replace(/[\\.+*?()|[\]{}^$]/g, '\\$&')}`, grep]
  // The page also searches decoded records, and a type makes a number searchable.
  const hasTypes = decode || search.isFiltered
  const hasSchemas = search.found.some(at => at.key?.schema || at.value?.schema)
  return commandLine('consume', visit.topic, {
    'from-beginning': true, 'exit-at-end': true, json: true, partition, where, grep: expressions,
    'until-offset': offset && String(Number(offset) + 1), 'until-time': !offset && until && new Date(until).toJSON(),
    decode: hasSchemas && !!(decode || text || grep), 'key-type': hasTypes && keyType, 'value-type': hasTypes && valueType,
  })
}

// The dialog keeps the records that the list has when it is opened.
function openDownload() {
  const { topic } = visit
  const wanted = [...search.found]
  const decoding = shownDecoding()
  const commands = [searchCommand({}), searchCommand(decoding)]
  const isDecoded = wanted.some(at => [at.key, at.value].some(part => part?.schema || part?.type))
  openForm({
    title: `Download ${several(wanted.length, 'record')}`,
    action: 'Download',
    fields: () => [
      el('p', null, withCode('The file has the records of the list, uncut, with one JSON object in each line. `chronik produce --input json` writes them to a topic.')),
      isDecoded && checkField('Add decoded keys and values', 'decode', 'Adds `key_decoded` and `value_decoded` beside the stored bytes.'),
    ],
    commandTitle: search.isFiltered ? 'All matches, in a terminal' : 'All records, in a terminal',
    command: ({ decode }) => `${commands[decode ? 1 : 0]} > ${shellWord(`./${topic}.jsonl`)}`,
    async run({ decode }, signal) {
      const parts = []
      let saved = 0
      for await (const text of uncutLines(topic, wanted, decode && decoding, signal)) {
        // The browser can keep a blob on the disk.
        parts.push(new Blob([text]))
        saved += text.split('\n').length - 1
      }
      if (signal.aborted) throw new Error('The download was cancelled.')
      const href = URL.createObjectURL(new Blob(parts, { type: 'application/x-ndjson' }))
      el('a', { href, download: `${topic}.jsonl` }).click()
      setTimeout(() => URL.revokeObjectURL(href), SAVE_WITHIN_MS)
      const gone = saved < wanted.length ? ` Deleted in the meantime: ${several(wanted.length - saved, 'record')}.` : ''
      return `${topic}.jsonl has ${several(saved, 'record')}.${gone}`
    },
  })
}
