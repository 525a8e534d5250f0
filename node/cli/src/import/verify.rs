//! `flotilla import verify`, which compares a cluster with a running Redis.

use super::arguments::VerifyArguments;
use crate::backup::{backup_failure, with_progress};
use crate::bulk::connect_cluster;
use crate::output::{Format, json_list};
use flotilla_backup::Progress;
use flotilla_config::exit::Failure;
use flotilla_migrate::compare::{Depth, Verdict, compare};
use flotilla_placement::words::counted;
use serde_json::json;

const IF_DIFFERENT: &str = "a key that is being written can differ, so stop the applications and let the follower \
    catch up; a follower without PSYNC copies the keys that differ again during `flotilla import finish`";

/// Compares the cluster with the Redis, and returns the report. Fails if they differ.
pub(super) async fn run(options: &VerifyArguments, format: Format) -> Result<String, Failure> {
    let source = options.input.source(&options.url)?;
    let cluster = connect_cluster(&options.connection).await?;
    let settings = options.input.settings(&cluster, Some(&source), None).await?;
    let depth = if options.all { Depth::All } else { Depth::Sample };
    let progress = Progress::default();
    let comparison = compare(&cluster, &source, settings, depth, &progress);
    let verdict = with_progress("comparing", &progress, comparison).await?;
    verdict.warnings.iter().for_each(|warning| format.warn(warning));
    match verdict.error() {
        Some(error) => Err(backup_failure(error.with_hint(IF_DIFFERENT))),
        None => Ok(render(&verdict, options.all, format)),
    }
}

fn render(verdict: &Verdict, is_complete: bool, format: Format) -> String {
    if format == Format::Json {
        let databases = verdict.counts.iter().map(|(database, count)| {
            json!({ "database": database, "sourceKeys": count.source, "clusterKeys": count.cluster })
        });
        let item = json!({
            "all": is_complete,
            "comparedKeys": verdict.compared_keys,
            "databases": databases.collect::<Vec<_>>(),
            "warnings": verdict.warnings,
        });
        return json_list("ImportVerification", vec![item]);
    }
    let mut text = String::new();
    for (database, count) in &verdict.counts {
        text += &format!(
            "database {database}: {} in the source, {} in the cluster\n",
            counted(count.source as usize, "key"),
            count.cluster
        );
    }
    let mut counts = verdict.counts.values();
    if counts.any(|count| count.cluster != count.source) {
        text += "the numbers include keys that have just expired or changed, or that were skipped\n";
    }
    let compared = counted(verdict.compared_keys as usize, "key");
    let rest = if is_complete {
        ""
    } else {
        "; --all compares all keys"
    };
    text + &format!("no difference in the values and deadlines of {compared}{rest}")
}
