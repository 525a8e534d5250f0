// Shows the document of `flotilla tenant ls`. The section stays hidden while the cluster uses no tenants.

import { $, head, showTable, write } from './elements.js'
import { NodeError, get, repeat } from './fetch.js'
import { percent, rate, several, size, whole } from './format.js'

const LISTED = 100 // tenants in the table
const PAUSE = 5000 // ms between two requests, because the document can be long
const NEAR_LIMIT = 0.9 // as in the warning of `flotilla status`

// A cache is meant to be full, so only a store is highlighted.
const isNearLimit = ({ kind, used }) => kind === 'store' && used >= NEAR_LIMIT
const number = (name, cell) => ({ name, kind: 'number', cell })
const figure = (name, field, words, tone = '') => number(name, ({ [field]: value }) => [words(value), value >= 0.05 ? tone : 'dim'])
const measured = (name, field, words) => number(name, (tenant) => [`${tenant.complete ? '' : '≥ '}${words(tenant[field])}`])

function limitOf(tenant) {
  if (tenant.maxBytes === null) return [null, 'dim']
  const tone = tenant.used >= 1 ? 'bad worst' : 'warn worst'
  return [percent(tenant.used), isNearLimit(tenant) ? tone : '', `of ${size(tenant.maxBytes)}`]
}

const COLUMNS = [
  { name: 'Tenant', hint: ({ id }) => `ID ${id}`, cell: ({ name }) => [name] },
  { name: 'Kind', cell: ({ kind }) => [kind] },
  measured('Keys', 'keys', whole),
  measured('Size', 'bytes', size),
  number('Limit used', limitOf),
  figure('Requests/s', 'requestsPerSecond', rate),
  figure('Errors/s', 'errorsPerSecond', rate, 'warn'),
  figure('Connections', 'connections', whole),
  number('Hit rate', ({ hits, misses }) => (hits + misses ? [percent(hits / (hits + misses))] : [null, 'dim'])),
  figure('Evictions', 'evictions', whole),
  figure('Ranges', 'ranges', whole),
  number('Led by', ({ leaders }) => [leaders.join(' ') || null]),
]

// Whole requests are compared, so that tenants with almost no load keep their places.
const mostImportantFirst = (a, b) => isNearLimit(b) - isNearLimit(a) || Math.round(b.requestsPerSecond) - Math.round(a.requestsPerSecond) || b.bytes - a.bytes

function showTenants(tenants) {
  const isUsed = tenants.length > 1 || tenants.some(({ maxBytes }) => maxBytes !== null)
  $('of-tenants').hidden = $('to-tenants').hidden = !isUsed
  showTable('tenants', COLUMNS, tenants.toSorted(mostImportantFirst).slice(0, LISTED), ({ id }) => id)
  const part = tenants.length > LISTED ? `The ${LISTED} fullest or busiest of ` : ''
  write($('tenants-note'), `${part}${several(tenants.length, 'tenant')}. Hits and evictions count from the start of each node.`)
}

async function refresh() {
  try {
    showTenants((await get('tenants.json')).items)
  } catch (error) {
    if (!(error instanceof NodeError)) throw error
    write($('tenants-note'), error.message)
  }
  return PAUSE
}

head('tenants', COLUMNS)
repeat(refresh)
