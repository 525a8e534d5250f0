// A worker and a producer of BullMQ. tests/tests/product/job_queues.rs describes the arguments.
const assert = require('node:assert')
const { appendFileSync } = require('node:fs')
const { setTimeout: sleep } = require('node:timers/promises')
const { Queue, QueueEvents, Worker } = require('bullmq')
const { Cluster } = require('ioredis')

const [role, port, count] = process.argv.slice(2)
const sentinels = port.split(',').map((port) => ({ host: '127.0.0.1', port: Number(port) }))
const { JOBS_USER: username, JOBS_PASSWORD: password } = process.env
const failover = { name: 'mymaster', sentinels, sentinelUsername: username, sentinelPassword: password }
const server = { username, password, ...(sentinels.length > 1 ? failover : sentinels[0]) }
const isCluster = process.argv.includes('--cluster')
const connection = isCluster ? new Cluster(sentinels, { redisOptions: { username, password } }) : server
// A cluster client needs a hash tag, so that all keys of a script are in one slot.
const name = isCluster ? '{jobs}' : 'jobs'
// Milliseconds to wait for a result. Only a failure takes so long.
const TIMEOUT = 60_000
const report = (error) => console.log(error.message)

function work() {
  const square = async ({ data: { number, isFlaky }, attemptsMade }) => {
    if (isFlaky && attemptsMade === 0) throw new Error('the first attempt fails')
    appendFileSync(process.env.JOBS_DONE, `${number}\n`)
    return number * number
  }
  // If a worker's node dies, the worker's jobs stall. Short locks let them be delivered again soon.
  const stalls = process.argv.includes('--faults') && { lockDuration: 10_000, stalledInterval: 5000, maxStalledCount: 100 }
  new Worker(name, square, { connection, concurrency: 4, ...stalls }).on('error', report)
}

// Adds a job. Some jobs are delayed, have a priority or need a second attempt, because other keys hold those.
function add(queue, number) {
  const options = [{}, { delay: 100 }, { priority: 3 }, { attempts: 2, backoff: 50 }][number % 4]
  return queue.add('square', { number, isFlaky: 'attempts' in options }, options)
}

async function produce(queue) {
  const events = new QueueEvents(name, { connection, lastEventId: '0' })
  await events.waitUntilReady()
  const jobs = []
  for (let number = 0; number < Number(count); number++) jobs.push(await add(queue, number))
  for (const [number, job] of jobs.entries()) assert.equal(await job.waitUntilFinished(events, TIMEOUT), number * number)
  const counts = await queue.getJobCounts('completed', 'failed', 'active', 'delayed')
  assert.deepEqual(counts, { completed: Number(count), failed: 0, active: 0, delayed: 0 })
  await events.close()
}

async function produceDuringFaults(queue) {
  queue.on('error', report)
  for (let number = 0; ; number++) {
    await add(queue, number).then(() => appendFileSync(process.env.JOBS_ACKNOWLEDGED, `${number}\n`), report)
    await sleep(200) // pace: The workers must be able to keep up.
  }
}

async function main() {
  if (role === 'work') return work()
  const queue = new Queue(name, { connection })
  await (process.argv.includes('--faults') ? produceDuringFaults(queue) : produce(queue))
  await queue.close()
}

main()
