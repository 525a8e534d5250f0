// Ordinary use of ioredis: `node ioredis.cjs PORT PORT PORT`.
const assert = require('node:assert')
const { Redis } = require('ioredis')
const ports = process.argv.slice(2)

async function main() {
  const open = (port, options) => new Redis({ port: Number(port), connectionName: 'io', ...options })
  const [one, two, three] = ports.map((port) => open(port))
  assert.equal(await one.ping(), 'PONG')

  assert.equal(await one.set('io:k', 'v', 'EX', 100), 'OK')
  assert.equal(await two.get('io:k'), 'v')
  assert.equal(await one.set('io:k', 'w', 'NX'), null)
  assert.equal(await one.getset('io:k', 'w'), 'v')
  assert.equal(await two.incrby('io:n', 42), 42)
  assert.deepEqual(await three.mget('io:k', 'io:none', 'io:n'), ['w', null, '42'])
  assert.deepEqual(await one.getBuffer('io:k'), Buffer.from('w'))
  await one.set('io:bytes', Buffer.from([0, 255, 13, 10]))
  assert.deepEqual(await two.getBuffer('io:bytes'), Buffer.from([0, 255, 13, 10]))
  // Keys that begin with different hexadecimal digits are in different ranges.
  assert.equal(await one.mset('1:io', 1, 'e:io', 2), 'OK')
  assert.deepEqual(await two.multi().decr('1:io').incr('e:io').exec(), [[null, 0], [null, 3]])
  await assert.rejects(one.incr('io:k'), /not an integer/)

  const pipeline = one.pipeline()
  for (let number = 0; number < 2000; number++) pipeline.set(`io:p${number}`, number).get(`io:p${number}`)
  const replies = await pipeline.exec()
  assert.ok(replies.every(([error, reply], at) => !error && reply === (at % 2 ? String((at - 1) / 2) : 'OK')))

  const found = new Set()
  for await (const keys of two.scanStream({ match: 'io:p*', count: 100 })) keys.forEach((key) => found.add(key))
  assert.equal(found.size, 2000)

  assert.deepEqual(await one.multi().set('{io}c', 1).incr('{io}c').exec(), [[null, 'OK'], [null, 2]])

  const elsewhere = open(ports[0], { db: 1 })
  assert.equal(await elsewhere.set('io:elsewhere', 1), 'OK')
  assert.equal(await one.get('io:elsewhere'), null)
  assert.equal(await elsewhere.move('io:elsewhere', 0), 1)
  assert.equal(await two.get('io:elsewhere'), '1')

  for (const client of [one, two, three, elsewhere]) await client.quit()
}

main().then(() => { console.log('ioredis works'); process.exit() }, (error) => { console.error(error); process.exit(1) })
