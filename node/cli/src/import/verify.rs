//! `flotilla import verify`, which compares a cluster with a running Redis.

use super::arguments::VerifyArguments;
use crate::backup::{backup_failure, with_progress};

use crate::layout::Layout;
use crate::layout::Part::{Each, Line};
use crate::output::Format;
use flotilla_backup::Progress;
use flotilla_config::exit::Failure;
use flotilla_migrate::compare::{Depth, compare};
use serde_json::json;

const IF_DIFFERENT: &str = "a key that is being written can differ, so stop the applications and let the follower \
    catch up; a follower without PSYNC copies the keys that differ again during `flotilla import finish`";

const LAYOUT: Layout = &[
    Each("databases", &[Line(DATABASE)]),
    Line("{countsDiffer?}the numbers include keys that have just expired or changed, or that were skipped"),
    Line(
        "no difference in the values and deadlines of {comparedKeys:count key}[{all=no?}; --all compares all keys]",
    ),
];
const DATABASE: &str =
    "database {database}: {sourceKeys:count key} in the source, {clusterKeys} in the cluster";

/// Compares the cluster with the Redis, and returns the report. Fails if they differ.
pub(super) async fn run(options: &VerifyArguments, format: Format) -> Result<String, Failure> {
    let source = options.input.source(&options.url)?;
    let cluster = options.tenant.connect(&options.connection).await?;
    let settings = options.input.settings(&cluster, Some(&source), None).await?;
    let depth = if options.all { Depth::All } else { Depth::Sample };
    let progress = Progress::default();
    let comparison = compare(&cluster, &source, settings, depth, &progress);
    let verdict = with_progress("comparing", &progress, comparison).await?;
    verdict.warnings.iter().for_each(|warning| format.warn(warning));
    if let Some(error) = verdict.error() {
        return Err(backup_failure(error.with_hint(IF_DIFFERENT)));
    }
    let databases = verdict.counts.iter().map(|(database, count)| {
        json!({ "database": database, "sourceKeys": count.source, "clusterKeys": count.cluster })
    });
    let item = json!({
        "all": options.all,
        "comparedKeys": verdict.compared_keys,
        "databases": databases.collect::<Vec<_>>(),
        "countsDiffer": verdict.counts.values().any(|count| count.cluster != count.source),
        "warnings": verdict.warnings,
    });
    Ok(format.render("ImportVerification", [item], LAYOUT))
}
