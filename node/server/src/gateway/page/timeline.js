// Shows `timeline.json`: the recent restarts, elections and administrative changes, newest first.

import { $, head, showTable, write } from './elements.js'
import { clock, duration, several } from './format.js'

const TOPICS = { node: 'Node', election: 'Election', change: 'Change' }
const EVENTS = [
  { name: 'Time', hint: ({ at }) => new Date(at).toString(), cell: ({ at }) => [clock(at)] },
  { name: 'Age', kind: 'number', cell: ({ age }) => [duration(age / 1000), 'dim'] },
  { name: 'Type', cell: ({ topic }) => [TOPICS[topic], 'dim'] },
  { name: 'Event', kind: 'words', cell: ({ text, folded }) => [folded ? `${text}, after ${several(folded, 'other election')}` : text] },
  { name: 'Seen by', cell: ({ observers }) => [`node${observers.length > 1 ? 's' : ''} ${observers.join(', ')}`, 'dim'] },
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
  showTable('events', EVENTS, wanted === 'all' ? foldElections(listed) : listed, ({ at, observers, text }) => `${at} ${observers[0]} ${text}`)
  write($('events-note'), several(listed.length, 'event'))
}

// Shows the document. `now` is the node's time.
export function showTimeline(timeline, now) {
  events = timeline.events.map((event) => ({ ...event, age: now - event.at }))
  listEvents()
}

head('events', EVENTS)
$('topics').onchange = listEvents
