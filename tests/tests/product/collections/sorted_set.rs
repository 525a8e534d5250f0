//! Generates random commands on sorted sets.
//!
//! No weight is 0 or negative, because a product could then be -0, which Redis keeps only in large sorted sets. The
//! bounds of names are only `-` and `+`, because Redis does not define other bounds for members with different scores.

use super::draw::Draw;

const SCORE: &str = "0|1|1|2|3|-1|-2.5|0.25|0.1|1e-7|1e3|inf|-inf|$i";
const BOUND: &str = "-inf|+inf|-inf|+inf|0|1|(1|(2|3|(-1|(inf|$i";
const TEMPLATES: &[&str] = &[
    "ZADD $zset [NX|XX] [GT|LT] [CH] [INCR] SCORE $m [SCORE $m]",
    "ZINCRBY $zset SCORE $m",
    "ZREM|ZMSCORE $zset $ms",
    "ZCARD $zset",
    "ZSCORE|ZRANK|ZREVRANK $zset $m [WITHSCORE]",
    "ZPOPMIN|ZPOPMAX $zset [$i]",
    "ZMPOP 2|2|2|$i $zset $zset MIN|MAX [COUNT $i]",
    "ZCOUNT|ZCOUNT|ZREMRANGEBYSCORE $zset BOUND BOUND",
    "ZLEXCOUNT $zset -|+ +|-|x",
    "ZREMRANGEBYRANK $zset $i $i",
    "ZRANGE|ZREVRANGE $zset $i $i [REV] [WITHSCORES]",
    "ZRANGE $zset 0 -1 WITHSCORES",
    "ZRANGE $zset BOUND BOUND BYSCORE [REV] [LIMIT $i $i] [WITHSCORES]",
    "ZRANGEBYSCORE|ZREVRANGEBYSCORE $zset BOUND BOUND [WITHSCORES] [LIMIT $i $i]",
    "ZRANGEBYLEX|ZREVRANGEBYLEX $zset -|+ -|+ [LIMIT $i $i]",
    "ZRANGESTORE $zset $zset $i $i [BYSCORE] [REV]",
    "ZUNION|ZINTER 2 $zset $zset|$set [WEIGHTS 1|2 1|0.5|x] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]",
    "ZUNIONSTORE|ZINTERSTORE $zset 2 $zset|$set $zset [WEIGHTS 1|2 1|0.5] [AGGREGATE SUM|MIN|MAX]",
    "ZDIFF 2|2|2|$i $zset|$set $zset [WITHSCORES]",
    "ZDIFFSTORE $zset 2 $zset $zset|$set",
    "ZINTERCARD 2 $zset $zset|$set [LIMIT $i]",
];

/// Returns a random command. It is never one that blocks.
pub(super) fn command(draw: &mut Draw) -> Vec<String> {
    if draw.below(4) > 0 {
        let template = draw.pick(TEMPLATES);
        return draw.line(
            &template
                .replace("SCORE $m", &format!("{SCORE} $m"))
                .replace("BOUND", BOUND),
        );
    }
    let mut command = draw.line("ZADD $zset");
    for member in draw.members() {
        command.extend([
            draw.pick(&["0", "1", "2", "3", "-1", "-2.5", "0.25", "1e3", "inf"]),
            member,
        ]);
    }
    command
}
