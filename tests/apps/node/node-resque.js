// Job queue: node-resque. A plain and a scheduled job, with a worker and an elected scheduler.
const assert = require('node:assert/strict');
const { Queue, Scheduler, Worker } = require('node-resque');

module.exports = async ({ host, port, otherPort, db, id, fail, until }) => {
  const at = (node) => ({ pkg: 'ioredis', host, port: node, database: db, namespace: id });
  const results = [], jobs = { add: { plugins: ['JobLock'], perform: async (a, b) => results.push(a + b) } };
  const queue = new Queue({ connection: at(port) }, jobs);
  const worker = new Worker({ connection: at(otherPort), queues: ['math'], timeout: 50 }, jobs);
  const scheduler = new Scheduler({ connection: at(otherPort), timeout: 50 });
  for (const part of [queue, worker, scheduler]) await part.on('error', fail).connect();
  worker.start();
  scheduler.start();
  await queue.enqueue('math', 'add', [1, 2]);
  await queue.enqueueIn(100, 'math', 'add', [3, 4]);
  await until(async () => (await queue.stats()).processed === '2');
  assert.deepEqual(results.sort(), [3, 7]);
  assert.equal(Object.keys(await queue.workers()).length, 1);
};
