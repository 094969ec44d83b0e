<?php
// Laravel over phpredis: its queue, its cache with locks, and both of its rate limiters.
use Illuminate\Cache\RedisStore;
use Illuminate\Container\Container;
use Illuminate\Queue\RedisQueue;
use Illuminate\Redis\RedisManager;

require __DIR__ . '/harness.php';
foreach (['Cache', 'Container', 'Queue', 'Redis'] as $part) require_once "Illuminate/$part/autoload.php";

$container = new Container();
$redis = new RedisManager($container, 'phpredis', array_map(
    fn($node) => ['host' => $host, 'port' => $node, 'database' => $db], ['here' => $port, 'there' => $otherPort]));
[$producer, $worker] = array_map(fn($name) => new RedisQueue($redis, $id, $name, 600, 1), ['here', 'there']);
$producer->setContainer($container);
$worker->setContainer($container);
$producer->bulk(['first', 'second']);
$producer->later(0, 'delayed');
$job = $worker->pop();
check('the first job', [$job->getName(), $job->attempts()], ['first', 1]);
$job->release();
$attempts = [];
while ($job = $worker->pop()) {
    $attempts[$job->getName()] = $job->attempts();
    $job->delete();
}
ksort($attempts);
check('attempts', $attempts, ['delayed' => 1, 'first' => 2, 'second' => 1]);
check('size', $producer->size(), 0);

[$a, $b] = array_map(fn($name) => new RedisStore($redis, $id, $name), ['here', 'there']);
check('add', [$a->add('n', 1, 600), $b->add('n', 5, 600), $b->increment('n')], [true, false, 2]);
$lock = $a->lock('lock', 600);
check('lock', [$lock->get(), $b->lock('lock', 600)->get(), $lock->release()], [true, false, true]);

[$a, $b] = array_map([$redis, 'connection'], ['here', 'there']);
$throttled = fn($node) => $node->throttle("$id:rate")->allow(2)->every(600)->block(0)->then(fn() => true, fn() => false);
check('throttle', array_map($throttled, [$a, $b, $a]), [true, true, false]);
$funnel = fn($node, $work) => $node->funnel("$id:funnel")->limit(1)->releaseAfter(600)->block(0)->then($work, fn() => 'full');
check('funnel', [$funnel($a, fn() => $funnel($b, fn() => 'ran')), $funnel($b, fn() => 'ran')], ['full', 'ran']);
