// Shows the document of `flotilla space`: the keys and bytes by database and by prefix, and the largest keys.
// A click on a prefix divides that prefix at its next separator.

import { $, BAR, head, place, showTable, sync, write } from './elements.js'
import { NodeError, get, keyParameter, repeat } from './fetch.js'
import { HIDDEN_KEYS, duration, percent, several, size, whole } from './format.js'

const MEASURING_PAUSE = 400 // ms between two requests while the nodes measure

// The prefixes that were clicked, the outermost first. They are kept in the browser's history and not in the URL,
// because they are parts of keys.
let trail = history.state?.trail ?? []
// The measurement that the visitor is waiting for. A result from before its `time` is not accepted.
let wanted = { time: performance.now(), isExact: false }

const figure = (name, text) => ({ name, kind: 'number', cell: (part) => [`${part.estimated ? '≈ ' : ''}${text(part)}`] })
const SIZES = [
  figure('Keys', (part) => whole(part.keys)),
  figure('Size', (part) => size(part.bytes)),
  { name: 'Share', kind: 'number', cell: (part) => [percent(part.share)] },
  BAR,
]
const databaseOf = ({ database, tenant }) => (tenant ? `${database} of ${tenant}` : database)
const ofTenant = (tenant) => (tenant ? `tenant ${tenant}` : '')
const DATABASES = [{ name: 'Database', cell: (part) => [databaseOf(part)] }, ...SIZES]
const PREFIXES = [
  {
    name: 'Prefix',
    kind: 'key',
    hint: ({ prefix }) => prefix ?? '',
    action: ({ prefix }) => (prefix ? () => follow([...trail, prefix]) : null),
    cell: ({ prefix, tenant }) => (prefix ? [prefix, '', ofTenant(tenant)] : ['(other keys)', 'dim']),
  },
  ...SIZES,
]
const largestColumns = (estimated) => [
  { name: estimated ? 'Large keys (larger ones may exist)' : 'Largest keys', kind: 'key', hint: ({ key }) => key, cell: ({ key, tenant }) => [key, '', ofTenant(tenant)] },
  { name: 'Type', cell: ({ type }) => [type] },
  { name: 'Elements', kind: 'number', cell: ({ elements }) => [elements === null ? null : whole(elements)] },
  { name: 'Size', kind: 'number', cell: ({ bytes }) => [size(bytes)] },
]

function showTrail() {
  sync($('trail'), 'button', trail.length ? ['All keys', ...trail] : [], place, (button, name, at) => {
    write(button, name)
    button.title = name
    button.className = at ? 'key' : ''
    button.disabled = at === trail.length
    button.onclick = () => follow(trail.slice(0, at))
  })
}

function follow(prefixes) {
  history.pushState({ trail: prefixes }, '')
  choose(prefixes)
}

function choose(prefixes) {
  trail = prefixes
  showTrail()
  measure(false)
}

// The old figures stay in place until the new ones arrive, so that the page does not jump.
function measure(isExact) {
  wanted = { time: performance.now(), isExact }
  showWaiting('Measuring…')
  askAgain()
}

function showWaiting(note) {
  $('sizes').inert = true
  write($('space-note'), note)
  $('space-note').className = ''
}

function noteOf({ keys, bytes, estimated, complete, ageMs, keysHidden }) {
  const sentences = [
    !complete && 'Not reliable, because ranges have changed or could not be measured',
    `${estimated ? 'Estimate: about ' : ''}${several(keys, 'key')} with ${size(bytes)} in one replica, before compression`,
    `Measured ${duration(ageMs / 1000)} ago`,
    keysHidden && HIDDEN_KEYS,
  ]
  return `${sentences.filter(Boolean).join('. ')}.`
}

function showSpace(space) {
  const { estimated } = space
  const marked = (part) => ({ ...part, estimated })
  const rest = space.otherKeys.keys && !space.keysHidden ? [space.otherKeys] : []
  showTable('databases', DATABASES, [...space.databases, ...space.tenantDatabases].map(marked), place)
  showTable('prefixes', PREFIXES, [...space.prefixes, ...rest].map(marked), ({ prefix }) => prefix)
  head('largest', largestColumns(estimated))
  showTable('largest', largestColumns(estimated), space.largestKeys, place)
  $('sizes').inert = false
  write($('space-note'), noteOf(space))
  $('space-note').className = space.complete ? '' : 'warn'
  write($('measure'), estimated ? 'Measure exactly' : 'Measure again')
}

async function refresh() {
  const asked = wanted
  const query = new URLSearchParams({ prefix: keyParameter(trail.at(-1) ?? '') })
  if (asked) {
    query.set('maxAgeMs', Math.ceil(performance.now() - asked.time))
    query.set('exact', asked.isExact)
  }
  try {
    const { measuring, items: [space] } = await get(`space.json?${query}`)
    if (asked !== wanted) return
    if (measuring) {
      showWaiting('Measuring…')
      return MEASURING_PAUSE
    }
    wanted = null
    if (space) showSpace(space)
    else showWaiting('Nothing was measured, because this node does not reach the leaders of all ranges.')
  } catch (error) {
    if (!(error instanceof NodeError)) throw error
    showWaiting(error.message)
  }
}

head('databases', DATABASES)
head('prefixes', PREFIXES)
showTrail()
$('measure').onclick = () => measure(true)
addEventListener('popstate', ({ state }) => {
  // A link to a section creates an entry without a state, which keeps the prefix.
  if (!state) history.replaceState({ trail }, '')
  else if (state.trail.at(-1) !== trail.at(-1)) choose(state.trail)
})
history.replaceState({ trail }, '')
const askAgain = repeat(refresh)
