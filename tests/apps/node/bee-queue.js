// Job queue: Bee-Queue. Plain, delayed and retried jobs, whose results return by pub/sub from another node.
const assert = require('node:assert/strict');
const Queue = require('bee-queue');

module.exports = async ({ url, otherUrl, id, fail, until }) => {
  const queue = await new Queue(id, { redis: { url }, isWorker: false }).on('error', fail).ready();
  const worker = new Queue(id, { redis: { url: otherUrl }, activateDelayedJobs: true }).on('error', fail);
  const results = [];
  queue.on('job succeeded', (_, result) => results.push(result));
  await worker.ready();
  worker.process(async (job) => {
    if (job.options.retries > 0) throw new Error('again');
    return job.data * 2;
  });
  await queue.createJob(1).save();
  await queue.createJob(2).retries(1).save();
  await queue.createJob(3).delayUntil(Date.now() + 200).save();
  await until(() => results.length === 3);
  assert.deepEqual(results.sort(), [2, 4, 6]);
  assert.equal(await worker.checkStalledJobs(), 0);
  assert.equal((await queue.checkHealth()).succeeded, 3);
};
