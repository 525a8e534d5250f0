//! Reads `forms.txt`, and expands its notation into commands in the encoding of RESP.

use super::resp::tokens;
use std::collections::BTreeMap;
use std::time::Duration;

/// The hold above which a form fails. It is the default of
/// `raft.election_timeout_max`, so every follower starts an election if its leader's worker is held for longer.
pub(super) const HOLD_MAX: Duration = Duration::from_millis(600);
/// The size at which the gateway queues no further command of a transaction.
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The least size that the gateway counts for a queued command, in addition to its arguments.
const QUEUED_BYTES: usize = 56;
/// The length above which only the longest transaction is sent. Each length in between would take as long, and
/// the longest one costs the gateway the most.
const DOUBLED_MAX: usize = 32 << 10;
/// The text that stands for `#` until the repetition is numbered. It is as long as the numbers.
const PLACEHOLDER: &str = "#######";
/// The tag that may precede the key of a fixture.
const TAG: &str = "{t}";

/// The way in which a form is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Alone,
    Multi,
    Native,
}

/// A request, or a fixture that requests use.
#[derive(Clone)]
pub(super) struct Form {
    pub(super) kind: Kind,
    /// The value of `%`, or the length of a transaction.
    pub(super) count: Option<usize>,
    /// Whether the form runs on small fixtures.
    pub(super) is_small: bool,
    /// The form as the table shows it.
    pub(super) text: String,
    /// The commands that are sent first, and are not measured.
    pub(super) preparation: Vec<String>,
    pub(super) words: Vec<String>,
    /// A part of the error that the form must get, if it is never accepted.
    pub(super) error: Option<String>,
}

/// The contents of `forms.txt`.
#[derive(Default)]
pub(super) struct Table {
    pub(super) fixtures: BTreeMap<String, Form>,
    /// The forms in the order in which they are sent. Those on small fixtures come last.
    pub(super) forms: Vec<Form>,
}

impl Table {
    pub(super) fn read() -> Table {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/product/costs/forms.txt");
        let text = std::fs::read_to_string(path).expect("the table exists");
        let mut table = Table::default();
        for line in text
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            let (mode, rest) = line.split_once(' ').expect("a line starts with its mode");
            let form = Form::parse(rest.trim_start());
            let with = |kind| Form { kind, ..form.clone() };
            match mode {
                "alone" => table.forms.push(with(Kind::Alone)),
                "multi" => table.forms.push(with(Kind::Multi)),
                "native" => table.forms.push(with(Kind::Native)),
                "both" => {
                    let mut small = with(Kind::Multi);
                    small.count = None;
                    small.is_small = true;
                    table.forms.extend([with(Kind::Alone), small]);
                }
                name if name.starts_with('@') => drop(table.fixtures.insert(name.to_owned(), form)),
                _ => panic!("unknown mode in the line {line:?}"),
            }
        }
        table.forms.sort_by_key(Form::phase);
        table
    }
}

impl Form {
    fn parse(line: &str) -> Form {
        let (count, rest) = line.split_once(' ').expect("a count follows the mode");
        let (text, error) = rest
            .split_once(" => ")
            .map_or((rest, None), |(text, error)| (text, Some(error)));
        let (preparation, words) = text.split_once(" & ").unwrap_or(("", text));
        Form {
            kind: Kind::Alone,
            count: (count != "-").then(|| count.parse().expect("the count is a number")),
            is_small: false,
            text: text.trim().to_owned(),
            preparation: split(preparation),
            words: split(words),
            error: error.map(str::to_owned),
        }
    }

    /// Returns whether the form runs on small fixtures, and whether it is native. Each phase starts with an empty node.
    pub(super) fn phase(&self) -> (bool, bool) {
        (self.is_small, self.kind == Kind::Native)
    }

    /// Returns the lower-case names of the measured commands. Each appears both alone and with its first argument,
    /// which may be a subcommand. Native requests count as subcommands of `native`.
    pub(super) fn names(&self) -> Vec<String> {
        let names = self
            .words
            .split(|word| word == ";")
            .flat_map(|command| match self.kind {
                Kind::Native => ["native".to_owned(), format!("native|{}", command[0])],
                _ => [command[0].clone(), command[..command.len().min(2)].join("|")],
            });
        names.map(|name| name.to_lowercase()).collect()
    }

    /// Returns the name of each fixture that the form uses, and whether the form changes it.
    pub(super) fn fixtures(&self) -> impl Iterator<Item = (String, bool)> {
        self.preparation.iter().chain(&self.words).filter_map(|word| {
            let word = word.trim_start_matches(TAG);
            let name = word.strip_prefix(['@', '!'])?.split(':').next()?;
            Some((format!("@{name}"), word.starts_with('!')))
        })
    }

    /// Returns the counts with which the form is sent, in ascending order. A transaction is sent in several lengths,
    /// because a short one may run on the worker while a long one runs as a program.
    pub(super) fn counts(&self) -> Vec<usize> {
        if self.kind != Kind::Multi {
            return vec![self.count.unwrap_or(1)];
        }
        let step = encode(&self.words, 1);
        let sizes =
            tokens(&step).map(|(marker, text)| if marker == b'*' { QUEUED_BYTES } else { text.len() });
        let longest = self.count.unwrap_or(QUEUE_BYTES_MAX / sizes.sum::<usize>());
        let shorter = (1..8).rev().map(|shift| longest >> shift);
        let shorter = shorter.filter(|count| (1..=DOUBLED_MAX).contains(count));
        shorter.chain([longest]).collect()
    }

    /// Returns `error` unless it is the one that the form must get. Fails if such a form has succeeded.
    pub(super) fn unexpected(&self, error: Option<String>) -> Result<Option<String>, String> {
        match (error, &self.error) {
            (None, Some(expected)) => Err(format!("it did not fail with {expected:?}")),
            (Some(error), Some(expected)) if error.contains(expected) => Ok(None),
            (error, _) => Ok(error),
        }
    }

    /// Returns the number of commands in one repetition of the form.
    pub(super) fn commands(&self) -> usize {
        self.words.split(|word| word == ";").count()
    }

    /// Returns the encoded preparation, and the encoded commands that are measured.
    pub(super) fn encode(&self, count: usize) -> (Vec<u8>, Vec<u8>) {
        if self.kind != Kind::Multi {
            return (encode(&self.preparation, count), encode(&self.words, count));
        }
        let mut transaction = b"*1\r\n$5\r\nMULTI\r\n".to_vec();
        repeat(&encode(&self.words, 1), count, &mut transaction);
        transaction.extend_from_slice(b"*1\r\n$4\r\nEXEC\r\n");
        (encode(&self.preparation, 1), transaction)
    }
}

/// Splits `text` at spaces, except between single quotes.
fn split(text: &str) -> Vec<String> {
    let parts = text.split('\'').enumerate().flat_map(|(at, part)| match at % 2 {
        0 => part.split_whitespace().collect(),
        _ => vec![part],
    });
    parts.map(str::to_owned).collect()
}

fn encode(words: &[String], count: usize) -> Vec<u8> {
    let mut out = Vec::new();
    for command in words
        .split(|word| word == ";")
        .filter(|command| !command.is_empty())
    {
        let mut body = Vec::new();
        let mut arguments = 0;
        let mut words = command.iter().map(|word| word.replace('%', &count.to_string()));
        while let Some(word) = words.next() {
            let Some(times) = word
                .strip_suffix('(')
                .and_then(|times| times.parse::<usize>().ok())
            else {
                body.extend_from_slice(argument(&word).as_bytes());
                arguments += 1;
                continue;
            };
            let group = words.by_ref().take_while(|word| word != ")");
            let group: Vec<String> = group.map(|word| argument(&word)).collect();
            repeat(group.concat().as_bytes(), times, &mut body);
            arguments += times * group.len();
        }
        out.extend_from_slice(format!("*{arguments}\r\n").as_bytes());
        out.append(&mut body);
    }
    out
}

/// Expands one word, and encodes it as a bulk string.
fn argument(word: &str) -> String {
    let word = if word.trim_start_matches(TAG).starts_with('!') {
        word.replacen('!', "@", 1)
    } else {
        word.to_owned()
    };
    let word = word
        .replace('#', PLACEHOLDER)
        .replace("[library]", "#!lua name=costs\n");
    let mut text = String::new();
    let mut rest = &word[..];
    while let Some((before, after)) = rest.split_once('<') {
        let (repetition, after) = after.split_once('>').expect("a repetition ends with `>`");
        let (unit, times) = repetition.rsplit_once('*').expect("a repetition has a `*`");
        text.push_str(before);
        text.push_str(&unit.repeat(times.parse().expect("a repetition has a count")));
        rest = after;
    }
    format!("${}\r\n{text}{rest}\r\n", text.len() + rest.len())
}

/// Appends `block` to `out` several times, and numbers the placeholders of the copies from 1000000 on.
fn repeat(block: &[u8], times: usize, out: &mut Vec<u8>) {
    // The shebang of a library is no placeholder.
    let places = (0..block.len()).filter(|at| block[*at] == b'#' && !block[*at..].starts_with(b"#!"));
    let places: Vec<usize> = places.step_by(PLACEHOLDER.len()).collect();
    let mut number = *b"1000000";
    for _ in 0..times {
        let start = out.len();
        out.extend_from_slice(block);
        for at in &places {
            out[start + at..][..number.len()].copy_from_slice(&number);
        }
        let digit = number.iter().rposition(|digit| *digit != b'9');
        let digit = digit.expect("the numbers have seven digits");
        number[digit] += 1;
        number[digit + 1..].fill(b'0');
    }
}

#[test]
fn the_notation_expands_into_commands() {
    let form = Form::parse("2 DEL !old & SET 'a b' <xy*%>z ; MSET %( !k:# v ) => full");
    let (preparation, request) = form.encode(2);
    let texts = |bytes: &[u8]| -> Vec<String> {
        let texts = tokens(bytes).map(|(_, text)| String::from_utf8_lossy(text).into_owned());
        texts.collect()
    };
    assert_eq!(texts(&preparation).join(","), "2,DEL,@old");
    assert_eq!(
        texts(&request).join(","),
        "3,SET,a b,xyxyz,5,MSET,@k:1000000,v,@k:1000001,v"
    );
    assert_eq!(form.error.as_deref(), Some("full"));
}
