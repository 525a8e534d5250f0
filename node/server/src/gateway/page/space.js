// Shows `space.json`: the keys and bytes by database and by prefix, and the largest keys.
// A click on a prefix divides that prefix at its next separator.

import { $, BAR, head, place, showTable, sync, write } from './elements.js'
import { HIDDEN_KEYS, duration, percent, several, size, whole } from './format.js'

let trail = [] // the prefixes that were clicked, the outermost first
let askAgain = () => {}

const SIZES = [
  { name: 'Keys', kind: 'number', cell: (part) => [whole(part.keys)] },
  { name: 'Size', kind: 'number', cell: (part) => [size(part.bytes)] },
  { name: 'Share', kind: 'number', cell: (part) => [percent(part.share)] },
  BAR,
]
const DATABASES = [{ name: 'Database', cell: (database) => [database.name] }, ...SIZES]
const PREFIXES = [
  {
    name: 'Prefix',
    kind: 'key',
    hint: (prefix) => prefix.name,
    action: (prefix) => (prefix.id ? () => follow([...trail, prefix]) : null),
    cell: (prefix) => [prefix.name, prefix.id ? '' : 'dim'],
  },
  ...SIZES,
]
const LARGEST = [
  { name: 'Largest keys', kind: 'key', hint: ({ key }) => key, cell: ({ key }) => [key] },
  { name: 'Type', cell: ({ kind }) => [kind] },
  { name: 'Elements', kind: 'number', cell: ({ elements }) => [elements === null ? null : whole(elements)] },
  { name: 'Size', kind: 'number', cell: ({ bytes }) => [size(bytes)] },
]

function showTrail() {
  const steps = trail.length ? [{ name: 'All keys' }, ...trail] : []
  sync($('trail'), 'button', steps, place, (button, { name }, at) => {
    write(button, name)
    button.className = at ? 'key' : ''
    button.disabled = at === trail.length
    button.onclick = () => follow(trail.slice(0, at))
  })
}

// The old figures stay in place until the new ones arrive, so that the page does not jump.
function follow(prefixes) {
  trail = prefixes
  showTrail()
  showMeasuring()
  askAgain()
}

function showMeasuring() {
  $('sizes').inert = true
  write($('space-note'), 'Measuring…')
}

function noteOf({ total, isEstimate, ageMs, hidesKeys, ranges, measuredRanges }) {
  if (!measuredRanges) return 'Nothing can be measured while no range has a leader.'
  const sentences = [
    measuredRanges !== ranges && `Not reliable: the nodes measured ${several(measuredRanges, 'range')} instead of ${whole(ranges)}`,
    `${isEstimate ? 'About ' : ''}${several(total.keys, 'key')} with ${size(total.bytes)} in one replica, before compression`,
    `Measured ${duration(ageMs / 1000)} ago`,
    hidesKeys && HIDDEN_KEYS,
  ]
  return `${sentences.filter(Boolean).join('. ')}.`
}

// Returns the path of the document for the prefix that is chosen.
export const spacePath = () => (trail.length ? `space.json?prefix=${trail.at(-1).id}` : 'space.json')

// Sets the function to call when `spacePath` has changed.
export function onSpacePathChange(listener) {
  askAgain = listener
}

// Shows the document that was fetched from `path`, unless another prefix has been chosen since.
export function showSpace({ space }, path) {
  if (path !== spacePath()) return
  if (!space) return showMeasuring()
  const withShare = (part) => ({ ...part, share: part.bytes / (space.total.bytes || 1) })
  const rest = space.unlisted.keys && !space.hidesKeys ? [{ name: '(other keys)', id: '', ...space.unlisted }] : []
  showTable('databases', DATABASES, space.databases.map(withShare), ({ name }) => name)
  showTable('prefixes', PREFIXES, [...space.prefixes, ...rest].map(withShare), ({ id }) => id)
  showTable('largest', LARGEST, space.largest, place)
  $('sizes').inert = false
  write($('space-note'), noteOf(space))
  $('space-note').className = space.measuredRanges === space.ranges ? '' : 'warn'
}

head('databases', DATABASES)
head('prefixes', PREFIXES)
head('largest', LARGEST)
