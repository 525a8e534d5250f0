//! Reads and writes lists of users in the form of Redis, where each line is `user NAME RULE...`.
//!
//! The reader accepts an ACL file, a `redis.conf`, and the output of `ACL LIST` as `redis-cli` prints it. In addition
//! to the rules, a line may have the words `role=ROLE`, `cert-name=NAME` and `tenant=NAME`. No error quotes a line, because
//! the line may hold a password.
//!
//! The user of a tenant has its full name, such as `shop/analyst`. Its word `tenant=shop` makes Redis and older versions reject
//! the line, because they would give that user the keys of everybody else.

use super::rules;
use flotilla_access::{DEFAULT_TENANT, Fingerprint, Role, Table, Tenant, User};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

const ROLE: &str = "role=";
const CERTIFICATE: &str = "cert-name=";
const TENANT: &str = "tenant=";
const ADD_TENANT: &str = "flotilla tenant add ";
const REVOKE: &str = "flotilla cert revoke --fingerprint";
const STRICT: &str = "flotilla access strict";
/// The directives of Redis and Valkey, separated by spaces. Any other line that is not a user is an error, because
/// skipping a mistyped line would lose a user.
const DIRECTIVES: &str = include_str!("redis_directives.txt");
const RENAMED_COMMAND: &str = "`rename-command` cannot be imported: forbid the command with a rule such as \
    `-flushall` for each user, and delete this line";
const UNKNOWN_LINE: &str = "expected `user NAME RULE...`, with each user on one line, or a directive of Redis: \
    correct or delete this line";

/// The content of a file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct AclFile {
    /// The users by name, each with the number of its line.
    pub(super) users: BTreeMap<String, (usize, User)>,
    /// The names of the users that belong to the tenant with which their name starts.
    pub(super) tenant_users: BTreeSet<String>,
    /// The tenants of an export by name, without their IDs.
    pub(super) tenants: BTreeMap<String, Tenant>,
    /// The revoked keys of an export.
    pub(super) revoked: Vec<Fingerprint>,
    /// Whether the file is the export of a cluster with strict access.
    pub(super) is_strict: bool,
    /// Sentences about the skipped lines that affect logins.
    pub(super) notes: Vec<String>,
}

/// Parses `text`. `is_config` states that it is a `redis.conf`, which is otherwise recognized by its directives.
/// The error starts with the number of the first invalid line.
pub(super) fn parse(text: &[u8], is_config: bool) -> Result<AclFile, String> {
    let is_config = is_config || lines(text).any(|line| is_directive(&keyword(line)));
    let mut file = AclFile::default();
    for (line, number) in lines(text).zip(1..) {
        let read = file.read_line(line, number, is_config);
        read.map_err(|problem| format!("line {number}: {problem}"))?;
    }
    Ok(file)
}

/// Rejects a line with the quotes of a word processor, which would become a part of a password or a pattern. It is
/// separate from [`parse`], because the users in a backup of 0.1.4 may have such characters, and cannot be edited.
pub(super) fn check_typography(text: &[u8]) -> Result<(), String> {
    for (line, number) in lines(text).zip(1..) {
        let is_user = keyword(line) == "user";
        if let Some(quote) = rules::curly_quote(&String::from_utf8_lossy(line)).filter(|_| is_user) {
            return Err(format!(
                "line {number}: replace the curly quote U+{:04X} with a straight one, or write it as \"{}\"",
                u32::from(quote),
                quote.to_string().as_bytes().escape_ascii()
            ));
        }
    }
    Ok(())
}

fn is_directive(word: &str) -> bool {
    static WORDS: LazyLock<BTreeSet<&str>> = LazyLock::new(|| DIRECTIVES.split_whitespace().collect());
    WORDS.contains(word)
}

/// Returns the lines of `text` without the spaces around them. They may end with LF, CR LF or CR.
fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = text.split(|byte| *byte == b'\n');
    let lines = lines.flat_map(|line| {
        line.strip_suffix(b"\r")
            .unwrap_or(line)
            .split(|byte| *byte == b'\r')
    });
    lines.map(<[u8]>::trim_ascii)
}

/// Returns the first word of `line` in lower case.
fn keyword(line: &[u8]) -> String {
    let word = line.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    String::from_utf8_lossy(word).to_ascii_lowercase()
}

impl AclFile {
    fn read_line(&mut self, line: &[u8], number: usize, is_config: bool) -> Result<(), String> {
        if let [] | [b'#', ..] = line {
            return self.read_comment(line.get(1..).unwrap_or_default());
        }
        let reply = reply_item(line)?;
        let line = reply.as_deref().unwrap_or(line);
        let note = match keyword(line).as_str() {
            "user" => return self.read_user(line, number, is_config),
            "requirepass" => "`requirepass` is not imported; set the option resp.password instead",
            "aclfile" | "include" => "the file that this line names is not read; import it separately",
            "rename-command" => return Err(RENAMED_COMMAND.to_owned()),
            word if is_directive(word) => return Ok(()),
            _ => {
                check_characters(line)?;
                return Err(UNKNOWN_LINE.to_owned());
            }
        };
        self.notes.push(format!("line {number}: {note}"));
        Ok(())
    }

    /// Reads the comments that [`render`] writes. They are comments so that Redis can load the same file.
    fn read_comment(&mut self, comment: &[u8]) -> Result<(), String> {
        let command = std::str::from_utf8(comment).unwrap_or_default().trim();
        self.is_strict |= command == STRICT;
        if let Some(arguments) = command.strip_prefix(ADD_TENANT) {
            let problem = "expected `# flotilla tenant add NAME [--max-bytes BYTES [--cache]]`";
            self.tenants.extend([read_tenant(arguments).ok_or(problem)?]);
        }
        if let Some(key) = command.strip_prefix(REVOKE) {
            let key = key.trim().parse();
            self.revoked
                .push(key.map_err(|_| "the fingerprint of a revoked key must have 64 hexadecimal digits")?);
        }
        Ok(())
    }

    fn read_user(&mut self, line: &[u8], number: usize, is_config: bool) -> Result<(), String> {
        check_characters(line)?;
        let words = split(line, is_config)?;
        let name = words.get(1).and_then(|name| std::str::from_utf8(name).ok());
        let name = name
            .filter(|name| is_name(name))
            .ok_or("a name without spaces must follow `user`")?;
        let mut user = User::default();
        let mut acl_rules = Vec::new();
        for word in &words[2..] {
            let text = std::str::from_utf8(word).unwrap_or_default();
            if let Some(role) = text.strip_prefix(ROLE) {
                user.role = Some(role.parse::<Role>()?);
            } else if let Some(certificate) = text.strip_prefix(CERTIFICATE) {
                let certificate = Some(certificate).filter(|name| is_name(name));
                user.certificate = Some(certificate.ok_or("a name must follow `cert-name=`")?.to_owned());
            } else if let Some(tenant) = text.strip_prefix(TENANT) {
                if tenant == DEFAULT_TENANT || name.split_once('/').is_none_or(|(start, _)| start != tenant) {
                    return Err("the name of a user with `tenant=NAME` must start with `NAME/`".to_owned());
                }
                self.tenant_users.insert(name.to_owned());
            } else {
                acl_rules.push(word);
            }
        }
        rules::apply(&mut user, &acl_rules)?;
        match self.users.insert(name.to_owned(), (number, user)) {
            Some((first, _)) => Err(format!("the user {name} is already defined in line {first}")),
            None => Ok(()),
        }
    }
}

/// Parses the arguments that [`tenant_comment`] writes.
fn read_tenant(arguments: &str) -> Option<(String, Tenant)> {
    let words = Vec::from_iter(arguments.split_whitespace());
    let (name, limit, is_cache) = match words[..] {
        [name] => (name, None, false),
        [name, "--max-bytes", limit] => (name, Some(limit), false),
        [name, "--max-bytes", limit, "--cache"] => (name, Some(limit), true),
        _ => return None,
    };
    let tenant = Tenant {
        max_bytes: limit.map(str::parse).transpose().ok()?,
        is_cache,
        ..Tenant::default()
    };
    Some((name.to_owned(), tenant))
}

/// Returns `false` for a word that cannot be a name, or that is the password of a line without a name.
fn is_name(word: &str) -> bool {
    !word.is_empty()
        && !word.starts_with('>')
        && !word.contains(|c: char| c.is_whitespace() || c.is_control())
}

/// Rejects the traces of a wrong encoding or a word processor, which would silently change a password or a pattern.
fn check_characters(line: &[u8]) -> Result<(), String> {
    let line = std::str::from_utf8(line).map_err(|_| "the text is not UTF-8: save the file as UTF-8")?;
    let is_invisible = |c: &char| c.is_whitespace() || c.is_control() || matches!(c, '\u{200b}' | '\u{feff}');
    match line
        .chars()
        .filter(|c| !matches!(c, ' ' | '\t'))
        .find(is_invisible)
    {
        Some(c) => Err(format!("remove the invisible character U+{:04X}", u32::from(c))),
        None => Ok(()),
    }
}

/// Returns the text of a line such as `1) "user app on"`, which is how `redis-cli` prints a list on a terminal.
/// Returns `None` for any other line.
fn reply_item(line: &[u8]) -> Result<Option<Vec<u8>>, String> {
    let digits = line.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let Some(mut rest) = line[digits..].strip_prefix(b") \"").filter(|_| digits > 0) else {
        return Ok(None);
    };
    let mut text = Vec::new();
    unquote(&mut rest, b'"', &mut text)?;
    if rest.is_empty() {
        Ok(Some(text))
    } else {
        Err("unexpected text after the closing quote".to_owned())
    }
}

/// Splits a line into words. An ACL file of Redis has no quoting, so a quote within a word is a part of it unless
/// `is_config` is set.
fn split(mut line: &[u8], is_config: bool) -> Result<Vec<Vec<u8>>, String> {
    let mut words = Vec::new();
    let mut word = Vec::new();
    while let Some(&byte) = line.split_off_first() {
        match byte {
            b' ' | b'\t' => words.push(std::mem::take(&mut word)),
            b'"' | b'\'' if is_config || word.is_empty() => unquote(&mut line, byte, &mut word)?,
            _ => word.push(byte),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    Ok(words)
}

/// Consumes `input` through the closing `quote`, and appends the quoted bytes to `text`. The escapes are those of a
/// `redis.conf`.
fn unquote(input: &mut &[u8], quote: u8, text: &mut Vec<u8>) -> Result<(), String> {
    loop {
        let (byte, rest) = match (quote, *input) {
            (_, []) => return Err("a closing quote is missing".to_owned()),
            (_, [byte, rest @ ..]) if *byte == quote => {
                *input = rest;
                return Ok(());
            }
            (b'"', [b'\\', b'x', high, low, rest @ ..])
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                let value = |digit: &u8| char::from(*digit).to_digit(16).unwrap_or_default() as u8;
                (value(high) << 4 | value(low), rest)
            }
            (b'"', [b'\\', letter, rest @ ..]) => (unescape(*letter), rest),
            (b'\'', [b'\\', byte @ b'\'', rest @ ..]) | (_, [byte, rest @ ..]) => (*byte, rest),
        };
        text.push(byte);
        *input = rest;
    }
}

fn unescape(letter: u8) -> u8 {
    match letter {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'a' => 0x07,
        b'b' => 0x08,
        other => other,
    }
}

/// Returns a line for each user of `table`. Comments list the commands that recreate its tenants, its revocations and its mode.
pub(super) fn render(table: &Table) -> String {
    let users = table.users.iter().map(|(name, user)| {
        let mut user = User::clone(user);
        // The stored copy of `resp.password` is outdated once that option has changed.
        if user.has_option_password {
            user.passwords.clear();
        }
        line(name, &user)
    });
    let revoked = table.revoked.keys().map(|key| format!("# {REVOKE} {key}"));
    let strict = table.strict.then(|| format!("# {STRICT}"));
    let tenants = table.tenants.iter().filter(|(_, tenant)| !tenant.id.is_default());
    tenants
        .map(|(name, tenant)| tenant_comment(name, tenant))
        .chain(users)
        .chain(revoked)
        .chain(strict)
        .map(|line| line + "\n")
        .collect()
}

fn tenant_comment(name: &str, tenant: &Tenant) -> String {
    let limit = tenant.max_bytes.map(|bytes| format!(" --max-bytes {bytes}"));
    let kind = if tenant.is_cache { " --cache" } else { "" };
    format!("# {ADD_TENANT}{name}{}{kind}", limit.unwrap_or_default())
}

/// Returns the name of the tenant of the stored `user` with this full `name`, or `None` for the default tenant.
pub(super) fn tenant_of<'n>(name: &'n str, user: &User) -> Option<&'n str> {
    let (tenant, _) = name.split_once('/')?;
    (!user.tenant.is_default()).then_some(tenant)
}

/// Returns the line from which [`parse`] recreates `user`.
pub(super) fn line(name: &str, user: &User) -> String {
    let rules = user.rules();
    let mut words = vec!["user".to_owned(), name.to_owned()];
    words.extend(rules.split(' ').map(str::to_owned));
    words.extend(user.role.map(|role| format!("{ROLE}{role}")));
    words.extend(user.certificate.iter().map(|name| format!("{CERTIFICATE}{name}")));
    words.extend(tenant_of(name, user).map(|tenant| format!("{TENANT}{tenant}")));
    words.into_iter().map(quote).collect::<Vec<_>>().join(" ")
}

/// Quotes a word if the reader would otherwise reject it, or take a part of it for quoting.
fn quote(word: String) -> String {
    if word.contains(['"', '\''])
        || rules::curly_quote(&word).is_some()
        || check_characters(word.as_bytes()).is_err()
    {
        format!("\"{}\"", word.as_bytes().escape_ascii())
    } else {
        word
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(words: &[&str]) -> User {
        let mut user = User::default();
        rules::apply(&mut user, words).unwrap();
        user
    }

    fn app(text: &str) -> User {
        parse(text.as_bytes(), false)
            .unwrap()
            .users
            .remove("app")
            .unwrap()
            .1
    }

    #[test]
    fn all_forms_of_redis_give_the_same_user() {
        let expected = user(&["on", ">it's", "~grüße:*", "+get"]);
        let listed = format!(
            r#" 1) "user app on #{} ~gr\xc3\xbc\xc3\x9fe:* resetchannels -@all +get""#,
            expected.passwords[0]
        );
        for text in [
            "user app on >it's ~grüße:* +get",
            "# comment\r\n\r\n\tUSER  app\ton >it's ~grüße:* +get \r\nuser other\r\n",
            "user other\ruser app on \">it's\" '~grüße:*' +get\r",
            "port 6379\nsave \"\"\nuser app on >'it\\'s' ~grüße:* +get\n",
            &listed,
        ] {
            assert_eq!(app(text), expected, "{text}");
        }
    }

    #[test]
    fn an_error_names_the_line_and_no_password() {
        for (line, part) in [
            (&b"user app >planted +nosuch"[..], "`+nosuch`"),
            (b"usr app >planted", "expected `user NAME"),
            (b">planted ~*", "expected `user NAME"),
            (b"user >planted", "a name"),
            (b"user first >planted", "already defined in line 1"),
            (b"user app \">planted", "closing quote"),
            (b"user app >planted\xc2\xa0~*", "U+00A0"),
            (b"user\xc2\xa0app >planted", "U+00A0"),
            (b"user app >planted\xfc", "not UTF-8"),
            (b"user app role=root", "not a role"),
        ] {
            let problem = parse(&[b"user first\r\n\r\n", line].concat(), false).unwrap_err();
            assert!(
                problem.starts_with("line 3: ") && problem.contains(part),
                "{problem}"
            );
            assert!(!problem.contains("planted"), "{problem}");
        }
    }

    #[test]
    fn a_configuration_file_may_have_no_line_that_is_not_understood() {
        for (line, part) in [
            ("usr app on >planted", "expected `user NAME"),
            ("requirepas planted", "expected `user NAME"),
            ("+get ~a", "expected `user NAME"),
            ("rename-command FLUSHALL planted", "`rename-command`"),
            ("# flotilla cert revoke --fingerprint 5e", "64 hexadecimal"),
            ("user app on >planted ~\u{201c}app:*\u{201d}", "U+201C"),
            ("user app on >planted \u{2013}@dangerous", "U+2013"),
        ] {
            let text = format!("port 6379\nTLS-Port 0\n{line}\nuser other");
            let parsed = check_typography(text.as_bytes()).and_then(|()| parse(text.as_bytes(), true));
            let problem = parsed.unwrap_err();
            assert!(
                problem.starts_with("line 3: ") && problem.contains(part),
                "{problem}"
            );
            assert!(!problem.contains("planted"), "{problem}");
        }
        let exported = line("app", &user(&["~\u{201c}*"]));
        assert_eq!(check_typography(exported.as_bytes()), Ok(()));
        assert_eq!(app(&exported), user(&["~\u{201c}*"]));
    }

    #[test]
    fn the_directives_that_affect_logins_are_noted() {
        let file = parse(b"requirepass planted\nhz 10\naclfile users.acl", false).unwrap();
        assert!(file.users.is_empty());
        assert!(file.notes[0].starts_with("line 1: `requirepass`") && file.notes[1].starts_with("line 3: "));
    }

    #[test]
    fn the_revoked_keys_of_an_export_are_read_back() {
        let key: Fingerprint = "a".repeat(64).parse().unwrap();
        let table = Table {
            revoked: [(key, String::new())].into(),
            ..Table::default()
        };
        assert_eq!(parse(render(&table).as_bytes(), false).unwrap().revoked, [key]);
    }

    #[test]
    fn a_written_line_is_read_back() {
        let mut written = user(&["on", ">a", ">b", "%R~\"x\\*", "&it's", "db=1,2", "+@all", "-keys"]);
        written.role = Some(Role::Backup);
        written.certificate = Some("night".to_owned());
        for is_config in [false, true] {
            let file = parse(line("'odd", &written).as_bytes(), is_config).unwrap();
            assert_eq!(file.users["'odd"].1, written);
        }
    }
}
