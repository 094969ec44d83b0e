// Cache: Keyv with @keyv/redis. Single keys, expiry, batches, clear.
const assert = require('node:assert/strict');

module.exports = async ({ url, id }) => {
  const Keyv = require('keyv').default, KeyvRedis = require('@keyv/redis').default;
  const keyv = new Keyv(new KeyvRedis(url), { namespace: id });
  await keyv.set('a', { n: 1 });
  assert.deepEqual(await keyv.get('a'), { n: 1 });
  assert.equal(await keyv.has('a'), true);
  assert.equal(await keyv.delete('a'), true);
  await keyv.set('short', 1, 200);
  await new Promise((r) => setTimeout(r, 400));
  assert.equal(await keyv.get('short'), undefined);
  await keyv.setMany([{ key: 'x', value: 1 }, { key: 'y', value: 2 }]);
  assert.deepEqual(await keyv.getMany(['x', 'y']), [1, 2], 'setMany() did not throw and stored nothing');
  assert.deepEqual(await keyv.hasMany(['x', 'z']), [true, false], 'hasMany() is wrong');
  await keyv.deleteMany(['x']);
  assert.equal(await keyv.get('x'), undefined, 'deleteMany() left the key');
  await keyv.clear();
  assert.equal(await keyv.get('y'), undefined, 'clear() left a key');
};
