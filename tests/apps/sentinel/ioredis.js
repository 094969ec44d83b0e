// For sentinel.py: ioredis increments a counter.
const Redis = require('ioredis');

module.exports = async ({ host, db, id }) => {
  const sentinels = process.env.APP_SENTINELS.split(' ').map((port) => ({ host, port: Number(port) }));
  const report = (error) => console.log('error', error.message);
  const client = new Redis({
    sentinels, name: 'mymaster', db, failoverDetector: true, sentinelCommandTimeout: 500, disconnectTimeout: 100,
  }).on('error', report);
  // ioredis ends for good if +switch-master arrives while it asks for the master.
  client.on('end', () => client.connect().catch(report));
  for (;;) {
    await client.incr(id).then(() => console.log('done'), report);
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
};
