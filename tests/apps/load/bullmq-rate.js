// For scripts/bench: adds APP_JOBS jobs, then works them off, each with APP_CONCURRENCY calls in flight. Prints jobs per second.
const { Queue, Worker } = require('bullmq');

module.exports = async ({ host, port, db, id, fail }) => {
  const jobs = Number(process.env.APP_JOBS), concurrency = Number(process.env.APP_CONCURRENCY);
  const connection = { host, port, db };
  const rate = async (work) => {
    const start = performance.now();
    await work();
    return jobs * 1000 / (performance.now() - start);
  };
  const queue = new Queue(id, { connection, defaultJobOptions: { removeOnComplete: true } }).on('error', fail);
  const worker = new Worker(id, async () => {}, { connection, concurrency, autorun: false }).on('error', fail);
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);
  let started = 0, completed = 0;
  const added = await rate(() => Promise.all(Array.from({ length: concurrency }, async () => {
    while (started < jobs) await queue.add('job', { n: started++ });
  })));
  const processed = await rate(() => new Promise((resolve) => {
    worker.on('completed', () => ++completed === jobs && resolve()).on('failed', (_, error) => fail(error)).run();
  }));
  await worker.close();
  await queue.obliterate();
  console.log(JSON.stringify({ added, processed }));
};
