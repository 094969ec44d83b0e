// Notifications: @socket.io/redis-adapter. What one server emits reaches the client of another.
const assert = require('node:assert/strict');

module.exports = async ({ url, otherUrl, id, until }) => {
  const { Server } = require('socket.io'), { createAdapter } = require('@socket.io/redis-adapter');
  const { once } = require('node:events'), { createClient } = require('redis');
  const http = require('node:http').createServer().listen(0, '127.0.0.1');
  await once(http, 'listening');
  const adapter = async (url) =>
    createAdapter(await createClient({ url }).connect(), await createClient({ url }).connect(), { key: id });
  const a = new Server(http, { adapter: await adapter(url) }), b = new Server({ adapter: await adapter(otherUrl) });
  a.on('connection', (s) => s.join('room'));
  const client = require('socket.io-client').io(`http://127.0.0.1:${http.address().port}`);
  await new Promise((r) => client.on('connect', r));
  let news;
  client.on('news', (text) => { news = text; });
  // The adapter does not report when its subscriptions are ready.
  await until(() => b.to('room').emit('news', 'hello') && news);
  assert.equal(news, 'hello');
  assert.equal((await b.in('room').fetchSockets()).length, 1);
};
