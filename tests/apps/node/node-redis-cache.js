// Client-side caching: node-redis serves reads from its own memory until a write through another node invalidates them.
const assert = require('node:assert/strict');

module.exports = async ({ url, otherUrl, id, fail, until }) => {
  const { createClient, BasicClientSideCache } = require('redis');
  const cache = new BasicClientSideCache();
  const reader = await createClient({ url, RESP: 3, clientSideCache: cache }).on('error', fail).connect();
  const writer = await createClient({ url: otherUrl }).on('error', fail).connect();
  await writer.set(id, 'old');
  await until(async () => {
    assert.equal(await reader.get(id), 'old');
    return cache.stats().hitCount > 0;
  });
  await writer.set(id, 'new', { PX: 600000 });
  await until(async () => (await reader.get(id)) === 'new');
  await writer.pExpire(id, 100);
  await until(async () => (await reader.get(id)) === null);
};
