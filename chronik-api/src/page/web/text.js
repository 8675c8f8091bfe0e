// Formats numbers, sizes and times.

const count = new Intl.NumberFormat('en')
const small = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 })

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

const perSecond = value =>
  value === null || value === undefined ? '–' : `${value >= 100 ? number(value) : small.format(value)}/s`

const milliseconds = value => (value === null || value === undefined ? '–' : `${small.format(value)} ms`)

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

const dateAndMinute = time => dateAndTime(time).replace(/:\d\d\.\d+$/, '')

const shortened = (text, length = 200) => (text.length > length ? `${text.slice(0, length)}…` : text)

// Indents JSON. Tokens stay unchanged, since parsing would round large numbers.
function indented(text) {
  const start = text.trimStart()[0]
  if (start !== '{' && start !== '[') return text
  try {
    JSON.parse(text)
  } catch {
    return text
  }
  let depth = 0
  const line = () => `\n${'  '.repeat(depth)}`
  return text.replace(/"(?:[^"\\]|\\.)*"|[{[]\s*[}\]]|[{}[\],:]|\s+/g, part => {
    if (/^\s/.test(part)) return ''
    if (part === '{' || part === '[') {
      depth += 1
      return part + line()
    }
    if (part === '}' || part === ']') {
      depth -= 1
      return line() + part
    }
    if (part === ',') return part + line()
    return part === ':' ? ': ' : part
  })
}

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
