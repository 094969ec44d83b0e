// Rate limit: rate-limiter-flexible over ioredis and node-redis. Two nodes share one limit.
const assert = require('node:assert/strict');
const { RateLimiterRedis } = require('rate-limiter-flexible');
const Redis = require('ioredis');

module.exports = async ({ url, otherUrl, id }) => {
  const options = { keyPrefix: id, points: 10, duration: 600 };
  const nodeRedis = await require('redis').createClient({ url: otherUrl }).connect();
  const limiters = [new RateLimiterRedis({ ...options, storeClient: new Redis(url) }),
    new RateLimiterRedis({ ...options, storeClient: nodeRedis, useRedisPackage: true })];
  const tries = await Promise.allSettled(Array.from({ length: 40 }, (_, i) => limiters[i % 2].consume('ann')));
  assert.equal(tries.filter((t) => t.status === 'fulfilled').length, 10);
  assert.equal((await limiters[0].get('ann')).consumedPoints, 40);
  await limiters[1].block('bob', 600);
  await assert.rejects(limiters[0].consume('bob'), (refusal) => refusal.msBeforeNext > 0);
  assert.equal(await limiters[1].delete('ann'), true);
};
