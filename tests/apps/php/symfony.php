<?php
// Symfony over phpredis: Lock, the tag-aware Cache, and Messenger's transport, which uses a consumer group.
use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\Cache\Adapter\RedisTagAwareAdapter;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\RedisStore;
use Symfony\Component\Messenger\Bridge\Redis\Transport\Connection;

require __DIR__ . '/harness.php';
foreach (['Cache', 'Lock', 'Messenger', 'Messenger/Bridge/Redis'] as $part) require_once "Symfony/Component/$part/autoload.php";

$clients = array_map(fn($node) => RedisAdapter::createConnection("redis://$host:$node/$db"), [$port, $otherPort]);
[$a, $b] = array_map(fn($client) => (new LockFactory(new RedisStore($client)))->createLock("$id:lock"), $clients);
check('exclusive lock', [$a->acquire(), $b->acquire(), $b->acquireRead()], [true, false, false]);
$a->refresh();
$a->release();
check('shared lock', [$a->acquireRead(), $b->acquireRead(), $a->acquire()], [true, true, false]);

[$a, $b] = array_map(fn($client) => new RedisTagAwareAdapter($client, $id), $clients);
foreach (['tea' => 'drink', 'bread' => 'food'] as $name => $tag) check('save', $a->save($a->getItem($name)->set(1)->tag($tag)), true);
check('invalidate', $b->invalidateTags(['drink']), true);
check('tags', [$a->hasItem('tea'), $a->hasItem('bread')], [false, true]);
check('clear', [$b->clear(), $a->hasItem('bread')], [true, false]);

[$a, $b] = array_map(fn($node) => Connection::fromDsn("redis://$host:$node/$id?dbindex=$db&delete_after_ack=true"), [$port, $otherPort]);
$a->add('later', [], 100);
$a->add('now', []);
$bodies = [];
while (count($bodies) < 2) {
    if (!$message = $b->get()) {
        usleep(20000);
        continue;
    }
    $bodies[] = json_decode($message['data']['message'])->body;
    $b->ack($message['id']);
}
sort($bodies);
check('messages', $bodies, ['later', 'now']);
