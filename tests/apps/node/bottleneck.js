// Rate limit: Bottleneck's clustering. Limiters on two nodes run one task at a time between them.
const assert = require('node:assert/strict');
const Bottleneck = require('bottleneck');

module.exports = async ({ host, port, otherPort, db, id, fail }) => {
  const limiters = [port, otherPort].map((node) => new Bottleneck({
    id, maxConcurrent: 1, reservoir: 100, datastore: 'ioredis', Redis: require('ioredis'),
    clientOptions: { host, port: node, db },
  }));
  for (const limiter of limiters) {
    limiter.on('error', fail);
    await limiter.ready();
  }
  let running = 0;
  await Promise.all(Array.from({ length: 10 }, (_, i) => limiters[i % 2].schedule(async () => {
    assert.equal(++running, 1);
    await new Promise((resolve) => setTimeout(resolve, 5));
    running--;
  })));
  assert.equal(await limiters[0].currentReservoir(), 90);
};
