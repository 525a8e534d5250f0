//! Submits admin requests, for the commands that change the cluster.
//!
//! A request is first checked against the connected node's cluster state. Unless it is a dry run, the
//! resulting command is then sent to the meta group. With `--wait`, the caller polls until the change is
//! complete.

use super::connect::{ConnectArguments, failure, with_client};
use super::inquire::source;
use super::layout::Layout;
use super::layout::Part::Line;
use super::output::Format;
use super::wait::poll;
use clap::Args;
use flotilla_client::internal::protocol::RangeRow;
use flotilla_client::{Client, Error};
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::values;
use flotilla_meta::record::MANUAL_REASON;
use flotilla_meta::{Answer, Command, OperationKind};
use flotilla_placement::ClusterState;
use flotilla_placement::admin::{
    AdminRequest, Change, Channel, SubmittedRequest, operation_of, submit, weigh,
};
use flotilla_server::admin::documents::{GLANCE, not_understood};
use serde::Serialize;
use serde_json::json;
use std::time::{Duration, Instant};

/// The pause between two reads of a cluster state that is about to change.
const SETTLE_PAUSE: Duration = Duration::from_millis(50);
/// The longest wait for a change of a range that is known to be under way.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The wait for a range that the connected node does not know either. It may have been split off on another node.
const NEW_RANGE_TIMEOUT: Duration = Duration::from_millis(500);

const ACCEPTED: Layout = &[
    Line("{says}"),
    Line("{dryRun?}{hasEffect?}dry run: nothing was changed"),
    Line("started operation {operation}"),
];

#[derive(Debug, Args)]
pub(super) struct RequestArguments {
    /// Show what would be done, or why it would be rejected, and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) connection: ConnectArguments,
}

#[derive(Debug, Args)]
pub(super) struct WaitArguments {
    /// Wait until the change is complete, or at most for DURATION.
    ///
    /// The change continues if the wait times out (exit code 7) or is interrupted.
    #[arg(long, value_name = "DURATION", require_equals = true, conflicts_with = "dry_run", value_parser = values::some_time)]
    wait: Option<Option<Duration>>,
}

impl WaitArguments {
    pub(super) fn is_asked(&self) -> bool {
        self.wait.is_some()
    }

    /// Calls `look` every `pause` until it returns a result, the time limit of `--wait` expires, or the user
    /// presses Ctrl-C. Fails if `look` does, unless a retry soon succeeds.
    pub(super) async fn until<T>(
        &self,
        pause: Duration,
        look: impl AsyncFnMut() -> Result<Option<T>, Failure>,
    ) -> Result<Result<T, WaitEnd>, Failure> {
        let limit = async {
            match self.wait.flatten() {
                // pace: This sleep implements the time limit of `--wait`.
                Some(limit) => tokio::time::sleep(limit).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            end = poll(pause, None, look) => Ok(end?.ok_or(WaitEnd::TimedOut)),
            () = limit => Ok(Err(WaitEnd::TimedOut)),
            _ = tokio::signal::ctrl_c() => Ok(Err(WaitEnd::Interrupted)),
        }
    }
}

/// The reason why `--wait` has ended before the change was complete.
#[derive(Clone, Copy)]
pub(super) enum WaitEnd {
    TimedOut,
    Interrupted,
}

impl WaitEnd {
    /// Returns the failure that gives this reason, followed by the `consequence` for the change.
    pub(super) fn failure(self, consequence: &str) -> Failure {
        let (code, ending) = match self {
            WaitEnd::TimedOut => (Code::TimedOut, "timed out"),
            WaitEnd::Interrupted => (Code::Interrupted, "was interrupted"),
        };
        Failure::new(code, format!("the wait {ending}: {consequence}"))
    }
}

/// The result of an admin request that was accepted.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AcceptedRequest {
    pub(super) says: String,
    pub(super) dry_run: bool,
    /// Whether the request changes anything, or would do so if it were not a dry run.
    pub(super) has_effect: bool,
    /// The ID of the operation that the request started, if any.
    pub(super) operation: Option<u64>,
    /// The end of the change, once `--wait` has seen it.
    pub(super) outcome: Option<String>,
}

/// Submits an admin request and prints the result, without waiting for the change to complete.
pub(super) fn run(
    request: &AdminRequest,
    arguments: &RequestArguments,
    output: Format,
) -> Result<(), Failure> {
    let given = with_client(&arguments.connection, async |client| {
        submit_request(client, request, arguments.dry_run).await
    })?;
    given.show(false, output);
    Ok(())
}

/// Checks an admin request, and submits it unless it is a dry run.
pub(super) async fn submit_request(
    client: &Client,
    request: &AdminRequest,
    is_dry: bool,
) -> Result<AcceptedRequest, Failure> {
    let channel = ClientChannel { client, request };
    let SubmittedRequest { decision, operation } = if is_dry {
        SubmittedRequest {
            decision: weigh(&channel.cluster_state().await?, request)?,
            operation: None,
        }
    } else {
        submit(&channel, request).await?
    };
    Ok(AcceptedRequest {
        has_effect: decision.command.is_some(),
        says: decision.says,
        dry_run: is_dry,
        operation,
        outcome: None,
    })
}

struct ClientChannel<'a> {
    client: &'a Client,
    request: &'a AdminRequest,
}

impl Channel for ClientChannel<'_> {
    type Error = Failure;

    async fn cluster_state(&self) -> Result<ClusterState, Failure> {
        match *self.request {
            AdminRequest::Range { range, change, .. } => {
                // A leadership transfer does not need the health report, which takes seconds while a link is down.
                let with_health = !matches!(change, Change::Lead { .. });
                settled_state(self.client, range, change, with_health).await
            }
            _ => source(self.client).state_with_health().await,
        }
    }

    async fn send(&self, command: &Command) -> Result<Answer, Failure> {
        propose(self.client, command).await
    }

    async fn record(&self, refusal: &Command) {
        let _ = tokio::time::timeout(GLANCE, self.send(refusal)).await;
    }
}

/// Returns the cluster state against which a `change` of the range `id` is checked. It first waits briefly for
/// conditions that end by themselves, and that would make the request fail.
pub(super) async fn settled_state(
    client: &Client,
    id: u64,
    change: Change,
    with_health: bool,
) -> Result<ClusterState, Failure> {
    let begun = Instant::now();
    loop {
        let routes = client.ranges().await.map_err(failure)?;
        let state = if with_health {
            source(client).state_with_health().await?
        } else {
            source(client).cluster_state().await?
        };
        if begun.elapsed() >= settling_time(&state, &routes, id, change) {
            return Ok(state);
        }
        // pace: The meta group is about to learn of the change, so wait before reading its state again.
        tokio::time::sleep(SETTLE_PAUSE).await;
    }
}

/// Returns how long a `change` of the range `id` should wait for a newer `state`. The meta group learns of a split or
/// a move only after the node's `routes` show it, and the balancer may be transferring a leadership.
fn settling_time(state: &ClusterState, routes: &[RangeRow], id: u64, change: Change) -> Duration {
    let count = if change == Change::Merge { 2 } else { 1 };
    let involved = Vec::from_iter(routes.iter().skip_while(|row| row.id != id).take(count));
    let is_outdated = |row: &&RangeRow| {
        state
            .ranges
            .get(&row.id)
            .is_none_or(|known| known.generation < row.generation)
    };
    let is_balancing = state
        .running
        .iter()
        .map(|operation| &operation.planned)
        .any(|planned| {
            let is_automatic_transfer =
                planned.kind == OperationKind::TransferLeader && !planned.reason.starts_with(MANUAL_REASON);
            is_automatic_transfer && involved.iter().any(|row| row.id == planned.group.0)
        });
    if is_balancing || involved.iter().any(is_outdated) {
        SETTLE_TIMEOUT
    } else if state.ranges.contains_key(&id) {
        Duration::ZERO
    } else {
        NEW_RANGE_TIMEOUT
    }
}

/// Sends a command to the meta group unconditionally. Returns the ID of the operation that it started, if
/// any.
pub(super) async fn send(client: &Client, command: &Command) -> Result<Option<u64>, Failure> {
    Ok(operation_of(propose(client, command).await?)?)
}

async fn propose(client: &Client, command: &Command) -> Result<Answer, Failure> {
    let answer = client
        .admin_request(&command.encode())
        .await
        .map_err(|error| match error {
            Error::BadRequest(why) => Failure::new(Code::Failed, why),
            Error::Unknown => failure(error).hint("it is safe to run the command again"),
            error => failure(error),
        })?;
    Answer::decode(&answer).map_err(|_| not_understood())
}

impl AcceptedRequest {
    /// Prints the result. JSON output must be a single document, so if `will_wait` is set, `show_end` prints
    /// it instead.
    pub(super) fn show(&self, will_wait: bool, output: Format) {
        if output != Format::Json || !will_wait {
            output.print("OrderList", json!(self), ACCEPTED);
        }
    }

    /// Prints the outcome after `--wait` has completed.
    pub(super) fn show_end(mut self, outcome: String, output: Format) {
        self.outcome = Some(outcome);
        output.print("OrderList", json!(self), &[Line("{outcome}")]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::golden;

    #[test]
    fn a_request_waits_until_the_meta_group_knows_a_split_and_the_balancer_has_finished() {
        let mut state = flotilla_placement::testing::cluster(3, 3);
        let generation = state.ranges[&3].generation;
        let row = |id, generation| RangeRow {
            id,
            generation,
            ..RangeRow::default()
        };
        let lead = Change::Lead { to: None };
        let routes = [row(3, generation), row(4, generation)];
        assert_eq!(settling_time(&state, &routes, 3, Change::Merge), Duration::ZERO);
        assert_eq!(settling_time(&state, &routes, 99, lead), NEW_RANGE_TIMEOUT);
        let split = [row(3, generation + 1), row(99, generation + 1)];
        assert_eq!(settling_time(&state, &split, 3, Change::Merge), SETTLE_TIMEOUT);
        assert_eq!(settling_time(&state, &split, 99, lead), SETTLE_TIMEOUT);

        state.running.push(flotilla_meta::Operation {
            id: 1,
            planned: flotilla_meta::Planned {
                kind: OperationKind::TransferLeader,
                group: multiraft::GroupId(4),
                generation,
                node: multiraft::NodeId(1),
                inputs: String::new(),
                reason: "node 1 leads the fewest ranges".to_owned(),
            },
            state: flotilla_meta::OperationState::Running,
            step: String::new(),
            begun: 0,
            changed: 0,
        });
        assert_eq!(settling_time(&state, &routes, 3, Change::Merge), SETTLE_TIMEOUT);
        assert_eq!(settling_time(&state, &routes, 3, lead), Duration::ZERO);
        MANUAL_REASON.clone_into(&mut state.running[0].planned.reason);
        assert_eq!(settling_time(&state, &routes, 3, Change::Merge), Duration::ZERO);
    }

    #[test]
    fn output_matches_the_golden_file() {
        let given = |dry_run, has_effect, operation| AcceptedRequest {
            says: "a replica of range 7 moves from node 1 to node 4".to_owned(),
            dry_run,
            has_effect,
            operation,
            outcome: None,
        };
        let all = [
            given(true, true, None),
            given(true, false, None),
            given(false, true, Some(12)),
        ];
        let text = [Format::Table, Format::Json].map(|output| {
            let shown = all
                .iter()
                .map(|given| output.render("OrderList", [json!(given)], ACCEPTED));
            shown.collect::<Vec<_>>().join("\n\n")
        });
        let outcome = Some("operation 12 is done: added as a voter".to_owned());
        let ended = AcceptedRequest {
            outcome,
            ..given(false, true, Some(12))
        };
        let ended = Format::Json.render("OrderList", [json!(ended)], &[]);
        golden(
            "admin_request.txt",
            &[&text[0], &text[1], &ended].map(String::as_str).join("\n\n"),
        );
    }
}
