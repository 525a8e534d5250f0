//! Generates random commands on streams.

use super::draw::Draw;

/// The commands, in which `@id` is an ID, `@ids` some IDs, `@new` the ID of a new entry, `@bound` one end of a range,
/// `@group` a group and `@name` a consumer. A command that occurs several times is more frequent.
const TEMPLATES: &[&str] = &[
    "XADD $stream @new $m $m",
    "XADD $stream @new $m $m [$m $m]",
    "XADD $stream @new $m $m [$m $m]",
    "XADD $stream [NOMKSTREAM] @new $ms $ms",
    "XADD $stream MAXLEN [=] 3|20|150|-1 @new f v",
    "XADD $stream MINID @id [LIMIT 0] @new f v",
    "XLEN $stream",
    "XRANGE $stream @bound @bound [COUNT $i]",
    "XREVRANGE $stream @bound @bound [COUNT $i]",
    "XDEL $stream @ids",
    "XTRIM $stream MAXLEN [=] $i",
    "XTRIM $stream MINID @id",
    "XSETID $stream @id [ENTRIESADDED 0|5|500] [MAXDELETEDID @id]",
    "XREAD [COUNT $i] STREAMS $stream @id|@id|+",
    "XREAD STREAMS $stream $stream @id 0|>",
    "XGROUP CREATE $stream @group 0 [MKSTREAM] [ENTRIESREAD -2|-1|0|3]",
    "XGROUP SETID $stream @group @id [ENTRIESREAD -1|0|3]",
    "XGROUP CREATECONSUMER|DELCONSUMER $stream @group @name",
    "XGROUP DESTROY $stream @group",
    "XREADGROUP GROUP @group @name [COUNT $i] [NOACK] STREAMS $stream >",
    "XREADGROUP GROUP @group @name [COUNT $i] STREAMS $stream $stream > >|0",
    "XREADGROUP GROUP @group @name [COUNT $i] STREAMS $stream @id",
    "XACK $stream @group @ids",
    "XPENDING $stream @group",
    "XCLAIM $stream @group @name 0|0|9000000 @ids [FORCE] [JUSTID] [RETRYCOUNT $i] [LASTID @id]",
    "XAUTOCLAIM $stream @group @name 0|0|9000000 @bound [COUNT 0|1|2|50] [JUSTID]",
    "XINFO GROUPS $stream",
    "XDELEX $stream [KEEPREF|DELREF|ACKED] IDS 3 @id @id @id",
    "XACKDEL $stream @group [KEEPREF|DELREF|ACKED] IDS 3 @id @id @id",
    "XNACK $stream @group SILENT|FAIL|FATAL IDS 3 @id @id @id [FORCE] [RETRYCOUNT 5]",
    "XADD $stream DELREF MAXLEN 3|20|150 @new f v",
    "XTRIM $stream MINID @id DELREF|ACKED",
];

/// Returns a command whose reply and effect do not depend on the time.
pub(super) fn command(draw: &mut Draw) -> Vec<String> {
    let template = draw.pick(TEMPLATES);
    let words = draw.line(&template);
    words.into_iter().flat_map(|word| expand(draw, word)).collect()
}

/// Returns a command that adds an entry each time that it is repeated.
pub(super) fn append(draw: &mut Draw) -> Vec<String> {
    draw.line("XADD $stream 3-* f $m")
}

fn expand(draw: &mut Draw, word: String) -> Vec<String> {
    match word.as_str() {
        "@id" => vec![id(draw)],
        "@ids" => (0..=draw.below(6)).map(|_| id(draw)).collect(),
        "@new" if draw.below(4) == 0 => vec![id(draw)],
        "@new" => vec![draw.pick(&["2-*", "3-*", "3-*", "3-*"])],
        "@bound" if draw.below(2) == 0 => vec![draw.pick(&["-", "+"])],
        "@bound" => vec![draw.pick(&["", "("]) + &id(draw)],
        "@group" => vec![draw.pick(&["one", "one", "two", &"g".repeat(300)])],
        "@name" => vec![draw.pick(&["ann", "bob", "", &"c".repeat(300)])],
        _ => vec![word],
    }
}

fn id(draw: &mut Draw) -> String {
    match draw.below(16) {
        0 => draw.pick(&["bad", "1-", "-1", "0-0"]),
        1..=3 => draw.below(4).to_string(),
        _ => format!("{}-{}", draw.pick(&["1", "2", "3", "3", "3"]), draw.below(12)),
    }
}
