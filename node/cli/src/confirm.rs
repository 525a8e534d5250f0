//! Asks the user to confirm a change that cannot be undone.
//!
//! Without a terminal there is no answer, so the command fails. A script must pass `--yes`.

use flotilla_config::exit::{Code, Failure};
use std::io::{self, IsTerminal, Write};

/// Shows `warning` and `question`, and fails unless the user answers yes. `action` names the change in the error.
pub(super) fn yes_or_no(warning: &str, question: &str, action: &str) -> Result<(), Failure> {
    let answer = ask(&format!("{warning}.\n{question} [y/N] "));
    match answer.map(|answer| answer.trim().to_ascii_lowercase()).as_deref() {
        Some("y" | "yes") => Ok(()),
        Some(_) => Err(unconfirmed(&format!("{action} was not confirmed"))),
        None => Err(unconfirmed(&format!("{action} was not confirmed: {warning}"))),
    }
}

/// Fails unless the user types `word` to confirm that `keys` are deleted.
pub(super) fn deletion(keys: &str, word: &str) -> Result<(), Failure> {
    let answer = ask(&format!("This deletes {keys}.\nType `{word}` to continue: "));
    if answer.is_some_and(|answer| answer.trim_end_matches(['\r', '\n']) == word) {
        return Ok(());
    }
    Err(unconfirmed(&format!("deleting {keys} was not confirmed")))
}

/// Shows `prompt`, and returns the line that the user types. Returns `None` if there is no terminal.
fn ask(prompt: &str) -> Option<String> {
    if !(io::stdin().is_terminal() && io::stderr().is_terminal()) {
        return None;
    }
    let _ = write!(io::stderr(), "{prompt}");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).ok().map(|_| answer)
}

fn unconfirmed(message: &str) -> Failure {
    Failure::new(Code::Conflict, message).hint("nothing was changed; use --yes to skip the confirmation")
}
