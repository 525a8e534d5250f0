//! `flotilla upgrade finalize`: ends the hold of `upgrade.hold`, and waits until the nodes use the new feature level.
//! The server side is in `cluster/levels.rs`.

use super::connect::{ConnectArguments, with_client};
use super::inquire::source;
use super::layout::Layout;
use super::layout::Part::Line;
use super::output::Format;
use super::wait::poll;
use clap::Subcommand;
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use flotilla_kv::feature_level::BASE_LEVEL;
use flotilla_placement::words::named;
use flotilla_server::admin::inquiry::{Question, Responses};
use flotilla_server::cluster::levels::UpgradeState;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

/// The pause between two polls of the nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The least time for which the command waits. The level rises in two rounds of heartbeats, which are a second apart.
const WAIT_MIN: Duration = Duration::from_secs(15);

const LAYOUT: Layout = &[Line(
    "{changed?}the upgrade is final, and the cluster uses feature level {featureLevel}|\
     the cluster already uses feature level {featureLevel}: nothing was changed",
)];

#[derive(Debug, Subcommand)]
pub(super) enum UpgradeCommand {
    /// Make an upgrade final that the node option upgrade.hold has held.
    ///
    /// The cluster then uses the new feature level and data format, and no node can return to the previous release.
    /// The command waits until all nodes that respond use the new level. Exits with code 4 if a node still runs the
    /// previous release. See docs/operating/upgrade.md.
    Finalize {
        #[command(flatten)]
        connection: ConnectArguments,
    },
}

pub(super) fn run(command: &UpgradeCommand, output: Format) -> Result<(), Failure> {
    let UpgradeCommand::Finalize { connection } = command;
    with_client(connection, async |client| {
        let states = ask(client, false).await?;
        let mut level = final_level(&states);
        let has_changed = level.is_none();
        if has_changed {
            check_releases(&states)?;
            // Every poll ends the hold again, because a node that restarts meanwhile resumes it.
            let look = async || {
                let mut states = ask(client, true).await?;
                forget_later_releases(&mut states);
                Ok(final_level(&states))
            };
            level = poll(POLL_INTERVAL, Some(connection.timeout.max(WAIT_MIN)), look).await?;
        }
        let message = "the hold has ended, but the nodes do not use the new feature level yet";
        let hint = "the level rises once a majority of the nodes is connected and can write to its disks; \
             check `flotilla status`, and run the command again";
        let level = level.ok_or_else(|| Failure::new(Code::TimedOut, message).hint(hint))?;
        let item = json!({ "featureLevel": level, "changed": has_changed });
        output.print("UpgradeList", item, LAYOUT);
        Ok(())
    })
}

async fn ask(client: &Client, finalize: bool) -> Result<Responses<UpgradeState>, Failure> {
    source(client).inquire(&Question::Upgrade { finalize }).await
}

/// Returns a feature level that all nodes can apply. A node uses a level only once all have reported it, so the highest
/// one among the nodes that respond is safe.
pub(super) async fn usable_level(client: &Client) -> Result<u16, Failure> {
    let states = ask(client, false).await?;
    Ok(states
        .values()
        .flatten()
        .map(|state| state.level)
        .fold(BASE_LEVEL, u16::max))
}

/// Returns the feature level in use, if any node has responded and the upgrade is final on all that have.
fn final_level(states: &Responses<UpgradeState>) -> Option<u16> {
    let responded = || states.values().flatten();
    let level = responded().map(|state| state.level).min();
    level.filter(|_| responded().all(|state| state.is_final))
}

/// Removes the nodes that run a later release than the others. Such a node has waited for this command, and has joined
/// during it, so its own upgrade is not the one that is being made final.
fn forget_later_releases(states: &mut Responses<UpgradeState>) {
    states.retain(|_, state| state.as_ref().is_ok_and(|state| state.older_nodes.is_empty()));
}

/// Returns an error if a node has last been seen with an older release.
fn check_releases(states: &Responses<UpgradeState>) -> Result<(), Failure> {
    let older = states.values().flatten().flat_map(|state| &state.older_nodes);
    let older = Vec::from_iter(BTreeSet::from_iter(older.copied()));
    if older.is_empty() {
        return Ok(());
    }
    let message = format!(
        "the new release has not been seen on {}: nothing was changed",
        named("node", &older)
    );
    let hint = "upgrade and start every node, or replace those that are lost, and run the command again";
    Err(Failure::new(Code::Conflict, message).hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_server::admin::inquiry::Silence;

    fn state(is_final: bool, older_nodes: &[u64]) -> UpgradeState {
        UpgradeState {
            level: if is_final { 10 } else { 9 },
            is_final,
            older_nodes: older_nodes.to_vec(),
        }
    }

    #[test]
    fn an_upgrade_is_final_once_all_nodes_that_respond_say_so() {
        let mut states = Responses::from([(3, Err(Silence::Unreachable))]);
        assert_eq!(final_level(&states), None);
        states.extend([(1, Ok(state(true, &[]))), (2, Ok(state(false, &[])))]);
        assert_eq!(final_level(&states), None);
        states.insert(2, Ok(state(true, &[])));
        assert_eq!(final_level(&states), Some(10));
    }

    #[test]
    fn a_node_of_a_later_release_that_joins_does_not_delay_the_end() {
        let mut states = Responses::from([(1, Ok(state(true, &[]))), (4, Ok(state(false, &[1])))]);
        forget_later_releases(&mut states);
        assert_eq!(final_level(&states), Some(10));
    }

    #[test]
    fn the_nodes_with_an_older_release_are_named() {
        let states = Responses::from([(1, Ok(state(false, &[4, 5]))), (2, Ok(state(false, &[5])))]);
        let failure = check_releases(&states).unwrap_err();
        assert_eq!(failure.code, Code::Conflict);
        assert!(failure.to_string().contains("on nodes 4, 5:"), "{failure}");
    }
}
