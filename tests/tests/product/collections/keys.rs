//! Generates random commands that apply to keys of any type.

use super::draw::Draw;

/// The commands, in which `KEY` stands for keys that usually have the same type.
const TEMPLATES: &[&str] = &[
    "TYPE|TTL|EXPIRETIME|PERSIST KEY",
    "EXISTS|TOUCH KEY [KEY] [$hash]",
    "DEL|UNLINK KEY [KEY]",
    "RENAME|RENAMENX KEY KEY",
    "COPY KEY KEY [REPLACE]",
    "EXPIRE KEY 100000|200000|300000|-1 [NX|XX]",
    "EXPIREAT KEY 4102444800|4102445800 [GT|LT]",
    "GET|STRLEN|INCR|GETDEL KEY",
    "SET|SETNX|APPEND $string $m",
    "SET KEY 1 XX [GET] [KEEPTTL]",
    "MGET KEY $string",
    "SET $string 1|2|$m IFEQ|IFNE 1|2 [GET] [KEEPTTL]",
    "SET KEY 2 IFDEQ|IFDNE 65cd25028f98f158 [EX 100000]",
    "DELEX KEY [IFEQ|IFNE 1|2]",
    "DIGEST $string",
    "MSETEX 2 $string 1 $string 2 [NX|XX] [EX 200000]",
    "MSETEX 2 $string 1 KEY 2 XX KEEPTTL",
    "INCREX $string [BYINT $i] [LBOUND -3|0|2] [UBOUND 1|5] [SATURATE] [EX 300000] [ENX]",
    "INCREX $string BYFLOAT 1|-2|0.25 [LBOUND -1.5] [UBOUND 3] [SATURATE] [PERSIST]",
    "LCS $string $string [LEN|IDX] [WITHMATCHLEN]",
];

/// Returns a random command whose reply and effect are deterministic.
pub(super) fn command(draw: &mut Draw) -> Vec<String> {
    let template = draw.pick(TEMPLATES);
    let key = draw.pick(&["$hash", "$set", "$list", "$zset", "$stream", "$string"]);
    draw.line(&template.replace("KEY", &key))
}
