<?php
// Sessions: session.save_handler=redis of phpredis, without locking (the default).
require __DIR__ . '/harness.php';

ini_set('session.save_handler', 'redis');
ini_set('session.save_path', "tcp://$host:$port?database=$db&prefix=$id:");
ini_set('session.use_cookies', '0');
ini_set('session.cache_limiter', '');
function request($sid, $work) { session_id($sid); session_start(); $r = $work(); session_write_close(); return $r; }
request($id, fn() => $_SESSION['cart'] = ['tea']);
request($id, fn() => $_SESSION['cart'][] = 'milk');
check('the cart (' . (error_get_last()['message'] ?? 'no warning') . ')', request($id, fn() => $_SESSION['cart'] ?? null), ['tea', 'milk']);
$new = request($id, function () { session_regenerate_id(true); return session_id(); });
check('the old id', request($id, fn() => $_SESSION), []);
check('the new id', request($new, fn() => $_SESSION['cart'] ?? null), ['tea', 'milk']);
request($new, fn() => session_destroy());
check('destroyed', request($new, fn() => $_SESSION), []);
