// For sentinel.py: node-redis increments a counter, over RESP3.
const { createSentinel } = require('redis');

module.exports = async ({ host, db, id }) => {
  const sentinelRootNodes = process.env.APP_SENTINELS.split(' ').map((port) => ({ host, port: Number(port) }));
  const report = (error) => console.log('error', error.message ?? error);
  const client = createSentinel({
    sentinelRootNodes, name: 'mymaster', RESP: 3, nodeClientOptions: { database: db },
    sentinelClientOptions: { pingInterval: 1000, socket: { socketTimeout: 1500 } },
  }).on('error', report);
  await client.connect();
  for (;;) {
    await client.incr(id).then(() => console.log('done'), report);
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
};
