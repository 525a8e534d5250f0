//! `flotilla debug recover`: ranges go on that lost the majority of their replicas for good. `collect` says what is on a stopped node,
//! `plan` what is to become of each range, `apply` writes that into a node's log.
//!
//! **How.** A replica that goes on gets a new membership at the end of its log: it alone. Nothing else is needed. Raft goes by the
//! last membership in the log, committed or not, so the replica elects itself at the next start, commits all that its log holds, and
//! applies it: the descriptor and the roles follow, as with every change of members. Then it leads, and `ranges/replicate.rs` gives the
//! range new replicas.
//!
//! The range's replicas on other nodes that are left get the same membership behind their last committed entry, marked as committed.
//! They apply it at the next start, see that they are no members any more, and end by the rules of every removal: with a tombstone, and
//! not before the child of a split has what it needs of them (`worker/lifecycle.rs`, R5 and R7). Where such a replica could still be made, a
//! tombstone forbids it at once.
//!
//! **Why it is safe.**
//! * *Whole or not at all*: all changes of a node are one record of its log (`Offline::amend`), and nothing else says that they
//!   were made. Done twice, they are recognised.
//! * *The log is one that could have been*: entries of a new term behind what was there, as a leader writes them. So a start needs no
//!   rule of its own for joint memberships, changes that are not applied, splits, or a snapshot that was on its way.
//! * *Old majorities cannot win here*: the new term is a million later than any that is known. Whoever asks with a log of an older
//!   term gets no vote from a replica that was recovered or that ends.
//! * *Old majorities among the lost nodes* could elect a leader without us, if they were started again. Each node that is recovered
//!   refuses them from now on, and whoever is refused so ends: the node remembers a later start of theirs than they can have. This is
//!   written first. It is no proof: until they are told, they serve each other's clients.
//! * *The meta group forgets nothing that must be unique*: where it goes on, it skips ids that it may have given out, and learns that the
//!   lost nodes do not come back.
//! * *A plan fits only what it was made of*: the same file, with the same last record.
//!
//! What the lost nodes acknowledged and nobody else has is gone. Entries at the end of the log that goes on take effect, also where no
//! client heard that they did.

use super::{LogDirectory, failure, open};
use crate::cli::cluster::bound;
use crate::cli::output::{self, Align, Format, KeyFormat, json_list, table};
use crate::cluster::admission::RULES;
use crate::cluster::cluster_file::{ClusterFile, Met};
use crate::exit::{Code, Failure};
use crate::meta::command::PLACEMENT_RULES;
use crate::options::values::hex;
use change::{Change, Effect, batch, changes, is_changed, take_out};
use clap::{Args, Subcommand};
use info::{Info, Key, Place};
use multiraft::{GroupId, NodeId};
use plan::{Item, Plan, Verdict};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use store_redb::{AmendError, Offline};

mod change;
mod info;
mod plan;

/// A start that no disk comes to: whoever is known by it is refused, whatever it says of itself. Every program can read it in JSON.
const NEVER: u64 = (1 << 53) - 1;

const INFO: &str = "RecoveryInfo";
const PLAN: &str = "RecoveryPlan";

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum RecoverCommand {
    /// Say in JSON what is on a stopped node; changes nothing.
    Collect(CollectArguments),
    /// Say what is to become of each range, given what `collect` said of all nodes that are left.
    Plan(PlanArguments),
    /// Carry out a plan on a stopped node.
    Apply(ApplyArguments),
}

#[derive(Debug, Args)]
pub(in crate::cli) struct CollectArguments {
    /// The node's data directory.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    #[command(flatten)]
    log: LogDirectory,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct PlanArguments {
    /// What `collect` printed, of every node that is left.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Nodes that are lost for good; without it, all members of ranges that there is no file of.
    #[arg(long, value_delimiter = ',', value_name = "ID,...")]
    lost: Option<Vec<u64>>,
    /// Give up ranges that were merged away though no range that is left has their keys. Their replicas are deleted at the next start.
    #[arg(long)]
    drop_merged: bool,
    /// How keys are written.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ApplyArguments {
    /// What `plan -o json` printed.
    #[arg(value_name = "PLAN")]
    plan: PathBuf,
    /// The node's data directory.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    #[command(flatten)]
    log: LogDirectory,
    /// Do it. Without this, it is only shown.
    #[arg(long)]
    yes: bool,
}

pub(super) fn run(command: &RecoverCommand, output: Format) -> Result<(), Failure> {
    match command {
        RecoverCommand::Collect(CollectArguments { data_dir, log }) => {
            let info = Info::of(&open(&log.files(data_dir))?)?;
            output::print(&write(INFO, &info));
            Ok(())
        }
        RecoverCommand::Plan(arguments) => {
            let infos = arguments.files.iter().map(|file| read(INFO, file));
            let infos = infos.collect::<Result<Vec<Info>, Failure>>()?;
            let lost = arguments.lost.as_ref().map(|lost| lost.iter().copied().collect());
            let plan = plan::plan(&infos, lost)?;
            if !arguments.drop_merged {
                check_merged(&plan)?;
            }
            output::print(&render_plan(&plan, arguments.key_format, output));
            Ok(())
        }
        RecoverCommand::Apply(arguments) => apply(arguments, output),
    }
}

/// Nodes delete what the meta group knows as merged away: here, the last copy of some keys.
fn check_merged(plan: &Plan) -> Result<(), Failure> {
    let merged = ranges_that_are(plan, Verdict::MergedAway);
    if merged.is_empty() {
        return Ok(());
    }
    let message = format!(
        "ranges {} were merged away, and no replica that is left of their neighbours has their keys: a start deletes the last copy",
        merged.join(", ")
    );
    Err(Failure::new(Code::Conflict, message).hint(
        "collect on all nodes that are left. If that was done, copy their data directories; --drop-merged goes on without these keys",
    ))
}

fn ranges_that_are(plan: &Plan, verdict: Verdict) -> Vec<String> {
    let items = plan.items.iter().filter(|item| item.verdict == verdict);
    items.map(|item| item.id.to_string()).collect()
}

/// As JSON, with its kind.
fn write(kind: &str, what: &impl Serialize) -> String {
    let mut text = serde_json::to_value(what).expect("plain data always has a text");
    text["apiVersion"] = "v1".into();
    text["kind"] = kind.into();
    text.to_string()
}

fn read<T: DeserializeOwned>(kind: &str, path: &Path) -> Result<T, Failure> {
    let at = path.display();
    let text = std::fs::read(path).map_err(|error| {
        let message = format!("cannot read {at}: {error}");
        Failure::new(Code::NotFound, message)
    })?;
    let made_by = match kind {
        PLAN => "`flotilla debug recover plan -o json`",
        _ => "`flotilla debug recover collect`",
    };
    let wrong = |why: String| {
        let message = format!("{at} is not what {made_by} prints: {why}");
        Failure::new(Code::Usage, message).hint("name that file, or make it anew")
    };
    let text: Value = serde_json::from_slice(&text).map_err(|error| wrong(error.to_string()))?;
    match text["kind"].as_str() {
        Some(found) if found == kind => {
            serde_json::from_value(text).map_err(|error| wrong(error.to_string()))
        }
        found => Err(wrong(format!("it is of kind {}", found.unwrap_or("nothing")))),
    }
}

fn apply(arguments: &ApplyArguments, output: Format) -> Result<(), Failure> {
    let ApplyArguments {
        plan,
        data_dir,
        log,
        yes,
    } = arguments;
    let plan: Plan = read(PLAN, plan)?;
    if !data_dir.is_dir() {
        let message = format!("{} is no directory", data_dir.display());
        return Err(Failure::new(Code::NotFound, message).hint("name the node's data directory"));
    }
    let files = log.files(data_dir);
    if let Some(file) = files.unconverted() {
        let message = format!("{} is of an older version", file.display());
        return Err(Failure::new(Code::Conflict, message)
            .hint("start the node once with this version, which converts it, and stop it"));
    }
    let mut offline = open(&files)?;
    if *yes {
        drop(offline);
        offline = Offline::open_to_amend(&files).map_err(failure)?;
    }
    let node = offline.identity().node;
    let mut changes = find_changes(&plan, &offline)?;
    let is_done = changes.iter().all(|change| change.is_done);
    output::print(&render_changes(&changes, &plan, output));
    if !yes {
        let message = format!("nothing is changed on node {} yet", node.0);
        return Err(Failure::new(Code::Usage, message).hint(
            "--yes does it. The lost nodes must never be started again after that, and what only they had is gone",
        ));
    }
    let (notes, is_news) = refuse_lost(data_dir, node, &plan.lost)?;
    let leads_meta =
        |change: &Change| change.group == GroupId::META && matches!(change.effect, Effect::Leads { .. });
    if changes.iter().any(leads_meta) && notes.use_rules(PLACEMENT_RULES) {
        take_out(&mut changes, &plan.lost);
    }
    if !is_done {
        offline.amend(&batch(changes)).map_err(|error| match error {
            AmendError::Open(error) => failure(error),
            AmendError::TooLong | AmendError::Full => Failure::new(Code::Failed, error.to_string()),
        })?;
    }
    output::remark(match is_done && !is_news {
        true => "nothing was left to do on this node",
        false => "done; start the nodes once the plan is carried out on all that are left",
    });
    Ok(())
}

/// What the plan changes on this node, if it was made of what is there.
fn find_changes(plan: &Plan, offline: &Offline) -> Result<Vec<Change>, Failure> {
    let identity = offline.identity();
    let node = identity.node;
    if plan.cluster != identity.cluster.to_string() {
        let message = format!(
            "the plan is for cluster {}, and this node belongs to {}",
            plan.cluster, identity.cluster
        );
        return Err(Failure::new(Code::Conflict, message).hint("name a plan of this cluster"));
    }
    let file = hex(&offline.file_uuid());
    let seen = plan
        .nodes
        .iter()
        .find(|seen| seen.node == node.0 && seen.file == file);
    let Some(seen) = seen else {
        let message = format!("the plan was made without this data directory of node {}", node.0);
        return Err(Failure::new(Code::Conflict, message)
            .hint("`flotilla debug recover collect` it, and make a plan of all nodes that are left"));
    };
    let changes = changes(plan, node, offline.groups(), &offline.tombstones())?;
    let is_done = changes.iter().all(|change| change.is_done);
    match is_done || seen.last_record == offline.last_record() {
        true => Ok(changes),
        false => Err(is_changed(node)),
    }
}

/// Whoever shows the certificate of a lost node is told that its disk is too old, and ends. False: that was so already.
fn refuse_lost(data_dir: &Path, node: NodeId, lost: &BTreeSet<u64>) -> Result<(ClusterFile, bool), Failure> {
    let notes = ClusterFile::open(data_dir, node)?;
    if !notes.belongs() {
        let message = format!(
            "there is no cluster.json in {}, or it is empty",
            data_dir.display()
        );
        return Err(Failure::new(Code::Corruption, message).hint("put a copy of it back"));
    }
    if notes.needed_rules() > RULES {
        let message = "a newer version of flotilla ran here";
        return Err(Failure::new(Code::NewerFormat, message).hint("use that version"));
    }
    let is_refused = |notes: &ClusterFile, lost: NodeId| {
        let known = notes.met(lost);
        known.is_some_and(|known| known.incarnation == NEVER)
    };
    let lost: Vec<NodeId> = lost.iter().copied().map(NodeId).collect();
    let news: Vec<NodeId> = lost
        .into_iter()
        .filter(|lost| !is_refused(&notes, *lost))
        .collect();
    for lost in &news {
        let known = notes.met(*lost).unwrap_or_else(|| Met::of(0, 0));
        let refused = Met {
            incarnation: NEVER,
            starts: Vec::new(),
            rules: RULES, // it keeps no newer ones out
            ..known
        };
        notes.meet(*lost, refused);
    }
    let written = ClusterFile::open(data_dir, node)?;
    if !news.iter().all(|lost| is_refused(&written, *lost)) {
        let message = format!("cannot write to {}", data_dir.display());
        return Err(Failure::new(Code::WriteFailed, message)
            .hint("run this as the node's user, with some space on the disk"));
    }
    Ok((written, !news.is_empty()))
}

fn render_plan(plan: &Plan, keys: KeyFormat, format: Format) -> String {
    if format == Format::Json {
        return write(PLAN, plan);
    }
    let columns = [
        ("RANGE", Align::Right),
        ("START", Align::Left),
        ("END", Align::Left),
        ("STATE", Align::Left),
        ("GOES ON AT", Align::Left),
        ("LAST", Align::Right),
        ("COMMITTED", Align::Right),
        ("MAY MISS", Align::Left),
    ];
    let rows = plan.items.iter().map(|item| row(item, keys)).collect();
    let mut text = vec![table(&columns, rows)];
    text.extend(remarks(plan, keys));
    text.join("\n")
}

fn row(item: &Item, keys: KeyFormat) -> Vec<String> {
    let show = |key: Option<&Key>| bound(key.map(|key| &key.0[..]), keys);
    let range = item.range.as_ref();
    let state = match item.verdict {
        Verdict::Works => "has its majority",
        Verdict::Recovered => "lost its majority",
        Verdict::Gone => "gone",
        Verdict::Outdated => "outdated",
        Verdict::MergedAway => "merged away",
    };
    let mut row = vec![
        item.id.to_string(),
        match GroupId(item.id) {
            GroupId::META => "meta group".to_owned(),
            _ => show(range.map(|range| &range.start)),
        },
        show(range.and_then(|range| range.end.as_ref())),
        state.to_owned(),
    ];
    row.extend(match &item.survivor {
        None => [(); 4].map(|()| String::new()),
        Some(survivor) => [
            format!("node {}", survivor.node),
            show_place(survivor.last),
            survivor.commit.to_string(),
            match survivor.may_miss_writes {
                true => "the last writes",
                false => "nothing",
            }
            .to_owned(),
        ],
    });
    row
}

/// As everywhere: index and term.
fn show_place(place: Place) -> String {
    format!("{}@{}", place.index, place.term)
}

/// What follows from the table, in words.
fn remarks(plan: &Plan, keys: KeyFormat) -> Vec<String> {
    let of = |verdict| ranges_that_are(plan, verdict);
    let (lost, gone, outdated) = (of(Verdict::Recovered), of(Verdict::Gone), of(Verdict::Outdated));
    let mut text = vec![String::new()];
    if plan.items.iter().all(|item| item.verdict == Verdict::Works) {
        text.push("Every range has its majority: there is nothing to do.".to_owned());
    }
    if !lost.is_empty() {
        let nodes: Vec<String> = plan.lost.iter().map(u64::to_string).collect();
        text.push(format!(
            "{} of {} ranges go on with one replica each. Nodes {} must never be started again.",
            lost.len(),
            plan.items.len(),
            nodes.join(", ")
        ));
        text.push(
            "Writes of the last moments before the loss may be missing: those that only lost nodes have. Writes that were \
             not answered may have taken effect."
                .to_owned(),
        );
    }
    if !gone.is_empty() {
        text.push(format!(
            "No replica with data is left of ranges {}: restore them from a backup.",
            gone.join(", ")
        ));
    }
    if !outdated.is_empty() {
        text.push(format!(
            "Ranges {} are left as they are: their newest replica is from before a split or merge, and newer ranges have some of its keys.",
            outdated.join(", ")
        ));
    }
    text.extend(plan.items.iter().filter_map(|item| {
        let (id, cut) = (item.id, item.survivor.as_ref()?.cut?);
        Some(format!("Range {id} drops its entries from {cut} on: they were never committed, and belong to a merge that was given up."))
    }));
    for item in plan.items.iter().filter(|item| !item.unborn.is_empty()) {
        let parts: Vec<String> = item.unborn.iter().map(u64::to_string).collect();
        text.push(format!(
            "Range {} was being split: {} begin without a majority when the node starts. Stop it then, and recover once more.",
            item.id,
            parts.join(", ")
        ));
    }
    for gap in plan.gaps.iter().flatten() {
        let end = gap.end.as_ref().map(|end| format!(" to `{}`", keys.show(&end.0)));
        text.push(format!(
            "Keys from `{}`{} belong to no range that is left.",
            keys.show(&gap.start.0),
            end.as_deref().unwrap_or(" on")
        ));
    }
    if plan.gaps.is_none() {
        text.push("Some nodes were not looked at: ranges that are gone may not be shown.".to_owned());
    }
    text
}

fn render_changes(changes: &[Change], plan: &Plan, format: Format) -> String {
    if format == Format::Json {
        let item = |change: &Change| {
            let (becomes, survivor) = match change.effect {
                Effect::Leads { .. } => ("onlyVoter", None),
                Effect::Ends { survivor } => ("removed", Some(survivor.0)),
                Effect::Forbidden { survivor } => ("forbidden", Some(survivor.0)),
            };
            json!({
                "id": change.group.0,
                "replica": change.replica.0,
                "becomes": becomes,
                "survivor": survivor,
                "done": change.is_done,
            })
        };
        return json_list("RecoveryChanges", changes.iter().map(item).collect());
    }
    let lost: Vec<String> = plan.lost.iter().map(u64::to_string).collect();
    let refused = format!("Nodes that are refused from now on: {}", lost.join(", "));
    if changes.is_empty() {
        return format!("No replica on this node is changed.\n{refused}");
    }
    let columns = [
        ("RANGE", Align::Right),
        ("REPLICA", Align::Right),
        ("WHAT BECOMES OF IT", Align::Left),
    ];
    let row = |change: &Change| {
        let what = match change.effect {
            Effect::Leads { commits } if change.is_done || commits == 0 => {
                "goes on as the only voter".to_owned()
            }
            Effect::Leads { commits } => {
                format!("goes on as the only voter; entries that count now, committed or not: {commits}")
            }
            Effect::Ends { survivor } => format!("ends: that on node {} goes on", survivor.0),
            Effect::Forbidden { survivor } => format!(
                "is not here, and never comes: that on node {} goes on",
                survivor.0
            ),
        };
        let done = if change.is_done { " (done)" } else { "" };
        vec![
            change.group.0.to_string(),
            change.replica.0.to_string(),
            format!("{what}{done}"),
        ]
    };
    let rows = changes.iter().map(row).collect();
    format!("{}\n\n{refused}", table(&columns, rows))
}

#[cfg(test)]
mod tests;
