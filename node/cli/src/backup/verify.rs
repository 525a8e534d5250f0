//! `flotilla backup verify`, which checks the files of backups.

use super::findings::publish;
use super::report::{Observations, warn_of_future};
use super::{IdentityArguments, RepositoryArguments, with_progress};
use crate::backup::backup_failure;
use crate::connect::{ConnectArguments, runtime};
use crate::inquire;
use crate::layout::Layout;
use crate::layout::Part::{Each, Line};
use crate::output::Format;
use clap::Args;
use flotilla_backup::format::BackupId;
use flotilla_backup::verify::{Verdict, Verification, verify};
use flotilla_backup::{Progress, Repository};
use flotilla_config::exit::{Code, Failure};
use flotilla_meta::BackupFault::{Damaged, Unverified};
use flotilla_server::admin::documents::Document;
use serde_json::json;

const LAYOUT: Layout = &[
    Each("items", &[Each("faults", &[Line("{}")])]),
    Line("sound backups: {sound} of {items:count}"),
    Line(
        "{only_hashed?}encrypted backups of which only the hashes were checked: {only_hashed} (pass --identity to \
         decode them)|records decoded: {records_decoded}",
    ),
];

#[derive(Debug, Args)]
pub(crate) struct VerifyArguments {
    #[command(flatten)]
    repository: RepositoryArguments,
    /// Check only this backup and those that it needs [default: all backups].
    #[arg(long, value_name = "ID")]
    id: Option<BackupId>,
    #[command(flatten)]
    identity: IdentityArguments,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn run(arguments: &VerifyArguments, format: Format) -> Result<(), Failure> {
    let repository = arguments.repository.open()?;
    runtime()?.block_on(async {
        let outcome = check(arguments, &repository).await;
        if let Ok(verification) = &outcome {
            inquire::print(document(verification), LAYOUT, format)?;
            if format != Format::Json {
                warn_of_future(&repository).await;
            }
        }
        let seen = observations(&outcome, arguments.id.is_none());
        publish(&repository, &arguments.connection, &seen, format).await;
        failure(&outcome?).map_or(Ok(()), Err)
    })
}

async fn check(arguments: &VerifyArguments, repository: &Repository) -> Result<Verification, Failure> {
    let identity = arguments.identity.load().await?;
    let progress = Progress::default();
    let work = verify(repository, arguments.id.as_ref(), identity.as_ref(), &progress);
    with_progress("verifying", &progress, work).await
}

/// Returns the facts for the cluster. Only a check of all backups, for which `is_whole` is set, resolves faults.
fn observations(outcome: &Result<Verification, Failure>, is_whole: bool) -> Observations {
    let mut seen = Observations::default();
    match outcome {
        Ok(verification) => {
            seen.findings = verification.findings.clone();
            let code = failure(verification).map(|failure| failure.code);
            let is_unverified = code == Some(Code::NewerFormat);
            seen.has_verified = is_whole && !is_unverified;
            let faults = [
                (Unverified, is_unverified),
                (Damaged, code.is_some() && !is_unverified),
            ];
            seen.faults.extend(
                faults
                    .into_iter()
                    .filter(|(_, is_present)| *is_present || is_whole),
            );
        }
        // A wrong --id or --identity says nothing about the backups, and the corrected command could not resolve
        // the fault. If the repository's settings are wrong, the inspection reports that.
        Err(failure) if matches!(failure.code, Code::NotFound | Code::Configuration) && !is_whole => {}
        Err(_) => seen.faults.push((Unverified, true)),
    }
    seen
}

fn document(verification: &Verification) -> Document {
    let item = |verdict: &Verdict| {
        json!({
            "id": verdict.id,
            "sound": verdict.is_sound(),
            "newest_sound": verification.newest_sound.as_ref() == Some(&verdict.id),
            "faults": verdict.faults.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "faulty_ancestor": verdict.faulty_ancestor,
            "records_decoded": verdict.records,
        })
    };
    let sound = || verification.verdicts.iter().filter(|verdict| verdict.is_sound());
    Document::new("BackupVerdict", verification.verdicts.iter().map(item)).with(json!({
        "sound": sound().count(),
        "only_hashed": sound().filter(|verdict| verdict.records.is_none()).count(),
        "records_decoded": sound().filter_map(|verdict| verdict.records).sum::<u64>(),
    }))
}

/// Returns the failure for the first fault. Damage takes precedence over a newer format.
fn failure(verification: &Verification) -> Option<Failure> {
    let faults = verification.verdicts.iter().flat_map(|verdict| &verdict.faults);
    let first = faults
        .clone()
        .min_by_key(|fault| fault.kind() != flotilla_backup::ErrorKind::Damaged)?;
    let mut failure = backup_failure(first.clone());
    if let others @ 1.. = faults.count() - 1 {
        failure.message = format!("{} (further faults: {others})", failure.message);
    }
    Some(failure.hint(match &verification.newest_sound {
        Some(id) if verification.newest.as_ref() == Some(id) => {
            format!("the newest sound backup is {id}; only older backups cannot be restored")
        }
        Some(id) => {
            format!("the newest sound backup is {id}; take a new full backup if the cluster still runs")
        }
        None => "no backup is sound; take a new full backup if the cluster still runs".to_owned(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_flag_is_a_fault_only_if_the_corrected_command_resolves_it() {
        let faults = |code, is_whole| observations(&Err(Failure::new(code, "failed")), is_whole).faults;
        for code in [Code::NotFound, Code::Configuration] {
            assert_eq!(faults(code, true), [(Unverified, true)]);
            assert!(faults(code, false).is_empty());
        }
        assert_eq!(faults(Code::CannotConnect, false), [(Unverified, true)]);
    }
}
