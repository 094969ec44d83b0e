// Profiles: unstorage (the storage of Nuxt and Nitro) with its redis driver.
const assert = require('node:assert/strict');

module.exports = async ({ host, port, db, id }) => {
  const { createStorage } = require('unstorage'), driver = require('unstorage/drivers/redis');
  const s = createStorage({ driver: (driver.default ?? driver)({ base: id, host, port, db }) });
  await s.setItem('users:1', { name: 'Ann' }, { ttl: 60 });
  await s.setItems([{ key: 'users:2', value: 2 }, { key: 'users:3', value: 3 }]);
  assert.deepEqual(await s.getItem('users:1'), { name: 'Ann' });
  assert.deepEqual((await s.getItems(['users:2', 'users:3'])).map((i) => i.value), [2, 3]);
  await s.removeItem('users:3');
  assert.equal(await s.hasItem('users:3'), false);
  assert.deepEqual((await s.getKeys('users')).sort(), ['users:1', 'users:2']);
  await s.clear();
  assert.deepEqual(await s.getKeys(), []);
};
