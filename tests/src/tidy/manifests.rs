//! Checks the dependencies of each crate against ARCHITECTURE.md: which of our crates it may use, and which
//! external crates it must not use. Only normal and build dependencies count, so tests may use any crate.

use std::path::Path;

struct Rule {
    folder: &'static str,
    ours: &'static [&'static str],
    forbidden: &'static [&'static str],
}

/// The crates that a deterministic crate must not use, because they do I/O or draw random numbers.
const IMPURE: &[&str] = &["tokio", "quinn", "redb", "rustix", "rand", "fastrand"];

const RULES: &[Rule] = &[
    Rule {
        folder: "raft-core",
        ours: &[],
        forbidden: &["tokio", "tracing", "rand", "fastrand", "quinn", "redb"],
    },
    Rule {
        folder: "multiraft",
        ours: &["raft-core", "multiraft-planner"],
        forbidden: &["quinn", "rustls", "redb", "rand"],
    },
    Rule {
        folder: "multiraft/planner",
        ours: &[],
        forbidden: IMPURE,
    },
    Rule {
        folder: "transport-quic",
        ours: &["multiraft"],
        forbidden: &["redb"],
    },
    Rule {
        folder: "store-redb",
        ours: &["multiraft"],
        forbidden: &["tokio", "quinn", "rustls"],
    },
    Rule {
        folder: "node",
        ours: &["flotilla-cli", "flotilla-config"],
        forbidden: &["redb"],
    },
    Rule {
        folder: "node/cli",
        ours: &[
            "multiraft",
            "transport-quic",
            "store-redb",
            "flotilla-access",
            "flotilla-backup",
            "flotilla-bench",
            "flotilla-client",
            "flotilla-config",
            "flotilla-files",
            "flotilla-gateway",
            "flotilla-kv",
            "flotilla-meta",
            "flotilla-migrate",
            "flotilla-placement",
            "flotilla-range",
            "flotilla-recovery",
            "flotilla-router",
            "flotilla-server",
            "flotilla-telemetry",
        ],
        forbidden: &["redb", "axum"],
    },
    Rule {
        folder: "node/bench",
        ours: &["flotilla-client", "flotilla-placement"],
        forbidden: &["redb", "axum"],
    },
    Rule {
        folder: "node/server",
        ours: &[
            "multiraft",
            "transport-quic",
            "store-redb",
            "flotilla-access",
            "flotilla-client",
            "flotilla-config",
            "flotilla-files",
            "flotilla-gateway",
            "flotilla-kv",
            "flotilla-meta",
            "flotilla-placement",
            "flotilla-range",
            "flotilla-router",
            "flotilla-telemetry",
        ],
        forbidden: &["redb", "clap"],
    },
    Rule {
        folder: "node/gateway",
        ours: &[
            "multiraft",
            "transport-quic",
            "flotilla-access",
            "flotilla-client",
            "flotilla-config",
            "flotilla-kv",
            "flotilla-meta",
            "flotilla-range",
            "flotilla-rdb",
            "flotilla-router",
            "flotilla-script",
        ],
        forbidden: &["quinn", "redb", "axum", "clap"],
    },
    Rule {
        folder: "node/router",
        ours: &[
            "multiraft",
            "transport-quic",
            "flotilla-client",
            "flotilla-kv",
            "flotilla-meta",
            "flotilla-placement",
            "flotilla-range",
            "flotilla-telemetry",
        ],
        forbidden: &["redb", "axum", "clap"],
    },
    Rule {
        folder: "node/range",
        ours: &[
            "multiraft",
            "store-redb",
            "transport-quic",
            "flotilla-client",
            "flotilla-kv",
            "flotilla-meta",
            "flotilla-placement",
            "flotilla-telemetry",
        ],
        forbidden: &["redb", "axum", "clap"],
    },
    Rule {
        folder: "node/telemetry",
        ours: &[
            "multiraft",
            "transport-quic",
            "store-redb",
            "flotilla-access",
            "flotilla-config",
            "flotilla-meta",
            "flotilla-placement",
        ],
        forbidden: &["redb", "axum", "clap"],
    },
    Rule {
        folder: "node/config",
        ours: &[
            "multiraft",
            "transport-quic",
            "flotilla-files",
            "flotilla-meta",
            "flotilla-placement",
        ],
        forbidden: &["tokio", "redb", "axum", "clap"],
    },
    Rule {
        folder: "node/access",
        ours: &["flotilla-kv"],
        forbidden: &["quinn", "redb", "axum"],
    },
    Rule {
        folder: "node/backup",
        ours: &["flotilla-client", "flotilla-files", "flotilla-kv", "flotilla-rdb"],
        forbidden: &["redb"],
    },
    Rule {
        folder: "node/migrate",
        ours: &[
            "flotilla-backup",
            "flotilla-client",
            "flotilla-files",
            "flotilla-kv",
            "flotilla-rdb",
        ],
        forbidden: &["redb", "clap"],
    },
    Rule {
        folder: "node/recovery",
        ours: &[
            "multiraft",
            "store-redb",
            "flotilla-config",
            "flotilla-files",
            "flotilla-kv",
            "flotilla-meta",
            "flotilla-range",
            "flotilla-server",
        ],
        forbidden: &["redb", "clap", "tokio"],
    },
    Rule {
        folder: "node/files",
        ours: &[],
        forbidden: &["tokio", "quinn", "redb"],
    },
    Rule {
        folder: "node/rdb",
        ours: &[],
        forbidden: IMPURE,
    },
    Rule {
        folder: "node/kv",
        ours: &["multiraft", "flotilla-rdb"],
        forbidden: IMPURE,
    },
    Rule {
        folder: "node/script",
        ours: &[],
        forbidden: &["tokio", "quinn", "redb", "axum"],
    },
    Rule {
        folder: "node/meta",
        ours: &["multiraft", "flotilla-kv"],
        forbidden: IMPURE,
    },
    Rule {
        folder: "node/placement",
        ours: &["multiraft", "multiraft-planner", "flotilla-kv", "flotilla-meta"],
        forbidden: IMPURE,
    },
    Rule {
        folder: "node/client",
        ours: &[],
        forbidden: &["redb", "axum", "clap"],
    },
];

/// Returns `true` if `name` is a crate of this workspace.
fn is_ours(name: &str) -> bool {
    name.starts_with("flotilla")
        || name.starts_with("multiraft")
        || ["raft-core", "transport-quic", "store-redb"].contains(&name)
}

/// Checks every crate of the workspace against its rule.
pub(super) fn check(root: &Path) -> Vec<String> {
    let mut complaints = Vec::new();
    for rule in RULES {
        let path = root.join(rule.folder).join("Cargo.toml");
        let text =
            std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        complaints.extend(check_manifest(rule.folder, &text));
    }
    complaints
}

/// Checks the text of one manifest against the rule for `folder`.
pub(super) fn check_manifest(folder: &str, text: &str) -> Vec<String> {
    let rule = RULES
        .iter()
        .find(|rule| rule.folder == folder)
        .expect("a rule for every crate");
    let manifest: toml::Table = text
        .parse()
        .unwrap_or_else(|error| panic!("{folder}/Cargo.toml: {error}"));
    let mut complaints = Vec::new();
    for section in ["dependencies", "build-dependencies"] {
        for name in manifest
            .get(section)
            .and_then(|table| table.as_table())
            .into_iter()
            .flat_map(|table| table.keys())
        {
            if is_ours(name) && !rule.ours.contains(&name.as_str()) {
                complaints.push(format!("{folder} must not import our crate {name}"));
            }
            if rule.forbidden.contains(&name.as_str()) {
                complaints.push(format!("{folder} must not use {name}"));
            }
        }
    }
    if manifest
        .get("lints")
        .and_then(|lints| lints.get("workspace"))
        .is_none()
    {
        complaints.push(format!("{folder}/Cargo.toml must inherit the workspace's lints"));
    }
    complaints
}
