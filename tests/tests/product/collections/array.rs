//! Compares random commands on arrays with a real Redis. They have a test of their own, because only Redis 8.8 has them.

use super::bytes;
use super::draw::Draw;
use crate::redis_differential::layouts::scaled;
use crate::redis_differential::{Pair, Redis, TestedGateway, WRAPPER, seed, words};

/// `KEY` stands for a key, `AT` for an index and `VALUE` for a value.
const TEMPLATES: &[&str] = &[
    "ARSET KEY AT VALUE [VALUE] [VALUE]",
    "ARSET KEY AT $ms",
    "ARMSET KEY AT VALUE [AT VALUE] [AT]",
    "ARINSERT KEY VALUE [$ms]",
    "ARRING KEY 1|3|3|7|7|7|150|0|x VALUE [VALUE VALUE]",
    "ARRING KEY 7|150|200 $ms",
    "ARSEEK KEY 0|AT",
    "ARDEL KEY AT [AT AT]",
    "ARDELRANGE KEY AT AT [AT AT] [AT]",
    "ARGET KEY AT",
    "ARMGET KEY AT [AT AT]",
    "ARGETRANGE KEY AT AT",
    "ARSCAN KEY AT AT [LIMIT|LIMIT|COUNT $i] [x]",
    "ARLEN|ARCOUNT|ARNEXT|TYPE KEY",
    "ARLASTITEMS KEY $i [REV|REV|UP]",
    "AROP KEY AT AT SUM|MIN|MAX|AND|OR|XOR|USED|MATCH|MEAN",
    "AROP KEY 0 400 SUM|MIN|MAX|AND|OR|XOR|USED",
    "AROP KEY AT AT MATCH|MATCH|USED VALUE",
    "ARGREP KEY -|+|AT -|+|AT EXACT|MATCH VALUE|1|M [GLOB m?|*5*|A*] [AND|OR] [NOCASE] [WITHVALUES] [LIMIT $i]",
    "ARGREP KEY - + RE ^m.$|^M1+|5$|(m1)?7|^.{3}$|\\d\\d [RE 1] [AND] [NOCASE] [WITHVALUES]",
    "COPY KEY KEY REPLACE",
    "RENAME KEY KEY",
];

/// Redis rounds a few other decimal fractions to a double before it adds them.
const VALUES: &[&str] = &[
    "",
    "a",
    "Abc",
    "m1",
    "0",
    "7",
    "-12",
    "007",
    "1.0",
    "2.5",
    "-0.125",
    "0.1",
    "1e3",
    "3e-7",
    "1e25",
    "inf",
    "-inf",
    "9223372036854775807",
];

fn command(draw: &mut Draw) -> Vec<String> {
    let template = draw.pick(TEMPLATES);
    let mut words = draw.line(&template);
    for word in &mut words {
        *word = match &word[..] {
            "KEY" if draw.one_in(50) => "text".to_owned(),
            "KEY" => draw.pick(&["array:1", "array:2", "{t}array"]),
            "VALUE" => draw.pick(VALUES),
            "AT" if draw.one_in(40) => draw.pick(&[
                "18446744073709551614",
                "18446744073709551615",
                "-1",
                "-0",
                " 5",
                "x",
            ]),
            "AT" if draw.one_in(2) => draw.below(300).to_string(),
            "AT" => draw.below(9).to_string(),
            _ => continue,
        };
    }
    words
}

#[test]
fn random_commands_get_the_replies_that_redis_gives() {
    let redis = Redis::start();
    let ours = TestedGateway::start();
    let mut draw = Draw::new(seed());
    for protocol in ["2", "3"] {
        let mut pair = Pair::connect(&redis, &ours);
        pair.both(&[words(&["HELLO", protocol])]);
        for _ in 0..scaled(40) {
            pair.both(&[words(&["FLUSHALL"]), words(&["SET", "text", "a"])]);
            for _ in 0..100 {
                let command = command(&mut draw);
                let wrapper = if draw.one_in(5) { &WRAPPER[..] } else { &[] };
                pair.both(&[[words(wrapper), bytes(command)].concat()]);
            }
        }
        assert!(
            pair.compared > 3500,
            "only {} replies were compared",
            pair.compared
        );
    }
}
