// Writes with the cluster client of ioredis or node-redis. tests/tests/product/failover/writers.rs describes the
// arguments.
const assert = require('node:assert')
const { setTimeout: sleep } = require('node:timers/promises')
const { Cluster } = require('ioredis')
const { createCluster } = require('redis')

const LISTS = 16
const [library, prefix, ports] = process.argv.slice(2)
const nodes = ports.split(',').map((port) => ({ host: '127.0.0.1', port: Number(port) }))
const report = (error) => console.error(error.message)

async function connectIoredis() {
  const cluster = new Cluster(nodes).on('error', report)
  return { push: (key, value) => cluster.rpush(key, value), masters: () => cluster.nodes('master') }
}

async function connectNodeRedis() {
  const cluster = createCluster({ rootNodes: nodes.map((socket) => ({ socket })) }).on('error', report)
  await cluster.connect()
  await checkShardedPubSub(cluster)
  const masters = () => Promise.all(cluster.masters.map((master) => cluster.nodeClient(master)))
  return { push: (key, value) => cluster.rPush(key, value), masters }
}

async function checkShardedPubSub(cluster) {
  let receive
  const received = new Promise((resolve) => (receive = resolve))
  await cluster.sSubscribe(prefix, (message) => receive(message))
  assert.equal(await cluster.sPublish(prefix, 'news'), 1)
  assert.equal(await received, 'news')
  await cluster.sUnsubscribe(prefix)
}

async function checkListing(masters) {
  const listings = await Promise.all(masters.map((master) => master.keys(`${prefix}:*`)))
  const expected = Array.from({ length: LISTS }, (_, number) => `${prefix}:${number}`)
  assert.deepEqual(listings.flat().sort(), expected.sort())
}

async function main() {
  const client = await { ioredis: connectIoredis, 'node-redis': connectNodeRedis }[library]()
  for (let number = 0; ; number++) {
    if (number === LISTS) await checkListing(await client.masters())
    await client.push(`${prefix}:${number % LISTS}`, String(number)).then(() => console.log(String(number)), report)
    await sleep(10) // pace: The nodes share the processors with all writers.
  }
}

main()
