//! docs/reference/config.md and docs/reference/flotilla.toml, written from the table. Pure.

use super::{OptionSpec, TABLE};
use std::fmt::Write as _;

const HEAD: &str = "\
# Configuration

<!-- Generated from node/src/options/table.rs by `UPDATE_GOLDENFILES=1 cargo test -p flotilla options`. -->

`flotilla start` takes every option below as a flag, as an environment variable and as a key of the TOML file named by
`--config FILE` (or `FLOTILLA_CONFIG`). A flag wins over the environment, the environment over the file, the file over the
default. A key the table does not know is refused; a variable that begins with `FLOTILLA_` and has no effect is named in the log. A
variable without a value counts as not set. `flotilla dev` takes the options marked `dev` as well, and sets the others itself.
[flotilla.toml](flotilla.toml) is a complete file, with every option at its default.

Sizes: `4096`, `64KiB`, `64MiB`, `1GiB`, `1TiB`; `64M` is `64MiB`, and `KB`, `MB`, `GB`, `TB` are powers of ten. Durations: `250ms`, `10s`, `5m`,
`1h`. A flag that is `true|false` may stand alone, which means true. A key in TOML may be written `listen.quic = \"...\"` or under
`[listen]`. Lists are text with commas or TOML arrays.
";

const TOML_HEAD: &str = "\
# Every option of a node at its default, in the order of config.md, which says more about each. Options without a
# default are commented out and show an example. Use the file with `flotilla start --config FILE`.
# Generated from node/src/options/table.rs by `UPDATE_GOLDENFILES=1 cargo test -p flotilla options`.
";

/// What the options without a default may look like.
const EXAMPLES: &[(&str, &str)] = &[
    ("node_id", "1"),
    ("advertise", "node1:7400"),
    ("labels", "zone=a"),
    ("join", "node2:7400,node3:7400"),
    ("initial_cluster", "1=node1:7400,2=node2:7400,3=node3:7400"),
    ("split_keys", "g,n,t"),
    ("certs.cert", "./certs/node-1.crt"),
    ("certs.key", "./certs/node-1.key"),
    ("storage.log_dir", "/mnt/fast/flotilla"),
    ("resp.password", "a long secret"),
];

/// The text of docs/reference/config.md.
pub fn markdown() -> String {
    TABLE.iter().fold(HEAD.to_string(), |mut text, spec| {
        section(&mut text, spec).expect("writing to a String cannot fail");
        text
    })
}

fn section(text: &mut String, spec: &OptionSpec) -> std::fmt::Result {
    let dev = if spec.scope == super::Scope::Any {
        " (also `dev`)"
    } else {
        ""
    };
    writeln!(text, "\n## `{}`{dev}\n", spec.key)?;
    writeln!(text, "{}\n", spec.doc)?;
    writeln!(text, "* flag: `--{} {}`", spec.flag(), spec.form)?;
    writeln!(text, "* environment: `{}`", spec.env())?;
    match spec.default {
        "" => writeln!(text, "* default: none"),
        default => writeln!(text, "* default: `{default}`"),
    }
}

/// The text of docs/reference/flotilla.toml: a configuration file with every option.
pub fn toml() -> String {
    TABLE.iter().fold(TOML_HEAD.to_string(), |mut text, spec| {
        line(&mut text, spec).expect("writing to a String cannot fail");
        text
    })
}

fn line(text: &mut String, spec: &OptionSpec) -> std::fmt::Result {
    let end = spec.doc.find(". ").map_or(spec.doc.len(), |at| at + 1);
    let (sign, value) = match spec.default {
        "" => ("#", example(spec.key)),
        default => ("", default),
    };
    let quote = if spec.form == "N" || spec.is_switch() {
        ""
    } else {
        "\""
    };
    writeln!(text, "\n# {}", &spec.doc[..end])?;
    writeln!(text, "{sign}{} = {quote}{value}{quote}", spec.key)
}

fn example(key: &str) -> &'static str {
    let found = EXAMPLES.iter().find(|(of, _)| *of == key);
    found.expect("every option without a default has an example").1
}
