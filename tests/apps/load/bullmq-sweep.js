// For scripts/bench sweep: ten producers add APP_JOBS jobs, while one worker processes them.
const { Queue, Worker } = require('bullmq');

module.exports = ({ host, port, db, fail }) => new Promise((resolve) => {
  const jobs = Number(process.env.APP_JOBS), connection = { host, port, db };
  const queue = new Queue('sweep', { connection });
  const produce = async (first) => {
    for (let n = first; n < jobs; n += 10) await queue.add('job', { n, text: 'x'.repeat(200) }, { removeOnComplete: 100 });
  };
  let completed = 0;
  new Worker('sweep', async (job) => job.data.n, { connection, concurrency: 20 }).on('error', fail)
    .on('failed', (_, error) => fail(error)).on('completed', () => ++completed === jobs && resolve());
  for (let first = 0; first < 10; first++) produce(first).catch(fail);
});
