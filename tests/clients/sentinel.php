<?php
// Finds a node with the Sentinel client of phpredis, whose version 5 has no TLS. The arguments are those of sentinel.py.
[$host, $port, $auth] = ['127.0.0.1', (int) $argv[2], ['app', 'word']];
$sentinel = version_compare(phpversion('redis'), '6', '<')
    ? new RedisSentinel($host, $port, 0, null, 0, 0, $auth)
    : new RedisSentinel(compact('host', 'port', 'auth'));
[$host, $port] = $sentinel->getMasterAddrByName('shop');
$redis = new Redis();
$redis->connect($host, (int) $port);
exit($redis->auth($auth) && $redis->set('php', 'found') && $sentinel->master('shop')['flags'] === 'master' ? 0 : 1);
