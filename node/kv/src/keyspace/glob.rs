//! Matches byte strings against Redis glob patterns (`*`, `?`, `[a-z]`, `[^a]`, `\x`).
//!
//! In the worst case, the time is proportional to the length of the pattern times the length of the text. [`simplify`]
//! removes the needless length from a client's pattern, and [`worst_steps`] shows what the rest can cost.

/// The length above which `simplify` rewrites a character class, in bytes.
const SHORT_CLASS_BYTES: usize = 32;

/// Returns `true` if all of `text` matches `pattern`.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    matches_within(pattern, text, &mut { usize::MAX }) == Some(true)
}

/// Matches as [`matches`] does, and subtracts the number of examined bytes of the pattern from `steps`. Returns `None` if
/// that would take more steps than there are.
pub fn matches_within(pattern: &[u8], text: &[u8], steps: &mut usize) -> Option<bool> {
    let mut p = 0;
    let mut t = 0;
    // The pattern and text positions after the last `*`. On a mismatch, that `*` consumes one more byte and
    // matching resumes.
    let mut retry: Option<(usize, usize)> = None;
    loop {
        if pattern.get(p) == Some(&b'*') {
            *steps = steps.checked_sub(1)?;
            p += 1;
            retry = Some((p, t));
            continue;
        }
        if p == pattern.len() && t == text.len() {
            return Some(true);
        }
        let (is_taken, length) = text
            .get(t)
            .map_or((false, 1), |byte| element(&pattern[p..], *byte));
        *steps = steps.checked_sub(length)?;
        match (is_taken, &mut retry) {
            (true, _) => {
                p += length;
                t += 1;
            }
            (false, Some((after_star, from))) if *from < text.len() => {
                *from += 1;
                p = *after_star;
                t = *from;
            }
            _ => return Some(false),
        }
    }
}

/// Returns the bytes with which every text that matches `pattern` starts.
pub fn literal_prefix(mut pattern: &[u8]) -> impl Iterator<Item = u8> {
    std::iter::from_fn(move || {
        let (byte, rest) = match pattern {
            [] | [b'*' | b'?' | b'[', ..] => return None,
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => (*byte, rest),
        };
        pattern = rest;
        Some(byte)
    })
}

/// Returns a pattern that matches the same texts of up to `text_bytes_max` bytes as `pattern` does. It has no adjacent
/// `*`, and no class of over 200 bytes. The time is proportional to the length of `pattern`.
pub fn simplify(mut pattern: &[u8], text_bytes_max: usize) -> Vec<u8> {
    let mut simple = Vec::new();
    let mut elements = 0;
    while !pattern.is_empty() {
        let stars = pattern.iter().take_while(|byte| **byte == b'*').count();
        if stars > 0 {
            simple.push(b'*');
            pattern = &pattern[stars..];
            continue;
        }
        elements += 1;
        if elements > text_bytes_max {
            // Each element needs one byte of the text. An empty class matches no text either.
            return b"[]".to_vec();
        }
        let (first, rest) = pattern.split_at(element(pattern, 0).1);
        match first {
            [b'\\', byte] if !b"*?[\\".contains(byte) => simple.push(*byte),
            [b'[', class @ ..] if first.len() > SHORT_CLASS_BYTES => {
                let rewritten = rewrite_class(class);
                simple.extend_from_slice(if rewritten.len() < first.len() {
                    &rewritten
                } else {
                    first
                });
            }
            _ => simple.extend_from_slice(first),
        }
        pattern = rest;
    }
    simple
}

/// Returns a class that matches the same bytes as `class`, which starts after the `[`, and names each of them once.
fn rewrite_class(class: &[u8]) -> Vec<u8> {
    let mut is_listed = [false; 256];
    let (negated, _) = visit_class(class, |low, high| is_listed[low.into()..=high.into()].fill(true));
    let mut rewritten = if negated { b"[^".to_vec() } else { b"[".to_vec() };
    let mut bytes = (0..=u8::MAX).filter(|byte| is_listed[usize::from(*byte)]);
    while let Some(low) = bytes.next() {
        let following = &is_listed[usize::from(low) + 1..];
        let more = following.iter().take_while(|is_listed| **is_listed).count();
        match low {
            // A range cannot start with a byte that needs an escape.
            b']' | b'\\' | b'^' | b'-' => rewritten.extend([b'\\', low]),
            _ if more < 2 => rewritten.push(low),
            _ => rewritten.extend([low, b'-', bytes.nth(more - 1).unwrap_or(low)]),
        }
    }
    rewritten.push(b']');
    rewritten
}

/// Returns the most steps that [`matches_within`] can take for `pattern` and a text of up to `text_bytes_max` bytes.
pub fn worst_steps(pattern: &[u8], text_bytes_max: usize) -> usize {
    // `costs[n]` is the greatest length of the first `n + 1` elements after a `*`.
    let mut costs: Vec<usize> = Vec::new();
    let mut at = 0;
    let mut since_star = None;
    while at < pattern.len() {
        let length = element(&pattern[at..], 0).1;
        if pattern[at] == b'*' {
            since_star = Some((0, 0));
        } else if let Some((elements, bytes)) = &mut since_star {
            *bytes += length;
            match costs.get_mut(*elements) {
                Some(cost) => *cost = (*cost).max(*bytes),
                None => costs.push(*bytes),
            }
            *elements += 1;
        }
        at += length;
    }
    // At most one attempt fails at each position of the text, and it examines no more elements than bytes are left.
    costs.truncate(text_bytes_max);
    let mut steps = pattern.len() + text_bytes_max + 1;
    let mut highest = 0;
    for cost in &costs {
        highest = highest.max(*cost);
        steps = steps.saturating_add(highest);
    }
    steps.saturating_add(highest.saturating_mul(text_bytes_max - costs.len()))
}

/// Returns whether the first element of `pattern` matches `byte`, and the length of that element.
fn element(pattern: &[u8], byte: u8) -> (bool, usize) {
    match *pattern {
        [] => (false, 1),
        [b'?', ..] => (true, 1),
        [b'[', ref class @ ..] => class_element(class, byte),
        [b'\\', escaped, ..] => (escaped == byte, 2),
        [literal, ..] => (literal == byte, 1),
    }
}

/// Returns the result of [`element`] for a character class. `class` starts after the `[`.
#[inline(never)] // This keeps `element` small enough to be inlined into the loop that matches.
fn class_element(class: &[u8], byte: u8) -> (bool, usize) {
    let mut is_listed = false;
    let (negated, length) = visit_class(class, |low, high| is_listed |= (low..=high).contains(&byte));
    (is_listed != negated, 1 + length)
}

/// Calls `visit` with the first and the last byte of each range that a character class lists. Returns whether the class is
/// negated, and its length including its `]`. `class` starts after the `[`. An unclosed class extends to the end of the
/// pattern.
fn visit_class(class: &[u8], mut visit: impl FnMut(u8, u8)) -> (bool, usize) {
    let negated = class.first() == Some(&b'^');
    let mut at = usize::from(negated);
    loop {
        match class[at.min(class.len())..] {
            [] => break,
            [b']', ..] => {
                at += 1;
                break;
            }
            [b'\\', escaped, ..] => {
                visit(escaped, escaped);
                at += 2;
            }
            [low, b'-', high, ..] => {
                visit(low.min(high), low.max(high));
                at += 3;
            }
            [literal, ..] => {
                visit(literal, literal);
                at += 1;
            }
        }
    }
    (negated, at)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all strings of up to `length` bytes from `alphabet`.
    fn strings(alphabet: &[u8], length: usize) -> Vec<Vec<u8>> {
        let mut all = vec![Vec::new()];
        for at in 0.. {
            if all[at].len() == length {
                break;
            }
            let start = all[at].clone();
            all.extend(alphabet.iter().map(|byte| [&start[..], &[*byte]].concat()));
        }
        all
    }

    #[test]
    fn a_simplified_pattern_matches_the_same_texts_within_the_worst_steps() {
        let texts = strings(b"a*\\", 3);
        for pattern in strings(b"a*?[]\\", 5) {
            let simple = simplify(&pattern, 3);
            let worst = worst_steps(&pattern, 3);
            for text in &texts {
                assert_eq!(
                    Some(matches(&simple, text)),
                    matches_within(&pattern, text, &mut { worst }),
                    "{} on {}",
                    pattern.escape_ascii(),
                    text.escape_ascii()
                );
            }
        }
    }

    #[test]
    fn every_matching_text_starts_with_the_literal_prefix() {
        assert!(literal_prefix(br"a\*b?c").eq(*b"a*b"));
        let texts = strings(br"a*\", 3);
        for pattern in strings(br"a*?[]\", 4) {
            let prefix: Vec<u8> = literal_prefix(&pattern).collect();
            let mut matching = texts.iter().filter(|text| matches(&pattern, text));
            assert!(matching.all(|text| text.starts_with(&prefix)), "{pattern:?}");
        }
    }

    #[test]
    fn a_long_class_becomes_a_short_one_with_the_same_bytes() {
        let sparse = |step, width| (0..=u8::MAX).filter(move |byte| byte % step < width);
        let escaped = |step, width| sparse(step, width).flat_map(|byte| [b'\\', byte]).collect();
        let mut members = strings(b"\0,-[\\]^\xff", 3);
        members.extend([escaped(2, 1), escaped(3, 2), escaped(4, 3), escaped(1, 1)]);
        for members in members {
            let pattern = [b"[", &members[..], &[b'.'; 40], b"]"].concat();
            let simple = simplify(&pattern, 1);
            assert!(simple.len() <= 200, "{}", pattern.escape_ascii());
            for byte in 0..=u8::MAX {
                let expected = matches(&pattern, &[byte]);
                let shown = pattern.escape_ascii();
                assert_eq!(matches(&simple, &[byte]), expected, "{shown} on {byte}");
            }
        }
        assert_eq!(
            simplify(format!("***[{}]", "cab".repeat(999)).as_bytes(), 1),
            b"*[a-c]"
        );
    }

    #[test]
    fn the_worst_steps_are_close_to_those_of_the_worst_text() {
        let pattern = format!("*{}b", "a".repeat(200));
        let mut steps = usize::MAX;
        assert_eq!(
            matches_within(pattern.as_bytes(), &[b'a'; 300], &mut steps),
            Some(false)
        );
        let taken = usize::MAX - steps;
        assert!((taken..taken + 600).contains(&worst_steps(pattern.as_bytes(), 300)));
    }

    #[test]
    fn patterns_match_as_in_redis() {
        let cases: [(&str, &str, bool); 22] = [
            ("*", "", true),
            ("*", "abc", true),
            ("a*c", "abbc", true),
            ("a*c", "abbd", false),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h[ae]llo", "hallo", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-b]llo", "hbllo", true),
            ("h[b-a]llo", "hbllo", true),
            ("h[a-b]llo", "hcllo", false),
            ("a\\*b", "a*b", true),
            ("a\\*b", "axb", false),
            ("[\\]]", "]", true),
            ("[a", "a", true),
            ("", "", true),
            ("", "a", false),
            ("a", "", false),
            ("**a**", "bab", true),
            ("a*a*a*a*b", "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", false),
        ];
        for (pattern, text, expected) in cases {
            assert_eq!(
                matches(pattern.as_bytes(), text.as_bytes()),
                expected,
                "{pattern} on {text}"
            );
        }
    }
}
