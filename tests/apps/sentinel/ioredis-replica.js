// For sentinel.py: ioredis reads from a replica, and checks that role in INFO.
const Redis = require('ioredis');

module.exports = async ({ host, db, id }) => {
  const sentinels = process.env.APP_SENTINELS.split(' ').map((port) => ({ host, port: Number(port) }));
  const report = (error) => console.log('error', error.message);
  const client = new Redis({ sentinels, name: 'mymaster', db, role: 'slave' }).on('error', report);
  for (;;) {
    await client.get(id).then(() => console.log('done'), report);
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
};
