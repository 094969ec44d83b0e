// Sessions: express-session with connect-redis. Fill a cart, read it, list sessions, log out.
const assert = require('node:assert/strict');

module.exports = async ({ url, id }) => {
  const express = require('express'), session = require('express-session');
  // The package is only for import, which ignores NODE_PATH.
  const { RedisStore } = require(`${process.env.NODE_PATH}/connect-redis/dist/connect-redis.js`);
  const client = await require('redis').createClient({ url }).connect();
  const store = new RedisStore({ client, prefix: `${id}:` });
  const app = express();
  app.use(session({ store, secret: id, resave: false, saveUninitialized: false }));
  app.get('/add/:item', (q, r) => { (q.session.cart ??= []).push(q.params.item); r.json(q.session.cart); });
  app.get('/cart', (q, r) => r.json(q.session.cart ?? []));
  app.get('/logout', (q, r, next) => q.session.destroy((e) => (e ? next(e) : r.json('bye'))));
  const server = app.listen(0, '127.0.0.1');
  await require('node:events').once(server, 'listening');
  const headers = new Map();
  const get = async (path) => {
    const r = await fetch(`http://127.0.0.1:${server.address().port}${path}`, { headers });
    if (r.headers.has('set-cookie')) headers.set('cookie', r.headers.get('set-cookie').split(';')[0]);
    return r.json();
  };
  await get('/add/tea');
  await get('/add/milk');
  assert.deepEqual(await get('/cart'), ['tea', 'milk']);
  assert.equal(await store.length(), 1);
  assert.deepEqual((await store.all())[0].cart, ['tea', 'milk']);
  await get('/logout');
  assert.deepEqual(await get('/cart'), []);
};
