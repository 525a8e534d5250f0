// Shows `timeline.json`: the recent restarts, elections and administrative changes, newest first.

import { $, head, showTable, write } from './elements.js'
import { clock, duration, several } from './format.js'

const TOPICS = { node: 'Node', election: 'Election', change: 'Change' }
const EVENTS = [
  { name: 'Time', hint: ({ at }) => new Date(at).toString(), cell: ({ at }) => [clock(at)] },
  { name: 'Age', kind: 'number', cell: ({ age }) => [duration(age / 1000), 'dim'] },
  { name: 'Type', cell: ({ topic }) => [TOPICS[topic], 'dim'] },
  { name: 'Event', kind: 'words', cell: ({ text }) => [text] },
  { name: 'Seen by', cell: ({ observers }) => [`node${observers.length > 1 ? 's' : ''} ${observers.join(', ')}`, 'dim'] },
]

let events = []

function listEvents() {
  const wanted = document.querySelector('[name=topic]:checked').value
  const listed = events.filter(({ topic }) => wanted === 'all' || topic === wanted)
  showTable('events', EVENTS, listed, ({ at, observers, text }) => `${at} ${observers[0]} ${text}`)
  write($('events-note'), several(listed.length, 'event'))
}

// Shows the document. `now` is the node's time.
export function showTimeline(timeline, now) {
  events = timeline.events.map((event) => ({ ...event, age: now - event.at }))
  listEvents()
}

head('events', EVENTS)
$('topics').onchange = listEvents
