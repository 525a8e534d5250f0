//! Measures for how long the costliest form of each Redis command and native request holds a thread of a node.
//!
//! `costs/forms.txt` lists the forms, and explains their notation. A quick test checks that no command is missing
//! there, and a test of the long run sends them.

mod forms;
mod native;
mod probe;
mod resp;
mod runner;

use flotilla_client::protocol::spans::SpanRequest;
use flotilla_client::protocol::{Action, Request};
use flotilla_resp::RespOptions;
use flotilla_resp::testing::{Gateway, MemoryService};
use forms::{Form, HOLD_MAX, Kind, Table};
use runner::{Measurement, Runner};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The longest time for which one request should hold a thread. The table marks the forms that exceed it.
const HOLD_AIM: Duration = Duration::from_millis(50);

/// The commands that a transaction cannot contain, either because they are rejected or because they run at once.
const NEVER_QUEUED: &str = "acl|deluser acl|setuser discard exec multi psubscribe pubsub|channels pubsub|numpat \
    pubsub|numsub pubsub|shardchannels pubsub|shardnumsub punsubscribe quit reset \
    sentinel|ckquorum sentinel|get-master-addr-by-name sentinel|master sentinel|masters sentinel|myid \
    sentinel|replicas sentinel|sentinels sentinel|slaves ssubscribe subscribe sunsubscribe \
    unsubscribe watch";

/// Returns the names of the gateway's commands, and those of its subcommands in the form `command|subcommand`.
fn redis_commands() -> BTreeSet<String> {
    let service = Arc::new(MemoryService::new(&[]));
    let gateway = Gateway::start(service, RespOptions::default()).expect("the gateway starts");
    let client = redis::Client::open(format!("redis://{}/", gateway.address)).expect("a valid address");
    let mut connection = client.get_connection().expect("the gateway accepts a client");
    let mut list = |command: &str, arguments: &[&str]| -> Vec<String> {
        let names = redis::cmd(command).arg(arguments).query(&mut connection);
        names.expect("the gateway lists its commands")
    };
    let mut names: BTreeSet<String> = list("COMMAND", &["LIST"]).into_iter().collect();
    for category in list("ACL", &["CAT"]) {
        names.extend(list("ACL", &["CAT", &category]));
    }
    names
}

/// Returns the names of an enum's variants in the form `native|variant`. Another crate cannot match a non-exhaustive
/// enum completely, but the error for an unknown variant lists all names.
fn native_requests<'a, T: serde::Deserialize<'a>>() -> Vec<String> {
    let error = serde_json::from_str::<T>("\"?\"").err();
    let error = error.expect("no variant has this name").to_string();
    let names = error.split('`').skip(3).step_by(2);
    names
        .map(|name| format!("native|{}", name.to_lowercase()))
        .collect()
}

#[test]
fn every_command_and_native_request_has_a_form() {
    let table = Table::read();
    let listed = |kind| -> BTreeSet<String> {
        let forms = table.forms.iter().filter(|form| form.kind == kind);
        forms.flat_map(Form::names).collect()
    };
    let commands = redis_commands();
    assert!(commands.contains("get") && commands.contains("client|list"));
    let mut queued = commands.clone();
    queued.retain(|name| NEVER_QUEUED.split(' ').all(|never| never != name));
    let requests = [
        native_requests::<Request<'_>>(),
        native_requests::<SpanRequest>(),
        native_requests::<Action<'_>>(),
    ];
    assert!(requests.iter().all(|names| names.len() > 2), "{requests:?}");
    let mut requests: BTreeSet<String> = requests.into_iter().flatten().collect();
    // These two variants of `Action` only wrap the other enums.
    requests.retain(|name| name != "native|request" && name != "native|span");
    for (kind, required) in [
        (Kind::Alone, commands),
        (Kind::Multi, queued),
        (Kind::Native, requests),
    ] {
        let missing: Vec<String> = required.difference(&listed(kind)).cloned().collect();
        assert!(
            missing.is_empty(),
            "add a form of the kind {kind:?} to costs/forms.txt for each of {missing:?}"
        );
    }
}

/// Formats one row of the table.
fn row(form: &Form, measurement: &Measurement) -> String {
    let mark = match measurement {
        Measurement { failure: Some(_), .. } => "FAIL",
        _ if measurement.holds.longest() > HOLD_AIM => "slow",
        _ => "",
    };
    let failure = measurement.failure.as_ref().map(|why| format!("  -- {why}"));
    format!(
        "{mark:4} {:7} {:7} {:7} {:7} {:7} {:6} {}{}",
        measurement.holds.gateway.cpu.as_millis(),
        measurement.holds.worker.cpu.as_millis(),
        measurement.holds.longest_wait().as_millis(),
        measurement.elapsed.as_millis(),
        measurement.accepted,
        format!("{:?}", form.kind).to_lowercase(),
        form.text,
        failure.unwrap_or_default()
    )
}

#[test]
fn long_run_no_request_holds_a_thread_beyond_its_limit() {
    const HEADER: &str = "     gateway  worker    wait   total   count kind   form (times in ms)";
    let table = Table::read();
    let selection = std::env::var("FLOTILLA_TESTS_COSTS").ok();
    let is_selected = |form: &&Form| {
        selection.as_deref().is_none_or(|selection| {
            let names = form.names();
            selection
                .split(',')
                .any(|name| names.contains(&name.to_lowercase()))
        })
    };
    let (mut runner, mut rows) = (Runner::start(&table), Vec::new());
    println!("{HEADER}");
    for form in table.forms.iter().filter(is_selected) {
        let measurement = runner.measure(form);
        println!("{}", row(form, &measurement));
        rows.push((form, measurement));
    }
    assert!(!rows.is_empty(), "no form has a name in {selection:?}");
    rows.sort_by_key(|(_, measurement)| {
        Reverse((measurement.failure.is_some(), measurement.holds.longest()))
    });
    println!(
        "\nSorted by the longest hold. The aim is {HOLD_AIM:?}, and the limit is {HOLD_MAX:?}.\n{HEADER}"
    );
    for (form, measurement) in &rows {
        println!("{}", row(form, measurement));
    }
    let failed = rows
        .iter()
        .filter(|(_, measurement)| measurement.failure.is_some());
    assert_eq!(
        failed.count(),
        0,
        "the forms that are marked with FAIL have failed"
    );
}
