//! Tests which command lines parse and how usage errors are reported. Also provides the golden-file helper
//! for the tests of all commands.

use super::*;
use crate::layout::{Layout, Style};
use clap::CommandFactory;
use flotilla_server::admin::documents::Document;

/// Asserts that `text` equals the file `name` in node/cli/golden. `UPDATE_GOLDENFILES=1` rewrites the file.
pub(super) fn golden(name: &str, text: &str) {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("golden")
        .join(name);
    let text = format!("{text}\n");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::create_dir_all(path.parent().expect("a directory")).expect("it can be made");
        std::fs::write(&path, &text).expect("golden files can be written");
    }
    let stored = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(
        stored,
        text,
        "{} differs; UPDATE_GOLDENFILES=1 rewrites it",
        path.display()
    );
}

/// Returns the text of `document` in `format`, as a command prints it at the time `now`.
pub(super) fn rendered(document: &Document, layout: Layout, format: Format, now: u64) -> String {
    let style = Style {
        now: Some(now),
        ..format.into()
    };
    style.render(&document.json, layout)
}

fn parse(line: &str) -> Result<Arguments, clap::Error> {
    super::parse(
        std::iter::once("flotilla")
            .chain(line.split_whitespace())
            .map(OsString::from),
    )
}

#[test]
fn a_duration_that_is_detached_from_wait_gets_the_right_form() {
    for line in ["node drain 3 --wait 10s", "node drain --wait 10s 3"] {
        let error = parse(line).map(drop).unwrap_err();
        assert_eq!(misused(&error).hint.unwrap(), "tip: write '--wait=10s'", "{line}");
    }
    assert!(parse("node drain --wait 3").is_ok());
    let error = parse("node drain 3 --wait soon").map(drop).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::UnknownArgument);
}

#[test]
fn only_panics_of_redb_are_taken_for_damage() {
    for file in [
        "/home/u/.cargo/registry/src/index.registry-1949cf8c6b5b557f/redb-4.6.0/src/tree_store/btree.rs",
        "vendor/redb/src/db.rs",
    ] {
        assert!(is_in_redb(file), "{file}");
    }
    for file in [
        "store-redb/src/engine/mod.rs",
        "/src/redb-tools/x.rs",
        "node/src/kv/apply.rs",
    ] {
        assert!(!is_in_redb(file), "{file}");
    }
}

/// The warning about unknown environment variables must know exactly the variables that the commands read.
#[test]
fn variables_of_commands_are_known() {
    fn of(command: &clap::Command, found: &mut std::collections::BTreeSet<String>) {
        let names = command.get_arguments().filter_map(Arg::get_env);
        found.extend(names.map(|name| name.to_string_lossy().into_owned()));
        command.get_subcommands().for_each(|command| of(command, found));
    }
    let mut found = std::collections::BTreeSet::new();
    of(&Arguments::command(), &mut found);
    // The password variable is also a node option, so `OF_COMMANDS` does not list it.
    found.remove("FLOTILLA_RESP_PASSWORD");
    let known = flotilla_config::options::environment::OF_COMMANDS.map(|name| format!("FLOTILLA_{name}"));
    assert_eq!(found.into_iter().collect::<Vec<_>>(), known);
}

#[test]
fn misuse_is_json_where_json_is_asked_for() {
    let words = |line: &str| line.split_whitespace().map(OsString::from).collect::<Vec<_>>();
    for line in [
        "flotilla kv get -o json",
        "flotilla -ojson fly",
        "flotilla --output=json",
    ] {
        assert!(wants_json(&words(line)), "{line}");
    }
    assert!(!wants_json(&words("flotilla kv get -o table json")));
    let failure = misused(&parse("kv get a b").expect_err("too many"));
    assert_eq!(failure.message, "error: unexpected argument 'b' found");
    assert!(
        failure
            .hint
            .is_some_and(|hint| hint.contains("Usage: flotilla kv get"))
    );
}

#[test]
fn usage_errors_name_the_accepted_arguments() {
    let text = |line| parse(line).expect_err("it is invalid").to_string();
    let split = text("range split 1");
    assert!(
        ["--at-key", "--parts", "--by"]
            .iter()
            .all(|flag| split.contains(flag)),
        "{split}"
    );
    assert!(text("cert node --node-id 0").contains("1 or higher"));
}

#[test]
fn clap_finds_no_fault() {
    Arguments::command().debug_assert();
}

#[test]
fn valid_command_lines_parse() {
    for line in [
        "dev",
        "dev --data-dir d --nodes 5 --ranges 32 --split-keys a,b --resp-port 6390",
        "start --node-id 1 --initial-cluster 1=a:7400,2=b:7400 --listen-quic 0.0.0.0:7400 --resp-exactly-once",
        "start --config f.toml",
        "start --raft-rest false --resp-exactly-once true --node-id 1",
        "start --resp-exactly-once --raft-rest=false",
        "start --node-id 2 --join a:7400,b:7400 --labels zone=a",
        "init",
        "init --endpoints a:7400 -o json",
        "cert ca",
        "cert ca --cluster 00000000000000000000000000000007 --dir new",
        "cert node --node-id 3 --host db3.example --host 10.0.0.3 --days 30",
        "cert client --name app --dir c",
        "status -o json",
        "range ls --key-format hex",
        "range ls -o wide --watch",
        "range show 7 --watch 500ms",
        "range locate a b --key-format hex",
        "range check",
        "range hot --sort writes --limit 3 --watch",
        "range split 7 --by load --dry-run",
        "range split 7 --by size --generation 3",
        "node show 1 -o json",
        "meta status --watch",
        "meta members -o wide",
        "ops ls -o json",
        "ops show 3",
        "ops wait 3 --timeout 1m",
        "completions fish",
        "man --out-dir d",
        "node ls --endpoints a:1,b:2 --ca ca --cert c --key k --timeout 250ms",
        "kv get k",
        "kv put k v -o json",
        "kv del a b c",
        "kv scan",
        "kv scan a b --limit 10 --keys-only",
        "kv scan --prefix p",
        "kv scan --all",
        "kv get k --raw",
        "kv cas k v --absent",
        "kv cas k --delete --version-is 3",
        "kv cas k v --value-is old",
        "kv get k --database 3",
        "kv txn if-absent a incr b -1 --database 3 -o json",
        "kv txn -",
        "debug store check d -o json",
        "debug store stats d/node.redb",
        "debug store dump d --table log --group 7 --limit 10",
        "bench",
        "bench --workload A --load-only --keys 1000000 --prefix p:",
        "bench --workload e --skip-load --distribution uniform --request-rate 100 --duration 1m",
        "bench --op get --distribution zipfian",
        "bench --clients 256 --connections 3 --op get --duration 30s --warmup 0s --value-size 1KiB",
        "bench --mix put=20,get=80 --request-rate 5000 --api resp --endpoints 127.0.0.1:6380 -o json",
    ] {
        assert!(
            parse(line).is_ok(),
            "{line}: {}",
            parse(line).expect_err("it failed")
        );
    }
}

#[test]
fn invalid_command_lines_are_rejected() {
    for line in [
        "",
        "fly",
        "dev --nodes 99",
        "start --unknown 1",
        "cert ca --cluster 7",
        "cert node",
        "cert node --node-id 0",
        "range show",
        "range hot --limit 0",
        "range split",
        "range split --by size",
        "range split 7 --by luck",
        "range split 7 --by size --parts 2",
        "range show x",
        "range locate",
        "node show",
        "meta",
        "ops show",
        "status --watch soon",
        "completions",
        "kv get",
        "kv del",
        "kv txn",
        "kv get k --database 65536",
        "kv cas k v",
        "kv cas k --absent",
        "kv cas k v --absent --present",
        "kv cas k v --delete --absent",
        "kv scan a --prefix p",
        "kv scan --all --limit 5",
        "kv get k --timeout 5",
        "kv get k -o yaml",
        "debug store dump d",
        "debug store dump d --table everything",
        "bench --op fly",
        "bench --mix put=0,get=0",
        "bench --mix put",
        "bench --op put --mix get=1",
        "bench --clients 0",
        "bench --op scan",
        "bench --workload g",
        "bench --workload a --op get",
        "bench --workload a --mix get=1",
        "bench --workload a --prefill",
        "bench --workload a --load-only --skip-load",
        "bench --workload a --load-only --duration 1s",
        "bench --load-only",
        "bench --skip-load --op get",
        "bench --prefix p",
        "bench --prefix p --prefill",
        "bench --duration 0s",
    ] {
        let error = parse(line).expect_err(line);
        assert_eq!(error.exit_code(), 2, "{line}");
    }
}

#[test]
fn admin_commands_parse_only_if_they_are_complete() {
    for line in [
        "range add-replica 7 --dry-run",
        "range add-replica 7 --node 4 --wait=1m --generation 3",
        "range remove-replica 7 --node 4 --wait",
        "range move-replica 7 --from 1 --to 4 -o json",
        "range transfer-leader 7",
        "node drain 3 --wait",
        "node drain --wait 3",
        "node undrain 3 --dry-run",
        "node decommission 3 --wait=10m",
        "node decommission 3 --cancel",
        "node replace 3",
        "node label 3 zone=a rack- --dry-run",
        "balance status --watch -o wide",
        "balance pause",
        "balance resume",
        "balance rules",
        "balance rules --replicas 5 --spread zone,rack --require disk=ssd cpu=arm",
        "ops cancel 3",
    ] {
        assert!(parse(line).is_ok(), "{line}");
    }
    for line in [
        "node drain",
        "node drain 3 --wait --dry-run",
        "node decommission 3 --cancel --wait",
        "node label 3",
        "node label 3 zone",
        "range remove-replica 7",
        "range move-replica 7 --to 4",
        "balance rules --replicas many",
        "balance rules --spread a=b",
        "balance plan --if fly",
        "ops cancel",
    ] {
        assert_eq!(parse(line).expect_err(line).exit_code(), 2, "{line}");
    }
}

/// Every option in the table appears in the complete help of `start`, with its environment variable.
#[test]
fn the_manual_page_is_generated_from_the_option_table() {
    let mut command = Arguments::command();
    let start = command.find_subcommand_mut("start").expect("there is one");
    let help = start.render_long_help().to_string();
    for spec in flotilla_config::options::TABLE {
        assert!(help.contains(&format!("--{}", spec.flag())), "{}", spec.key);
        assert!(help.contains(&spec.env()), "{}", spec.key);
    }
}

#[test]
fn configuration_errors_have_their_own_exit_code() {
    let arguments = parse("start --node-id 1 --initial-cluster 1=a:7400 --workers many").expect("parses");
    let failure = dispatch(arguments.command, Format::Table).expect_err("refused before anything starts");
    assert_eq!(failure.code, Code::Configuration);
    assert_eq!(
        failure.message,
        "configuration: workers (flag --workers): `many` is not a number of threads: use 1 to 64, or auto"
    );
}
