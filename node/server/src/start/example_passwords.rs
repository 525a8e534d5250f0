//! Keeps a password that was copied from the manual out of new clusters, because everybody can read it there.

use crate::start::disk;
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::{EXAMPLE_PASSWORDS, NodeOptions};

const PROBLEM: &str = "resp.password is an example from Flotilla's manual, so it is not secret";
const ADVICE: &str = "generate a password, for example with `openssl rand -hex 32`, and set it on all nodes";

/// Fails if a new node has the password of an example. A node that has data only logs a warning, because its
/// clients depend on the password.
pub(super) fn check(options: &NodeOptions) -> Result<(), Failure> {
    let password = options.resp.password.as_deref().unwrap_or_default();
    if !EXAMPLE_PASSWORDS.contains(&password.trim()) {
        return Ok(());
    }
    let files = disk::files(&options.data_dir, options.storage.log_dir.as_deref());
    if !files.state.exists() && files.unconverted().is_none() {
        return Err(Failure::new(Code::Configuration, PROBLEM).hint(ADVICE));
    }
    tracing::warn!("{PROBLEM}; {ADVICE}");
    Ok(())
}
