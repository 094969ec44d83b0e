<?php
// For sentinel.py: Predis increments a counter. It reads from a replica until its first write, and checks that role.
require __DIR__ . '/../php/harness.php';
require 'Predis/Autoloader.php';
Predis\Autoloader::register();
ob_end_flush();

$sentinels = array_map(fn($port) => "tcp://$host:$port?read_write_timeout=0.5", explode(' ', getenv('APP_SENTINELS')));
$client = new Predis\Client($sentinels, [
    'replication' => 'sentinel', 'service' => 'mymaster', 'parameters' => ['database' => $db, 'read_write_timeout' => 1],
]);
$client->get($id);
for (;;) {
    try {
        $client->incr($id);
        echo "done\n";
    } catch (Predis\PredisException $error) {
        echo "error {$error->getMessage()}\n";
    }
    usleep(10000);
}
