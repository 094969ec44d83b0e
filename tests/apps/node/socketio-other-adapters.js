// Notifications: Socket.IO's sharded adapter and its streams adapter, with each server on its own node.
const assert = require('node:assert/strict');
const { once } = require('node:events');
const { createClient } = require('redis');
const { Server } = require('socket.io');
const { createShardedAdapter } = require('@socket.io/redis-adapter');
const { createAdapter } = require('@socket.io/redis-streams-adapter');

module.exports = async ({ url, otherUrl, id, until }) => {
  const connect = (address) => createClient({ url: address }).connect();
  for (const adapter of [
    async (address) => createShardedAdapter(await connect(address), await connect(address), { channelPrefix: id }),
    async (address) => createAdapter(await connect(address), { streamName: id, channelPrefix: `${id}-streams` }),
  ]) {
    const http = require('node:http').createServer().listen(0, '127.0.0.1');
    await once(http, 'listening');
    const a = new Server(http, { adapter: await adapter(url) }), b = new Server({ adapter: await adapter(otherUrl) });
    a.on('connection', (socket) => socket.join('room'));
    const client = require('socket.io-client').io(`http://127.0.0.1:${http.address().port}`);
    let news;
    client.on('news', (text) => { news = text; });
    // The adapters do not report when their subscriptions are ready.
    await until(() => b.to('room').emit('news', 'hello') && news);
    assert.equal(news, 'hello');
    await until(async () => (await b.in('room').fetchSockets()).length === 1);
  }
};
