// For failover.py: adds numbered jobs through one node until stdin ends, and works them off through the other.
const { Queue, Worker } = require('bullmq');

module.exports = async ({ host, port, otherPort, db, id }) => {
  const report = (error) => console.log('error', error.message.split('\n')[0]);
  const queue = new Queue(id, { connection: { host, port, db } }).on('error', report);
  new Worker(id, async (job) => console.log('worked', job.data), {
    connection: { host, port: otherPort, db }, concurrency: 4, removeOnComplete: { count: 0 },
    lockDuration: 3000, stalledInterval: 1000, maxStalledCount: 100, // a job whose delivery was cut off returns soon
  }).on('error', report);
  let adding = true;
  process.stdin.on('end', () => { adding = false; }).resume();
  for (let job = 0; adding; job++) {
    await queue.add('count', job).then(() => console.log('acknowledged', job), report);
    await new Promise((resolve) => setTimeout(resolve, 2));
  }
  console.log('stopped 0');
  await new Promise(() => {});
};
