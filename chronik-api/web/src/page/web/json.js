// Shows JSON with colours, and folds its objects and arrays. The tokens stay as they are, so no number is rounded.

/** Longer texts are shown without colours, since each token is an element. */
const COLOURED_LENGTH_MAX = 200_000
/** The characters that are shown of a text. Browsers are slow to lay out more. */
const SHOWN_LENGTH_MAX = 1_000_000
/** The time to lay out a paragraph grows with the square of its changes between scripts. A text with more is shown in blocks. */
const SCRIPT_CHANGES_MAX = 5000
/** A block ends with a line if it can, and never within a character. */
const BLOCK = /[^]{1,2000}$|[^]{0,1999}\n|[^]{1,2000}/gu

/** @typedef {[start: number, end: number][]} Marks */

/** Whether a text begins like an object or an array. It may be cut. @param {string} text */
const looksLikeJson = text => /^\s*(\{\s*["}]|\[\s*([[\]{"]|-?[\d.]+\s*[,\]]|true|false|null))/.test(text)

/**
 * @param {string} text The whole text, or its beginning.
 * @param {Piece} piece
 * @param {Marks} [marks]
 * @returns {Content}
 */
function colouredPiece(text, piece, marks) {
  const nodes = marked([piece], marks)
  const end = piece.at + piece.text.length
  let kind = /^-?\d/.test(piece.text) ? 'number' : /^(true|false|null)$/.test(piece.text) && 'word'
  if (piece.text[0] === '"') kind = /^\s*:/.test(text.slice(end, end + 8)) ? 'name' : 'string'
  return kind ? el('span', { class: `json-${kind}` }, nodes) : nodes
}

/** A part of a text in one line, with colours if it is JSON. @type {(text: string, start: number, end: number, marks?: Marks) => Content} */
function colouredLine(text, start, end, marks) {
  if (!looksLikeJson(text)) return marked([{ text: text.slice(start, end), at: start }], marks)
  const nodes = []
  for (const { 0: token, index } of text.slice(0, end).matchAll(/"(?:[^"\\]|\\.?)*"?|[{}[\],:\s]+|[^\s"{}[\],:]+/gs)) {
    if (index + token.length <= start) continue
    const at = Math.max(index, start)
    const piece = { text: token.slice(at - index), at }
    nodes.push(at === index ? colouredPiece(text, piece, marks) : marked([piece], marks))
  }
  return nodes
}

/** Whether a text has more than `most` matches. @type {(most: number, pattern: RegExp, text: string) => boolean} */
const hasMoreThan = (most, pattern, text) => (text.match(new RegExp(pattern, 'g'))?.length ?? 0) > most

/** @param {Event} event */
function toggleFold(event) {
  const pressed = /** @type {Element} */ (event.currentTarget)
  pressed.setAttribute('aria-expanded', String(pressed.getAttribute('aria-expanded') === 'false'))
}

/** Each object and array is its bracket, a button, its content, and the closing bracket. @type {(text: string, marks?: Marks) => Content} */
function foldable(whole, marks) {
  const text = withFewHidden(shortened(whole, SHOWN_LENGTH_MAX))
  if (text.length > COLOURED_LENGTH_MAX || hasMoreThan(SCRIPT_CHANGES_MAX, /[^\0-\xff]+/, text)) {
    return Array.from(text.matchAll(BLOCK), ({ 0: block, index: at }) => el('span', { class: 'block' }, marked([{ text: block, at }], marks)))
  }
  const pieces = indentedPieces(text)
  if (pieces.length === 1) return colouredLine(text, 0, text.length, marks)
  const open = [{ nodes: [], entries: 0, name: '' }]
  for (const [place, piece] of pieces.entries()) {
    const nodes = piece.at === undefined ? piece.text : colouredPiece(text, piece, marks)
    if (piece.text === '}' || piece.text === ']') {
      const { nodes: content, entries, name } = open.pop()
      open.at(-1).nodes.push(
        el('button', { type: 'button', class: 'fold', 'aria-expanded': 'true', 'aria-label': `Fold ${name}`, onclick: toggleFold }),
        el('span', null, content),
        el('span', { 'data-folded': several(entries, piece.text === '}' ? 'field' : 'item') }, nodes))
      continue
    }
    open.at(-1).nodes.push(nodes)
    if (piece.text === ',') open.at(-1).entries += 1
    if (piece.text === '{' || piece.text === '[') {
      const name = pieces[place - 2]?.text === ':' ? shortened(pieces[place - 3].text, 40) : place ? 'an item' : 'all'
      open.push({ nodes: [], entries: 1, name })
    }
  }
  return open[0].nodes
}

/** A text in a box. What is folded stays so until the text changes. @type {(text: string, marks?: Marks) => Element} */
const textBox = (text, marks) =>
  lazy(el('pre', { class: 'data', dir: looksLikeJson(text) ? 'ltr' : 'auto', tabindex: 0 }), [text, String(marks)], () => [
    hasMoreThan(NUMBERED_MAX, HIDDEN_CHARACTERS, text) && el('span', { class: 'note' }, `After the first ${NUMBERED_MAX}, hidden characters are shown as \ufffd.\n`),
    foldable(text, marks),
  ])

/** The text of a field of a JSON object, without parsing its numbers. @type {(json: string, name: string) => string | undefined} */
function fieldText(json, name) {
  const wanted = `"${name}":`
  let depth = 0
  let start = -1
  for (let at = 0; at < json.length; at += 1) {
    if (depth === 1 && start >= 0 && ',}'.includes(json[at])) return json.slice(start, at)
    if ('{['.includes(json[at])) depth += 1
    if ('}]'.includes(json[at])) depth -= 1
    if (json[at] !== '"') continue
    if (depth === 1 && json.startsWith(wanted, at)) start = at + wanted.length
    for (at += 1; at < json.length && json[at] !== '"'; at += 1) if (json[at] === '\\') at += 1
  }
}
