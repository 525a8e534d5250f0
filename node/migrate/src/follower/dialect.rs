//! Decides what a command of the source means for the cluster.
//!
//! A server sends its replicas the effects of commands, and some of those have a form that no client may
//! use. A write is sent only if it has changed something, so its conditions can be dropped. The known
//! exception is a repeated XADD with IDMP. In case there are others, `import finish` compares the keys whose
//! conditions were dropped.

use crate::import::Settings;
use bytes::Bytes;
use std::borrow::Cow;

/// The options that decide whether a write takes effect.
const CONDITIONS: [&str; 10] = [
    "ifeq", "ifne", "ifdeq", "ifdne", "nx", "xx", "fnx", "fxx", "idmp", "idmpauto",
];

/// The options of commands, each with the number of its values.
type Options = [(&'static str, usize)];

const SET_OPTIONS: &Options = &[
    ("ifeq", 1),
    ("ifne", 1),
    ("ifdeq", 1),
    ("ifdne", 1),
    ("pxat", 1),
    ("px", 1),
    ("keepttl", 0),
    ("get", 0),
];
const HSETEX_OPTIONS: &Options = &[
    ("nx", 0),
    ("xx", 0),
    ("fnx", 0),
    ("fxx", 0),
    ("pxat", 1),
    ("keepttl", 0),
];
const STREAM_OPTIONS: &Options = &[
    ("nomkstream", 0),
    ("maxlen", 1),
    ("minid", 1),
    ("limit", 1),
    ("keepref", 0),
    ("delref", 0),
    ("acked", 0),
    ("idmp", 2),
    ("idmpauto", 1),
];

/// The meaning of a command.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Meaning<'c> {
    /// The command changes none of the imported keys.
    Nothing,
    /// Later commands use this database of the source.
    Select(u16),
    /// The command deletes this database of the cluster, or all imported keys.
    Clear(Option<u16>),
    /// The command has the effect of these words in this database of the cluster.
    Write(u16, Cow<'c, [Bytes]>),
    /// The stream does not describe the effect of the command, so only a new snapshot has it.
    CopyAgain,
    /// The command cannot be applied, for this reason.
    Unsupported(&'static str),
}

fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

fn is_any(word: &[u8], names: &[&str]) -> bool {
    names.iter().any(|name| is(word, name))
}

fn number(word: &[u8]) -> Option<u16> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// Returns the meaning of the command `words`, which the source has run in its database `selected`.
pub(super) fn meaning<'c>(words: &'c [Bytes], selected: u16, settings: &Settings) -> Meaning<'c> {
    let name = words[0].to_ascii_lowercase();
    let target = settings.target_of(selected);
    let is_imported = |word: &Bytes| {
        number(word)
            .and_then(|source| settings.target_of(source))
            .is_some()
    };
    let destination = match &name[..] {
        b"move" => words.get(2),
        b"copy" => words.iter().skip(3).rfind(|word| !is(word, "replace")),
        _ => None,
    };
    match (&name[..], target) {
        (b"select", _) => words
            .get(1)
            .and_then(|word| number(word))
            .map_or(Meaning::Select(u16::MAX), Meaning::Select),
        (b"ping" | b"replconf" | b"multi" | b"exec" | b"publish" | b"spublish" | b"script", _) => {
            Meaning::Nothing
        }
        // These change only the encoding of a HyperLogLog, or the IDs of XADD IDMP, which an import drops.
        (b"pfcount" | b"pfdebug" | b"xidmprecord", _) => Meaning::Nothing,
        // MIGRATE sends the first of these, and atomic migrations send the others.
        (b"restore-asking" | b"cluster" | b"trimslots", _) => Meaning::CopyAgain,
        (b"sflush", _) => Meaning::CopyAgain,
        (b"function", _) if settings.target_database().is_some() => Meaning::Nothing,
        (b"function", _) => Meaning::Write(flotilla_kv::database::HIDDEN, Cow::Borrowed(words)),
        (b"flushall", _) => Meaning::Clear(None),
        (b"swapdb", _) if words.get(1) == words.get(2) || !words[1..].iter().any(is_imported) => {
            Meaning::Nothing
        }
        (b"swapdb", _) => Meaning::CopyAgain,
        _ if settings.databases.is_some()
            && let Some(destination) = destination =>
        {
            transfer_meaning(words, target, is_imported(destination))
        }
        (_, None) => Meaning::Nothing,
        (b"eval" | b"evalsha", _) => {
            Meaning::Unsupported("the source must have `lua-replicate-commands yes`")
        }
        (b"xadd" | b"xtrim", Some(target)) if words.len() > 2 => stream_meaning(words, target),
        (b"flushdb", Some(target)) => Meaning::Clear(Some(target)),
        (_, Some(target)) => Meaning::Write(
            target,
            plain_form(&name, words).map_or(Cow::Borrowed(words), Cow::Owned),
        ),
    }
}

/// Returns `true` if `plain`, which is the meaning of the command `words`, may have another effect than in the source.
pub(super) fn may_differ(words: &[Bytes], plain: &[Bytes]) -> bool {
    let has_dropped_condition =
        plain.len() < words.len() && words.iter().any(|word| is_any(word, &CONDITIONS));
    // If Redis must skip entries, the end of its trimming depends on how it has divided the stream into nodes.
    let may_skip_entries =
        is_any(&words[0], &["xadd", "xtrim"]) && words.iter().any(|word| is(word, "acked"));
    has_dropped_condition || may_skip_entries
}

/// Returns the meaning of a MOVE or a COPY that names a database, if only one database is imported. `target` is the
/// cluster's database for the key that the command reads.
fn transfer_meaning(words: &[Bytes], target: Option<u16>, is_destination_imported: bool) -> Meaning<'static> {
    match (target, is_destination_imported) {
        (None, true) => Meaning::CopyAgain,
        (Some(target), true) => Meaning::Write(target, [&words[..3], &["REPLACE".into()]].concat().into()),
        (Some(target), false) if is(&words[0], "move") => {
            Meaning::Write(target, vec!["DEL".into(), words[1].clone()].into())
        }
        (_, false) => Meaning::Nothing,
    }
}

/// Returns the meaning of an XADD or an XTRIM for the cluster's database `target`.
fn stream_meaning(words: &[Bytes], target: u16) -> Meaning<'static> {
    let (options, rest) = split_options(&words[2..], STREAM_OPTIONS);
    let has = |names: &[&str]| options.iter().any(|option| is_any(&option[0], names));
    // The source replaces `*` with the ID of the new entry. If it stays, the source has neither added nor
    // trimmed an entry, because it knew the message.
    if has(&["idmp", "idmpauto"]) && rest.first().is_some_and(|id| id == "*") {
        return Meaning::Nothing;
    }
    // Approximate trimming arrives as exact trimming, but keeps its LIMIT.
    let kept = options
        .iter()
        .filter(|option| !is_any(&option[0], &["limit", "idmp", "idmpauto"]));
    let parts: Vec<&[Bytes]> = [&words[..2]]
        .into_iter()
        .chain(kept.copied())
        .chain([rest])
        .collect();
    Meaning::Write(target, Cow::Owned(parts.concat()))
}

/// Returns a command of Flotilla with the same effect, if the command `name` needs one and has one.
fn plain_form(name: &[u8], words: &[Bytes]) -> Option<Vec<Bytes>> {
    let renamed =
        |name: &'static str, rest: &[Bytes]| Some([&[name.into(), words[1].clone()], rest].concat());
    match (name, words.get(2..)?) {
        (b"hsetex", _) => Some(without_conditions(words, 2, HSETEX_OPTIONS)),
        (b"set", [_, _, _, ..]) => Some(without_conditions(words, 3, SET_OPTIONS)),
        // Since 7.2, Redis uses only the low 32 bits of the index in a short list.
        (b"lset", [index, element]) => renamed(
            "LSET",
            &[
                (flotilla_kv::number::parse(index)? as i32).to_string().into(),
                element.clone(),
            ],
        ),
        // A bit is set in exactly one of two values if it differs in them.
        (b"bitop", keys @ ([_, _] | [_, _, _])) if is(&words[1], "one") => {
            Some([&[words[0].clone(), "XOR".into()], keys].concat())
        }
        (b"zadd", rest) => {
            let flags = rest
                .iter()
                .take_while(|word| is_any(word, &["nx", "xx", "gt", "lt", "ch", "incr"]));
            with_decimal_scores(words, (2 + flags.count()..words.len()).step_by(2))
        }
        (b"zincrby", _) => with_decimal_scores(words, 2..3),
        (b"zremrangebyscore", _) => with_decimal_scores(words, 2..4),
        (b"zrangestore", [_, _, _, options @ ..]) if options.iter().any(|word| is(word, "byscore")) => {
            with_decimal_scores(words, 3..5)
        }
        (b"zunionstore" | b"zinterstore", [count, ..]) => {
            with_decimal_scores(words, 3 + usize::from(number(count)?)..words.len())
        }
        _ => None,
    }
}

/// Divides `words` into the `known` options at their start, each with its values, and the rest.
fn split_options<'w>(words: &'w [Bytes], known: &Options) -> (Vec<&'w [Bytes]>, &'w [Bytes]) {
    let mut options = Vec::new();
    let mut rest = words;
    while let Some((name, values)) = known
        .iter()
        .find(|(name, _)| rest.first().is_some_and(|word| is(word, name)))
    {
        let has_operator =
            matches!(*name, "maxlen" | "minid") && rest.get(1).is_some_and(|word| word == "=" || word == "~");
        let (own, later) = rest.split_at(rest.len().min(1 + values + usize::from(has_operator)));
        options.push(own);
        rest = later;
    }
    (options, rest)
}

/// Returns `words` without the conditions among the `known` options, which begin at the index `first`.
fn without_conditions(words: &[Bytes], first: usize, known: &Options) -> Vec<Bytes> {
    let (options, rest) = split_options(&words[first..], known);
    let kept = options
        .into_iter()
        .filter(|option| !is_any(&option[0], &CONDITIONS));
    let parts: Vec<&[Bytes]> = [&words[..first]].into_iter().chain(kept).chain([rest]).collect();
    parts.concat()
}

/// Returns `words` with decimal numbers in place of the hexadecimal ones at `positions`, or `None` if there is
/// none.
fn with_decimal_scores(words: &[Bytes], positions: impl Iterator<Item = usize>) -> Option<Vec<Bytes>> {
    let mut plain = None;
    for at in positions {
        if let Some(decimal) = words.get(at).and_then(|word| decimal_score(word)) {
            plain.get_or_insert_with(|| words.to_vec())[at] = decimal;
        }
    }
    plain
}

/// Converts a score or a bound such as `(-0x1.8p3`, which C's `strtod` accepts. Returns `None` for any other
/// word, and for a number that cannot be converted exactly.
fn decimal_score(word: &[u8]) -> Option<Bytes> {
    let (start, rest) = str::from_utf8(word).ok()?.split_once(['x', 'X'])?;
    let signs = start.strip_suffix('0')?;
    let (digits, exponent) = rest.split_once(['p', 'P']).unwrap_or((rest, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let mantissa = u128::from_str_radix(&format!("{whole}{fraction}"), 16).ok()?;
    let exponent = i64::from(exponent.parse::<i32>().ok()?) - 4 * fraction.len() as i64;
    // The factor is a normal power of two, so the conversion of the mantissa is the only rounding.
    let biased = u64::try_from(exponent + 1023)
        .ok()
        .filter(|biased| (1..2047).contains(biased))?;
    let score = mantissa as f64 * f64::from_bits(biased << 52);
    score.is_finite().then(|| format!("{signs}{score:e}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &'static str) -> Vec<Bytes> {
        text.split(' ').map(Bytes::from).collect()
    }

    #[test]
    fn the_forms_for_replicas_become_those_of_clients() {
        for (sent, plain) in [
            (
                "HSETEX k nx PXAT 9 FNX FIELDS 1 xx 1",
                "HSETEX k PXAT 9 FIELDS 1 xx 1",
            ),
            (
                "xadd k MAXLEN = 5 LIMIT 9 1-1 limit 3",
                "xadd k MAXLEN = 5 1-1 limit 3",
            ),
            ("XTRIM k MINID = 5-0 LIMIT 9", "XTRIM k MINID = 5-0"),
            ("SET ifeq ifeq IFEQ = PXAT 7", "SET ifeq ifeq PXAT 7"),
            ("XADD k IDMP * * ACKED 1-1 * *", "XADD k ACKED 1-1 * *"),
            ("BITOP one d a b", "BITOP XOR d a b"),
            ("BITOP ONE d a b c", "BITOP ONE d a b c"),
            (
                "ZADD 0x1 GT 0x1.8p1 0x2 2 b -0XfF c",
                "ZADD 0x1 GT 3e0 0x2 2 b -2.55e2 c",
            ),
            ("ZREMRANGEBYSCORE k (0x.8 +inf", "ZREMRANGEBYSCORE k (5e-1 +inf"),
            (
                "ZRANGESTORE d k (0x1 (0x2 BYLEX",
                "ZRANGESTORE d k (0x1 (0x2 BYLEX",
            ),
            (
                "ZUNIONSTORE d 1 0x1 WEIGHTS 0x10",
                "ZUNIONSTORE d 1 0x1 WEIGHTS 1.6e1",
            ),
        ] {
            assert_eq!(
                meaning(&words(sent), 2, &Settings::default()),
                Meaning::Write(2, words(plain).into())
            );
        }
    }

    #[test]
    fn a_repeated_idempotent_entry_changes_nothing() {
        let settings = Settings::default();
        for text in [
            "XADD k IDMP shop 7 * a b",
            "xadd k MAXLEN ~ 1 LIMIT 5 ACKED idmpauto shop NOMKSTREAM * a b",
            "XIDMPRECORD k shop 7 1-1",
        ] {
            assert_eq!(meaning(&words(text), 0, &settings), Meaning::Nothing, "{text}");
        }
        let acked = words("XTRIM k MINID 2 ACKED");
        assert!(may_differ(&acked, &acked));
        assert!(may_differ(&words("SET k v IFEQ w"), &words("SET k v")));
        assert!(!may_differ(
            &words("XTRIM k MAXLEN 1 LIMIT 5"),
            &words("XTRIM k MAXLEN 1")
        ));
    }

    #[test]
    fn an_import_of_one_database_ignores_only_what_cannot_reach_it() {
        let settings = Settings {
            databases: Some((1, 7)),
            ..Settings::default()
        };
        for text in ["SET a b", "FLUSHDB", "MOVE a 2", "SWAPDB 0 2", "COPY 1 1 REPLACE"] {
            assert_eq!(meaning(&words(text), 0, &settings), Meaning::Nothing, "{text}");
        }
        for text in ["MOVE a 1", "SWAPDB 1 2", "COPY a b DB 1 REPLACE"] {
            assert_eq!(meaning(&words(text), 0, &settings), Meaning::CopyAgain, "{text}");
        }
        for (text, expected) in [
            ("MOVE a 2", Meaning::Write(7, words("DEL a").into())),
            (
                "COPY a b DB 1",
                Meaning::Write(7, words("COPY a b REPLACE").into()),
            ),
            ("COPY a b DB 2", Meaning::Nothing),
            ("SWAPDB 1 1", Meaning::Nothing),
            ("SFLUSH 0 99", Meaning::CopyAgain),
        ] {
            assert_eq!(meaning(&words(text), 1, &settings), expected, "{text}");
        }
        assert_eq!(meaning(&words("FLUSHDB"), 1, &settings), Meaning::Clear(Some(7)));
    }
}
