// Formats numbers, sizes, times and JSON.

const count = new Intl.NumberFormat('en')
const small = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 })

/** @type {[number, string][]} */
const TIME_UNITS = [[86400000, 'd'], [3600000, 'h'], [60000, 'min'], [1000, 's']]

const number = value => (value === null || value === undefined ? '–' : count.format(Math.round(value)))

function bytes(value) {
  if (value === null || value === undefined) return '–'
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']
  let unit = 0
  while (value >= 1000 && unit < units.length - 1) {
    value /= 1024
    unit += 1
  }
  return `${unit ? small.format(value) : Math.round(value)} ${units[unit]}`
}

const tenths = new Intl.NumberFormat('en', { maximumFractionDigits: 1 })

function perSecond(value) {
  if (value === null || value === undefined) return '–'
  if (value > 0 && value < 0.05) return '<\u00a00.1/s'
  return `${value >= 100 ? number(value) : tenths.format(value)}/s`
}

const byteRate = value => (value === null ? '–' : `${bytes(value)}/s`)

const milliseconds = value => (value === null || value === undefined ? '–' : `${small.format(value)} ms`)

/** A length of time in its largest unit: "7 d", "1.5 h". @param {number} ms */
function duration(ms) {
  const [length, unit] = TIME_UNITS.find(([length]) => ms >= length) ?? [1, 'ms']
  return `${small.format(ms / length)}\u00a0${unit}`
}

// The same, rounded down to a whole number.
function roughTime(ms) {
  const [length, unit] = TIME_UNITS.find(([length]) => ms >= 2 * length) ?? [1, 'ms']
  return `${Math.floor(ms / length)}\u00a0${unit}`
}

/** A length of time for a sentence, rounded down: "24 hours", "7 days". @param {number} ms */
function spanInWords(ms) {
  const place = TIME_UNITS.findIndex(([length]) => ms >= 2 * length)
  return place < 0 ? duration(ms) : several(Math.floor(ms / TIME_UNITS[place][0]), ['day', 'hour', 'minute', 'second'][place])
}

const SPAN_IN_WORDS = /(\d+(?:\.\d+)?|\ban?(?= )|\bone(?= )) *(millisecond|second|sec|minute|min|hour|day|week)s?\b/gi

/** A span of time as commands read it: "1 day 12 hours" is `1d12h`. Any other text stays as it is. @param {string} text */
function shortSpan(text) {
  if (text.search(SPAN_IN_WORDS) < 0 || !/^( |and)*$/.test(text.replace(SPAN_IN_WORDS, ''))) return text
  const parts = [...text.toLowerCase().matchAll(SPAN_IN_WORDS)]
  return parts.map(([, amount, unit]) => `${/^\d/.test(amount) ? amount : 1}${unit === 'millisecond' ? 'ms' : unit[0]}`).join('')
}

// "one partition", "2 partitions"
const several = (amount, one, many = `${one}s`) => `${number(amount)} ${amount === 1 ? one : many}`

const clock = new Intl.DateTimeFormat(undefined, { hour: '2-digit', minute: '2-digit', second: '2-digit', hourCycle: 'h23' })
const isDate = time => Number.isFinite(time) && Math.abs(time) < 8.64e15

const timeOfDay = time => clock.format(new Date(time))

// A record's timestamp in the time zone of the browser. Producers can send any number, so it may be no valid date.
function dateAndTime(time) {
  if (!isDate(time) || time < 0) return String(time)
  const date = new Date(time)
  const two = value => String(value).padStart(2, '0')
  const day = `${date.getFullYear()}-${two(date.getMonth() + 1)}-${two(date.getDate())}`
  return `${day} ${two(date.getHours())}:${two(date.getMinutes())}:${two(date.getSeconds())}.${String(date.getMilliseconds()).padStart(3, '0')}`
}

/**
 * The times in UTC for one that is written as the page shows it: two if the browser's zone repeats it. There is none for other
 * texts, and for a time that the zone skips.
 * @param {string} text
 */
function instantsOfShown(text) {
  const [, day, clock = '00:00'] = /^(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d(?::\d\d(?:\.\d{1,3})?)?))?$/.exec(text) ?? []
  const time = Date.parse(`${day}T${clock}`)
  // Zones change their clocks by half an hour, or by one or two hours.
  const matches = [0, 30, 60, 120].map(minutes => time + minutes * 60000).filter(other => dateAndTime(other).startsWith(`${day} ${clock}`))
  return matches.map(match => new Date(match).toJSON())
}

const dateAndMinute = time => dateAndTime(time).replace(/:\d\d\.\d+$/, '')

// A message of the broker that begins in lower case and has no full stop.
const sentence = text => `${text[0].toUpperCase()}${text.slice(1)}${/[.?]$/.test(text) ? '' : '.'}`

const shortened = (text, length = 200) => (text.length > length ? `${text.slice(0, length)}…` : text)

// Deeper JSON is not indented, since the spaces would grow with the square of its length.
const DEPTH_MAX = 64

/**
 * A part of a text, and its position in that text. Added white space has no position.
 * @typedef {{ text: string, at?: number }} Piece
 */

// Indents JSON, and returns the pieces of the result. Each token has its position in the text. Tokens stay unchanged,
// since parsing would round large numbers.
function indentedPieces(text) {
  const unchanged = [{ text, at: 0 }]
  const start = text.trimStart()[0]
  if (start !== '{' && start !== '[') return unchanged
  try {
    JSON.parse(text)
  } catch {
    return unchanged
  }
  /** @type {Piece[]} */
  const pieces = []
  let depth = 0
  const newLine = () => pieces.push({ text: `\n${'  '.repeat(depth)}` })
  for (const { 0: token, index: at } of text.matchAll(/"(?:[^"\\]|\\.)*"|[{[]\s*[}\]]|[{}[\],:]|[^\s"{}[\],:]+/g)) {
    if (token === '}' || token === ']') {
      depth -= 1
      newLine()
    }
    pieces.push({ text: token, at })
    if (token === '{' || token === '[') depth += 1
    if (depth > DEPTH_MAX) return unchanged
    if (token === '{' || token === '[' || token === ',') newLine()
    if (token === ':') pieces.push({ text: ' ' })
  }
  return pieces
}

const indented = text => indentedPieces(text).map(piece => piece.text).join('')

/** The bytes of a text in UTF-8, in hexadecimal. @param {string} text */
const hexOf = text => Array.from(new TextEncoder().encode(text), byte => byte.toString(16).padStart(2, '0')).join('')

// Formats bytes like `hexdump -C`.
function dump(hex) {
  const lines = []
  for (let at = 0; at < hex.length; at += 32) {
    const pairs = hex.slice(at, at + 32).match(/../g) ?? []
    const text = pairs.map(pair => {
      const code = parseInt(pair, 16)
      return code >= 32 && code < 127 ? String.fromCharCode(code) : '.'
    })
    lines.push(`${(at / 2).toString(16).padStart(4, '0')}  ${pairs.join(' ').padEnd(47)}  ${text.join('')}`)
  }
  return lines.join('\n')
}
