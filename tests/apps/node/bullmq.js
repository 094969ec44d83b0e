// Job queue: BullMQ. A plain and a delayed job are worked off and their results awaited.
const assert = require('node:assert/strict');

module.exports = async ({ host, port, db, id, fail }) => {
  const { Queue, Worker, QueueEvents } = require('bullmq'), connection = { host, port, db };
  const queue = new Queue(id, { connection }).on('error', fail);
  const events = new QueueEvents(id, { connection }).on('error', fail);
  await events.waitUntilReady();
  const jobs = [await queue.add('double', { n: 2 }), await queue.add('double', { n: 5 }, { delay: 200 })];
  const worker = new Worker(id, async (job) => job.data.n * 2, { connection }).on('error', fail);
  assert.deepEqual(await Promise.all(jobs.map((j) => j.waitUntilFinished(events))), [4, 10]);
  assert.equal(await queue.getCompletedCount(), 2);
  await worker.close();
};
