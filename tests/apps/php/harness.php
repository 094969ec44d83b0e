<?php
// What the PHP scenarios share. APP_PORT and APP_OTHER_PORT are two nodes of one cluster.
$host = '127.0.0.1';
[$port, $otherPort, $db] = array_map(fn($name) => (int)getenv($name), ['APP_PORT', 'APP_OTHER_PORT', 'APP_DB']);
$id = 'app' . bin2hex(random_bytes(4));
ob_start(); // a session cannot start after output

function check($what, $got, $want) {
    if ($got === $want) return;
    fwrite(STDERR, "failed: $what: got " . json_encode($got) . ', want ' . json_encode($want) . "\n");
    exit(1);
}
