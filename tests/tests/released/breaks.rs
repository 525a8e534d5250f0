//! Lists the parts of the interface of 0.1.4 that were changed on purpose, each with its upgrade step.

const CHANGELOG: &str = include_str!("../../../CHANGELOG.md");

/// A deliberate difference from the binary of 0.1.4.
#[derive(Clone, Copy)]
enum Break {
    /// A flag, option or metric is gone. The text identifies all of its lines in `surface.md`.
    Removed(&'static str),
    /// One command has lost a flag. The fields are the command and the flag.
    RemovedFlag(&'static str, &'static str),
    /// The help of an argument differs. The fields are the end of the command's name, the argument, and the old
    /// and the new part of its help.
    Help(&'static str, &'static str, &'static str, &'static str),
}

use Break::{Help, Removed, RemovedFlag};

/// The breaks of the binary, each after a phrase of its upgrade step in the changelog.
const BREAKS: &[(&str, Break)] = &[
    ("Remove `log.keys`", Removed("--log-keys")),
    ("Remove `resp.allow_flush`", Removed("--resp-allow-flush")),
    ("Remove `resp.strict`", Removed("--resp-strict")),
    (
        "Remove `--strict` from `flotilla init`",
        RemovedFlag("flotilla init", "--strict"),
    ),
    (
        "give it only the flags that its help shows",
        RemovedFlag("flotilla import", "--force"),
    ),
    (
        "give it only the flags that its help shows",
        Help("import verify", "[URL]...", "[URL]...", "<URL>"),
    ),
    (
        "Remove `--format opaque`",
        Help("export", "--format", ", opaque", ""),
    ),
    (
        "Pass `--ranges 16`",
        Help("", "--ranges", "default: 16", "default: 1"),
    ),
    (
        "`split.bytes` is 1 GiB",
        Help("", "--split-bytes", "default: 256MiB", "default: 1GiB"),
    ),
    (
        "`storage.kept_log_bytes` is 512 MiB",
        Help(
            "",
            "--storage-kept-log-bytes",
            "default: 128MiB",
            "default: 512MiB",
        ),
    ),
    (
        "`limits.value_bytes_max` is 512 MiB",
        Help("", "--limits-value-bytes-max", "default: 8MiB", "default: 512MiB"),
    ),
    (
        "`--max-bytes` of a new feed",
        Help("", "--max-bytes", "default: 64MiB", "default: 256MiB"),
    ),
    (
        "`limits.request_timeout` is 2.5 s",
        Help("", "--limits-request-timeout", "default: 5s", "default: 2500ms"),
    ),
    (
        "`raft.lease` is now false",
        Help("", "--raft-lease", "default: true", "default: false"),
    ),
    (
        "Add `--key-format escaped`",
        Help("", "--key-format", " [default: escaped]", ""),
    ),
    (
        "Add `--temporary=false`",
        Help("bench", "--temporary", "--temporary`", "--temporary[=<BOOL>]`"),
    ),
    (
        "`import --database` names only the target",
        Help("import", "--database", " [default: 0]", ""),
    ),
    (
        "`import --database` names only the target",
        Help("import verify", "--database", " [default: 0]", ""),
    ),
    (
        "Pass `--name` to `flotilla cert client`",
        Help("cert client", "--name", " [default: cli]", ""),
    ),
];

/// The edits that the Rust examples need, each as a phrase of its upgrade step, the old text and the new text.
pub(super) const RUST_EDITS: &[(&str, &str, &str)] = &[];

impl Break {
    /// Returns a `line` of `surface.md` about `command` as it applies after this break, unless its subject is gone.
    fn apply(self, command: &str, line: String) -> Option<String> {
        match self {
            Removed(text) if line.contains(text) => None,
            RemovedFlag(of, flag) if command == of && line.contains(&format!("`{flag}`")) => None,
            Help(end, argument, old, new) if command.ends_with(end) && line.contains(argument) => {
                Some(line.replace(old, new))
            }
            _ => Some(line),
        }
    }
}

/// Returns a `line` of `surface.md` about an argument of `command` as it applies today, unless that is gone.
pub(super) fn as_of_today(command: &str, line: &str) -> Option<String> {
    BREAKS
        .iter()
        .try_fold(line.to_owned(), |line, (_, change)| change.apply(command, line))
}

/// Returns `true` if a line of `surface.md` names an option or a metric that was removed.
pub(super) fn is_removed(line: &str) -> bool {
    as_of_today("", line).is_none()
}

#[test]
fn the_changelog_has_the_upgrade_step_of_every_break() {
    let (newer, _) = CHANGELOG.split_once("\n## 0.1.4\n").unwrap();
    let text = newer.split_whitespace().collect::<Vec<_>>().join(" ");
    let steps = BREAKS.iter().map(|(step, _)| step);
    for step in steps.chain(RUST_EDITS.iter().map(|(step, ..)| step)) {
        assert!(text.contains(step), "the changelog lacks the step \"{step}\"");
    }
}
