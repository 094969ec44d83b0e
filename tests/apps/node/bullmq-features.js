// Job queue: BullMQ beyond plain jobs. Flows, priorities, retries, schedulers, rate limits and the administrator's calls.
const assert = require('node:assert/strict');
const { FlowProducer, Queue, QueueEvents, Worker } = require('bullmq');

module.exports = async ({ host, port, otherPort, db, id, fail, until }) => {
  const connection = { host, port, db };
  const queue = new Queue(id, { connection }).on('error', fail);
  const events = new QueueEvents(id, { connection }).on('error', fail);
  await events.waitUntilReady();
  await queue.pause();
  await queue.addBulk([3, 1, 2].map((priority) => ({ name: 'ranked', data: priority, opts: { priority } })));
  const twins = [];
  for (const n of [1, 2]) twins.push(await queue.add('twin', n, { deduplication: { id: 'twin' } }));
  assert.equal(twins[0].id, twins[1].id);

  const ranks = [], data = { text: 'žluť \u{1F40E} "/\\', list: [1.5, null, {}], big: 2 ** 53 - 1 };
  let ticks = 0;
  const work = {
    ranked: (job) => ranks.push(job.data),
    twin: () => null,
    tick: () => ++ticks,
    echo: (job) => job.data,
    leaf: (job) => job.data,
    sum: async (job) => Object.values(await job.getChildrenValues()).reduce((a, b) => a + b),
    broken: () => { throw new Error('broken'); },
    flaky: async (job) => {
      await job.log('attempt');
      await job.updateProgress({ attempts: job.attemptsMade });
      if (job.attemptsMade < 2) throw new Error('again');
      return 'done';
    },
  };
  const worker = new Worker(id, async (job) => work[job.name](job), {
    connection: { ...connection, port: otherPort }, limiter: { max: 5, duration: 100 }, metrics: { maxDataPoints: 10 },
  }).on('error', fail);
  await queue.resume();
  await until(() => ranks.length === 3);
  assert.deepEqual(ranks, [1, 2, 3]);
  assert.deepEqual(await (await queue.add('echo', data)).waitUntilFinished(events), data);

  const flaky = await queue.add('flaky', {}, { attempts: 3, backoff: { type: 'exponential', delay: 20 } });
  assert.equal(await flaky.waitUntilFinished(events), 'done');
  assert.equal((await queue.getJobLogs(flaky.id)).count, 3);
  const broken = await queue.add('broken', {});
  await assert.rejects(broken.waitUntilFinished(events), /broken/);
  assert.equal(await broken.getState(), 'failed');

  const children = [1, 2, 4].map((n) => ({ name: 'leaf', queueName: id, data: n }));
  const flow = await new FlowProducer({ connection }).add({ name: 'sum', queueName: id, children });
  assert.equal(await flow.job.waitUntilFinished(events), 7);

  await queue.upsertJobScheduler('tick', { every: 100 });
  await until(() => ticks >= 3);
  assert.equal((await queue.getJobSchedulers()).length, 1);
  assert.ok(await queue.removeJobScheduler('tick'));

  // CLIENT LIST covers one node, so this asks the worker's node.
  assert.equal((await new Queue(id, { connection: { ...connection, port: otherPort } }).getWorkers()).length, 1);
  assert.ok((await queue.getMetrics('completed')).meta.count > 10);
  await worker.close();
  await queue.retryJobs();
  assert.equal(await broken.getState(), 'waiting');
  await queue.add('echo', 1, { delay: 3600000 });
  await queue.promoteJobs();
  assert.equal(await queue.getDelayedCount(), 0);
  assert.ok((await queue.clean(0, 1000, 'completed')).length > 0);
  await queue.trimEvents(10);
  await queue.drain();
  await queue.obliterate({ force: true });
  assert.equal(await queue.getJobCountByTypes('waiting', 'completed', 'failed'), 0);
};
