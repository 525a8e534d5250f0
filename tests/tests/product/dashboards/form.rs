//! Checks the dashboard files: they match their generator's output, and follow the rules that keep them from
//! misleading.

use super::{BOARDS, board, items, metric_names, panels, path, read, run, text};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::Command;

/// Returns the rule violations of a dashboard.
fn lint(board: &Value) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut check = |holds: bool, what: &str| {
        if !holds {
            wrong.push(what.to_owned());
        }
    };
    check(text(board, "uid").starts_with("flotilla-"), "uid");
    check(board["id"].is_null(), "id must be null");
    check(board["editable"] == false, "editable");
    check(board["schemaVersion"].as_u64() >= Some(41), "schemaVersion");
    check(text(board, "timezone") == "browser", "timezone");
    check(text(board, "refresh") == "30s", "refresh");
    check(items(board, "tags").contains(&"flotilla".into()), "tags");
    check(board.get("__inputs").is_none(), "__inputs");
    let variables = items(&board["templating"], "list");
    let names: Vec<&str> = variables.iter().map(|variable| text(variable, "name")).collect();
    check(names.starts_with(&["datasource", "job"]), "variables");
    let ids: BTreeSet<Option<u64>> = items(board, "panels")
        .iter()
        .map(|panel| panel["id"].as_u64())
        .collect();
    check(ids.len() == items(board, "panels").len(), "panel ids");
    check(!overlap(board), "panels overlap");
    for panel in panels(board) {
        wrong.extend(
            lint_panel(panel)
                .into_iter()
                .map(|what| format!("{}: {what}", text(panel, "title"))),
        );
    }
    wrong
}

fn lint_panel(panel: &Value) -> Vec<&'static str> {
    let mut wrong = Vec::new();
    let mut check = |holds: bool, what| {
        if !holds {
            wrong.push(what);
        }
    };
    let kind = text(panel, "type");
    let defaults = &panel["fieldConfig"]["defaults"];
    check(["timeseries", "stat", "table"].contains(&kind), "type");
    check(!text(panel, "title").is_empty(), "title");
    let says = |what| text(panel, "description").contains(what);
    check(says("**Bad:** ") && says("**Next:** "), "description");
    check(!text(defaults, "unit").is_empty(), "unit");
    check(!text(defaults, "noValue").is_empty(), "no words for no data");
    let is_for_null = |mapping: &Value| mapping["options"]["match"] == "null";
    let has_colour = items(defaults, "mappings").iter().any(is_for_null);
    check(
        kind != "stat" || has_colour,
        "no data has the colour of the lowest step",
    );
    check(!items(panel, "targets").is_empty(), "no query");
    for target in items(panel, "targets") {
        let query = text(target, "expr");
        check(target["datasource"]["uid"] == "${datasource}", "datasource");
        let is_of_now = target["instant"] == true;
        check(
            is_of_now == (kind != "timeseries"),
            "an old value shown as the present",
        );
        let selects = |(at, name): (usize, &str)| query[at + name.len()..].starts_with("{job=\"$job\"");
        check(
            metric_names(query).into_iter().all(selects),
            "a metric of all clusters",
        );
        check(counters_are_rated(query), "a counter outside rate or increase");
        let rated = query.matches("rate(").count() <= query.matches("[$__rate_interval]").count();
        check(rated, "rate without $__rate_interval");
    }
    wrong
}

/// Returns `true` if every counter is directly inside `rate` or `increase`, because its raw value is
/// meaningless.
fn counters_are_rated(expression: &str) -> bool {
    metric_names(expression).into_iter().all(|(at, name)| {
        let counts = ["_total", "_bucket", "_sum", "_count"]
            .iter()
            .any(|end| name.ends_with(end));
        let before = &expression[..at];
        let is_rated = before.ends_with("rate(") || before.ends_with("increase(");
        // The scrub counter is exempt, because any damage since the start matters.
        !counts || is_rated || name == "flotilla_storage_scrub_errors_total"
    })
}

fn overlap(board: &Value) -> bool {
    let mut cells = BTreeSet::new();
    items(board, "panels").iter().any(|panel| {
        let at = |key: &str| panel["gridPos"][key].as_u64().expect("a position");
        let rows = at("y")..at("y") + at("h");
        let mut taken = false;
        for y in rows {
            for x in at("x")..at("x") + at("w") {
                taken |= !cells.insert((x, y));
            }
        }
        taken
    })
}

#[test]
fn boards_follow_the_conventions() {
    for name in BOARDS {
        assert_eq!(lint(&board(name)), Vec::<String>::new(), "{name}");
    }
    let overview = board("overview");
    let bottom = |panel: &Value| Some(panel["gridPos"]["y"].as_u64()? + panel["gridPos"]["h"].as_u64()?);
    assert!(
        panels(&overview).filter_map(bottom).max() <= Some(24),
        "one screen of 1080 lines"
    );
}

#[test]
fn the_linter_reports_each_seeded_mistake() {
    let spoiled = [
        ("/editable", json!(true), "editable"),
        ("/templating/list/0/name", json!("ds"), "variables"),
        ("/panels/1/gridPos/x", json!(0), "overlap"),
        ("/panels/0/description", json!("The state."), "description"),
        ("/panels/0/type", json!("graph"), "type"),
        ("/panels/0/fieldConfig/defaults/unit", json!(""), "unit"),
        ("/panels/0/fieldConfig/defaults/noValue", json!(""), "no words"),
        (
            "/panels/0/fieldConfig/defaults/mappings",
            json!([]),
            "lowest step",
        ),
        ("/panels/0/targets/0/instant", json!(false), "an old value"),
        (
            "/panels/0/targets/0/expr",
            json!("flotilla_ranges"),
            "all clusters",
        ),
        (
            "/panels/0/targets/0/expr",
            json!("flotilla_audits_total{job=\"$job\"}"),
            "a counter",
        ),
        (
            "/panels/0/targets/0/expr",
            json!("rate(flotilla_audits_total{job=\"$job\"}[1m])"),
            "rate without",
        ),
    ];
    for (place, value, complaint) in spoiled {
        let mut bad = board("overview");
        *bad.pointer_mut(place).expect("a place") = value;
        let found = lint(&bad);
        assert!(
            found.len() == 1 && found[0].contains(complaint),
            "{place}: {found:?}"
        );
    }
}

#[test]
fn the_dashboards_match_the_output_of_their_generator() {
    let check = |folder: &std::path::Path| {
        let mut python = Command::new("python3");
        run(python
            .arg("-B")
            .arg(path("dashboards/generate"))
            .args(["--check", "--dir"])
            .arg(folder))
    };
    assert_eq!(check(&path("dashboards/grafana")), Ok(()));
    let edited = tempfile::tempdir().expect("a directory");
    for name in BOARDS {
        let json = read(&format!("dashboards/grafana/{name}.json")).replace("flotilla-ranges", "mine");
        std::fs::write(edited.path().join(format!("{name}.json")), json).expect("written");
    }
    let said = check(edited.path()).expect_err("one was edited");
    assert!(said.contains("out of date: ranges.json."), "{said}");
}

#[test]
fn panels_that_the_fifteen_questions_name_exist() {
    let readme = read("dashboards/README.md");
    let rows: Vec<&str> = readme.lines().filter(|line| line.contains("? |")).collect();
    assert_eq!(rows.len(), 15);
    for place in rows
        .iter()
        .flat_map(|row| row.split(" | ").nth(1).expect("a panel").split("; "))
    {
        let (name, title) = place.split_once(": ").expect("board: *panel*");
        let is_it = |panel: &Value| text(panel, "title") == title.trim_matches('*');
        assert!(panels(&board(name)).any(is_it), "{place}");
    }
}

#[test]
fn panels_and_runbooks_that_descriptions_name_exist() {
    let boards = BOARDS.map(board);
    let runbooks = read("docs/operating/runbooks.md");
    let all = || boards.iter().flat_map(panels);
    let of_boards = boards
        .iter()
        .map(|board| text(board, "title").trim_start_matches("Flotilla / "));
    let titles: BTreeSet<&str> = all().map(|panel| text(panel, "title")).chain(of_boards).collect();
    for description in all().map(|panel| text(panel, "description").replace("**", "")) {
        for title in description.split('*').skip(1).step_by(2) {
            assert!(titles.contains(title), "*{title}* in: {description}");
        }
        for rest in description.split("runbook ").skip(1) {
            let heading = format!("## {}\n", rest.trim_end_matches('.'));
            assert!(runbooks.contains(&heading), "{description}");
        }
    }
}
