// Rate limit: express-rate-limit with rate-limit-redis. The 4th request gets 429.
const assert = require('node:assert/strict');

module.exports = async ({ url, id, fail }) => {
  const { rateLimit } = require('express-rate-limit'), { RedisStore } = require('rate-limit-redis');
  const client = await require('redis').createClient({ url }).connect();
  const app = require('express')();
  const store = new RedisStore({ prefix: `${id}:`, sendCommand: (...args) => client.sendCommand(args) });
  app.use(rateLimit({ windowMs: 600000, limit: 3, store }));
  app.get('/', (q, r) => r.send('hi'));
  // Express recognises an error handler by its four parameters.
  // eslint-disable-next-line no-unused-vars
  app.use((e, q, r, next) => fail(e));
  const server = app.listen(0, '127.0.0.1');
  await require('node:events').once(server, 'listening');
  const seen = [];
  for (let i = 0; i < 4; i++) seen.push((await fetch(`http://127.0.0.1:${server.address().port}/`)).status);
  assert.deepEqual(seen, [200, 200, 200, 429]);
};
