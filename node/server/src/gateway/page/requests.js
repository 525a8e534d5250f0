// Shows the curves of request rate and latency, and the documents of `flotilla top` and `flotilla slow`.

import { $, head, place, showTable, sync, write } from './elements.js'
import { HIDDEN_KEYS, clamp, clock, duration, latency, percent, rate } from './format.js'

const POINTS = 90 // the width of a chart, which is also the width of its SVG viewBox

// The lines of a chart are the paths of its SVG element. Each path names the field that it draws.
const CHARTS = [
  { id: 'rate', format: rate, names: { requestsPerSecond: 'requests/s' } },
  { id: 'latency', format: latency, names: { readP99Seconds: 'read', writeP99Seconds: 'write' } },
]

let curve = null
let pointed = null // the position in the charts that is under the pointer

const positionOf = ({ at }) => POINTS - 1 - (curve.points.at(-1).at - at) / curve.periodMs

// Returns the smallest number of the form 1, 2 or 5 times a power of ten that is at least `value`.
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value))
  return power * [1, 2, 5, 10].find((factor) => factor * power >= value)
}

// Returns the SVG path of one field. The line is interrupted where no value is known.
function pathOf(field, top) {
  const known = curve.points.filter((point) => point[field] !== null)
  return known.map((point, at) => {
    const [x, y] = [positionOf(point), (100 * (1 - point[field] / top)).toFixed(1)]
    const continues = at > 0 && positionOf(known[at - 1]) === x - 1
    return continues ? `L${x} ${y}` : `M${x} ${y}h0`
  }).join('')
}

function showChart({ id, format, names }) {
  const part = (selector) => $(id).querySelector(selector)
  const fields = Object.keys(names)
  const highest = Math.max(0, ...curve.points.flatMap((point) => fields.map((field) => point[field])))
  const top = highest ? roundUp(highest) : 1
  fields.forEach((field) => part(`path.${field}`).setAttribute('d', pathOf(field, top)))
  write(part('.top'), highest ? format(top) : '')

  const last = curve.points.at(-1)
  const timeAt = (position) => clock(last.at - (POINTS - 1 - position) * curve.periodMs)
  sync(part('.times'), 'span', last ? [0, 30, 59, 89].map((at) => timeAt(at).slice(0, 5)) : [], place, write)

  const point = pointed === null ? last : curve.points.find((each) => positionOf(each) === pointed)
  const value = (field) => (Number.isFinite(point?.[field]) ? format(point[field]) : '–')
  const values = fields.map((field) => [`${names[field]} ${value(field)}`, field])
  const time = last && pointed !== null ? [[timeAt(pointed), 'dim']] : []
  sync(part('.values'), 'span', [...time, ...values], place, (element, [text, tone]) => {
    element.className = tone
    write(element, text)
  })
  part('.pointer').setAttribute('d', pointed === null ? '' : `M${pointed} 0V100`)
}

function pointAt(position) {
  pointed = position
  if (curve) CHARTS.forEach(showChart)
}

const HOT_KEYS = [
  { name: 'Share', kind: 'number', cell: (key) => [percent(key.share)] },
  { name: 'Reads/s', kind: 'number', cell: (key) => [rate(key.readsPerSecond)] },
  { name: 'Writes/s', kind: 'number', cell: (key) => [rate(key.writesPerSecond)] },
  { name: 'Key', kind: 'key', hint: (key) => key.name, cell: (key) => [key.name] },
]

// The words for the stages that `flotilla slow` and the manual name.
const STAGES = {
  route: 'retries',
  forward: 'waiting for the leader',
  read: 'reading',
  write: 'writing',
  lock: 'waiting for locks',
  commit: 'committing',
  queue: 'waiting in a queue',
  propose: 'preparing',
  durable: 'writing to disk',
  replicate: 'replicating',
  apply: 'applying',
  answer: 'replying',
}

// The words for requests without a client. A leader knows only the kind of a request that was forwarded to it.
const WITHOUT_CLIENT = { READ: 'forwarded read', WRITE: 'forwarded write', PROGRAM: 'script or batch', '': 'internal request' }

const commandOf = ({ command, client }) => (client ? command : WITHOUT_CLIENT[command] ?? command)
const longestStage = ({ stages }) => stages.toSorted((a, b) => b.micros - a.micros).at(0)
const stageText = ({ stage, micros }) => `${STAGES[stage] ?? stage} ${latency(micros / 1e6)}`
const stagesHint = ({ stages }) => stages.map((stage) => `${stageText(stage)} (stage "${stage.stage}")`).join('\n')
const SLOW_REQUESTS = [
  { name: 'Age', kind: 'number', cell: (request) => [duration(request.age / 1000)] },
  { name: 'Duration', kind: 'number', cell: (request) => [latency(request.micros / 1e6)] },
  { name: 'Command', cell: (request) => [commandOf(request)] },
  { name: 'Outcome', cell: ({ outcome }) => [outcome.replaceAll('_', ' '), outcome === 'ok' ? 'dim' : 'warn'] },
  { name: 'Range', kind: 'number', cell: (request) => [request.range] },
  { name: 'Node', kind: 'number', cell: (request) => [request.node] },
  {
    name: 'Longest step',
    cell: (request) => [request.stages.length ? stageText(longestStage(request)) : null],
    hint: stagesHint,
  },
  { name: 'Key', kind: 'key', hint: (request) => request.key ?? '', cell: (request) => [request.key] },
  { name: 'Client', hint: (request) => request.clientName ?? '', cell: (request) => [request.clientName ?? request.client] },
]

// Shows the traffic in the columns of the heat map.
export function showCurves({ columns, columnSeconds }) {
  curve = { periodMs: columnSeconds * 1000, points: columns.map(({ at, traffic }) => ({ at, ...traffic })) }
  CHARTS.forEach(showChart)
}

export function showHotKeys({ items }, showsKeys) {
  const keys = items.filter(({ kind }) => kind === 'key')
  showTable('hot-keys', HOT_KEYS, keys, place)
  const note = keys.length ? 'Estimated from samples of the last 10 s' : 'No hot keys'
  write($('hot-keys-note'), showsKeys ? note : HIDDEN_KEYS)
}

// `now` is the node's time.
export function showSlowRequests({ items }, now) {
  const requests = items.map((request) => ({ ...request, age: now - request.at }))
  showTable('slow', SLOW_REQUESTS, requests, (request) => `${request.node} ${request.id}`)
  write($('slow-note'), requests.length ? 'Recent requests that took longer than log.slow' : 'No request took longer than log.slow')
}

head('hot-keys', HOT_KEYS)
head('slow', SLOW_REQUESTS)
for (const { id } of CHARTS) {
  const plot = $(id).querySelector('svg')
  plot.onpointerleave = () => pointAt(null)
  plot.onpointermove = ({ clientX }) => {
    const box = plot.getBoundingClientRect()
    pointAt(clamp(Math.round(((POINTS - 1) * (clientX - box.x)) / box.width), POINTS - 1))
  }
}
