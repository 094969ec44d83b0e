// For large_jobs.py: queues a large job, and works it off once stdin has ended. Then it runs a second one.
const assert = require('node:assert');
const { randomBytes } = require('node:crypto');
const { once } = require('node:events');
const { Queue, QueueEvents, Worker } = require('bullmq');

module.exports = async ({ host, port, otherPort, db, id, fail }) => {
  const payload = randomBytes(process.env.APP_BYTES * 3 / 4).toString('base64');
  const connection = { host, port, db };
  const queue = new Queue(id, { connection }).on('error', fail);
  const queued = await queue.add('shout', payload);
  console.log('queued');
  await once(process.stdin.resume(), 'end');

  const events = new QueueEvents(id, { connection }).on('error', fail);
  await events.waitUntilReady();
  new Worker(id, async (job) => job.data.toUpperCase(), { connection: { host, port: otherPort, db } }).on('error', fail);
  const check = async (job) => assert(await job.waitUntilFinished(events) === payload.toUpperCase(), `job ${job.id}`);
  await check(queued);
  await check(await queue.add('shout', payload));
};
