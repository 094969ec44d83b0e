// Job queue: Bull. Plain, delayed, retried and repeated jobs, with the worker on another node.
const assert = require('node:assert/strict');
const Bull = require('bull');

module.exports = async ({ url, otherUrl, id, fail, until }) => {
  const [queue, worker] = [url, otherUrl].map((address) => new Bull(id, address).on('error', fail));
  let ticks = 0;
  worker.process(async (job) => {
    if (job.opts.repeat) return ++ticks;
    if (job.attemptsMade + 1 < job.opts.attempts) throw new Error('again');
    await job.progress(50);
    return job.data.n * 2;
  });
  const options = [{}, { delay: 100 }, { attempts: 2, backoff: 20 }, { priority: 1 }];
  const jobs = await Promise.all(options.map((opts, n) => queue.add({ n }, opts)));
  assert.deepEqual(await Promise.all(jobs.map((job) => job.finished())), [0, 2, 4, 6]);
  assert.equal((await queue.getJobCounts()).completed, 4);
  await queue.add({}, { repeat: { every: 200 } });
  await until(() => ticks >= 2);
  await worker.close();
  await queue.obliterate({ force: true });
  assert.equal((await queue.getJobCounts()).completed, 0);
};
