// The node's page: asks for its documents again and again, and shows them. Keys, labels and reasons are other people's
// text, so nothing here makes markup of a string.

import { showCommands } from './commands.js'
import './connection.js'
import { $, child, fillRow, head, place, showTable, sync, write } from './elements.js'
import { PAUSE, get, keyParameter, repeat } from './fetch.js'
import { DAY, HIDDEN_KEYS, clamp, clock, duration, fineLatency, latency, percent, rate, several, size, whole } from './format.js'
import { updateHealth } from './health.js'
import { showCurves, showHotKeys, showSlowRequests } from './requests.js'
import './space.js'
import './tenants.js'
import { showTimeline } from './timeline.js'

const ROW = 28 // px of a range's row, as in style.css
const SLOTS = 90 // columns of the heat map
const HOT = 20 // ranges that "Hot" lists at most
const TIP_KEY = 60 // characters of a border in the heat map's tip
const TROUBLES = { no_majority: 'no majority', no_leader: 'no leader', frozen: 'frozen', wrong_clock: 'wrong clock', unknown: 'unknown',
  short: 'under-replicated', at_risk: 'at risk', lagging: 'lagging' } // worst first
const OUTAGES = ['no_majority', 'no_leader', 'frozen', 'wrong_clock']

const radio = (name, which = ':checked') => document.querySelector(`[name=${name}]${which}`)
const sum = (items, of) => items.reduce((total, item) => total + of(item), 0)

let cluster = null // the document of `flotilla status`, with `members` from those of `node ls` and `node stats`
let ranges = [], heat = null // as the node told them
let showsKeys = true // if false, the borders of ranges are only placeholders
let located = null // the node's answer to the latest search: { text, range, reason }
let listed = [], picked = null // ranges in the table; picked: a row of the heat map
let order = {} // { by, sign } once a column was chosen; until then, the busiest ranges come first
let cursor = null // in the heat map: { slot, row }

// ---- Keys

const keysOf = (span) => (showsKeys ? `${span.start || '(start)'} to ${span.end ?? '(end)'}` : HIDDEN_KEYS)
const rangesOf = (row) => (row.ranges > 1 ? `${row.ranges} ranges, starting with range ${row.first}` : `Range ${row.first}`)
// Describes a row of the heat map.
const nameOf = (row) => (showsKeys ? keysOf(row) : rangesOf(row).toLowerCase())

const cutKey = (key) => (key?.length > TIP_KEY ? `${key.slice(0, TIP_KEY)}…` : key)

// ---- What is wrong

function showCounts() {
  const { nodes: { live, total }, ranges: counted } = cluster
  const trouble = (name, count, tone) => [name, whole(count), count ? tone : 'dim']
  const counts = [
    ['Nodes live', `${live} of ${total}`, live < total ? 'bad' : ''],
    ['Ranges', whole(counted.total)],
    trouble('No majority', counted.noMajority, 'bad'),
    trouble('No leader', counted.noLeader, 'bad'),
    trouble('Under-replicated', counted.short, 'warn'),
    trouble('At risk', counted.atRisk, 'warn'),
    ['Reads/s', rate(sum(ranges, (range) => range.reads))],
    ['Writes/s', rate(sum(ranges, (range) => range.writes))],
  ]
  write($('who'), `cluster ${cluster.clusterId.slice(0, 8)}, reported by node ${cluster.node}`)
  sync($('counts'), 'div', counts, place, (tile, [name, text, tone = '']) => {
    write(child(tile, 0, 'dt'), name)
    write(child(tile, 1, 'dd'), text)
    tile.className = tone
  })
}

// ---- Nodes

// A column in which more is worse. Below `floor` differences mean nothing; `warn` and `bad` are limits.
// `ofOthers`: other nodes tell the value, so a silent node has one, too.
function measure(name, of, words, { floor = Infinity, warn = Infinity, bad = Infinity, more, ofOthers } = {}) {
  const valueOf = (node) => (ofOthers ? of(node) : node.stats && of(node.stats))
  const cell = (node) => {
    const value = valueOf(node)
    if (!Number.isFinite(value)) return [null, 'dim']
    const others = cluster.members.filter((other) => other !== node).map(valueOf).filter(Number.isFinite).sort((a, b) => a - b)
    const far = value > floor && value > 2 * others[others.length >> 1]
    const tone = value >= bad ? 'bad' : value >= warn || far ? 'warn' : ''
    return [words(value), tone && `${tone} worst`, more?.(node.stats)]
  }
  return { name, kind: 'number', cell }
}

function stateOf({ live, stats, member }) {
  if (!live) return ['unreachable', 'bad', member === 'joined' ? '' : member ?? '']
  if (!stats) return ['no answer', 'warn']
  const up = `up ${duration(stats.uptimeSeconds)}`
  if (stats.failedChecks.length) return ['not ready', 'bad', up]
  if (stats.unfit) return ['impaired', 'warn', up]
  return member && member !== 'joined' ? [member, 'warn', up] : ['live', 'good', up]
}

// The time until the node refuses writes, if its disk keeps filling at the same rate.
function forecastOf({ stats }) {
  if (stats?.roomBytes === 0) return ['full', 'bad worst']
  const growth = stats?.diskGrowthBytesPerDay
  if (!Number.isFinite(growth)) return [null, 'dim', stats ? 'no trend yet' : '']
  if (growth <= 0) return ['never', 'dim', 'not growing']
  const days = stats.roomBytes / growth
  const tone = days < 3 ? 'bad worst' : days < 14 ? 'warn worst' : ''
  return [days > 365 ? '> 1 year' : duration(days * DAY), tone, `+${size(growth)}/d`]
}

const labelsOf = (node) => Object.entries(node.labels).map((label) => label.join('='))
// The lag of a silent node is unknown unless a leader reports it.
const lagOf = ({ stats, entriesBehind }) => (stats ? entriesBehind : entriesBehind || NaN)
const NODES = [
  { name: 'Node · address for other nodes', kind: 'node', hint: (node) => [node.address, ...labelsOf(node)].join('\n'), cell: (node) => [`${node.id} · ${node.address}`, '', labelsOf(node).join(' ')] },
  { name: 'State', cell: stateOf },
  { name: 'Replicas', kind: 'number', cell: (node) => [whole(node.replicas), '', `leads ${whole(node.leads)}`] },
  measure('Requests/s', (stats) => stats.requestsPerSecond, rate),
  measure('Read p99', (stats) => stats.readP99Seconds, fineLatency, { floor: 0.02, bad: 1 }),
  measure('Write p99', (stats) => stats.writeP99Seconds, fineLatency, { floor: 0.05, bad: 1 }),
  measure('Log p99', (stats) => stats.logWriteP99Seconds, fineLatency, { floor: 0.02, warn: 0.1, bad: 1 }),
  measure('Cores', (stats) => stats.cpuCores, (cores) => cores.toFixed(2), { floor: 0.5 }),
  measure('Memory', (stats) => stats.memoryShare, percent, { warn: 0.8, bad: 0.9, more: (stats) => size(stats.memoryBytes) }),
  measure('Disk', (stats) => stats.diskShare, percent, { warn: 0.85, bad: 0.95, more: (stats) => `${size(stats.diskFreeBytes)} free` }),
  { name: 'Full in', kind: 'number', cell: forecastOf },
  measure('Log', (stats) => stats.logShare, percent, { warn: 0.75, bad: 0.9, more: (stats) => size(stats.logUsedBytes) }),
  measure('Lag', lagOf, whole, { floor: 1000, ofOthers: true }),
  measure('Clock offset', (stats) => Math.abs(stats.clockAheadSeconds), latency, { warn: 0.25 }),
  measure('Cert. expiry', (stats) => (cluster.timeMs - (stats.chainEnds || Infinity)) / 1000, (past) => (past > 0 ? 'expired' : duration(-past)), { warn: -30 * DAY, bad: -7 * DAY }),
  { name: 'Version', cell: ({ stats }) => (stats ? [stats.version, '', stats.commit.replace('unknown', '')] : [null, 'dim']) },
]

function showNodes() {
  sync($('nodes').tBodies[0], 'tr', cluster.members, (node) => node.id, (row, node) => fillRow(row, NODES, node))
  // The banner has the problems and the warnings of the nodes, but does not say which nodes must keep running.
  const needed = cluster.members.filter(({ stats }) => stats?.rangesNeedingIt)
  const notes = needed.map(({ id }) => `Node ${id}: must not stop, because the cluster needs it for a majority`)
  sync($('node-notes'), 'li', notes, String, write)
  const choices = [['', 'Any node'], ...cluster.members.map(({ id }) => [`on ${id}`, `On node ${id}`]),
    ...cluster.members.map(({ id }) => [`led ${id}`, `Led by node ${id}`])]
  sync($('node'), 'option', choices, ([value]) => value, (option, [value, text]) => {
    option.value = value
    write(option, text)
  })
}

// A row for each node, with the round trip that it measures to each other node.
function showRoundTrips() {
  const nodes = cluster.members
  const all = nodes.flatMap(({ stats }) => Object.values(stats?.roundTripSeconds ?? {})).sort((a, b) => a - b)
  // With three nodes, one slow node slows two thirds of the links, so the median would be a slow one.
  const usual = all[all.length >> 2]
  const cellOf = (to) => ({ id, stats }) => {
    const seconds = stats?.roundTripSeconds[to]
    if (id === to || !stats) return [null, 'dim']
    if (seconds === undefined) return ['no link', 'bad']
    return [fineLatency(seconds), seconds > 0.02 && seconds > 4 * usual ? 'warn worst' : '']
  }
  const columns = [{ name: 'From', cell: ({ id }) => [`node ${id}`] }, ...nodes.map(({ id }) => ({ name: `To node ${id}`, kind: 'number', cell: cellOf(id) }))]
  head('round-trips', columns)
  // The rows are made anew when the number of columns changes.
  showTable('round-trips', columns, nodes.length > 1 ? nodes : [], ({ id }) => `${id} of ${nodes.length}`)
  write($('round-trips-note'), nodes.length > 1 ? 'As QUIC measures them' : 'The cluster has one node')
}

// ---- Ranges

const troublesOf = (range) => Object.keys(TROUBLES).filter((name) => range.troubles.includes(name))
const gravity = (range) => sum(range.troubles, (name) => 256 >> Object.keys(TROUBLES).indexOf(name))
const load = (range) => range.reads + range.writes
// Whole requests are compared, so that ranges with almost no load keep their places. Among empty ranges, the newest is first.
const busiestFirst = (a, b) => Math.round(load(b)) - Math.round(load(a)) || b.bytes - a.bytes || b.id - a.id
const isDown = (id) => cluster.members.find((node) => node.id === id)?.live !== true
const replicaState = (range, id) => (isDown(id) ? 'down' : range.states?.[id] ?? 'current')
const replicaTone = (state) => ({ current: '', down: 'bad dead', barred: 'bad dead' })[state] ?? 'warn'
const amount = (name, field, words) => ({
  name, kind: 'number', sign: -1, sort: (range) => range[field] ?? -1,
  cell: ({ [field]: value }) => [value === null ? null : words(value), value >= 0.05 ? '' : 'dim'],
})
// The name of a tenant says more than the prefix of its stored keys, so it comes first.
function startOf({ start, tenant }) {
  if (tenant) return [[[tenant, ''], [start, 'dim']]]
  return start ? [start, showsKeys ? '' : 'dim'] : ['(start)', 'dim']
}

const RANGES = [
  { name: 'Range', kind: 'number', sort: (range) => range.id, cell: (range) => [range.id] },
  { name: 'From', kind: 'key', sort: (range) => range.at, hint: keysOf, cell: startOf },
  { name: 'Up to', kind: 'key', hint: keysOf, cell: ({ end }) => (end === null ? ['(end)', 'dim'] : [end, showsKeys ? '' : 'dim']) },
  { name: 'Leader', kind: 'number', sort: (range) => range.leader ?? -1, cell: (range) => [range.leader] },
  { name: 'On nodes', hint: (range) => range.homes.map((id) => `node ${id}: ${replicaState(range, id).replace('_', ' ')}`).join('\n'),
    cell: (range) => [range.homes.map((id) => [id, replicaTone(replicaState(range, id))])] },
  amount('Size', 'bytes', size),
  amount('Reads/s', 'reads', rate),
  amount('Writes/s', 'writes', rate),
  amount('Written/s', 'written', size),
  { name: 'State', sign: -1, sort: gravity, hint: (range) => troublesOf(range).map((name) => TROUBLES[name]).join(', '),
    cell: (range) => [TROUBLES[troublesOf(range)[0]] ?? 'ok', OUTAGES.includes(troublesOf(range)[0]) ? 'bad' : gravity(range) ? 'warn' : 'dim'] },
]

// Asks the node for the range that holds the key in the search box.
async function locate() {
  const text = $('search').value
  // A split or a merge may move the key, so it is located again when the number of ranges changes.
  const count = ranges.length
  if (!text || (located?.text === text && located.count === count)) return
  const { items, reason, hasFailed } = await get(`locate.json?key=${keyParameter(text)}`).catch((error) => ({ reason: error.message, hasFailed: true }))
  if (text !== $('search').value) return
  located = { text, count: hasFailed ? null : count, range: items?.[0].range?.id, reason: reason ?? 'the node knows no range that holds it' }
  if (cluster) listRanges()
}

// "10" may be a key as well as an id: both are found.
function search(text) {
  const named = ranges.find((range) => String(range.id) === text)
  const { range: holder, reason } = located?.text === text ? located : { reason: 'searching…' }
  const found = ranges.filter((range) => range.id === holder || range === named)
  const ofKey = holder ? `Range ${holder} holds this key.` : `${named ? 'As a key' : 'Key'}: ${reason}`
  return [found, `${named ? `Range ${text} has this ID. ` : ''}${ofKey}`]
}

function filter() {
  const only = radio('only').value, [how, node] = $('node').value.split(' ')
  let found = ranges.slice()
  if (picked) {
    // A split leaves the ID with the left part, so the row reaches up to the first range of the next row.
    const [first, next] = [picked.first, picked.next].map((id) => ranges.findIndex((range) => range.id === id))
    found = first < 0 ? [] : ranges.slice(first, next > first ? next : picked.next ? first + picked.ranges : undefined)
  }
  if (how) found = found.filter((range) => (how === 'on' ? range.homes.includes(+node) : range.leader === +node))
  if (only === 'troubled') found = found.filter(gravity)
  if (only === 'hot') found = found.filter((range) => load(range) >= 0.05).sort((a, b) => load(b) - load(a)).slice(0, HOT)
  const part = found.length < ranges.length ? `${whole(found.length)} of ` : ''
  return [found, `${part}${several(ranges.length, 'range')}${picked && showsKeys ? `, keys ${keysOf(picked)}` : ''}`]
}

function listRanges() {
  const text = $('search').value, column = RANGES.find(({ name }) => name === order.by)
  const [found, words] = text && ranges.length ? search(text) : filter()
  const isFiltered = Boolean(text || picked || $('node').value || radio('only').value !== 'all')
  listed = found
  listed.sort(column ? (a, b) => order.sign * (column.sort(a) - column.sort(b)) : busiestFirst)
  write($('found'), words)
  $('found').title = words
  $('reset').hidden = !isFiltered
  $('sheet').style.height = `${(listed.length + 1) * ROW}px`
  $('ranges').ariaRowCount = listed.length + 1
  RANGES.forEach((each, at) => {
    $('ranges').tHead.rows[0].cells[at].ariaSort = each !== column ? null : order.sign > 0 ? 'ascending' : 'descending'
  })
  showRanges()
}

// Only the rows in sight and a few more exist; empty space stands for the rest.
function showRanges() {
  const first = clamp(Math.floor($('list').scrollTop / ROW) - 15, Math.max(0, listed.length - 45))
  const rows = listed.slice(first, first + 45)
  $('ranges').style.setProperty('--above', `${first * ROW}px`)
  sync($('ranges').tBodies[0], 'tr', rows, (range) => range.id, (row, range, at) => {
    row.ariaRowIndex = first + at + 2
    fillRow(row, RANGES, range)
  })
}

// A split further up must not push away the rows that somebody reads.
function renewRanges() {
  const top = $('list').scrollTop, before = Math.floor(top / ROW), id = listed[before]?.id
  listRanges()
  const after = listed.findIndex((range) => range.id === id)
  if (top && order.by === 'From' && after >= 0 && after !== before) $('list').scrollTop = top + (after - before) * ROW
}

function relist() {
  $('list').scrollTop = 0
  listRanges()
}

function sortBy(column) {
  order = { by: column.name, sign: order.by === column.name ? -order.sign : column.sign ?? 1 }
  relist()
}

function refilter() {
  $('search').value = ''
  if (radio('only').value === 'hot') order = {}
  relist()
}

function pick(row) {
  picked = row && { ...row, next: heat.rows[heat.rows.indexOf(row) + 1]?.first }
  $('node').value = ''
  radio('only', '[value=all]').checked = true
  refilter()
  $('list').focus({ preventScroll: true })
  $('list').parentNode.scrollIntoView({ block: 'nearest' })
}

// ---- The heat map: a pixel for each cell, which the browser stretches

const UNITS = { writes: (value) => `${rate(value)} writes/s`, reads: (value) => `${rate(value)} reads/s`, written: (value) => `${size(value)}/s written` }
const slotOf = (at) => SLOTS - 1 - Math.round((heat.columns.at(-1).at - at) / heat.columnSeconds / 1000)
const share = (part, all) => `${(100 * part) / all}%`

// Paints the legend; its pixels are the colours of the map.
function palette() {
  const pen = $('scale').getContext('2d', { willReadFrequently: true }), blend = pen.createLinearGradient(0.5, 0, 63.5, 0)
  const stops = getComputedStyle(document.body).getPropertyValue('--heat').trim().split(' ')
  stops.forEach((colour, at) => blend.addColorStop(at / (stops.length - 1), colour))
  pen.fillStyle = blend
  pen.fillRect(0, 0, 64, 1)
  return new Uint32Array(pen.getImageData(0, 0, 64, 1).data.buffer)
}

function showHeat() {
  if (!heat) return
  const what = radio('what').value, { rows } = heat, colours = palette()
  const columns = heat.columns.filter((column) => slotOf(column.at) >= 0)
  const totals = rows.map((_, row) => sum(columns, (column) => column[what][row]))
  const most = Math.max(0, ...columns.map((column) => Math.max(...column[what])))
  const image = new ImageData(SLOTS, rows.length || 1), pixels = new Uint32Array(image.data.buffer)
  for (const column of columns) {
    const slot = slotOf(column.at)
    // By the root, or one hot range would make all others look idle.
    column[what].forEach((value, row) => { pixels[row * SLOTS + slot] = colours[Math.ceil(63 * Math.sqrt(value / most || 0))] })
  }
  Object.assign($('heat'), { width: SLOTS, height: image.height }).getContext('2d').putImageData(image, 0, 0)
  write($('most'), UNITS[what](most))
  write($('hottest'), most ? `Highest load: ${nameOf(rows[totals.indexOf(Math.max(...totals))])}` : 'No activity in this period')
  showAxes()
  showTip()
}

function showAxes() {
  const { rows, columns, columnSeconds } = heat, every = Math.ceil(rows.length / 22)
  const named = rows.map((row, at) => [showsKeys ? row.start || '(start)' : `range ${row.first}`, at]).filter(([, at]) => at % every === 0 && at + every <= rows.length)
  sync($('keys'), 'span', named, place, (label, [text, at]) => {
    Object.assign(label, { className: 'key', title: text }).style.top = share(at, rows.length)
    write(child(label, 0, 'bdi'), text)
  })
  const width = columnSeconds * 1000, step = width * ($('plot').clientWidth < 360 ? 30 : columnSeconds > 60 ? 15 : 18)
  const begin = columns.at(-1)?.at - (SLOTS - 1) * width, ticks = []
  for (let at = Math.ceil(begin / step) * step; at < begin + (SLOTS - 10) * width; at += step) ticks.push(at)
  sync($('times'), 'span', ticks, place, (label, at) => {
    label.style.left = share(at - begin, SLOTS * width)
    write(label, clock(at).slice(0, 5))
  })
}

function showTip() {
  const row = cursor && heat.rows[cursor.row]
  $('tip').hidden = $('cursor').hidden = !row
  if (!row) return
  const column = heat.columns.find(({ at }) => slotOf(at) === cursor.slot), count = heat.rows.length
  const values = column ? [clock(column.at), ...Object.entries(UNITS).map(([what, words]) => words(column[what][cursor.row]))] : ['No data for this time']
  write($('tip'), [rangesOf(row), ...(showsKeys ? [keysOf({ start: cutKey(row.start), end: cutKey(row.end) })] : []), ...values].join('\n'))
  Object.assign($('cursor').style, { left: share(cursor.slot, SLOTS), top: share(cursor.row, count), width: share(1, SLOTS), height: share(1, count) })
  // On the side of the cell where there is more room.
  const sides = (at, all) => (at < all / 2 ? [share(at + 1, all), 'auto'] : ['auto', share(all - at, all)])
  const [[left, right], [top, bottom]] = [sides(cursor.slot, SLOTS), sides(cursor.row, count)]
  Object.assign($('tip').style, { left, right, top, bottom })
}

function point(slot, row) {
  cursor = heat && slot !== null ? { slot: clamp(slot, SLOTS - 1), row: clamp(row, heat.rows.length - 1) } : null
  showTip()
}

function pointAt({ clientX, clientY }) {
  const box = $('plot').getBoundingClientRect()
  point(Math.floor((SLOTS * (clientX - box.x)) / box.width), Math.floor((heat?.rows.length * (clientY - box.y)) / box.height))
}

function steer(event) {
  const step = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1], PageUp: [0, -10], PageDown: [0, 10] }[event.key]
  if (step) point((cursor?.slot ?? SLOTS) + step[0], (cursor?.row ?? 0) + step[1])
  else if (event.key === 'Enter' && cursor) pick(heat.rows[cursor.row])
  else if (event.key === 'Escape') point(null)
  else return
  event.preventDefault()
}

// ---- Asking

function clusterOf(status, listed, measured) {
  const member = (node) => {
    const { silent = 'unreachable', entriesBehind, ...stats } = measured.items.find((item) => item.node === node.id) ?? {}
    const hasStats = 'version' in stats
    return { ...node, live: hasStats || silent !== 'unreachable', entriesBehind, stats: hasStats ? stats : null }
  }
  return { ...status.items[0], members: listed.items.map(member) }
}

async function refresh() {
  const span = radio('span').value
  // The heat map is the largest answer and changes least.
  const kept = heat?.span === span && Math.abs(Date.now() - heat.asked) < 2 * PAUSE
  const paths = ['status.json', 'nodes.json', 'stats.json', 'ranges.json', 'commands.json', 'top.json', 'slow.json', 'timeline.json', ...(kept ? [] : [`heat.json?span=${span}`])]
  const answers = await Promise.allSettled(paths.map(get))
  const [ofStatus, ofNodes, ofStats, ofRanges, ofCommands, ofTop, ofSlow, ofTimeline, ofHeat] = answers.map((answer) => answer.value)
  const ofCluster = ofStatus && ofNodes && ofStats && clusterOf(ofStatus, ofNodes, ofStats)
  const failure = answers.find((answer) => answer.reason)?.reason
  cluster = ofCluster ?? cluster
  ranges = ofRanges?.ranges.map((range, at) => Object.assign(range, { at })) ?? ranges
  showsKeys = ofRanges?.showsKeys ?? showsKeys
  if (ofHeat) heat = { ...ofHeat, span, asked: Date.now() }
  const sections = [
    () => updateHealth(ofCluster, ofTimeline, failure),
    ...(cluster ? [showCounts, showNodes, showRoundTrips, renewRanges, showHeat] : []),
    () => heat && showCurves(heat),
    () => ofTop && showHotKeys(ofTop, showsKeys),
    () => cluster && ofSlow && showSlowRequests(ofSlow, cluster.timeMs),
    () => ofCommands && showCommands(ofCommands),
    () => cluster && ofTimeline && showTimeline(ofTimeline, cluster.timeMs),
  ]
  for (const show of sections) {
    try {
      show()
    } catch (error) {
      reportError(error) // the other sections must stay current
    }
  }
}

head('nodes', NODES)
head('ranges', RANGES, sortBy)
const wake = repeat(refresh)
const searchAgain = repeat(locate)
$('search').oninput = () => {
  relist()
  searchAgain()
}
$('reset').onclick = () => pick(null)
$('list').onscroll = showRanges
document.onchange = ({ target }) => ({ node: refilter, only: refilter, what: showHeat, span: wake })[target.name || target.id]?.()
Object.assign($('plot'), {
  onpointermove: pointAt,
  onpointerleave: () => point(null),
  onblur: () => point(null),
  onfocus: () => cursor || point(SLOTS, 0),
  onkeydown: steer,
  onclick: (event) => { pointAt(event); if (cursor) pick(heat.rows[cursor.row]) },
})
matchMedia('(prefers-color-scheme: dark)').onchange = showHeat
