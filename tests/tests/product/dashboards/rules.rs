//! Checks the alert files. Prometheus and Alertmanager must accept them, each alert must be tested both
//! firing and quiet, and each must have a runbook.

use super::{path, read, run};
use std::collections::BTreeSet;
use std::process::Command;

const ALERT_TESTS: [&str; 2] = [
    "dashboards/prometheus/alerts.test.yml",
    "dashboards/prometheus/alerts.days.test.yml",
];

#[test]
fn prometheus_and_alertmanager_take_their_files() {
    let check = |tool: &str, words: &[&str], file: &str| {
        let done = run(Command::new(tool).args(words).arg(path(file)));
        done.unwrap_or_else(|said| panic!("{file}: {said}"));
    };
    let prometheus = "dashboards/prometheus/prometheus.yml";
    check("promtool", &["check", "config", "--lint-fatal"], prometheus);
    check(
        "amtool",
        &["check-config"],
        "dashboards/alertmanager/alertmanager.yml",
    );
}

#[test]
fn alerts_fire_when_they_should_and_not_otherwise() {
    let tests = ALERT_TESTS.map(path);
    let done = run(Command::new("promtool").args(["test", "rules"]).args(tests));
    done.unwrap_or_else(|said| panic!("{said}"));
}

/// Returns a complaint for each thing that a rule in `alerts` lacks.
fn lacks(alerts: &str, tests: &str, runbooks: &str) -> Vec<String> {
    let mut lacks = Vec::new();
    let mut names = BTreeSet::new();
    for rule in alerts.split("- alert: ").skip(1) {
        let name = rule.lines().next().expect("a name");
        names.insert(name);
        let description = rule.lines().find(|line| line.contains("description: "));
        let link = format!(
            "runbook_url: docs/operating/runbooks.md#{}\n",
            name.to_lowercase()
        );
        let mut sections = runbooks.split("\n## ");
        let section = sections.find(|section| section.lines().next() == Some(name));
        let needs = [
            (
                description.is_some_and(|line| tests.contains(line)),
                "a test in which it fires",
            ),
            (
                tests.contains(&format!("alertname: {name}}}")),
                "a test in which it does not",
            ),
            (rule.contains(&link), "its runbook_url"),
            (
                section.is_some_and(|section| section.contains("```sh")),
                "a runbook with commands",
            ),
        ];
        let missing = needs.into_iter().filter(|(has, _)| !has);
        lacks.extend(missing.map(|(_, what)| format!("{name} lacks {what}")));
    }
    let headings = runbooks.lines().filter_map(|line| line.strip_prefix("## "));
    let stray = headings.filter(|heading| heading.starts_with("Flotilla") && !names.contains(heading));
    lacks.extend(stray.map(|heading| format!("{heading} is no alert")));
    lacks
}

#[test]
fn each_alert_has_its_tests_and_its_runbook() {
    let alerts = read("dashboards/prometheus/alerts.yml");
    let tests = ALERT_TESTS.map(read).concat();
    let runbooks = read("docs/operating/runbooks.md");
    assert_eq!(lacks(&alerts, &tests, &runbooks), Vec::<String>::new());
    let new = format!("{alerts}- alert: FlotillaNew\n  description: New.\n");
    assert_eq!(
        lacks(&new, &tests, &format!("{runbooks}\n## FlotillaOld\n")).len(),
        5
    );
    // Alertmanager does not check that the alerts that it names exist.
    for rest in read("dashboards/alertmanager/alertmanager.yml")
        .split("Flotilla")
        .skip(1)
    {
        let name = rest.split(|c: char| !c.is_ascii_alphabetic()).next();
        let name = format!("- alert: Flotilla{}", name.unwrap_or_default());
        assert!(alerts.contains(&name), "{name}");
    }
}

#[test]
fn a_critical_alert_suppresses_only_warnings_about_the_same_subject() {
    let routes = read("dashboards/alertmanager/alertmanager.yml");
    let (_, list) = routes
        .split_once("equal: [alertname, ")
        .expect("the rule for severities");
    let (list, _) = list.split_once(']').expect("the end of the list");
    // The faults of one repository may suppress each other.
    let compared: Vec<&str> = list.split(", ").chain(["fault"]).collect();
    let alerts = read("dashboards/prometheus/alerts.yml");
    let rules: Vec<&str> = alerts.split("- alert: ").skip(1).collect();
    let mut labels = BTreeSet::new();
    for warning in rules.iter().filter(|rule| rule.contains("severity: warning")) {
        let name = warning.lines().next();
        let is_critical = |rule: &&str| rule.lines().next() == name && rule.contains("severity: critical");
        if rules.iter().any(is_critical) {
            let uses = warning.split("$labels.").skip(1);
            labels.extend(uses.filter_map(|rest| rest.split(' ').next()));
        }
    }
    assert!(labels.contains("repository"), "{labels:?}");
    labels.retain(|label| !compared.contains(label));
    assert!(labels.is_empty(), "Alertmanager does not compare {labels:?}");
}

/// Returns `true` if a link on the page `from` leads to a file, and to a heading if it names one.
fn leads_somewhere(from: &str, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let file = match file {
        "" => path(from),
        file => path(from).with_file_name(file),
    };
    let anchor_of = |heading: &str| {
        let words = heading
            .trim_start_matches('#')
            .trim()
            .to_lowercase()
            .replace(' ', "-");
        words.replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
    };
    let has_it = |page: String| {
        let mut headings = page.lines().filter(|line| line.starts_with('#'));
        anchor.is_empty() || headings.any(|heading| anchor_of(heading) == anchor)
    };
    std::fs::read_to_string(file).is_ok_and(has_it)
}

#[test]
fn links_of_the_runbooks_lead_somewhere() {
    for from in ["docs/operating/runbooks.md", "dashboards/README.md"] {
        let page = read(from);
        let links = page.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        let broken: Vec<&str> = links.filter(|link| !leads_somewhere(from, link)).collect();
        assert_eq!(broken, Vec::<&str>::new(), "{from}");
    }
    assert!(!leads_somewhere(
        "docs/operating/runbooks.md",
        "nodes.md#no-such-heading"
    ));
}
