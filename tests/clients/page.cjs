// The node's page in Chromium: `node page.cjs fresh|few|many|faults|login HTTP_PORT RESP_PORT`, run by tests/tests/product/page.rs. FLOTILLA_BINARY names
// the command line, whose own variables name the cluster. A printed line `do VERB NODE` asks the test to do that to a node.
// With FLOTILLA_PAGE_PICTURES=DIRECTORY it leaves screenshots there.
const assert = require('node:assert/strict')
const { randomBytes } = require('node:crypto')
const { existsSync } = require('node:fs')
const { delimiter, join } = require('node:path')
const { setTimeout: pause } = require('node:timers/promises')
const execFile = require('node:util').promisify(require('node:child_process').execFile)
const Redis = require('ioredis')
const { chromium } = require('playwright-core')

const [, , scene, httpPort, respPort] = process.argv
const ORIGIN = `http://127.0.0.1:${httpPort}`
const PATIENCE = 90_000 // a loaded machine is slow; never a measurement
const MARKUP = '<img src=x onerror=alert(1)>'
const complaints = []
let nodeIsGone = false
let isBugPlanted = false

// Repeats a check until it holds: the page and the cluster both take their time.
async function until(what, check) {
  for (const begin = Date.now(); ; await pause(250)) {
    try {
      const result = await check()
      console.log(`${process.uptime().toFixed(1)} s: ${what}`)
      return result
    } catch (error) {
      assert.deepEqual(complaints, [])
      if (Date.now() - begin > PATIENCE) throw new Error(`still waiting: ${what}`, { cause: error })
    }
  }
}

const nodePorts = process.env.FLOTILLA_PAGE_PORTS.split(',').map((ports) => ports.split('/').map(Number)) // [HTTP, Redis] of each node
const pageOf = (id) => `http://127.0.0.1:${nodePorts[id - 1][0]}/ui/`

async function flotilla(...words) {
  const run = execFile(process.env.FLOTILLA_BINARY, [...words, '-o', 'json'], { maxBuffer: 1 << 26 })
  // `status` answers with code 5 if something is wrong.
  const { stdout } = await run.catch((error) => (words[0] === 'status' && error.stdout ? error : Promise.reject(error)))
  return JSON.parse(stdout).items
}

// Runs in the page before its own script.
function watch() {
  addEventListener('securitypolicyviolation', (event) => console.error(`policy: ${event.violatedDirective}`))
  setInterval(() => {
    const isSilent = /no answer|unreachable/.test(document.querySelector('#nodes tbody')?.textContent)
    if (isSilent && document.body.dataset.state === 'well') console.error('the page is green above a node that does not answer')
  }, 50)
  const [real, open] = [fetch, new Set()]
  window.asked = 0
  window.fetch = (url, options) => {
    if (open.has(url)) console.error(`asked again before the answer: ${url}`)
    open.add(url)
    window.asked++
    return real(url, options).finally(() => open.delete(url))
  }
}

async function open(browser, httpCredentials) {
  const permissions = ['clipboard-read', 'clipboard-write']
  const page = await browser.newPage({ colorScheme: 'light', viewport: { width: 1440, height: 1000 }, permissions, httpCredentials })
  page.setDefaultTimeout(PATIENCE)
  page.on('pageerror', (error) => isBugPlanted || complaints.push(`thrown: ${error.stack}`))
  page.on('console', (message) => {
    const expected = nodeIsGone && message.text().includes('net::ERR_')
    if (message.type() === 'error' && !expected) complaints.push(`console: ${message.text()}`)
  })
  page.on('request', (request) => {
    const own = request.method() === 'GET' && request.url().startsWith(`${ORIGIN}/`)
    if (!own) complaints.push(`request: ${request.method()} ${request.url()}`)
  })
  await page.addInitScript(watch)
  const answer = await page.goto(ORIGIN)
  assert.match(answer.headers()['content-security-policy'], /default-src 'none'/)
  page.on('load', () => complaints.push('the page was loaded again'))
  return page
}

// The first line of each cell of a table.
const rows = (page, table) => page.$$eval(`#${table} tbody tr`, (all) => all.map((row) => [...row.cells].map((cell) => cell.firstChild.textContent)))
const ids = async (page) => (await rows(page, 'ranges')).map(([id]) => Number(id))
const state = (page) => page.getAttribute('body', 'data-state')
const choose = (page, name) => page.getByRole('radio', { name, exact: true }).check()
const locate = async (key) => (await flotilla('range', 'locate', '--key-format', 'escaped', key))[0].range.id
const split = (keys) => until('the split is made', () => flotilla('range', 'split', '--key-format', 'escaped', '--at-key', keys.join(',')))

async function picture(page, name) {
  const directory = process.env.FLOTILLA_PAGE_PICTURES
  if (directory) await page.screenshot({ path: join(directory, `${scene}-${name}.png`), fullPage: true })
}

// A range of `range ls` as the first five cells of its row.
function asRow({ id, start, end, leader, voters }) {
  const text = (key) => key.utf8 ?? key.hex.replace(/../g, '\\x$&')
  return [`${id}`, text(start) || '(start)', end ? text(end) : '(end)', `${leader}`, voters.toSorted().join(' ')]
}

async function rangesAgree(page, count, part = (all) => all) {
  const shown = (await rows(page, 'ranges')).map((row) => row.slice(0, 5))
  assert.equal(await page.textContent('#found'), `${count.toLocaleString('en')} ranges`)
  const listed = await flotilla('range', 'ls')
  assert.equal(listed.length, count)
  assert.deepEqual(shown, part(listed, shown.length).map(asRow))
}

// Not "all is well": a busy machine may really have a slow disk.
async function healthAgrees(page) {
  const [status] = await flotilla('status')
  const shown = (selector) => page.locator(selector).allTextContents()
  const { healthProblems: problems, warnings } = status
  assert.deepEqual(await shown('#problems b'), problems.map((problem) => problem.replaceAll('`', '')).sort((a, b) => /cut off/.test(b) - /cut off/.test(a)))
  assert.equal((await shown('#warnings li')).length, warnings.length)
  assert.equal(await state(page), problems.length ? 'wrong' : warnings.length ? 'warned' : 'well')
  const nodes = (await flotilla('node', 'ls')).map((node) => [`${node.id} · ${node.address}`, node.replicas.toLocaleString('en')])
  assert.deepEqual((await rows(page, 'nodes')).map(([node, , replicas]) => [node, replicas]), nodes)
}

async function finds(page, keys) {
  for (const key of keys) {
    await page.fill('#search', key)
    await until(`${key} is found where the command line locates it`, async () => assert.deepEqual(await ids(page), [await locate(key)]))
  }
  await page.fill('#search', '')
}

// Rows of the heat map that have the legend's last colour somewhere.
function hottestRows() {
  const pixels = ({ width, height }, pen) => [...new Uint32Array(pen.getImageData(0, 0, width, height).data.buffer)]
  const [map, scale] = ['heat', 'scale'].map((id) => document.getElementById(id))
  const hottest = pixels(scale, scale.getContext('2d')).at(-1)
  return [...new Set(pixels(map, map.getContext('2d')).flatMap((pixel, at) => (pixel === hottest ? [Math.floor(at / map.width)] : [])))]
}

// Writes one key and reads another until the function that it returns is called.
function load(written, read) {
  // One connection would keep its order by locking both keys, which is a write in both ranges.
  const [writer, reader] = [new Redis({ port: Number(respPort) }), new Redis({ port: Number(respPort) })]
  let going = true
  const work = (async () => {
    // Many at once, so that even a slow node gets more of these than it writes for its splits. What it refuses is only less load.
    const both = () => [writer.set(written, 'v'.repeat(100)), reader.get(read)]
    for (; going; await pause(200)) await Promise.allSettled(Array.from({ length: 30 }, both).flat())
    writer.disconnect()
    reader.disconnect()
  })()
  return () => { going = false; return work }
}

async function clickHottest(page) {
  const [[row], count, box] = [await page.evaluate(hottestRows), await page.getAttribute('#heat', 'height'), await page.locator('#plot').boundingBox()]
  // Without a row, the click would wait for ever at a position that is not a number.
  assert.notEqual(row, undefined, 'the heat map has a hottest row')
  await page.click('#plot', { position: { x: box.width - 2, y: ((row + 0.5) * box.height) / count } })
}

async function looks(page) {
  const brightness = () => page.$eval('body', (body) => Number(getComputedStyle(body).backgroundColor.match(/\d+/)[0]))
  const legend = () => page.$eval('#scale', (scale) => scale.toDataURL())
  assert.ok((await brightness()) > 200)
  await picture(page, 'light')
  const light = await legend()
  await page.emulateMedia({ colorScheme: 'dark' })
  await until('it is dark, the heat map too', async () => assert.ok((await brightness()) < 50 && (await legend()) !== light))
  await picture(page, 'dark')
  const wide = page.viewportSize()
  await page.setViewportSize({ width: 320, height: 700 })
  assert.ok(await page.$eval('html', (all) => all.scrollWidth <= all.clientWidth), 'a narrow page does not scroll sideways')
  await picture(page, 'narrow')
  await page.getByRole('link', { name: 'Ranges' }).click()
  const [header, section] = await Promise.all(['header', '#of-ranges'].map((selector) => page.locator(selector).boundingBox()))
  assert.ok(section.y >= header.height && section.y < 700, 'a link leads to its section, below the header')
  await page.setViewportSize(wide)
}

async function heatIsWhereTheLoadIs(page) {
  const [written, read] = await until('the keys are located', () => Promise.all(['50:w', 'a0:r'].map(locate)))
  for (const [what, row] of [['Reads', 10], ['Bytes written', 5], ['Writes', 5]]) {
    await choose(page, what)
    await until(`${what}: row ${row} is hot`, async () => assert.deepEqual(await page.evaluate(hottestRows), [row]))
  }
  assert.equal(await page.textContent('#hottest'), 'Highest load: 50 to 60')
  await choose(page, 'Hot')
  await until('both ranges are the hottest', async () => assert.deepEqual(new Set((await ids(page)).slice(0, 2)), new Set([written, read])))
  await clickHottest(page)
  assert.deepEqual(await ids(page), [written])
  await page.mouse.move(0, 0)
  await page.focus('#plot')
  await page.keyboard.press('PageDown')
  assert.match(await page.innerText('#tip'), new RegExp(`^Range ${read}\na0 to b0\n`))
  await page.keyboard.press('Enter')
  assert.deepEqual(await ids(page), [read])
  await page.click('#reset')
  await page.getByRole('button', { name: 'From' }).click() // "Hot" has sorted by load
  const hours = page.waitForResponse(/span=hours/)
  await choose(page, '6 h')
  assert.ok((await hours).ok())
  await choose(page, '15 min')
}

async function requestsShow(page) {
  await until('both keys are the hottest', async () => {
    assert.deepEqual((await rows(page, 'hot-keys')).slice(0, 2).map((row) => row[3]).sort(), ['50:w', 'a0:r'])
  })
  await until('a slow write is listed with its key', async () => {
    assert.ok((await rows(page, 'slow')).some((row) => /set/i.test(row[2]) && row[7] === '50:w'))
  })
  await until('the rate and both latencies are drawn', async () => {
    for (const line of ['requestsPerSecond', 'readP99Seconds', 'writeP99Seconds']) assert.match(await page.getAttribute(`path.${line}`, 'd'), /^M.*L89 /)
    assert.match(await page.textContent('#rate .values'), /^requests\/s [1-9]/)
  })
}

const eventTexts = async (page) => (await rows(page, 'events')).map((row) => row[2])

// A user with few rights sends commands that succeed, that the gateway denies, and that the range rejects.
async function commandsAndUsersShow(page) {
  const admin = new Redis({ port: Number(respPort) })
  await until('a user is added', () => admin.acl('SETUSER', 'shop', 'on', '>secret', '~*', '+get', '+incr'))
  admin.disconnect()
  const shop = new Redis({ port: Number(respPort), username: 'shop', password: 'secret', enableReadyCheck: false, disableClientInfo: true })
  await until('commands and users have their rates, errors and latencies', async () => {
    await Promise.allSettled([shop.get('50:w'), shop.del('50:w'), shop.incr('50:w')])
    const figures = async (table) => Object.fromEntries((await rows(page, table)).map(([name, ...cells]) => [name, cells]))
    const [commands, users] = [await figures('commands'), await figures('users')]
    for (const [calls, , , median, p99] of [commands.GET, commands.SET, users.default, users.shop]) {
      assert.notEqual(calls, '0')
      assert.match(`${median} ${p99}`, /^[\d.]+ (µs|ms|s) [\d.]+ (µs|ms|s)$/)
    }
    for (const [, , errors] of [commands.DEL, commands.INCR, users.shop]) assert.notEqual(errors, '0')
  })
  shop.disconnect()
  await until('the timeline has the starts and the change', async () => {
    const texts = await eventTexts(page)
    for (const id of [1, 2, 3]) assert.ok(texts.some((text) => text.startsWith(`node ${id} started`)), `node ${id}`)
    assert.ok(texts.some((text) => text.startsWith('default requested: set user shop')))
  })
}

async function linksAndDisksShow(page) {
  await until('each node has a round trip to both others', async () => {
    const cells = (await rows(page, 'round-trips')).flatMap((row) => row.slice(1))
    assert.equal(cells.filter((cell) => /^[\d.]+ (µs|ms|s)$/.test(cell)).length, 6)
  })
  // A forecast needs ten minutes, so the page is given one.
  await page.route('**/stats.json', async (route) => {
    const json = await (await route.fetch()).json()
    Object.assign(json.items[0], { roomBytes: 90 * 2 ** 30, diskGrowthBytesPerDay: 10 * 2 ** 30 })
    await route.fulfill({ json })
  })
  await until('a disk has the days until it is full', async () => assert.ok((await rows(page, 'nodes'))[0].includes('9 d')))
  await page.unrouteAll({ behavior: 'wait' })
}

async function lossIsInTheTimeline(page) {
  await until('the timeline has the loss, and still the start of the lost node', async () => {
    const texts = await eventTexts(page)
    assert.ok(texts.some((text) => /^node 3 (cannot be reached|does not answer)$/.test(text)) && texts.some((text) => text.startsWith('node 3 started')))
    assert.equal((await rows(page, 'round-trips'))[0][3], 'no link')
  })
  await choose(page, 'Elections')
  await until('the timeline has an election', async () => assert.match((await eventTexts(page)).join('\n'), /^node [12] became the leader of range/m))
  await choose(page, 'All events')
}

async function filtersAndSorts(page) {
  await page.selectOption('#node', { label: 'Led by node 2' })
  await until('the ranges of one leader', async () => {
    const led = (await flotilla('range', 'ls')).filter((range) => range.leader === 2)
    assert.deepEqual(await ids(page), led.map((range) => range.id))
  })
  await page.click('#reset')
  const sorted = (await ids(page)).sort((a, b) => a - b)
  for (const expected of [sorted, sorted.toReversed()]) {
    await page.getByRole('button', { name: /^Range\b/ }).press('Enter')
    assert.deepEqual(await ids(page), expected)
  }
  await page.getByRole('button', { name: 'From' }).click()
  // As an id it is one range, as a key in another.
  await page.fill('#search', '12')
  await until('both are found', async () => assert.deepEqual(await ids(page), [3, 12]))
  await page.fill('#search', 'a\\q')
  await until('a malformed key is explained', async () => assert.match(await page.textContent('#found'), /backslash/))
  assert.deepEqual(await ids(page), [])
  await page.fill('#search', '')
}

async function splitsShow(page) {
  await split([MARKUP, '\\x80', '～'])
  await until('the new ranges show', () => rangesAgree(page, 19))
  await until('the heat map has the border', async () => assert.ok((await page.locator('#keys span').allTextContents()).includes(MARKUP)))
  await until('the timeline has the split, with its key and its reason', async () => {
    assert.match(await page.locator('#events tr', { hasText: `at ${MARKUP}` }).textContent({ timeout: 100 }), /split range \d+ at <.*\[by cli\].*done/)
  })
  assert.equal(await page.locator('img').count(), 0)
  // Compared as JavaScript's strings, the first three would be found elsewhere.
  await finds(page, ['😀', '\\x81', '\\xff', 'é', '\\x7f', MARKUP, '<', 'a0', '\\n'])
}

// Ordinary keys lie in two of the cluster's sixteen ranges.
async function dataComesFirst(page) {
  await until('a cluster without keys lists its ranges', async () => assert.equal((await ids(page)).length, 16))
  await until('two keys are written', () => Promise.all([flotilla('kv', 'put', 'cart:1', 'x'), flotilla('kv', 'put', 'user:1', 'x'.repeat(1000))]))
  const [small, large] = await until('the keys are located', () => Promise.all(['cart:1', 'user:1'].map(locate)))
  const firstTwo = async () => (await ids(page)).slice(0, 2)
  await until('the ranges with data come first, the larger one first', async () => assert.deepEqual(await firstTwo(), [large, small]))
  const stop = load('cart:1', 'cart:2')
  await until('the busy range comes before the large one', async () => assert.deepEqual(await firstTwo(), [small, large]))
  await stop()
}

// A real cluster logs a forwarded write only by chance, so the table is given one.
async function forwardedWritesAreInWords(page) {
  const cells = await page.evaluate(async () => {
    const { showSlowRequests } = await import('./requests.js')
    const write = { id: 0, at: 0, micros: 9000, command: 'WRITE', key: 'k', outcome: 'ok', range: 2, node: 1, client: null, stages: [{ stage: 'durable', micros: 8000 }] }
    showSlowRequests({ items: [write] }, 0)
    return [...document.querySelector('#slow tbody tr').cells].map((cell) => cell.textContent)
  })
  assert.deepEqual([cells[2], cells[6], cells[8]], ['forwarded write', 'writing to disk 8 ms', '–'])
}

// The data is small, so every figure is exact. A prefix and a key are markup, and must stay text.
async function spaceShows(page) {
  const [first, third] = [0, 3].map((db) => new Redis({ port: Number(respPort), db }))
  await until('more keys are written', () => Promise.all([
    first.mset('shop:cart:1', 'x', 'shop:cart:2', 'x', 'shop:order:1', 'x'.repeat(3000)),
    first.hset(`${MARKUP}:1`, 'a', 'x'.repeat(9000), 'b', 'x'),
    third.set('job:1', 'x'.repeat(200)),
  ]))
  for (const redis of [first, third]) redis.disconnect()
  const counts = async (table) => (await rows(page, table)).map((row) => row.slice(0, 2))
  const prefixes = [[`${MARKUP}:`, '1'], ['shop:', '3'], ['user:', '1'], ['\\db3:job:', '1'], ['cart:', '1']]
  await until('the command line lists the prefixes', async () => {
    const [report] = await flotilla('space')
    assert.deepEqual(report.prefixes.map(({ prefix, keys }) => [prefix, `${keys}`]), prefixes)
    assert.equal(report.estimated, false)
  })
  await until('so does the page, with the databases and the largest keys', async () => {
    assert.deepEqual(await counts('prefixes'), prefixes)
    assert.deepEqual(await counts('databases'), [['0', '6'], ['3', '1']])
    assert.deepEqual((await rows(page, 'largest'))[0].slice(0, 3), [`${MARKUP}:1`, 'hash', '2'])
  })
  assert.equal(await page.locator('img').count(), 0)
  await picture(page, 'space')
  await page.getByRole('button', { name: 'shop:', exact: true }).click()
  await until('a prefix is divided', async () => assert.deepEqual(await counts('prefixes'), [['shop:order:', '1'], ['shop:cart:', '2']]))
  for (const leave of [() => page.goBack(), () => page.getByRole('button', { name: 'All keys' }).click()]) {
    await leave()
    await until('all prefixes are back', async () => assert.deepEqual(await counts('prefixes'), prefixes))
    await page.getByRole('button', { name: 'shop:', exact: true }).click()
  }
  await page.goBack()
}

// Both large keys compress to almost nothing, and lie in the middle of more keys than an estimate would read.
async function largestKeysAreExact(page) {
  const redis = new Redis({ port: Number(respPort) })
  for (let batch = 0; batch < 24; batch++) {
    const pairs = Array.from({ length: 500 }, (_, at) => [`doc:${batch}:${at}`, randomBytes(3900)])
    await until(`batch ${batch} is written`, () => redis.mset(pairs.flat()))
  }
  for (let batch = 0; batch < 14; batch++) await redis.rpush('doc:7:list', Array(1024).fill('x'.repeat(1024)))
  await redis.set('doc:8:text', 'x'.repeat(1 << 20))
  const expected = [['doc:7:list', 14], ['doc:8:text', 1]]
  const [report] = await until('the command line has measured', () => flotilla('space'))
  assert.deepEqual(report.largestKeys.slice(0, 2).map(({ key, bytes }) => [key, bytes >> 20]), expected)
  assert.deepEqual([report.estimated, report.keys], [false, (await redis.dbsize()) + 1]) // one key is in database 3
  const measure = async () => {
    await page.click('#measure')
    await page.waitForSelector('#sizes:not([inert])')
    return (await rows(page, 'largest')).map(([key, , , size]) => [key, parseInt(size)])
  }
  assert.deepEqual((await measure()).slice(0, 2), expected)
  await redis.del('doc:7:list')
  assert.deepEqual((await measure())[0], expected[1], 'the figures are from after the click')
  redis.disconnect()
  // An estimate needs half a GiB, so the page is given one.
  await page.route('**/space.json*', async (route) => {
    const json = await (await route.fetch()).json()
    await route.fulfill({ json: { ...json, items: json.items.map((space) => ({ ...space, estimated: true })) } })
  })
  await until('every figure of an estimate is marked', async () => {
    assert.match(await page.textContent('#largest th'), /larger ones may exist/)
    for (const [, keys, size] of [...(await rows(page, 'prefixes')), ...(await rows(page, 'databases'))]) assert.match(keys + size, /^≈.*≈/)
  })
  await page.unrouteAll({ behavior: 'wait' })
}

async function databasesAreSearched(page) {
  await split(['session:2', '\\db3:biglist', '\\db3:cart:5', '\\db12:', `long:${'x'.repeat(1000)}`])
  await until('the new ranges are listed, although they are empty', async () => assert.equal((await ids(page)).length, 21))
  await finds(page, ['session:2500', '\\db3:cart:7', '\\db3:a', '\\db3:biglist', '\\db2:z', '\\db12:a', '\\db0:cart:1', '\\xff\\xff', '\\\\db3:cart:7'])
  await until('the heat map has a row for each range', async () => assert.equal(await page.getAttribute('#heat', 'height'), '21'))
  const listed = await flotilla('range', 'ls')
  for (const [row, { id }] of listed.entries()) {
    await page.locator('#plot').scrollIntoViewIfNeeded()
    const plot = await page.locator('#plot').boundingBox()
    await page.mouse.move(plot.x + 5, plot.y + ((row + 0.5) * plot.height) / listed.length)
    const tip = await page.locator('#tip').boundingBox()
    assert.ok(tip.y >= plot.y && tip.y + tip.height <= plot.y + plot.height, `the tip of row ${row} is inside the map`)
    await page.mouse.down()
    await page.mouse.up()
    assert.deepEqual(await ids(page), [id])
  }
  await page.click('#reset')
}

// Copies each snippet that this test can run, and runs it. `secrets` replaces their placeholders.
async function snippetsConnect(page, secrets = {}) {
  const copied = async (name) => {
    await page.getByRole('button', { name: `Copy: ${name}` }).click()
    const text = await page.evaluate(() => navigator.clipboard.readText())
    return text.replace(/\b(USER|PASSWORD)\b/g, (word) => secrets[word] ?? assert.fail(`${word} in ${text}`))
  }
  assert.equal(await copied('Sentinels'), nodePorts.map(([, port]) => `127.0.0.1:${port}`).join(','))
  const clients = [new Redis(await copied('URL of one node'))]
  await choose(page, 'ioredis')
  for (const mode of ['Sentinel mode', 'Cluster mode']) clients.push(new Function('Redis', `${await copied(mode)}; return client`)(Redis))
  await choose(page, 'Any client')
  for (const client of clients) {
    await until('a client with the copied settings reads', async () => assert.equal(await client.get('team:none'), null))
    client.disconnect()
  }
}

async function longNamesFit(page) {
  const name = 'W'.repeat(64)
  const admin = new Redis({ port: Number(respPort) })
  await until('a user is added', () => admin.acl('SETUSER', name, 'on', '>secret', '~*', '+@all'))
  const user = new Redis({ port: Number(respPort), username: name, password: 'secret' })
  await until('the user and the prefix show', async () => {
    await user.set(`${'W'.repeat(60)}:1`, 'x')
    assert.ok((await rows(page, 'users')).some(([shown]) => shown === name) && (await rows(page, 'prefixes')).some(([shown]) => shown.startsWith('WW')))
  })
  for (const redis of [admin, user]) redis.disconnect()
  for (const table of ['users', 'prefixes', 'events']) {
    assert.ok(await page.$eval(`#${table}`, ({ parentNode }) => parentNode.scrollWidth <= parentNode.clientWidth), `all columns of ${table} are in view`)
  }
}

async function focusStaysVisible(page) {
  await page.focus('#plot')
  for (let step = 0; step < 40 && (await page.evaluate(() => !document.activeElement.closest('header'))); step++) {
    const covered = await page.evaluate(() => document.querySelector('header').offsetHeight - document.activeElement.getBoundingClientRect().bottom)
    assert.ok(covered < -8, `the focus is under the header after ${step} steps`)
    await page.keyboard.press('Shift+Tab')
  }
}

async function aBugIsNotBlamedOnTheNode(page) {
  isBugPlanted = true
  await page.route('**/heat.json*', (route) => route.fulfill({ json: { rows: null } }))
  await until('the page admits its bug', async () => assert.match(await page.textContent('#fault'), /This page has a bug/))
  const pulse = await page.textContent('#pulse')
  await until('it stays current', async () => assert.notEqual(await page.textContent('#pulse'), pulse))
  assert.notEqual(await state(page), 'stale')
  await page.unrouteAll({ behavior: 'wait' })
}

// The section appears with the first tenant, whose name also stands beside its range and its database.
async function tenantsShow(page) {
  assert.equal(await page.isVisible('#of-tenants'), false)
  const [{ password }] = await until('a tenant is added', () => flotilla('tenant', 'add', 'mail', '--max-bytes', '1MiB'))
  const redis = new Redis({ port: Number(respPort), password })
  await until('it is nearly full', () => redis.set('queue:1', 'x'.repeat(1_000_000)))
  await until('the page lists it first, and warns', async () => {
    const [first, second] = await rows(page, 'tenants')
    assert.deepEqual([...first.slice(0, 5), first[7], second[0]], ['mail', 'store', '1', '977 KiB', '95 %', '1', 'default'])
    assert.match(await page.textContent('#warnings'), /the tenant mail uses 95 % of its limit/i)
    assert.ok((await rows(page, 'ranges')).some((row) => row[1].startsWith('mail ')))
  })
  await page.click('#measure')
  await until('its database has its name', async () => assert.equal((await rows(page, 'databases')).at(-1)[0], '0 of mail'))
  await picture(page, 'tenants')
  redis.disconnect()
}

async function fresh(page) {
  await dataComesFirst(page)
  await forwardedWritesAreInWords(page)
  await spaceShows(page)
  await databasesAreSearched(page)
  await longNamesFit(page)
  await focusStaysVisible(page)
  await largestKeysAreExact(page)
  await tenantsShow(page)
  await aBugIsNotBlamedOnTheNode(page)
}

// The node has `http.login`. A viewer sees no key, and a user with a rule sees and locates the keys that it covers.
async function login(browser) {
  const add = async (name, ...rights) => {
    const [{ password }] = await until(`${name} is added`, () => flotilla('user', 'add', name, '--role', 'viewer', ...rights))
    return { username: name, password }
  }
  const watcher = await add('watcher')
  const team = await add('team', '--rules', '~team:* +@all')
  await until('a password is required', () => flotilla('user', 'set', 'default', '--rules', 'off'))
  await split(['secret:5', 'team:5'])
  assert.equal((await fetch(`${ORIGIN}/ui/locate.json?key=YQ`)).status, 401)

  let page = await open(browser, watcher)
  const id = await locate('secret:7')
  await until('the heat map names ranges', async () => assert.match(await page.textContent('#keys'), /^(range \d+)+$/))
  await until('the timeline hides the keys of a split', async () => assert.match((await eventTexts(page)).join('\n'), /^split range \d+ at \(hidden\), \(hidden\)$/m))
  assert.doesNotMatch(await page.textContent('body'), /secret|team:/)
  await page.fill('#search', 'secret:7')
  await until('a key is not located', async () => assert.match(await page.textContent('#found'), /permission denied/))
  assert.deepEqual(await ids(page), [])
  await page.fill('#search', `${id}`)
  assert.deepEqual(await ids(page), [id])
  await page.focus('#plot')
  await page.keyboard.press('Enter')
  assert.equal(await page.textContent('#found'), '1 of 18 ranges')
  await picture(page, 'viewer')
  await page.close()

  page = await open(browser, team)
  await finds(page, ['team:4', 'team:7'])
  assert.doesNotMatch(await page.textContent('body'), /secret/)
  await snippetsConnect(page, { USER: team.username, PASSWORD: team.password })
}

// The start, the text and the end of the timeline's rows whose text matches `pattern`.
async function eventsLike(page, pattern) {
  return (await rows(page, 'events')).filter(([, , text]) => pattern.test(text)).map(([start, , text, end]) => ({ start, text, end }))
}

// Makes a fault, and repairs it once the banner has explained it. The timeline must get one row with its start and its end.
async function outageIsRecorded(page, { make, repair, problem, command }) {
  await until('the cluster is healthy', async () => assert.equal(await page.locator('#problems li').count(), 0))
  const before = (await eventsLike(page, problem)).length
  console.log(`do ${make}`)
  await until(`${make}: the banner says since when, and what to do`, async () => {
    const item = page.locator('#problems li').filter({ has: page.locator('b', { hasText: problem }) })
    assert.match(await item.textContent({ timeout: 100 }), new RegExp(`since \\d\\d:.*${command}.*Runbook: \\w`))
    assert.match((await eventsLike(page, problem))[0].end, /^ongoing/)
  })
  await until(`${make}: the command line has the same verdict`, () => healthAgrees(page))
  await picture(page, make.replace(' ', '-'))
  console.log(`do ${repair}`)
  await until(`${repair}: the outage has ended`, async () => {
    const events = await eventsLike(page, problem)
    assert.equal(events.length, before + 1, JSON.stringify(events))
    assert.match(events[0].end, /^ended after \d+ s/)
  })
}

async function changesAreRecordedOnce(page) {
  await split(['cart:5'])
  const [left, right] = await Promise.all(['cart:4', 'cart:5'].map(locate))
  await until('the ranges are merged', () => flotilla('range', 'merge', `${left}`, '--wait'))
  const { id, voters } = (await flotilla('range', 'ls'))[0]
  const [from, to] = [voters[0], [1, 2, 3, 4].find((node) => !voters.includes(node))]
  await until('a replica is moved', () => flotilla('range', 'move-replica', `${id}`, '--from', `${from}`, '--to', `${to}`, '--wait'))
  await choose(page, 'Changes')
  await until('each change has one row with its result', async () => {
    const changes = (await rows(page, 'events')).map(([, , text, end]) => `${text}: ${end.split(' ')[0]}`)
    for (const text of [`split range ${left}`, `merge range ${right} into range ${left}`, `move range ${id} from node ${from} to node ${to}`]) {
      assert.deepEqual(changes.filter((change) => change.startsWith(text)).map((change) => change.split(': ').at(-1)), ['done'], `${changes}`)
    }
    assert.ok(!changes.some((change) => /requested: (split|start)/.test(change)), `${changes}`)
  })
  await choose(page, 'All events')
}

// Four nodes whose links can be cut. The page is that of node 1.
async function aStopIsNoFailure(page) {
  await until('the cluster is healthy', async () => assert.equal(await page.locator('#problems li').count(), 0))
  await choose(page, 'All events')
  const failures = async () => (await eventsLike(page, /^node 2 (cannot be reached|does not answer|is stopping)$/)).length
  const before = await failures()
  console.log('do stop 2')
  await until('the timeline has the stop', async () => assert.match((await eventsLike(page, /^node 2 is stopped$/))[0].end, /^ongoing/))
  console.log('do start 2')
  await until('the stop has ended', async () => assert.match((await eventsLike(page, /^node 2 is stopped$/))[0].end, /^ended/))
  assert.equal(await failures(), before)
  await choose(page, 'Problems')
}

async function faults(page) {
  await until('balancing is paused', () => flotilla('balance', 'pause'))
  await snippetsConnect(page)
  await changesAreRecordedOnce(page)
  await choose(page, 'Problems')
  const down = (id) => ({ problem: new RegExp(`^node ${id} (cannot be reached|does not answer)$`), command: `flotilla node replace ${id}` })
  await outageIsRecorded(page, { make: 'freeze 2', repair: 'thaw 2', ...down(2) })
  await outageIsRecorded(page, { make: 'cut 3', repair: 'heal 3', ...down(3) })
  await outageIsRecorded(page, { make: 'kill 4', repair: 'start 4', ...down(4) })
  await aStopIsNoFailure(page)
  const ofOthers = async () => (await eventsLike(page, /^node [234] (cannot be reached|does not answer)$/)).length
  const before = await ofOthers()
  await outageIsRecorded(page, { make: 'cut 1', repair: 'heal 1', problem: /^node 1 gets no response from nodes 2, 3, 4/, command: 'flotilla status' })
  await until('the timeline has what the others saw', async () => assert.equal((await eventsLike(page, down(1).problem)).length, 1))
  nodeIsGone = true
  console.log('do freeze 1')
  await until('the page says that its node hangs', async () => assert.equal(await page.textContent('#verdict'), 'No response from node 1'))
  assert.deepEqual(await page.locator('#others a').evaluateAll((links) => links.map((link) => link.href)), [2, 3, 4].map(pageOf))
  await picture(page, 'hangs')
  console.log('do thaw 1')
  await until('its pause is in the timeline', async () => {
    assert.deepEqual((await eventsLike(page, down(1).problem)).map(({ end }) => end.split(' ')[0]), ['ended', 'ended'])
  })
  assert.equal(await ofOthers(), before, 'a node that was cut off or paused does not blame the others')
  await picture(page, 'after')
}

const sortByKey = (page) => page.getByRole('button', { name: 'From' }).click()

async function few(page) {
  const stop = load('50:w', 'a0:r')
  await sortByKey(page)
  await until('16 ranges agree with the command line', () => rangesAgree(page, 16))
  await until('so do problems and nodes', () => healthAgrees(page))
  await until('the page says which loss is tolerated', async () => assert.match(await page.textContent('#notes'), /any one node may stop/))
  await filtersAndSorts(page)
  await heatIsWhereTheLoadIs(page)
  await requestsShow(page)
  await commandsAndUsersShow(page)
  await linksAndDisksShow(page)
  await picture(page, 'busy')
  await stop()
  await splitsShow(page)
  await looks(page)
  await choose(page, 'Unhealthy')
  await until('no range is troubled', async () => assert.deepEqual(await ids(page), []))
  console.log('do kill 3')
  await until('the killed node shows', async () => {
    assert.equal((await rows(page, 'nodes'))[2][1], 'unreachable')
    assert.match(await page.textContent('#problems'), /node 3/)
    assert.equal(await state(page), 'wrong')
    assert.equal((await ids(page)).length, 19)
    assert.deepEqual(new Set((await rows(page, 'ranges')).map((row) => row.at(-1))), new Set(['under-replicated']))
    assert.match(await page.textContent('#node-notes'), /Node 1: .*must not stop, because the cluster needs it for a majority/)
    assert.deepEqual(await page.locator('#ranges .dead').allTextContents(), Array(19).fill('3'))
  })
  await lossIsInTheTimeline(page)
  await picture(page, 'killed')
  nodeIsGone = true
  console.log('do kill 1')
  await until('the page says that its node is gone', async () => {
    assert.equal(await state(page), 'stale')
    assert.equal(await page.textContent('#verdict'), 'No response from node 1')
  })
  await picture(page, 'gone')
}

// Somebody reads in the middle of the list, with a key selected, while a range further up is split.
async function updatesDoNotDisturb(page) {
  await page.$eval('#list', (list) => { list.focus(); list.scrollTop = list.scrollHeight / 2 })
  await until('the middle shows', async () => assert.ok((await ids(page))[0] > 2000))
  await page.$eval('#ranges tbody tr:nth-child(20) .key span', (key) => getSelection().selectAllChildren(key))
  const seen = () => page.evaluate(() => {
    const selection = getSelection()
    const [key, list] = [selection.getRangeAt(0), document.getElementById('list')].map((each) => each.getBoundingClientRect().y)
    return [document.activeElement.id, `${selection}`, Math.round(key - list)]
  })
  const before = await seen()
  assert.match(before[1], /^[0-9a-f]{4}$/)
  await split(['0001'])
  await until('the split shows', async () => assert.equal(await page.textContent('#found'), '5,001 ranges'))
  assert.deepEqual(await seen(), before)
}

// A headless browser hides no tab, so the page is only told so.
const hide = (page, hidden) => page.evaluate((value) => {
  Object.defineProperty(document, 'hidden', { value, configurable: true })
  document.dispatchEvent(new Event('visibilitychange'))
  return window.asked
}, hidden)

// From the 4,096 ranges with which a cluster can begin to 5,000. In steps: a build for debugging answers nobody during a large split.
async function grow() {
  const keys = Array.from({ length: 904 }, (_, at) => `user:${String(at).padStart(4, '0')}`)
  while (keys.length) await split(keys.splice(0, 113))
}

async function many(page) {
  await sortByKey(page)
  const stop = load('8008:w', '2008:r')
  await until('the first ranges agree with the command line', () => rangesAgree(page, 5000, (all, count) => all.slice(0, count)))
  assert.ok((await ids(page)).length < 100, 'only rows in sight are made')
  await page.press('#list', 'End')
  await until('so do the last', () => rangesAgree(page, 5000, (all, count) => all.slice(-count)))
  await finds(page, ['user:0500x', '7abc', '\\x00'])
  const written = await until('the key is located', () => locate('8008:w'))
  await until('the hottest row leads to the range that is written', async () => {
    await clickHottest(page)
    assert.ok((await ids(page)).includes(written))
    assert.match(await page.textContent('#found'), /^\d\d of 5,000 ranges/)
  })
  await stop()
  await page.click('#reset')
  await looks(page)
  await updatesDoNotDisturb(page)
  const asked = await hide(page, true)
  await pause(2500) // longer than the page pauses: that nothing happens shows in no other way
  assert.equal(await page.evaluate(() => window.asked), asked, 'a hidden page asks nothing')
  await hide(page, false)
  await until('it is live', async () => assert.notEqual(await state(page), 'stale'))
  nodeIsGone = true
  console.log('do freeze 1')
  await until('a node that hangs makes the page stale', async () => assert.equal(await state(page), 'stale'))
  console.log('do thaw 1')
  await until('it is live again', async () => assert.notEqual(await state(page), 'stale'))
}

async function main() {
  const executablePath = process.env.PATH.split(delimiter).map((directory) => join(directory, 'chromium')).find(existsSync)
  assert.ok(executablePath, 'chromium is on the PATH (tests/run installs it)')
  if (scene === 'many') await grow()
  const args = ['--disable-gpu', '--disable-quic', '--disable-background-networking', '--disable-component-update', '--disable-sync']
  const browser = await chromium.launch({ executablePath, args, timeout: PATIENCE })
  try {
    if (scene === 'login') await login(browser)
    else await { fresh, few, many, faults }[scene](await open(browser))
    assert.deepEqual(complaints, [])
  } finally {
    await browser.close()
  }
}

main().catch((error) => {
  console.error(error)
  process.exit(1)
})
