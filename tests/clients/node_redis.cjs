// Ordinary use of node-redis: `node node_redis.cjs PACKAGE PORT PORT PORT`.
const assert = require('node:assert')
const [, , name, ...ports] = process.argv
const { createClient, commandOptions } = require(name)

async function main() {
  const open = async (port, options = {}) => {
    const client = createClient({ url: `redis://127.0.0.1:${port}`, name, ...options })
    client.on('error', (error) => { throw error })
    return client.connect()
  }
  const [one, two, three] = await Promise.all(ports.map((port) => open(port)))
  const key = (rest) => `${name}:${rest}`
  assert.equal(await one.ping(), 'PONG')

  // Strings, with lifetimes and conditions.
  assert.equal(await one.set(key('k'), 'v', { EX: 100 }), 'OK')
  assert.equal(await two.get(key('k')), 'v')
  assert.ok([99, 100].includes(await three.ttl(key('k'))))
  assert.equal(await one.set(key('k'), 'w', { NX: true }), null)
  assert.equal(await one.set(key('k'), 'w', { XX: true, GET: true }), 'v')
  assert.equal(await one.getEx(key('k'), { PERSIST: true, type: 'PERSIST' }), 'w')
  assert.equal(await one.ttl(key('k')), -1)
  assert.equal(await two.incr(key('n')), 1)
  assert.equal(await two.incrBy(key('n'), 41), 42)
  assert.deepEqual(await three.mGet([key('k'), key('none'), key('n')]), ['w', null, '42'])
  assert.equal(await one.getDel(key('k')), 'w')
  assert.equal(await one.exists([key('k'), key('n')]), 1)
  assert.equal(await one.mSet({ [`{${name}}a`]: '1', [`{${name}}b`]: '2' }), 'OK')
  await one.set(key('text'), 'x')
  await assert.rejects(one.incr(key('text')), /not an integer/)

  // Commands of one tick are one pipeline.
  const replies = await Promise.all([...Array(2000).keys()].flatMap((number) => [
    one.set(key(`p${number}`), String(number)), one.get(key(`p${number}`)),
  ]))
  assert.ok(replies.every((reply, at) => reply === (at % 2 ? String((at - 1) / 2) : 'OK')))

  // Scans: version 4 reads cursors as numbers.
  for (const client of [one, two, three]) {
    const found = new Set()
    for await (const keys of client.scanIterator({ MATCH: key('p*'), COUNT: 100 })) {
      for (const found_key of [keys].flat()) found.add(found_key)
    }
    assert.equal(found.size, 2000)
  }

  // Transactions.
  const tagged = `{${name}}count`
  assert.deepEqual(await one.multi().set(tagged, '1').incr(tagged).get(tagged).exec(), ['OK', 2, '2'])
  const own = await open(ports[0])
  await own.watch(tagged)
  await two.set(tagged, '7')
  await assert.rejects(own.multi().incr(tagged).exec())
  assert.equal(await two.get(tagged), '7')

  // Keys that begin with different hexadecimal digits are in different ranges.
  const [low, high] = [`1:${name}`, `e:${name}`]
  assert.equal(await one.mSet({ [low]: '1', [high]: '2' }), 'OK')
  await own.watch([low, high])
  assert.deepEqual(await own.multi().decr(low).incr(high).exec(), [0, 3])
  await own.watch([low, high])
  await two.set(high, '7')
  await assert.rejects(own.multi().incr(low).exec())
  assert.deepEqual(await three.mGet([low, high]), ['0', '7'])

  const elsewhere = await open(ports[1], { database: 1 })
  assert.equal(await elsewhere.set(low, 'elsewhere'), 'OK')
  assert.deepEqual([await elsewhere.get(low), await one.get(low)], ['elsewhere', '0'])

  for (const client of [one, two, three, own, elsewhere]) await (client.close ?? client.quit).call(client)
}

main().then(() => console.log(name, 'works'), (error) => { console.error(error); process.exit(1) })
