//! Decides what a command of the source means for the cluster.
//!
//! A server sends its replicas the effects of commands, and some of those have a form that no client of Redis
//! 7.0 may use. A write is sent only if it has changed something, so its conditions can be dropped.

use crate::import::Settings;
use bytes::Bytes;
use std::borrow::Cow;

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
    /// The command belongs to the move of a slot between two primaries.
    SlotMove,
    /// The command cannot be applied, for this reason.
    Unsupported(&'static str),
}

fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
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
        (
            b"ping" | b"replconf" | b"multi" | b"exec" | b"publish" | b"spublish" | b"script" | b"pfcount",
            _,
        ) => Meaning::Nothing,
        // MIGRATE sends the first of these, and atomic migrations send the others.
        (b"restore-asking" | b"cluster" | b"trimslots", _) => Meaning::SlotMove,
        (b"flushall", _) => Meaning::Clear(None),
        (b"swapdb", _) if !words[1..].iter().any(is_imported) => Meaning::Nothing,
        (b"swapdb", _) => Meaning::Unsupported("databases cannot be swapped"),
        _ if settings.databases.is_some()
            && destination.is_some_and(|to| target.is_some() || is_imported(to)) =>
        {
            Meaning::Unsupported("it names a database, but only one database is imported")
        }
        (_, None) => Meaning::Nothing,
        (b"eval" | b"evalsha", _) => {
            Meaning::Unsupported("the source must have `lua-replicate-commands yes`")
        }
        (b"flushdb", Some(target)) => Meaning::Clear(Some(target)),
        (_, Some(target)) => Meaning::Write(
            target,
            plain_form(&name, words).map_or(Cow::Borrowed(words), Cow::Owned),
        ),
    }
}

/// Returns a command of Flotilla with the same effect, if the command `name` needs one and has one.
fn plain_form(name: &[u8], words: &[Bytes]) -> Option<Vec<Bytes>> {
    let renamed =
        |name: &'static str, rest: &[Bytes]| Some([&[name.into(), words[1].clone()], rest].concat());
    match (name, words.get(2..)?) {
        (b"hsetex", _) => Some(without_options(
            words,
            2,
            &[("nx", 0), ("xx", 0), ("fnx", 0), ("fxx", 0)],
            &[("pxat", 1), ("keepttl", 0)],
        )),
        // Since 7.2, Redis uses only the low 32 bits of the index in a short list.
        (b"lset", [index, element]) => renamed(
            "LSET",
            &[
                (flotilla_kv::number::parse(index)? as i32).to_string().into(),
                element.clone(),
            ],
        ),
        (b"delex", _) => renamed("DEL", &[]),
        (b"set", [_, _, _, ..]) => Some(without_options(
            words,
            3,
            &[("ifeq", 1), ("ifne", 1), ("ifdeq", 1), ("ifdne", 1)],
            &[("pxat", 1), ("px", 1), ("keepttl", 0), ("get", 0)],
        )),
        // Approximate trimming arrives as exact trimming, but keeps its LIMIT.
        (b"xadd" | b"xtrim", _) => Some(without_options(
            words,
            2,
            &[("limit", 1), ("keepref", 0), ("idmp", 2), ("idmpauto", 1)],
            &[("nomkstream", 0), ("maxlen", 1), ("minid", 1)],
        )),
        _ => None,
    }
}

/// Returns `words` without the `dropped` options. Options begin at the index `first`, and end at a word that
/// is in neither list. Each is listed with the number of its values.
fn without_options(
    words: &[Bytes],
    first: usize,
    dropped: &[(&str, usize)],
    kept: &[(&str, usize)],
) -> Vec<Bytes> {
    let mut plain = words[..first].to_vec();
    let mut rest = &words[first..];
    while let Some(option) = dropped
        .iter()
        .chain(kept)
        .find(|(name, _)| rest.first().is_some_and(|word| is(word, name)))
    {
        let has_operator = kept.contains(option) && rest.get(1).is_some_and(|word| word == "=");
        let (own, later) = rest.split_at(rest.len().min(1 + option.1 + usize::from(has_operator)));
        plain.extend_from_slice(if kept.contains(option) { own } else { &[] });
        rest = later;
    }
    plain.extend_from_slice(rest);
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &'static str) -> Vec<Bytes> {
        text.split(' ').map(Bytes::from).collect()
    }

    #[test]
    fn newer_forms_become_those_of_redis_7() {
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
        ] {
            assert_eq!(
                meaning(&words(sent), 2, &Settings::default()),
                Meaning::Write(2, words(plain).into())
            );
        }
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
            assert!(
                matches!(meaning(&words(text), 0, &settings), Meaning::Unsupported(_)),
                "{text}"
            );
        }
        assert_eq!(meaning(&words("FLUSHDB"), 1, &settings), Meaning::Clear(Some(7)));
    }
}
