<?php
// Ordinary use of phpredis: `php phpredis.php PORT PORT PORT`.
function check($holds, string $what): void {
    if (!$holds) { fwrite(STDERR, "phpredis: $what\n"); exit(1); }
}

$nodes = array_map(function ($port) {
    $node = new Redis();
    $node->connect('127.0.0.1', (int) $port);
    return $node;
}, array_slice($argv, 1));
[$one, $two, $three] = $nodes;

check($one->ping(), 'ping');
check($one->set('php:k', 'v', ['ex' => 100]), 'set');
check($two->get('php:k') === 'v', 'get at another node');
check(in_array($three->ttl('php:k'), [99, 100]), 'ttl');
check($one->set('php:k', 'w', ['nx']) === false, 'set nx');
check($one->incrBy('php:n', 42) === 42, 'incrby');
check($two->mGet(['php:k', 'php:none', 'php:n']) === ['v', false, '42'], 'mget');
check($one->del('php:k', 'php:none') === 1, 'del');

$pipe = $one->pipeline();
for ($number = 0; $number < 2000; $number++) { $pipe->set("php:p$number", $number)->get("php:p$number"); }
$replies = $pipe->exec();
check(count($replies) === 4000 && $replies[3999] === '1999', 'pipeline');

// Cursors are numbers of 64 bits, and some go on at another node.
foreach ($nodes as $node) {
    $node->setOption(Redis::OPT_SCAN, Redis::SCAN_RETRY);
    $found = [];
    $cursor = null;
    while ($keys = $node->scan($cursor, 'php:p*', 100)) { foreach ($keys as $key) { $found[$key] = true; } }
    check(count($found) === 2000, 'scan found ' . count($found));
}

check($one->multi()->set('{php}c', 1)->incr('{php}c')->exec() === [true, 2], 'multi');
$one->watch('{php}c');
$two->set('{php}c', 7);
check($one->multi()->incr('{php}c')->exec() === false, 'watch');

// Keys that begin with different hexadecimal digits are in different ranges.
check($one->mSet(['1:php' => 1, 'e:php' => 2]), 'mset across ranges');
check($two->multi()->decr('1:php')->incr('e:php')->exec() === [0, 3], 'multi across ranges');
check($one->move('e:php', 2) && $three->select(2), 'move and select');
check($three->mGet(['1:php', 'e:php']) === [false, '3'], 'mget in another database');
echo "phpredis works\n";
