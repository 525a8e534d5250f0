//! A strict parser of replies. All output that a test gets from a `Rig` passes through it.

use crate::protocol::reply::Protocol;

/// Returns the number of replies in `output`. Panics if one is malformed or incomplete, or if it has a type that
/// `protocol` lacks. `None` permits the types of both versions.
#[track_caller]
pub(super) fn count_replies(output: &[u8], protocol: Option<Protocol>) -> usize {
    let (mut rest, mut count) = (output, 0);
    while !rest.is_empty() {
        let start = &rest[..rest.len().min(500)];
        let is_valid = take_reply(&mut rest, protocol).is_some();
        assert!(is_valid, "malformed reply: {}", start.escape_ascii());
        count += 1;
    }
    count
}

fn take_reply(rest: &mut &[u8], protocol: Option<Protocol>) -> Option<()> {
    let end = rest.iter().position(|byte| matches!(byte, b'\r' | b'\n'))?;
    let (kind, line) = rest[..end].split_first()?;
    *rest = rest[end..].strip_prefix(b"\r\n")?;
    let text = || str::from_utf8(line).ok();
    let length = || text()?.parse::<usize>().ok();
    match kind {
        b'_' | b',' | b'#' | b'(' | b'=' | b'~' | b'%' | b'>' if protocol == Some(Protocol::Two) => None,
        b'$' | b'*' if line == b"-1" => (protocol != Some(Protocol::Three)).then_some(()),
        b'+' | b'-' | b'(' => Some(()),
        b':' => text()?.parse::<i64>().ok().map(drop),
        b',' => text()?.parse::<f64>().ok().map(drop),
        b'#' => matches!(line, b"t" | b"f").then_some(()),
        b'_' => line.is_empty().then_some(()),
        b'$' | b'=' => {
            *rest = rest.get(length()?..)?.strip_prefix(b"\r\n")?;
            Some(())
        }
        b'*' | b'~' | b'>' => (0..length()?).try_for_each(|_| take_reply(rest, protocol)),
        b'%' => (0..2 * length()?).try_for_each(|_| take_reply(rest, protocol)),
        _ => None,
    }
}

#[test]
fn the_parser_rejects_missing_elements_wrong_lengths_and_foreign_types() {
    for reply in [
        "*2\r\n:1\r\n",
        "%1\r\n:1\r\n",
        "$1\r\nab\r\n",
        ":x\r\n",
        "+a\nb\r\n",
        "?\r\n",
    ] {
        assert_eq!(take_reply(&mut reply.as_bytes(), None), None, "{reply:?}");
    }
    assert_eq!(take_reply(&mut &b"_\r\n"[..], Some(Protocol::Two)), None);
    assert_eq!(take_reply(&mut &b"$-1\r\n"[..], Some(Protocol::Three)), None);
    assert_eq!(count_replies(b"*1\r\n:1\r\n:2\r\n", None), 2);
}
