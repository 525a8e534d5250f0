// Adds jobs to a BullMQ queue while one worker processes them, and prints the jobs per second.
// Usage: node bullmq.cjs PORT JOBS [postgres]. applications.py and data_types.py run it.
const { Queue, Worker, createPostgresBackend, setDefaultBackendFactory } = require('bullmq')

const [port, jobs] = process.argv.slice(2, 4).map(Number)
const connection = { host: '127.0.0.1', port }
if (process.argv[4] === 'postgres') {
  setDefaultBackendFactory(createPostgresBackend)
  Object.assign(connection, { user: 'postgres', database: 'postgres', migrate: true })
}
const CONCURRENCY = 50

async function main() {
  const queue = new Queue('bench', { connection, defaultJobOptions: { removeOnComplete: true } })
  const worker = new Worker('bench', async () => {}, { connection, concurrency: CONCURRENCY })
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()])
  let [added, completed] = [0, 0]
  const finished = new Promise((resolve, reject) => {
    worker.on('completed', () => ++completed === jobs && resolve()).on('error', reject)
  })
  const produce = async () => {
    while (added < jobs) await queue.add('job', { number: added++ })
  }
  const start = performance.now()
  await Promise.all([finished, ...Array.from({ length: CONCURRENCY }, produce)])
  console.log((jobs * 1000) / (performance.now() - start))
  await Promise.all([worker.close(), queue.close()])
}

main()
