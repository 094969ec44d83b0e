// Lock: redlock over ioredis. Take, exclude another, extend, release.
const assert = require('node:assert/strict');

module.exports = async ({ host, port, db, id }) => {
  const Redlock = require('redlock'), Redis = require('ioredis');
  const [a, b] = [0, 1].map(() => new Redlock([new Redis(port, host, { db })], { retryCount: 2, retryDelay: 50 }));
  let why = '';
  a.on('clientError', (e) => { why = e.message; });
  const lock = await a.lock(id, 600000).catch((e) => { throw new Error(`${e.message} (${why})`); });
  await assert.rejects(b.lock(id, 600000), { name: 'LockError' }, 'two holders');
  await lock.extend(600000);
  await lock.unlock();
  await (await b.lock(id, 600000)).unlock();
};
