//! Embeds the source commit in the binary. Uses `FLOTILLA_COMMIT` if it is set at build time, and otherwise
//! asks Git.

use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=FLOTILLA_COMMIT");
    let commit = std::env::var("FLOTILLA_COMMIT").ok().or_else(checked_out);
    let commit = commit.unwrap_or_else(|| "unknown".to_owned());
    println!("cargo::rustc-env=BUILT_FROM={commit}");
}

/// Returns the short hash of the checked-out commit. Returns `None` in a debug build, which would otherwise
/// be rebuilt after every commit.
fn checked_out() -> Option<String> {
    if std::env::var("PROFILE").ok()? != "release" {
        return None;
    }
    git(&["ls-files", "--error-unmatch", "build.rs"])?; // fails for a copy inside another repository
    let moves = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    println!("cargo::rerun-if-changed={moves}");
    git(&["rev-parse", "--short=7", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let said = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| said.trim().to_owned())
}
