// Shows `timeline.json`: the recent problems, restarts, elections and changes. Those that still go on come first.

import { $, head, place, showTable, write } from './elements.js'
import { clock, duration, several } from './format.js'

const TOPICS = { problem: 'Problem', node: 'Node', election: 'Election', change: 'Change' }
const TONES = { running: 'worst', failed: 'bad', cancelled: 'dim', done: 'good' }

// Returns the cell that says when an outage or an operation has ended, and with which result.
function endOf({ at, endedAt, isOngoing, result, age, topic }) {
  const tone = TONES[result] ?? (isOngoing && topic === 'problem' ? 'bad worst' : '')
  if (isOngoing) return [`${result ?? 'ongoing'} for ${duration(age / 1000)}`, tone]
  // The meta group records only the end of a split.
  if (endedAt === null || (result && endedAt === at)) return [result ?? '', tone]
  return [`${result ?? 'ended'} after ${duration((endedAt - at) / 1000)}`, tone, `at ${clock(endedAt)}`]
}

function textOf({ text, folded, details, observers }) {
  const seen = observers.length ? [`seen by node${observers.length > 1 ? 's' : ''} ${observers.join(', ')}`] : []
  return [folded ? `${text}, after ${several(folded, 'other election')}` : text, '', [...details, ...seen].join('; ')]
}

const EVENTS = [
  { name: 'Start', hint: ({ at }) => new Date(at).toString(), cell: ({ at, age }) => [clock(at), '', `${duration(age / 1000)} ago`] },
  { name: 'Type', kind: 'topic', cell: ({ topic }) => [TOPICS[topic], topic === 'problem' ? 'bad' : 'dim'] },
  { name: 'Event', kind: 'words', hint: ({ text }) => text, cell: textOf },
  { name: 'End', cell: endOf },
]

let events = []

// Keeps only the latest of consecutive new leaders, because the balancer alone would fill the table with them.
function foldElections(all) {
  const isNewLeader = (event) => event?.topic === 'election' && event.text.includes('became the leader')
  const kept = []
  for (const event of all) {
    if (isNewLeader(event) && isNewLeader(kept.at(-1))) kept.at(-1).folded++
    else kept.push({ ...event, folded: 0 })
  }
  return kept
}

function listEvents() {
  const wanted = document.querySelector('[name=topic]:checked').value
  const listed = events.filter(({ topic }) => wanted === 'all' || topic === wanted)
  showTable('events', EVENTS, wanted === 'all' ? foldElections(listed) : listed, place)
  write($('events-note'), several(listed.length, 'event'))
}

// Shows the document. `now` is the node's time.
export function showTimeline(timeline, now) {
  events = timeline.events.map((event) => ({ ...event, age: now - event.at }))
  listEvents()
}

head('events', EVENTS)
$('topics').onchange = listEvents
