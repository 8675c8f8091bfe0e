// Charts of values over time. A value of `null` is unknown, and a gap in the line.

/** @typedef {[time: number, value: number | null]} Point */

/** Lines and the areas below them, in a square of 100 units. @type {(points: Point[], top: number) => Element[]} */
function curves(points, top) {
  const begin = points[0][0]
  const length = points.at(-1)[0] - begin || 1
  const parts = [[]]
  for (const [time, value] of points) {
    if (value === null) parts.push([])
    else parts.at(-1).push([((time - begin) / length * 100).toFixed(2), (100 - value / top * 100).toFixed(2)])
  }
  return parts.filter(part => part.length).flatMap(part => [
    svg('polygon', { class: 'area', points: [[part[0][0], 100], ...part, [part.at(-1)[0], 100]].join(' ') }),
    // With the first point twice, a single point is drawn as a dot.
    svg('polyline', { class: 'line', points: [part[0], ...part].join(' ') }),
  ])
}

const STRETCHED = { viewBox: '0 0 100 100', preserveAspectRatio: 'none' }
/** @type {(points: Point[]) => number[]} */
const knownValues = points => points.map(([, value]) => value).filter(value => value !== null)
/** The history of a new topic or group begins with unknown values. @type {(points: Point[]) => Point[]} */
const fromFirstKnown = points => points.slice(Math.max(0, points.findIndex(([, value]) => value !== null)))

/** A small chart without axes. @type {(label: string, values: (number | null)[]) => Content} */
function sparkline(label, values) {
  const points = fromFirstKnown(values.map((value, place) => [place, value]))
  const known = knownValues(points)
  return known.length > 1 && svg('svg', { class: 'spark', role: 'img', 'aria-label': label, ...STRETCHED }, curves(points, Math.max(...known) || 1))
}

/** The end of an axis: a round number with a whole half. @param {number} highest */
function roundedUp(highest) {
  const unit = 10 ** Math.floor(Math.log10(Math.max(1, highest)))
  return [1, 1.2, 1.6, 2, 3, 4, 5, 6, 8, 10].map(factor => Math.round(factor * unit)).find(top => top >= highest && top > 0 && top % 2 === 0)
}

const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 })
/** The time of the point under the pointer. A view has at most one large chart. @type {number | null} */
let pointedAt = null

/**
 * A chart with axes. Its caption has the value under the pointer.
 * @param {object} chart
 * @param {string} chart.what The name of the values.
 * @param {Point[]} chart.points The last is the present.
 * @param {(value: number | null) => string} chart.format
 * @param {number} chart.seconds The time between samples.
 * @param {string} [chart.now] The present value, if it is not that of the last point.
 */
function timeChart({ what, points: all, format, seconds, now = format(all.at(-1)[1]) }) {
  const points = fromFirstKnown(all)
  const known = knownValues(points)
  if (points.length < 3 || !known.length) {
    return el('p', { class: 'quiet' }, `${what}: there are not enough samples for a chart yet. One is taken every ${duration(seconds * 1000)}.`)
  }
  const highest = Math.max(...known)
  const top = roundedUp(highest)
  const begin = points[0][0]
  const length = points.at(-1)[0] - begin || 1
  const pointed = points.find(([time, value]) => time === pointedAt && value !== null)
  const point = time => {
    if (time === pointedAt) return
    pointedAt = time
    redraw()
  }
  const move = event => {
    const { left, width } = event.currentTarget.getBoundingClientRect()
    const time = begin + (event.clientX - left) / width * length
    point(points.reduce((a, b) => (Math.abs(b[0] - time) < Math.abs(a[0] - time) ? b : a))[0])
  }
  const percent = share => `${(share * 100).toFixed(2)}%`
  const x = pointed && percent((pointed[0] - begin) / length)
  const label = `${what} from ${timeOfDay(begin)} until now: at first ${format(known[0])}, highest point ${format(highest)}, now ${now}`
  return el('figure', null,
    el('figcaption', null, el('span', null, what), el('span', null, `highest point ${format(highest)}`),
      el('strong', null, pointed ? `${timeOfDay(pointed[0])}: ${format(pointed[1])}` : `now ${now}`)),
    el('div', { class: 'plot' }, svg('svg', { class: 'chart', role: 'img', 'aria-label': label, onpointermove: move, onpointerleave: () => point(null) },
      [0, 0.5, 1].map(share => [
        svg('line', { x2: '100%', y1: percent(1 - share), y2: percent(1 - share) }),
        svg('text', { x: -8, y: percent(1 - share), dy: 4, 'text-anchor': 'end' }, compact.format(top * share)),
      ]),
      [0, 0.25, 0.5, 0.75, 1].map(share =>
        svg('text', { class: share % 0.5 > 0 && 'between', x: percent(share), y: '100%', dy: 20, 'text-anchor': ['start', 'end'][share] ?? 'middle' },
          share === 1 ? 'now' : timeOfDay(begin + share * length))),
      svg('svg', STRETCHED, curves(points, top)),
      pointed && [svg('line', { class: 'pointer', x1: x, x2: x, y2: '100%' }), svg('circle', { cx: x, cy: percent(1 - pointed[1] / top), r: 5 })])))
}

/** @type {(state: any, history: Point[], now: number | null) => Content} */
const writesChart = (state, history, now) =>
  timeChart({ what: 'Records written per second', points: [...history, [state.now, now]], format: perSecond, seconds: state.writes.sample_seconds })

const bar = share =>
  svg('svg', { class: 'bar', 'aria-hidden': 'true' }, svg('rect', { width: `${Math.max(0.5, share * 100).toFixed(1)}%`, height: '100%', rx: 2 }))
