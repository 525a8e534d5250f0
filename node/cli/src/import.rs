//! `flotilla import`, which writes the keys of files or of a running Redis to a cluster.

mod arguments;
mod follow;
mod verify;

pub(super) use arguments::ImportArguments;

use super::backup::{backup_failure, show_progress, with_progress};
use super::bulk::{block_on, interruptible};
use super::layout::Layout;
use super::layout::Part::{Each, Line};
use super::output::{self, Format, KeyFormat};
use arguments::{Action, ImportCommand, ImportOptions};
use flotilla_backup::Progress;

use flotilla_config::exit::{Code, Failure};
use flotilla_gateway::Translator;
use flotilla_migrate::compare::existing;
use flotilla_migrate::follower::{Phase, Spool};
use flotilla_migrate::import::fence::ImportFence;
use flotilla_migrate::import::{Import, LIBRARIES_LEFT_OUT, Settings};
use flotilla_migrate::source::{Source, SourceSurvey};
use flotilla_placement::words::counted;
use serde_json::{Value, json};

const PARTLY_WRITTEN: &str = "some keys may have been written, and it is safe to repeat the command";
const PARTLY_WRITTEN_PIECES: &str = "some keys may have been written, and a large collection may stay fenced until you repeat the command or add --abort to it";

const PARTLY_REPLACED: &str = "the keys may stay fenced until you repeat the command or add --abort to it";

const SKIPPED: Layout = &[Line("left out {summary}, because {kind} are not supported")];
const LEFT_BEHIND: Layout = &[Line(
    "left out database {database} with {keys:count key}, because the URL or --source-database selects another",
)];
const IMPORTED: Layout = &[
    Each("skipped", SKIPPED),
    Each("leftBehind", LEFT_BEHIND),
    Line(
        "[{dryRun?}would import|imported] {keys:count key} ({bytes:size})\
         [{expired?}, without {expired:count expired key}][{skipped?}, without {skipped:count unsupported key}]",
    ),
];
const ABORTED: &str = "[{dryRun?}would abort|aborted] the {fence}, and [{dryRun?}{deleted?}delete|{dryRun?}keep|{deleted?}deleted|kept] \
    the [{deleted?}incomplete ][{singleKey?}key|keys]";

pub(super) fn run(arguments: &ImportArguments, format: Format) -> Result<(), Failure> {
    let options = &arguments.options;
    let report = match arguments.command.as_deref() {
        Some(ImportCommand::Status(status)) => block_on(follow::status(status, format)),
        Some(ImportCommand::Finish(finish)) => block_on(follow::finish(finish, format)),
        Some(ImportCommand::Verify(verify)) => block_on(verify::run(verify, format)),
        None => match options.action()? {
            Action::Abort => block_on(abort(options, format)),
            Action::Follow(source) => block_on(follow::run(options, source, format)),
            Action::Copy(source) => block_on(copy(options, source, format)),
        },
    };
    output::print(&report?);
    Ok(())
}

/// Imports the files, or one snapshot of `source`, and returns the report.
async fn copy(arguments: &ImportOptions, source: Option<Source>, format: Format) -> Result<String, Failure> {
    let cluster = arguments.follower.connect().await?;
    let settings = arguments.settings(&cluster, source.as_ref()).await?;
    let (inputs, mut survey) = match source {
        None => (arguments.open_files()?, SourceSurvey::default()),
        Some(source) => {
            let mut survey = survey(&source, &settings, format)?;
            let (inputs, warning) =
                blocking("receiving", move |progress| source.snapshot(&settings, progress)).await?;
            if let Some(warning) = warning {
                survey.warnings.insert(warning.to_owned());
                format.warn(warning);
            }
            (inputs, survey)
        }
    };
    let mut import = blocking("checking", move |progress| {
        Import::check(inputs, settings, progress)
    })
    .await?;
    survey.left_behind.extend(&import.left_behind);
    if import.leaves_libraries && survey.warnings.insert(LIBRARIES_LEFT_OUT.to_owned()) {
        format.warn(LIBRARIES_LEFT_OUT);
    }
    if import.summary.entries + import.summary.expired == 0 && !survey.left_behind.is_empty() {
        let numbers: Vec<String> = survey.left_behind.keys().map(u16::to_string).collect();
        let hint = format!(
            "nothing was changed; the input has keys in these databases: {}",
            numbers.join(", ")
        );
        return Err(Failure::new(Code::Conflict, "the chosen database has no key to import").hint(hint));
    }
    import.check_cluster(&cluster).await.map_err(backup_failure)?;
    if !settings.replaces && !arguments.overwrite {
        let progress = Progress::default();
        let check = existing::check(import, &cluster, &progress);
        import = with_progress("comparing", &progress, check).await?;
    }
    let summary = import.summary;
    let report = format.render(
        "Import",
        [report_item(&import, &survey, arguments.dry_run)],
        IMPORTED,
    );
    if !arguments.dry_run {
        let hint = if settings.replaces {
            PARTLY_REPLACED
        } else if summary.has_pieces {
            PARTLY_WRITTEN_PIECES
        } else {
            PARTLY_WRITTEN
        };
        let progress = Progress::default();
        let write = with_progress("importing", &progress, import.write(&cluster, &progress));
        let write = async { write.await.map_err(|failure| partly_written(failure, hint)) };
        interruptible("the import", hint, write).await?;
    }
    Ok(report)
}

/// Runs `work` on a thread that may block, and shows its progress behind `label`.
async fn blocking<T: Send + 'static>(
    label: &str,
    work: impl FnOnce(&Progress) -> flotilla_backup::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    let progress = Progress::default();
    let counters = progress.clone();
    let task = tokio::task::spawn_blocking(move || work(&counters));
    let outcome = show_progress(label, &progress, task).await;
    outcome.expect("the work runs to its end").map_err(backup_failure)
}

/// Inspects the source, and warns of what will not work. The result has only the commands that Flotilla
/// lacks.
fn survey(source: &Source, settings: &Settings, format: Format) -> Result<SourceSurvey, Failure> {
    let mut survey = source.survey(settings).map_err(backup_failure)?;
    survey.commands.retain(|name, _| !Translator::knows(name));
    survey.warnings.iter().for_each(|warning| format.warn(warning));
    for (name, calls) in &survey.commands {
        let name = name.to_uppercase().replace('|', " ");
        let times = counted(*calls as usize, "time");
        format.warn(&format!(
            "Flotilla lacks the command {name}, which the source has run {times}"
        ));
    }
    Ok(survey)
}

/// Clears the fences of all imports into the tenant, and returns the report.
async fn abort(arguments: &ImportOptions, format: Format) -> Result<String, Failure> {
    let cluster = arguments.follower.connect().await?;
    let is_dry = arguments.dry_run;
    let mut fences = ImportFence::of_tenant(&cluster).await.map_err(backup_failure)?;
    if let Some(database) = arguments.input.database {
        let chosen: Vec<String> = fences
            .iter()
            .filter(|fence| fence.is_of_key() || fence.touches(cluster.tenant().database(database)))
            .map(|fence| fence.name.clone())
            .collect();
        fences.retain(|fence| chosen.contains(&fence.name));
    }
    if fences.is_empty() {
        return Err(Failure::new(Code::NotFound, "no import has left a key fenced")
            .hint("to abort a restore, use `flotilla restore --abort`; another tenant needs --tenant"));
    }
    // The follower may have opened some ranges already, so the keys in the others are complete too.
    let status = Spool::find(&cluster).await.and_then(|spool| spool.status());
    if status.is_ok_and(|status| status.checkpoint.phase == Phase::Finishing) {
        return Err(Failure::new(
            Code::Conflict,
            "the import is complete, and clients may be using some of its keys",
        )
        .hint("remove the rest of its fence with `flotilla import finish --force`"));
    }
    if !is_dry {
        for fence in &mut fences {
            fence.clear(&cluster).await.map_err(backup_failure)?;
        }
    }
    // A fence around whole databases has several parts.
    fences.sort_by_key(|fence| (fence.name.clone(), !fence.is_incomplete));
    fences.dedup_by(|one, other| one.name == other.name);
    let item = |fence: &ImportFence| json!({ "fence": fence.name, "singleKey": fence.is_of_key(), "deleted": fence.is_incomplete, "dryRun": is_dry });
    Ok(format.render("ImportAbort", fences.iter().map(item), &[Line(ABORTED)]))
}

/// Adds `hint`, which says what an interrupted import leaves behind, to the hint of `failure`.
fn partly_written(failure: Failure, hint: &str) -> Failure {
    let hints = Vec::from_iter(failure.hint.as_deref().into_iter().chain([hint])).join("; ");
    failure.hint(hints)
}

/// Returns the keys that `import` leaves out.
fn skipped(import: &Import) -> Value {
    let keys = import.skipped.iter().map(|(kind, key)| {
        json!({ "database": key.database, "key": KeyFormat::Escaped.show(&key.name), "kind": kind, "summary": key.to_string() })
    });
    keys.collect()
}

/// Returns the databases with keys that are not imported.
fn left_behind(survey: &SourceSurvey) -> Value {
    let item = |(database, keys)| json!({ "database": database, "keys": keys });
    survey.left_behind.iter().map(item).collect()
}

fn report_item(import: &Import, survey: &SourceSurvey, is_dry: bool) -> Value {
    let command = |(name, calls)| json!({ "command": name, "calls": calls });
    json!({
        "keys": import.summary.entries,
        "bytes": import.summary.bytes,
        "expired": import.summary.expired,
        "dryRun": is_dry,
        "skipped": skipped(import),
        "leftBehind": left_behind(survey),
        "unsupportedCommands": Value::from_iter(survey.commands.iter().map(command)),
        "warnings": survey.warnings,
    })
}
