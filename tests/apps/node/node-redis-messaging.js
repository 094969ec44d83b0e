// Messaging: pub/sub, blocking pops and a consumer group with node-redis, in RESP2 and RESP3, across two nodes.
const assert = require('node:assert/strict');
const { createClient } = require('redis');

module.exports = async ({ url, otherUrl, id, fail, until }) => {
  for (const RESP of [2, 3]) {
    const connect = (address) => createClient({ url: address, RESP }).on('error', fail).connect();
    const writer = await connect(url), reader = await connect(otherUrl), subscriber = await connect(otherUrl);
    const name = `${id}:${RESP}`, seen = [];
    await subscriber.subscribe(name, (message) => seen.push(message));
    await subscriber.sSubscribe(name, (message) => seen.push(message));
    await writer.publish(name, 'plain');
    await writer.sPublish(name, 'sharded');
    await until(() => seen.length === 2);
    assert.deepEqual(seen, ['plain', 'sharded']);

    const [popped] = await Promise.all([reader.bzPopMin(name, 0), writer.zAdd(name, { score: 1.5, value: 'job' })]);
    assert.deepEqual({ ...popped }, { key: name, value: 'job', score: 1.5 });

    await writer.xGroupCreate(name, 'group', '$', { MKSTREAM: true });
    const read = reader.xReadGroup('group', 'ann', { key: name, id: '>' }, { BLOCK: 0 });
    const entry = await writer.xAdd(name, '*', { n: '1' });
    assert.ok(JSON.stringify(await read).includes(entry));
    assert.equal((await writer.xPending(name, 'group')).pending, 1);
    assert.equal((await writer.xInfoGroups(name))[0].consumers, 1);
    assert.equal((await writer.xInfoStream(name)).length, 1);
    assert.equal(await reader.xAck(name, 'group', entry), 1);
  }
};
