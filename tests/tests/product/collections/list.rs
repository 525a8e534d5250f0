//! Generates random commands on lists, and SORT.

use super::draw::Draw;

const TEMPLATES: &[&str] = &[
    "LPUSH|RPUSH $list $ms",
    "LPUSH|RPUSH $list $ms",
    "LPUSH|RPUSH $list 1|2|3 [1|2|-1.5] [1|10]",
    "LPUSHX|RPUSHX $list $ms",
    "LPOP|RPOP $list [$i]",
    "LLEN $list",
    "LINDEX $list $i",
    // Redis 8.6 uses only the low 32 bits of this index.
    "LSET $list 0|1|2|7|64|150|-1|-2|-5|-64|-150|2147483647|x $m",
    "LRANGE $list $i $i",
    "LRANGE $list 0 -1",
    "LTRIM $list 0|1|2|-100 -1|-2|100|$i",
    "LINSERT $list BEFORE|AFTER 1|2|$m 1|$m",
    "LREM $list $i 1|2|$m",
    "LPOS $list 1|2|$m [RANK 0|1|2|3|-1|-2|x] [COUNT $i] [MAXLEN $i]",
    "LMOVE $list $list LEFT|RIGHT LEFT|RIGHT|UP",
    "RPOPLPUSH $list $list",
    "LMPOP 2|2|2|$i $list $list LEFT|RIGHT [COUNT $i]",
    "SORT|SORT_RO $list|$set|$zset [LIMIT $i $i] ALPHA [DESC]",
    // Numbers have their own keys, because Redis 7.0 sorts an empty element as 0, and Redis 8.8 rejects it.
    "RPUSH numbers:list 1|2|10|-1.5|1e2|x [1|3|2.0] [-7|0]",
    "LTRIM numbers:list -3|-8 -1",
    "SADD|SADD|SREM numbers:set 1|2|10|-1.5|1e2|2.0",
    "SORT|SORT_RO numbers:list|numbers:set [LIMIT $i $i] [ALPHA] [DESC]",
    // Without STORE, the order would be undefined if the key holds a set.
    "SORT $list|$set|$zset BY nosort [LIMIT $i $i] [DESC] [GET #] STORE $list",
    "SORT $list|$set|$zset ALPHA [LIMIT $i $i] STORE $list",
    "SORT|SORT_RO $list|$set|$zset BY weight:*|hash:*->n [LIMIT $i $i] [DESC] [GET weight:*] [GET #]",
    "SORT $list|$set|$zset ALPHA GET weight:*|hash:*->f|list:* [GET #] [STORE $list]",
    "SET weight:1|weight:2|weight:3 -1|0|2|2.5|7",
];

/// Returns a random command. It is never one that blocks.
pub(super) fn command(draw: &mut Draw) -> Vec<String> {
    let template = draw.pick(TEMPLATES);
    draw.line(&template)
}
