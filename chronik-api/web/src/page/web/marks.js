// Shows the text of a record with its matches highlighted. The broker finds them: `marks` has the start and the end of
// each.

// The characters of a record's line in the list, and those before a match that is too far from the start to be seen.
const PREVIEW_LENGTH = 200
const BEFORE_MATCH = 12
const VISIBLE_LENGTH = 30
// The hidden characters of a line that are shown by their numbers.
const PREVIEW_NUMBERED_MAX = 10

// Text nodes and <mark> elements for pieces of a text. `at` is the position of a piece in that text; added white space
// has none.
function marked(pieces, marks = []) {
  const runs = []
  const append = (text, isMarked) => {
    if (!text) return
    if (runs.at(-1)?.isMarked === isMarked) runs.at(-1).text += text
    else runs.push({ text, isMarked })
  }
  for (const { text, at } of pieces) {
    let done = 0
    for (const [start, end] of at === undefined ? [] : marks) {
      if (end <= at || start >= at + text.length) continue
      const from = Math.max(0, start - at)
      append(text.slice(done, from), false)
      done = end - at
      append(text.slice(from, done), true)
    }
    append(text.slice(done), false)
  }
  return runs.map(({ text, isMarked }) => (isMarked ? el('mark', null, visible(text)) : visible(text)))
}

// The beginning of a text, or the part with its first match if that is not among the `inView` characters.
function excerpt({ text, marks = [] }, inView = VISIBLE_LENGTH) {
  const first = marks[0]?.[0] ?? 0
  let start = first >= inView ? first - BEFORE_MATCH : 0
  // The second half of a character such as an emoji.
  if (/[\udc00-\udfff]/.test(text[start] ?? '')) start += 1
  const end = start + PREVIEW_LENGTH
  const shown = text.slice(0, start) + withFewHidden(text.slice(start, end), PREVIEW_NUMBERED_MAX) + text.slice(end)
  return el('bdi', { title: start > 0 || end < text.length ? text.slice(0, 2000) : null },
    start > 0 && '…', colouredLine(shown, start, end, marks), end < text.length && '…')
}
