<?php
// Client: Predis. Collections, a transaction with WATCH, a script, iterators and pub/sub across two nodes.
require __DIR__ . '/harness.php';
require 'Predis/Autoloader.php';
Predis\Autoloader::register();

[$here, $there] = array_map(fn($node) => new Predis\Client("redis://$host:$node/$db"), [$port, $otherPort]);
$here->zadd("$id:ranks", ['ann' => 2, 'bob' => 1.5]);
check('ranks', $there->zrevrange("$id:ranks", 0, -1, ['withscores' => true]), ['ann' => '2', 'bob' => '1.5']);
$here->hmset("$id:hash", array_fill_keys(range(1, 500), 'x'));
check('HSCAN', count(iterator_to_array(new Predis\Collection\Iterator\HashKey($there, "$id:hash"))), 500);
$replies = $here->transaction(['cas' => true, 'watch' => "$id:ranks"], function ($transaction) use ($id) {
    [$lowest] = $transaction->zrange("$id:ranks", 0, 0);
    $transaction->multi();
    $transaction->zrem("$id:ranks", $lowest);
    $transaction->rpush("$id:list", $lowest);
});
check('transaction', $replies, [1, 1]);
check('script', $there->eval('return cjson.encode(redis.call("lrange", KEYS[1], 0, -1))', 1, "$id:list"), '["bob"]');
check('BLPOP', $there->blpop(["$id:list"], 0), ["$id:list", 'bob']);
$loop = $there->pubSubLoop(['subscribe' => $id]);
check('subscription', $loop->current()->kind, 'subscribe');
$here->publish($id, 'hello');
check('message', $loop->current()->payload, 'hello');
