// Lock: the mutex and semaphores of redis-semaphore, contended through two nodes.
const assert = require('node:assert/strict');
const { MultiSemaphore, Mutex, Semaphore } = require('redis-semaphore');
const Redis = require('ioredis');

module.exports = async ({ url, otherUrl, id }) => {
  const clients = [new Redis(url), new Redis(otherUrl)];
  const options = { acquireAttemptsLimit: 1, lockTimeout: 600000, acquireTimeout: 600000 };
  for (const [holders, make] of [
    [1, (client) => new Mutex(client, `${id}:mutex`, options)],
    [3, (client) => new Semaphore(client, `${id}:single`, 3, options)],
    [2, (client) => new MultiSemaphore(client, `${id}:multi`, 5, 2, options)],
  ]) {
    const locks = Array.from({ length: 8 }, (_, i) => make(clients[i % 2]));
    const held = await Promise.all(locks.map((lock) => lock.tryAcquire()));
    assert.equal(held.filter(Boolean).length, holders);
    await locks[held.indexOf(true)].release();
    assert.equal(await make(clients[0]).tryAcquire(), true);
  }
};
