// Shows the verdict of `flotilla status`: the problems with their next steps, the warnings, and links to the other
// nodes. The page judges nothing itself, except whether its data is still current.

import { $, child, place, sync, write, writeWithCommands } from './elements.js'
import { clock, duration, several } from './format.js'

const OLD = 8000 // ms without a response after which nothing is trusted; a good one can take 2 s

let cluster = null
let outages = [] // the events of the timeline that are still going on
let answered = 0 // the time at which the node last sent all documents
let failure = null // the reason why it has not done so since

// Records the result of a round of requests. `error` is a `NodeError` if one of them has failed.
export function updateHealth(ofCluster, timeline, error) {
  cluster = ofCluster ?? cluster
  outages = timeline?.events.filter((event) => event.isOngoing) ?? outages
  failure = error
  if (!error) answered = Date.now()
  showHealth()
}

// Returns the state of the page and its headline.
function headline() {
  const node = cluster ? `node ${cluster.node}` : 'the node'
  if (failure?.hasResponded) return ['stale', `Error from ${node}`]
  if (failure || Date.now() - answered > OLD) return ['stale', `No response from ${node}`]
  const { findings } = cluster
  const warnings = warningsOf(cluster)
  if (isolation()) return ['wrong', `Node ${cluster.node} reaches no majority of the nodes`]
  const counts = [findings.length && several(findings.length, 'problem'), warnings.length && several(warnings.length, 'warning')]
  if (findings.length) return ['wrong', counts.filter(Boolean).join(', ')]
  // A verdict may be a second older than the figures of the nodes, and reports a problem only once it has lasted.
  const silent = cluster.members.find(({ stats }) => !stats)
  if (silent) return ['warned', `Waiting for node ${silent.id} to respond`]
  return warnings.length ? ['warned', `Healthy, with ${counts[1]}`] : ['well', 'Healthy']
}

const isolation = () => cluster?.findings.find(({ cause }) => cause.startsWith('Isolated'))

const warningsOf = ({ warnings, summary }) => (summary.clocks ? [...warnings, `wrong clocks: ${summary.clocks}`] : warnings)

function notesOf({ summary, backups, notes, timeMs, findings, members }) {
  const verification = (verifiedMs) => (verifiedMs ? `verified ${duration((timeMs - verifiedMs) / 1000)} ago` : 'never verified')
  const ofBackups = summary.backups.map((text, at) => `backup: ${text}${backups?.[at] ? `, ${verification(backups[at].verifiedMs)}` : ''}`)
  const replicas = summary.outlook ? `${summary.replicas}; ${summary.outlook}` : summary.replicas
  // Until the verdict reports a silent node, its summary would still permit stopping another one.
  const isOutdated = !findings.length && members.some(({ stats }) => !stats)
  const tolerance = isOutdated ? [] : [replicas, summary.zones]
  return [...tolerance, ...ofBackups, summary.feeds && `feeds: ${summary.feeds}`, ...notes].filter(Boolean)
}

function fillProblem(item, { text, cause, advice, runbook }) {
  const began = outages.find((outage) => outage.cause === cause)?.at
  writeWithCommands(child(item, 0, 'b'), text)
  write(child(item, 1, 'span'), began ? ` since ${clock(began)} (${duration((cluster.timeMs - began) / 1000)})` : '')
  const steps = advice ? `${advice[0].toUpperCase()}${advice.slice(1)}.` : ''
  writeWithCommands(child(item, 2, 'div'), runbook ? `${steps} Runbook: ${runbook}.` : steps)
}

function showFindings(isStale) {
  // If the node is cut off, its other problems probably only follow from that.
  const first = isolation()
  const findings = first ? [first, ...cluster.findings.filter((each) => each !== first)] : cluster?.findings ?? []
  const why = [failure?.message ?? 'The node has not responded yet.', answered && `The data below is from ${clock(answered)}.`]
  const advice = 'open the page of another node, or run `flotilla status`'
  const silence = { text: why.filter(Boolean).join(' '), advice, runbook: !failure?.hasResponded && 'FlotillaNodeDown' }
  sync($('problems'), 'li', isStale ? [silence, ...findings] : findings, place, (item, problem, at) => {
    fillProblem(item, problem)
    item.className = at > 0 && (isStale || first) ? 'doubtful' : ''
  })
  sync($('warnings'), 'li', cluster ? warningsOf(cluster) : [], place, writeWithCommands)
  sync($('notes'), 'li', cluster ? notesOf(cluster) : [], place, writeWithCommands)
}

const hostOf = (address) => address.slice(0, address.lastIndexOf(':'))
const isLoopback = (address) => /^(127\.|\[::1\]|localhost:)/.test(address)

function showOtherNodes() {
  const others = cluster?.members.filter(({ id, http }) => id !== cluster.node && http) ?? []
  $('others').hidden = !others.length
  sync($('others').lastElementChild, 'span', others, ({ id }) => id, (item, { id, http, address }) => {
    // A link to the loopback address of another machine would lead to the wrong node, unless a port is forwarded.
    const needsTunnel = isLoopback(http) && !isLoopback(address)
    const port = 17400 + (id % 1000)
    const link = child(item, 0, 'a')
    link.href = `${location.protocol}//${needsTunnel ? `localhost:${port}` : http}/ui/`
    write(link, `node ${id}`)
    writeWithCommands(child(item, 1, 'span'), needsTunnel ? ` after \`ssh -L ${port}:${http} ${hostOf(address)}\`` : '')
  })
}

function showHealth() {
  if (!failure && !answered) return
  const [state, verdict] = headline()
  const isStale = state === 'stale'
  document.body.dataset.state = state
  document.title = `${verdict} · Flotilla`
  write($('verdict'), verdict)
  const age = answered ? `stale for ${duration((Date.now() - answered) / 1000)}` : 'no data'
  write($('pulse'), isStale ? age : `updated ${clock(answered)}`)
  showFindings(isStale)
  showOtherNodes()
}

// An exception is the page's own fault, so it must not look like one of the cluster.
addEventListener('error', ({ message }) => {
  $('fault').hidden = false
  write($('fault'), `This page has a bug, so parts of it may be out of date. The cluster is not affected. ${message}`)
})
document.addEventListener('visibilitychange', showHealth)
setInterval(showHealth, 1000) // a request that hangs must not leave the page green
