//! Checks ACL rules before they are sent, and words their errors so that no password appears in them.

use flotilla_access::{User, hide_password};
use flotilla_config::exit::{Code, Failure};

/// The characters with which a rule for a password or a hash starts.
const SECRET_SIGNS: [char; 4] = ['>', '<', '#', '!'];
/// The characters with which a rule for commands, keys or channels starts.
const RIGHT_SIGNS: [char; 6] = ['+', '-', '~', '%', '&', '('];
/// The characters with which a word processor replaces `-`.
const DASHES: [char; 6] = [
    '\u{2010}', '\u{2011}', '\u{2012}', '\u{2013}', '\u{2014}', '\u{2212}',
];
/// The length of the longest rule that is a plain word, which is `skip-sanitize-payload`.
const KEYWORD_BYTES_MAX: usize = 21;

/// Applies `rules` to `user`. The error names the first invalid rule, and gives the reason.
pub(super) fn apply(user: &mut User, rules: &[impl AsRef<[u8]>]) -> Result<(), String> {
    let mut follows_password = false;
    for (rule, number) in rules.iter().map(AsRef::as_ref).zip(1..) {
        if let Some(dash) = String::from_utf8_lossy(rule)
            .chars()
            .next()
            .filter(|c| DASHES.contains(c))
        {
            let dash = u32::from(dash);
            return Err(format!(
                "rule {number} starts with the dash U+{dash:04X}: replace it with a plain `-`"
            ));
        }
        let applied = hide_password(rule).and_then(|rule| user.apply(&rule));
        applied.map_err(|why| format!("{} is invalid: {why}", describe(rule, number, follows_password)))?;
        follows_password = matches!(rule, [b'>' | b'<', ..]);
    }
    Ok(())
}

/// Names an invalid rule. It omits each text that may be a password, such as the second half of one that contains a
/// space, or one that lacks its `>`.
fn describe(rule: &[u8], number: usize, follows_password: bool) -> String {
    let rule = String::from_utf8_lossy(rule);
    let is_word =
        rule.len() <= KEYWORD_BYTES_MAX && rule.chars().all(|c| c.is_ascii_alphabetic() || c == '-');
    let is_rule = rule.starts_with(RIGHT_SIGNS) || rule.starts_with("db=") || is_word && !follows_password;
    match rule.find(SECRET_SIGNS) {
        Some(at) if at == 0 || is_rule => format!("the rule `{}...`", rule[..=at].escape_debug()),
        None if is_rule => format!("the rule `{}`", rule.escape_debug()),
        _ if follows_password => "the word after the password (which must not contain a space)".to_owned(),
        _ => format!("rule {number}, which may be a password without its `>`,"),
    }
}

/// Returns the first character in `text` with which a word processor replaces a quote.
pub(super) fn curly_quote(text: &str) -> Option<char> {
    text.chars().find(|c| ('\u{2018}'..='\u{201f}').contains(c))
}

/// Splits the values of `--rules` into rules, and checks them.
pub(super) fn of_arguments(values: &[String]) -> Result<Vec<String>, Failure> {
    let rules = values.iter().flat_map(|value| value.split_whitespace());
    let rules: Vec<String> = rules.map(str::to_owned).collect();
    if rules.iter().any(|rule| rule.starts_with(['>', '<'])) {
        let message = "--rules takes no password, because other users of this machine can see the arguments";
        return Err(Failure::new(Code::Usage, message)
            .hint("nothing was changed; use --password-file, or let the command generate a password"));
    }
    if let Some(quote) = rules.iter().find_map(|rule| curly_quote(rule)) {
        let message = format!("--rules has the curly quote U+{:04X}", u32::from(quote));
        return Err(Failure::new(Code::Usage, message).hint("nothing was changed; use straight quotes"));
    }
    // Only the cluster can check the removal of a hash, because it depends on the user's passwords.
    let checked: Vec<&String> = rules.iter().filter(|rule| !rule.starts_with('!')).collect();
    apply(&mut User::default(), &checked).map_err(|problem| {
        Failure::new(Code::Usage, problem)
            .hint("nothing was changed; docs/operating/security.md lists the rules")
    })?;
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_rule_but_no_password() {
        for (rules, named) in [
            ("on >planted +nosuch", "`+nosuch`"),
            ("on allkey", "`allkey`"),
            ("(+get ~a)", "`(+get`"),
            (">my planted", "after the password"),
            ("on planted-1", "rule 2, which may be a password"),
            ("on planted>1", "without its `>`"),
            ("+get>planted", "`+get>...`"),
            ("#planted", "`#...`"),
            ("<planted", "`<...`"),
        ] {
            let problem = apply(&mut User::default(), &rules.split(' ').collect::<Vec<_>>()).unwrap_err();
            assert!(
                problem.contains(named) && !problem.contains("planted"),
                "{problem}"
            );
        }
    }
}
