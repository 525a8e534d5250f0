// Finds a node with the Sentinel clients of ioredis and node-redis. The arguments are those of sentinel.py.
const assert = require('node:assert')
const { readFileSync } = require('node:fs')
const Redis = require('ioredis')
const { createSentinel } = require('redis')

const sentinels = [{ host: '127.0.0.1', port: Number(process.argv[2]) }]
const tls = { ca: readFileSync(process.argv[4]) }
const password = 'secret'

async function main() {
  const secure = { tls, sentinelTLS: tls, enableTLSForSentinelMode: true, password, sentinelPassword: password }
  const writer = new Redis({ name: 'any-name', sentinels, failoverDetector: true, ...secure })
  await writer.set('node', 'found')
  const options = { password, socket: { tls: true, ...tls } }
  const reader = createSentinel({ name: 'other', sentinelRootNodes: sentinels, nodeClientOptions: options, sentinelClientOptions: options })
  await reader.connect()
  assert.equal(await reader.get('node'), 'found')
  process.exit(0)
}

main()
