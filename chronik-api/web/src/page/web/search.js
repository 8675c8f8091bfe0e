// The state of a search in the records of a topic. The broker keeps none: each request reads on from the offsets that it names.
//
// Each partition has a span. `found` has all its matches from `low` up to `high`. Spans grow towards the `start` or the `end`
// of the log, and shrink at the other side if there are too many records to keep.

// The broker's limits for one request.
const STEP_RECORDS = 50
const STEP_PARTITIONS = 64
const CONDITIONS_MAX = 8
// More would make each update of the page slow.
const FOUND_MAX = 500
const NOTES_MAX = 20
// The rows by which new records may push an open one down. Further ones wait until it is closed.
const PUSHED_ROWS_MAX = 5
// The updates of the page that a failed partition waits for its next try, at most.
const RETRY_PAUSE_MAX = 5
// In place of an offset: begin before the first record that is not older than `until`.
const AT_TIME = -1
// The last part of the address of a record.
const LINKED_RECORD = /^(\d{1,9})-(\d{1,15})$/
// The types of Java's serializers, by their names in requests.
const JAVA_TYPES = { long: 'Long', integer: 'Integer', double: 'Double', uuid: 'UUID' }

// What lasts while a topic is shown, and its present search.
let visit = null
let search = null

/** On the console, the requests of one search or download have the same `run`, and one event in the audit log. */
const newRun = () => (state.person ? Math.random().toString(36).slice(2) : '')

const recordKey = at => `${at.partition}:${at.offset}`
const hasMore = (span, isForwards) => isForwards ? !span.isNew && span.high < span.end : span.isNew || span.low > span.start
const hasOlder = () => search.spans.some(span => hasMore(span, false))
const hasNewer = () => search.spans.some(span => hasMore(span, true))
// Whether later offsets may have matches that the list lacks, and that do not arrive by themselves.
const hasNewerMatches = () => hasNewer() && !isFollowing() && (!search.asked.offset || search.dropped === 'newer')
// "Up to offset" ends a search. Without a filter, it is only where the list begins.
const bounded = offset => (search.isFiltered && search.asked.offset ? Math.min(offset, Number(search.asked.offset) + 1) : offset)
const isSearching = () => !!search.run && !search.run.isQuiet
const isFollowing = () => visit.isLive && search.isAtEnd && !search.isCancelled

// Whether new records wait for an open one. `visit.opened` has the row in which each was opened.
function isHeld() {
  const added = search.spans.reduce((sum, span) => sum + (span.isNew ? 0 : Math.max(0, span.end - span.high)), 0)
  const isPushedAway = (at, row) => row + added > Math.min(STEP_RECORDS - 1, visit.opened.get(recordKey(at)) + PUSHED_ROWS_MAX)
  return !search.isFiltered && added > 0 && search.found.some(isPushedAway)
}

function endVisit() {
  visit = search = null
}

// The query of the address that stands for a search. Its time `until` is in UTC, so that it means the same in every time zone.
function queryOf(asked) {
  const pairs = Object.entries(asked).flatMap(([name, values]) => [values].flat().map(value => [name, value]))
  const query = String(new URLSearchParams(pairs.filter(([, value]) => value)))
  return query && `?${query}`
}

// The reverse of `queryOf`. It leaves out what the form would refuse.
function askedIn(query) {
  const fields = new URLSearchParams(query)
  const checked = (name, isValid) => (isValid(fields.get(name) ?? '') ? fields.get(name) : '')
  const isType = name => Object.hasOwn(JAVA_TYPES, name)
  const until = Date.parse(fields.get('until'))
  return {
    text: fields.get('text') ?? '',
    grep: fields.get('grep') ?? '',
    where: fields.getAll('where').filter(Boolean),
    partition: checked('partition', text => /^(0|[1-9]\d{0,8})$/.test(text)),
    offset: checked('offset', text => /^\d{1,15}$/.test(text)),
    until: until >= 0 ? new Date(until).toJSON() : '',
    key_type: checked('key_type', isType),
    value_type: checked('value_type', isType),
  }
}

/** A time as a field of the type `datetime-local` has it. @param {string} [instant] */
const localTime = instant => instant && dateAndTime(Date.parse(instant)).replace(' ', 'T').slice(0, 19)

/** The time in such a field. It stays `before` if the field shows that, since a time zone can repeat an hour. @type {(local: string, before?: string) => string} */
const instantOf = (local, before) => local && (Date.parse(local) === Date.parse(localTime(before)) ? before : new Date(local).toJSON())

// The number of fields in use, besides the text.
const filtersIn = ({ text, ...filters }) => Object.values(filters).flat().filter(Boolean).length

// With `isQuiet`, the former records stay until the new ones have arrived.
async function beginSearch(detail, asked, isQuiet = false) {
  const isFiltered = !!(asked.text || asked.grep || asked.where?.length || asked.until)
  const notes = new Set()
  let chosen = asked.partition ? [detail.partitions[asked.partition] ?? { partition: Number(asked.partition) }] : detail.partitions
  if (!isFiltered && chosen.length > STEP_PARTITIONS) {
    const filled = chosen.filter(at => at.end === null || at.end > at.start)
    chosen = filled.slice(0, STEP_PARTITIONS)
    if (filled.length > chosen.length) notes.add(`These records are from the first ${chosen.length} of ${filled.length} partitions with records. Choose a partition, or search in all.`)
  }
  const spans = chosen.map(({ partition, start, end }) => ({ partition, start: start ?? 0, end: end ?? 0, low: end ?? 0, high: end ?? 0, isNew: true }))
  const own = search = {
    asked, isFiltered, spans, notes,
    id: isQuiet ? search.id : newRun(),
    // For each condition, why it cannot match.
    hints: [],
    found: isQuiet && spans.length ? search.found : [],
    isOutdated: isQuiet,
    isAtEnd: !asked.offset && !asked.until,
    ends: detail.partitions.map(at => at.end).join(),
    // Why partitions were not read: backwards, and forwards.
    failures: [[], []],
    // The run that reads failed spans backwards again, when their leaders answer.
    retry: { only: new Set() },
  }
  await runSearch({ isForwards: false, isFirst: true, isQuiet })
  if (search !== own) return
  if (asked.offset && spans.length === 1 && !isFiltered) showLinked()
  // Timestamps need not rise, so later offsets can have older records.
  const hasRoom = search.found.length < FOUND_MAX && !search.isCancelled && !search.error && !search.run
  if (asked.until && !asked.offset && hasRoom) await runSearch({ isForwards: true })
}

// Opens the record at the offset that was asked for, or says why there is none.
function showLinked() {
  const [{ partition, start, end, low, isNew }] = search.spans
  const offset = Number(search.asked.offset)
  const summary = /** @type {HTMLElement} */ (document.querySelector(`.records [data-key="${partition}:${offset}"] summary`))
  if (summary) {
    summary.closest('details').open = true
    summary.focus()
  } else if (!isNew && (low <= offset || offset < start)) {
    const why = offset < start ? `It begins at ${start} now.` : offset >= end ? `It ends at ${end}.` : 'That is the marker of a transaction, or compaction has removed the record.'
    search.notes.add(`Partition ${partition} has no record at offset ${offset}. ${why}`)
    redraw()
  }
}

function continueSearch(isForwards) {
  search.isCancelled = false
  // Following without a filter would replace the older records.
  if (!search.isFiltered) search.isAtEnd = false
  runSearch({ isForwards })
}

function cancelSearch() {
  Object.assign(search, { run: null, isCancelled: true })
  redraw()
}

// Asks until there are enough new records or no more offsets. Another run, search or view ends it.
async function runSearch(run) {
  const { isForwards, isFirst, isQuiet, only, keepsNewest = isFirst || isForwards } = run
  const { asked, isFiltered } = search
  const goal = isFiltered ? FOUND_MAX : STEP_RECORDS
  const failed = new Set()
  const failures = []
  let added = 0
  search.run = run
  if (!isQuiet) redraw()
  if (!isForwards) search.retry = { only: failed, keepsNewest }
  while (!isQuiet || visit.isLive || only) {
    // Any partition may have the newest records, so the first run looks at all of them.
    const isDue = span => hasMore(span, isForwards) && !failed.has(span) && (added < goal || (isFirst && span.isNew))
    const step = search.spans.filter(span => isDue(span) && (!only || only.has(span))).slice(0, STEP_PARTITIONS)
    if (!step.length) break
    const first = asked.offset ? Number(asked.offset) + 1 : asked.until ? AT_TIME : Number.MAX_SAFE_INTEGER
    const { data, error, status = 503 } = await ask(`records?${new URLSearchParams([
      ['name', visit.topic], ['text', asked.text ?? ''], ['grep', asked.grep ?? ''], ...(asked.where ?? []).map(text => ['where', text]),
      ['key_type', asked.key_type], ['value_type', asked.value_type], ['run', search.id],
      ['until', asked.until ? new Date(asked.until).getTime() : ''],
      [isForwards ? 'from' : 'before', step.map(span => `${span.partition}:${isForwards ? span.high : span.isNew ? first : span.low}`).join()],
    ])}`)
    if (search?.run !== run) return
    search.error = error
    if (!data) {
      if (status >= 500) for (const span of search.spans.filter(isDue)) failed.add(span)
      break
    }
    for (const span of step) {
      const read = data.partitions.find(at => at.partition === span.partition)
      if (!read || read.failed) failed.add(span)
      if (read && !read.postponed) growSpan(span, read, isForwards)
    }
    // Partitions take turns.
    search.spans = [...search.spans.filter(span => !step.includes(span)), ...step]
    for (const [place, hint] of data.hints.entries()) {
      if (hint.rank < (search.hints[place]?.rank ?? Infinity)) search.hints[place] = hint
    }
    const notes = [...data.doubts.map(sentence), ...data.unreadable.map(why => `A batch cannot be shown: ${why}`)]
    if (step.some(span => failed.has(span))) failures.push(...data.missing)
    else notes.push(...data.missing)
    search.notes = new Set([...search.notes, ...notes].slice(0, NOTES_MAX))
    search.failures[Number(isForwards)] = failures.slice(0, NOTES_MAX)
    added += data.records.length
    // A run that continues drops earlier results, and stops before it would drop its own.
    if (!isFirst && isFiltered && added > FOUND_MAX - STEP_RECORDS) added = goal
    keepFound(data.records.filter(at => at.offset < bounded(Infinity)), isFirst ? goal : FOUND_MAX, keepsNewest)
    // A retry has reached the end of the list if it drops its own records.
    const dropped = only && keepsNewest ? data.records.filter(at => !search.found.includes(at)) : []
    for (const span of step) if (dropped.some(at => at.partition === span.partition)) only.delete(span)
    redraw()
  }
  search.run = null
  if (!failed.size && only) visit.retries = 0
  if (isForwards && !asked.offset && !hasNewer()) search.isAtEnd = true
  redraw()
}

function growSpan(span, { start, stable, end, began, next }, isForwards) {
  if (span.isNew) span.high = began
  Object.assign(span, { start, end: bounded(end), isNew: false }, isForwards ? { high: bounded(next) } : { low: next })
  if (!isForwards) return
  // Records whose transactions have ended since are read again.
  for (const at of search.found) {
    if (at.partition !== span.partition || at.transaction !== 'undecided' || at.offset >= stable || at.isReadAgain) continue
    at.isReadAgain = true
    span.high = Math.min(span.high, at.offset)
  }
}

// Adds records, newest first. Those beyond `most` leave their spans, so that they can be found again.
function keepFound(added, most, keepsNewest) {
  const all = [...new Map([...(search.isOutdated ? [] : search.found), ...added].map(at => [recordKey(at), at])).values()]
  // Records of a partition stay in the order of their offsets, even if their timestamps are not.
  const earliest = new Map()
  for (const at of all.sort((a, b) => b.offset - a.offset)) {
    at.order = Math.min(at.timestamp, earliest.get(at.partition) ?? Infinity)
    earliest.set(at.partition, at.order)
  }
  all.sort((a, b) => b.order - a.order)
  for (const at of keepsNewest ? all.splice(most) : all.splice(0, all.length - most)) {
    const span = search.spans.find(span => span.partition === at.partition)
    if (keepsNewest) span.low = Math.max(span.low, at.offset + 1)
    else span.high = Math.min(span.high, at.offset)
    search.isAtEnd &&= keepsNewest
    search.dropped = keepsNewest ? 'older' : 'newer'
  }
  Object.assign(search, { found: all, isOutdated: false })
}

// Takes the ends of the logs from an update of the topic, and drops the records that were deleted.
function trimSpans(partitions) {
  const startOf = ({ partition }) => partitions[partition]?.start ?? 0
  for (const span of search.spans) {
    span.end = bounded(Math.max(span.end, partitions[span.partition]?.end ?? 0))
    for (const side of ['start', 'low', 'high']) span[side] = Math.max(span[side], startOf(span))
  }
  search.found = search.found.filter(at => at.offset >= startOf(at))
}

// Called with each update of the topic. `linked` and `query` are the rest of the address.
function followRecords(detail, linked, query) {
  if (missingRight('Read', 'topic', detail)) return endVisit()
  if (!visit) {
    const [, partition, offset] = LINKED_RECORD.exec(linked ?? '') ?? []
    const first = { ...askedIn(query), ...(offset && { partition, offset }) }
    const conditions = Math.min(CONDITIONS_MAX, first.where.length + 1)
    const hasFilters = filtersIn(first) > 0 && !offset
    // The form begins with `first`, and then keeps what the user enters. `uncut` has the whole keys and values of open records.
    visit = { topic: detail.summary.topic, id: detail.id, isLive: true, retries: 0, retryPause: 0, isLinked: !!offset, first, conditions, hasFilters, opened: new Map(), uncut: new Map() }
    beginSearch(detail, first)
    return
  }
  const { asked, spans, isFiltered } = search
  // A node of the previous release sends no id.
  visit.id ??= detail.id
  if (detail.id && visit.id !== detail.id) {
    Object.assign(visit, { id: detail.id, opened: new Map(), uncut: new Map() })
    beginSearch(detail, asked)
    search.notes.add('The topic was deleted and created again. The former list was outdated, and these records are of the new topic.')
    return
  }
  if (isFiltered && !asked.partition) {
    // All records of added partitions are new.
    for (const { partition } of detail.partitions.slice(spans.length)) spans.push({ partition, start: 0, end: 0, low: 0, high: 0 })
  }
  trimSpans(detail.partitions)
  if (search.run) return
  const isBack = span => hasMore(span, false) && Number.isInteger(detail.partitions[span.partition]?.end)
  if (!search.isCancelled && [...search.retry.only].some(isBack) && visit.retryPause-- <= 0) {
    // The other partitions are followed during the pause.
    visit.retryPause = Math.min(++visit.retries, RETRY_PAUSE_MAX)
    return void runSearch({ ...search.retry, isForwards: false, isQuiet: !isFiltered })
  }
  if (!isFollowing() || isHeld()) return
  // A filter sees every new record. Without one, only the newest are read.
  if (isFiltered) runSearch({ isForwards: true, isQuiet: true })
  else if (hasNewer() || search.isOutdated || search.ends !== detail.partitions.map(at => at.end).join()) beginSearch(detail, asked, true)
}
