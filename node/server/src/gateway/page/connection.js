// Shows `connection.json`: the Redis addresses of the nodes, and settings for clients that are ready to copy.

import { $, child, place, sync, write, writeWithCommands } from './elements.js'
import { NodeError, get, repeat } from './fetch.js'

const PAUSE = 15_000 // ms; addresses rarely change
const COPIED = 1500 // ms for which a button confirms that it has copied its text
const STORAGE_KEY = 'flotilla-connect'

let connection = null

function hostAndPort(address) {
  const colon = address.lastIndexOf(':')
  return { host: address.slice(0, colon).replace(/^\[(.*)\]$/, '$1'), port: Number(address.slice(colon + 1)) }
}

// Returns the facts from which all snippets are made. They use TLS only if the nodes have no other port.
function targetOf({ addresses, tlsAddresses, service, needsPassword, needsCertificate }) {
  const hasTls = !addresses.length
  const all = hasTls ? tlsAddresses : addresses
  return { all, nodes: all.map(hostAndPort), service, needsPassword, hasTls, needsCertificate: hasTls && needsCertificate }
}

const quote = JSON.stringify
const present = (parts) => parts.filter(Boolean)
const shellWord = (word) => (/^[\w.:-]+$/.test(word) ? word : `'${word.replaceAll("'", String.raw`'\''`)}'`)

function shell({ all, nodes: [{ host, port }], hasTls, needsCertificate, needsPassword }) {
  const words = [
    `redis-cli -h ${shellWord(host)} -p ${port}`,
    hasTls && '--tls --cacert ca.crt',
    needsCertificate && '--cert client.crt --key client.key',
    needsPassword && '--user USER --askpass',
  ]
  const url = `${hasTls ? 'rediss' : 'redis'}://${needsPassword ? 'USER:PASSWORD@' : ''}${all[0]}`
  return [['Command line', present(words).join(' ')], ['URL of one node', url]]
}

function python({ nodes, service, hasTls, needsCertificate, needsPassword }, servesClusterClients) {
  const options = present([
    needsPassword && 'username="USER", password="PASSWORD"',
    hasTls && 'ssl=True, ssl_ca_certs="ca.crt"',
    needsCertificate && 'ssl_certfile="client.crt", ssl_keyfile="client.key"',
  ]).map((option) => `, ${option}`).join('')
  const list = `nodes = [${nodes.map(({ host, port }) => `(${quote(host)}, ${port})`).join(', ')}]`
  const sentinel = [
    list,
    `sentinel = redis.Sentinel(nodes, sentinel_kwargs=dict(socket_timeout=2${options}))`,
    `client = sentinel.master_for(${quote(service)}, socket_timeout=30${options})`,
  ]
  const cluster = [
    list,
    'startup_nodes = [redis.cluster.ClusterNode(*node) for node in nodes]',
    `client = redis.RedisCluster(startup_nodes=startup_nodes, socket_timeout=30${options})`,
  ]
  return modes(sentinel, servesClusterClients && cluster)
}

function javascript({ nodes, service, hasTls, needsCertificate, needsPassword }, servesClusterClients) {
  const files = present([['ca', 'ca.crt'], needsCertificate && ['cert', 'client.crt'], needsCertificate && ['key', 'client.key']])
  const start = present([
    `const nodes = [${nodes.map(({ host, port }) => `{ host: ${quote(host)}, port: ${port} }`).join(', ')}]`,
    hasTls && `const tls = { ${files.map(([name, file]) => `${name}: fs.readFileSync("${file}")`).join(', ')} }`,
  ])
  const options = present([needsPassword && 'username: "USER", password: "PASSWORD"', hasTls && 'tls'])
  const ofSentinel = present([
    `sentinels: nodes, name: ${quote(service)}, sentinelCommandTimeout: 2000, failoverDetector: true`,
    ...options,
    needsPassword && 'sentinelUsername: "USER", sentinelPassword: "PASSWORD"',
    hasTls && 'sentinelTLS: tls, enableTLSForSentinelMode: true',
  ])
  const ofCluster = present(['slotsRefreshInterval: 5000', options.length && `redisOptions: { ${options.join(', ')} }`])
  const sentinel = [...start, `const client = new Redis({ ${ofSentinel.join(', ')} })`]
  const cluster = [...start, `const client = new Redis.Cluster(nodes, { ${ofCluster.join(', ')} })`]
  return modes(sentinel, servesClusterClients && cluster)
}

function modes(sentinel, cluster) {
  return present([['Sentinel mode', sentinel.join('\n')], cluster && ['Cluster mode', cluster.join('\n')]])
}

function anyClient(target, servesClusterClients) {
  const { addresses, tlsAddresses } = connection
  return present([
    ...shell(target),
    addresses.length && [`Sentinels${servesClusterClients ? ' and cluster nodes' : ''}`, addresses.join(',')],
    tlsAddresses.length && [`Sentinels${servesClusterClients ? ' and cluster nodes' : ''} with TLS`, tlsAddresses.join(',')],
    ['Name of the master', target.service],
  ])
}

async function copy(button, code) {
  getSelection().selectAllChildren(code)
  try {
    await navigator.clipboard.writeText(code.textContent)
    write(button, 'Copied')
  } catch {
    // A page that is served over plain HTTP from another machine has no access to the clipboard.
    write(button, 'Selected')
  }
  setTimeout(() => write(button, 'Copy'), COPIED)
}

function fillSnippet(row, [name, text]) {
  write(child(row, 0, 'span'), name)
  const code = child(row, 1, 'code')
  write(code, text)
  const button = child(row, 2, 'button')
  if (!button.textContent) write(button, 'Copy')
  button.ariaLabel = `Copy: ${name}`
  button.onclick = () => copy(button, code)
}

function showConnection() {
  if (!connection) return
  const target = targetOf(connection)
  const { servesClusterClients } = connection
  const snippetsOf = { any: anyClient, python, javascript }[document.querySelector('[name=client]:checked').value]
  sync($('snippets'), 'div', target.all.length ? snippetsOf(target, servesClusterClients) : [], place, fillSnippet)
  write($('addresses'), target.all.length ? `Redis${target.hasTls ? ' with TLS' : ''} at ${target.all.join(', ')}` : 'No Redis port')
  const notes = target.all.length ? [
    'Every node serves every key. To survive the loss of a node, use your client\'s Sentinel mode.',
    !servesClusterClients && 'Cluster clients need `resp.cluster = true` on all nodes.',
    target.needsPassword && 'Create a user with `flotilla user add`.',
  ] : ['Set `listen.resp` or `listen.resp_tls` to serve Redis clients.']
  writeWithCommands($('connection-note'), present(notes).join(' '))
}

// The section is open for a new visitor, and stays closed once it has been closed.
try {
  $('connect').open = localStorage.getItem(STORAGE_KEY) !== 'closed'
  $('connect').ontoggle = () => localStorage.setItem(STORAGE_KEY, $('connect').open ? 'open' : 'closed')
} catch {
  // The browser blocks the storage, so the section is open on every visit.
}
$('clients').onchange = showConnection
repeat(async () => {
  try {
    connection = await get('connection.json')
  } catch (error) {
    // The banner reports a node that does not respond.
    if (error instanceof NodeError) return
    throw error
  }
  showConnection()
  return PAUSE
})
