// Messaging: pub/sub, keyspace events and a consumer group with ioredis, across two nodes.
const assert = require('node:assert/strict');
const { once } = require('node:events');
const Redis = require('ioredis');

module.exports = async ({ url, otherUrl, db, id }) => {
  const writer = new Redis(url), reader = new Redis(otherUrl), subscriber = new Redis(otherUrl);
  await subscriber.psubscribe(`${id}:*`);
  const [message] = await Promise.all([once(subscriber, 'pmessage'), writer.publish(`${id}:news`, 'hello')]);
  assert.deepEqual(message, [`${id}:*`, `${id}:news`, 'hello']);

  await reader.config('SET', 'notify-keyspace-events', 'Kx');
  await subscriber.subscribe(`__keyspace@${db}__:${id}:session`);
  const [event] = await Promise.all([once(subscriber, 'message'), writer.set(`${id}:session`, 1, 'PX', 50)]);
  assert.equal(event[1], 'expired');
  await reader.config('SET', 'notify-keyspace-events', '');

  await writer.xgroup('CREATE', id, 'group', '$', 'MKSTREAM');
  const read = reader.xreadgroup('GROUP', 'group', 'ann', 'BLOCK', 0, 'STREAMS', id, '>');
  const entry = await writer.xadd(id, 'MAXLEN', '~', 1000, '*', 'n', 1);
  assert.deepEqual(await read, [[id, [[entry, ['n', '1']]]]]);
  assert.deepEqual((await writer.xautoclaim(id, 'group', 'bob', 0, 0))[1], [[entry, ['n', '1']]]);
  assert.equal(await reader.xack(id, 'group', entry), 1);
};
