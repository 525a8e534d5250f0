// Sends pipelines with a version of ioredis or node-redis, whose package is the first argument.
// tests/tests/product/failover/pipelines.rs describes the others.
const { setTimeout: sleep } = require('node:timers/promises')

const [name, mode, prefix, ports] = process.argv.slice(2)
const library = require(name)
const nodes = ports.split(',').map((port) => ({ host: '127.0.0.1', port: Number(port) }))
const lists = [...'159d'].map((digit) => `${digit}:${prefix}`)
const report = (error) => console.error(error.message)

function connectIoredis() {
  // These are the settings of docs/operating/failover.md.
  const sentinel = { name: 'mymaster', sentinels: nodes, sentinelCommandTimeout: 2000, failoverDetector: true }
  const client = new library.Redis(mode === 'direct' ? nodes[0] : sentinel).on('error', report)
  client.on('end', () => process.exit(1))
  return async (number) => {
    const pipeline = client.pipeline().get('cart:0')
    for (const list of lists) pipeline.rpush(list, number)
    for (const [error] of await pipeline.exec()) if (error) throw error
  }
}

async function connectNodeRedis() {
  const client =
    mode === 'direct'
      ? library.createClient({ socket: nodes[0] })
      : library.createSentinel({ name: 'mymaster', sentinelRootNodes: nodes })
  await client.on('error', report).connect()
  return (number) => {
    const pipeline = client.multi().get('cart:0')
    for (const list of lists) pipeline.rPush(list, number)
    return pipeline.execAsPipeline()
  }
}

async function main() {
  const send = name.startsWith('ioredis') ? connectIoredis() : await connectNodeRedis()
  for (let number = 0; ; number++) {
    await send(String(number)).then(() => console.log(String(number)), report)
    await sleep(10) // pace: The nodes share the processors with all writers.
  }
}

main()
