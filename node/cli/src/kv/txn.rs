//! Parses the steps of `flotilla kv txn`, and renders its outcome.
//!
//! A step is a verb followed by a fixed number of operands, so the command line needs no separators and keeps
//! the order of the writes. JSON input uses the same words, with one list for each step.

use crate::layout::Part::{Each, Line, Stack};
use crate::layout::{Column, Layout, left, right};
use crate::output::{KeyFormat, json_bytes};
use flotilla_client::{Condition, Transaction, TransactionOutcome};
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::values;
use flotilla_server::admin::documents::Document;
use serde_json::{Value, json};
use std::str::FromStr;

/// Each verb with the names of its operands. The writes are last.
const VERBS: [(&str, &[&str]); 9] = [
    ("if-value", &["KEY", "VALUE"]),
    ("if-version", &["KEY", "N"]),
    ("if-present", &["KEY"]),
    ("if-absent", &["KEY"]),
    ("get", &["KEY"]),
    ("put", &["KEY", "VALUE"]),
    ("put-ttl", &["KEY", "VALUE", "DURATION"]),
    ("del", &["KEY"]),
    ("incr", &["KEY", "N"]),
];

/// The layout of an outcome, which shows the reads and the new values of the counters.
pub(super) const LAYOUT: Layout = &[
    Each(
        "items",
        &[Stack(&[
            ("reads", &steps("get", "{version}|absent")),
            ("sums", &steps("incr", "-")),
        ])],
    ),
    Line("{items.0.committed?}committed"),
];

const fn steps(verb: &'static str, version: &'static str) -> [Column; 4] {
    [
        left("STEP", verb),
        left("KEY", "{key:data}"),
        right("VERSION", version),
        left("VALUE", "{value:data}|{sum}"),
    ]
}

/// A transaction, with the keys that are needed to describe its outcome.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Plan {
    pub(super) transaction: Transaction,
    /// The verb and the key of each condition.
    conditions: Vec<(String, Vec<u8>)>,
    reads: Vec<Vec<u8>>,
    counters: Vec<Vec<u8>>,
    has_writes: bool,
}

/// An operand as text, with the encoding that it has if it is a key or a value.
struct Operand(String, KeyFormat);

impl Operand {
    fn from_json(value: &Value) -> Result<Operand, String> {
        let single = value.as_object().filter(|fields| fields.len() == 1);
        let field = |name: &str| single?.get(name)?.as_str().map(str::to_owned);
        match (value, field("utf8"), field("hex")) {
            (Value::String(text), ..) => Ok(Operand(text.clone(), KeyFormat::Utf8)),
            (Value::Number(number), ..) if !number.is_f64() => {
                Ok(Operand(number.to_string(), KeyFormat::Utf8))
            }
            (_, Some(text), _) => Ok(Operand(text, KeyFormat::Utf8)),
            (.., Some(digits)) => Ok(Operand(digits, KeyFormat::Hex)),
            _ => Err(format!(
                r#"`{value}` is not a string, a whole number, {{"utf8":TEXT}} or {{"hex":DIGITS}}"#
            )),
        }
    }

    fn bytes(&self) -> Result<Vec<u8>, String> {
        self.1.read(&self.0)
    }

    fn key(&self) -> Result<Vec<u8>, String> {
        self.1
            .key_argument(&self.0)
            .map_err(|failure| match failure.hint {
                Some(hint) => format!("{}: {hint}", failure.message),
                None => failure.message,
            })
    }

    fn number<T: FromStr>(&self, what: &str) -> Result<T, String> {
        self.0.parse().map_err(|_| format!("`{}` is not {what}", self.0))
    }
}

impl Plan {
    /// Parses the steps from the words of a command line.
    pub(super) fn from_words(mut words: &[String], key_format: KeyFormat) -> Result<Plan, Failure> {
        let mut plan = Plan::default();
        let mut number = 1;
        while let [verb, rest @ ..] = words {
            let count = operands_of(verb).map_or(0, <[_]>::len).min(rest.len());
            let operands = rest[..count].iter().map(|word| Operand(word.clone(), key_format));
            plan = plan
                .with(verb, &operands.collect::<Vec<_>>())
                .map_err(|why| invalid(number, &why))?;
            words = &rest[count..];
            number += 1;
        }
        Ok(plan)
    }

    /// Parses the steps from a JSON list of lists.
    pub(super) fn from_json(text: &[u8]) -> Result<Plan, Failure> {
        let steps: Vec<Vec<Value>> = serde_json::from_slice(text).map_err(|error| {
            Failure::new(
                Code::Usage,
                format!("standard input is not a JSON list of steps: {error}"),
            )
            .hint(r#"write each step as a list, as in [["if-absent","a"],["put","a","1"]]"#)
        })?;
        let add = |plan: Plan, step: &[Value]| {
            let [Value::String(verb), operands @ ..] = step else {
                return Err("a step must start with a verb, such as \"put\"".to_owned());
            };
            let operands: Result<Vec<_>, _> = operands.iter().map(Operand::from_json).collect();
            plan.with(verb, &operands?)
        };
        (1..)
            .zip(&steps)
            .try_fold(Plan::default(), |plan, (number, step)| {
                add(plan, step).map_err(|why| invalid(number, &why))
            })
    }

    /// Returns the plan with one more step, or a message that says what is wrong with that step.
    fn with(mut self, verb: &str, operands: &[Operand]) -> Result<Plan, String> {
        let names = operands_of(verb)?;
        if operands.len() != names.len() {
            return Err(format!("expected `{verb} {}`", names.join(" ")));
        }
        let is_write = verb != "get" && !verb.starts_with("if-");
        if self.has_writes && !is_write {
            return Err(format!(
                "`{verb}` must come before the writes, because it sees the keys as they were before them"
            ));
        }
        self.has_writes = is_write;
        let key = operands[0].key()?;
        let so_far = self.transaction;
        self.transaction = match verb {
            "if-value" => so_far.require(&key, Condition::Value(&operands[1].bytes()?)),
            "if-version" => so_far.require(&key, Condition::Version(operands[1].number("a version")?)),
            "if-present" => so_far.require(&key, Condition::Present),
            "if-absent" => so_far.require(&key, Condition::Absent),
            "get" => so_far.get(&key),
            "put" => so_far.put(&key, operands[1].bytes()?),
            "put-ttl" => so_far.put_with_ttl(&key, operands[1].bytes()?, values::some_time(&operands[2].0)?),
            "del" => so_far.delete(&key),
            "incr" => so_far.increment(&key, operands[1].number("a signed 64-bit integer")?),
            _ => unreachable!("`operands_of` accepts no other verb"),
        };
        match verb {
            "get" => self.reads.push(key),
            "incr" => self.counters.push(key),
            _ if !is_write => self.conditions.push((verb.to_owned(), key)),
            _ => {}
        }
        Ok(self)
    }

    /// Returns the document of `outcome`.
    pub(super) fn document(&self, outcome: &TransactionOutcome) -> Document {
        let reads = self.reads.iter().zip(&outcome.reads).map(|(key, found)| {
            let value = found.as_ref().map(|found| json_bytes(&found.value));
            let version = found.as_ref().map(|found| found.version);
            json!({ "key": json_bytes(key), "value": value, "version": version })
        });
        let sums = self.counters.iter().zip(&outcome.sums);
        let sums = sums.map(|(key, sum)| json!({ "key": json_bytes(key), "sum": sum }));
        let failed = outcome.failed.map(|failed| {
            let key = self.conditions.get(failed.index).map(|(_, key)| json_bytes(key));
            json!({ "index": failed.index, "key": key, "version": failed.version })
        });
        let item = json!({
            "committed": outcome.is_committed(),
            "failedCondition": failed,
            "reads": reads.collect::<Vec<_>>(),
            "sums": sums.collect::<Vec<_>>(),
        });
        Document::new("TransactionList", [item])
    }

    /// Returns the failure for the condition at `index`, whose key has `version`.
    pub(super) fn conflict(&self, index: usize, version: Option<u64>, key_format: KeyFormat) -> Failure {
        let (verb, key) = self.conditions.get(index).cloned().unwrap_or_default();
        let found = match version {
            Some(version) => format!("has version {version}"),
            None => "does not exist".to_owned(),
        };
        let message = format!(
            "the condition `{verb} {}` does not hold: the key {found}",
            key_format.show(&key)
        );
        Failure::new(Code::Conflict, message)
            .hint("nothing was changed; read the keys again before you retry")
    }
}

/// Returns the names of the operands of `verb`, or a message that lists the verbs if there is no such verb.
fn operands_of(verb: &str) -> Result<&'static [&'static str], String> {
    let found = VERBS.iter().find(|(name, _)| *name == verb);
    found.map(|(_, operands)| *operands).ok_or_else(|| {
        let verbs = VERBS.map(|(name, _)| name).join(", ");
        format!("unknown step `{verb}`: expected one of {verbs}")
    })
}

fn invalid(step: usize, why: &str) -> Failure {
    Failure::new(Code::Usage, format!("step {step} is invalid: {why}")).hint("see `flotilla kv txn --help`")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Format;
    use crate::tests::{golden, rendered};
    use flotilla_client::Found;
    use std::time::Duration;

    fn parse(line: &str) -> Result<Plan, Failure> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        Plan::from_words(&words, KeyFormat::Escaped)
    }

    #[test]
    fn words_and_json_give_the_same_transaction() {
        let expected = Transaction::new()
            .require("a", Condition::Value(b"\xff"))
            .require("b", Condition::Version(7))
            .get("put")
            .require("c", Condition::Present)
            .require("d", Condition::Absent)
            .delete("a")
            .put("a", "\\")
            .put_with_ttl("b", "2", Duration::from_secs(90))
            .increment("c", -3);
        let words = r"if-value a \xff if-version b 7 get put if-present c if-absent d del a put a \\ put-ttl b 2 90s incr c -3";
        let json = br#"[["if-value","a",{"hex":"ff"}],["if-version",{"utf8":"b"},7],["get","put"],["if-present","c"],
            ["if-absent","d"],["del","a"],["put","a","\\"],["put-ttl","b",2,"90s"],["incr","c",-3]]"#;
        assert_eq!(parse(words).unwrap().transaction, expected);
        assert_eq!(Plan::from_json(json), parse(words));
    }

    #[test]
    fn an_invalid_step_is_named() {
        let json = |text: &str| Plan::from_json(text.as_bytes());
        for (parsed, message) in [
            (parse("get a set a 1"), "step 2 is invalid: unknown step `set`"),
            (
                parse("get a put a"),
                "step 2 is invalid: expected `put KEY VALUE`",
            ),
            (parse("del a get a"), "`get` must come before the writes"),
            (parse("if-version a -1"), "`-1` is not a version"),
            (parse("put-ttl a 1 0s"), "`0s` is zero"),
            (json(r#"[["del","a","b"]]"#), "expected `del KEY`"),
            (json(r#"[["put","a",null]]"#), "`null` is not a string"),
            (json("[[]]"), "must start with a verb"),
            (json("{}"), "not a JSON list of steps"),
        ] {
            let failure = parsed.unwrap_err();
            assert!(
                failure.code == Code::Usage && failure.message.contains(message),
                "{failure}"
            );
        }
    }

    #[test]
    fn outcomes_match_the_golden_file() {
        let plan = parse("if-absent a if-version b 3 get a get b incr c 1").unwrap();
        let mut outcome = TransactionOutcome::default();
        let value = "two\nlines".into();
        outcome.reads = vec![None, Some(Found { value, version: 3 })];
        outcome.sums = vec![8];
        let texts = [
            rendered(&plan.document(&outcome), LAYOUT, Format::Table, 0),
            rendered(&plan.document(&outcome), LAYOUT, Format::Json, 0),
            plan.conflict(1, Some(4), KeyFormat::Escaped).to_string(),
        ];
        golden("kv_txn.txt", &texts.join("\n\n"));
    }
}
