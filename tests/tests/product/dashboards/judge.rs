//! Compares the answers of Prometheus with the expectations in `scenes.txt`, whose header describes its
//! format.

use super::load::Load;
use super::monitor::{Monitor, Sample, WINDOW, now};
use super::shown::shown;
use super::{BOARDS, board, items, panels, read, text};
use flotilla_tests::cluster::WAIT_TIMEOUT;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The alerts that depend on the machine's load. Only the idle scene of `scenes.txt` checks that they do not
/// fire.
const OF_THE_MACHINE: [&str; 3] = ["RequestsSlow", "LogWritesSlow", "ElectionsDoNotEnd"];
/// The series that are derived from the first query of their panel, and are covered by its check.
const DERIVED: [&str; 2] = ["median", "highest other"];
const COLOURS: [&str; 6] = ["green", "orange", "red", "blue", "purple", "text"];

type Verdict = Result<(), String>;

fn require(holds: bool, found: impl std::fmt::Debug) -> Verdict {
    if holds { Ok(()) } else { Err(format!("{found:?}")) }
}

fn scenes() -> String {
    read("tests/tests/product/dashboards/scenes.txt")
}

/// One query of a panel.
pub(super) struct Query {
    /// The query's name, as `board: panel / legend`. A panel's first query has no legend in its name.
    pub(super) name: String,
    legend: String,
    pub(super) text: String,
    pub(super) panel: Value,
}

pub(super) fn queries() -> Vec<Query> {
    let mut queries = Vec::new();
    for name in BOARDS {
        for panel in panels(&board(name)) {
            for (at, target) in items(panel, "targets").iter().enumerate() {
                let title = text(panel, "title");
                let legend = text(target, "legendFormat");
                queries.push(Query {
                    name: match at {
                        0 => format!("{name}: {title}"),
                        _ => format!("{name}: {title} / {legend}"),
                    },
                    legend: legend.to_owned(),
                    text: text(target, "expr").to_owned(),
                    panel: panel.clone(),
                });
            }
        }
    }
    queries
}

pub(super) struct Judge<'a> {
    pub(super) monitor: &'a Monitor,
    pub(super) load: &'a Load,
    pub(super) queries: Vec<Query>,
    /// The `instance` labels of nodes 1 to 3.
    pub(super) instances: Vec<String>,
    pub(super) job: &'static str,
}

impl Judge<'_> {
    /// Checks the expectations that `scenes.txt` lists under `name`. Waits until the first one holds, and
    /// then until each of the others has held.
    pub(super) fn scene(&self, name: &str) {
        let scenes = scenes();
        let begin = Instant::now();
        let mut scenes = scenes.split("\n== ").map(str::lines);
        let lines = scenes.find_map(|mut lines| (lines.next() == Some(name)).then_some(lines));
        let lines = lines.unwrap_or_else(|| panic!("no scene {name}"));
        let lines: Vec<&str> = lines
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .collect();
        for mut open in [lines[..1].to_vec(), lines[1..].to_vec()] {
            let begin = Instant::now();
            while !open.is_empty() {
                let mut wrong = String::new();
                open.retain(|line| {
                    let found = self.line(line).err();
                    wrong.extend(found.iter().map(|found| format!("{line}\n    found {found}\n")));
                    found.is_some()
                });
                assert!(
                    open.is_empty() || begin.elapsed() < WAIT_TIMEOUT,
                    "{name}:\n{wrong}"
                );
                if !open.is_empty() {
                    // pace: Poll Prometheus until the expectations hold.
                    std::thread::sleep(Duration::from_millis(300));
                }
            }
        }
        println!("{name}: seen after {:.1?}, at {:.0}", begin.elapsed(), now());
    }

    fn line(&self, line: &str) -> Verdict {
        let (subject, expected) = line.split_once(" -> ").unwrap_or((line, ""));
        match subject {
            "firing" => self.alerts(&self.monitor.firing()?, expected),
            "told" => self.alerts(&self.monitor.uninhibited_alerts()?, expected),
            "nothing is green" => self.nothing_is_green(),
            "medians are right" => self.derived(),
            _ => self.panel(subject, expected),
        }
    }

    /// Returns the query as Grafana would send it, with `node` selected on the node dashboard.
    pub(super) fn substituted(&self, query: &str, node: usize) -> String {
        query
            .replace("$job", self.job)
            .replace("$instance", &self.instances[node - 1])
            .replace("$__rate_interval", &format!("{WINDOW:?}"))
            .replace("$__range", "1h")
    }

    fn ask(&self, query: &Query, node: usize, at: f64) -> Result<Vec<Sample>, String> {
        self.monitor.ask(&self.substituted(&query.text, node), at)
    }

    fn query(&self, name: &str) -> &Query {
        let found = self.queries.iter().find(|query| query.name == name);
        found.unwrap_or_else(|| panic!("there is no query {name}"))
    }

    fn node_of(&self, labels: &Value) -> Option<usize> {
        let at = self
            .instances
            .iter()
            .position(|it| it == text(labels, "instance"));
        at.map(|at| at + 1)
    }

    fn alerts(&self, alerts: &[Value], expected: &str) -> Verdict {
        let expected: BTreeSet<&str> = expected.split(' ').filter(|word| *word != "none").collect();
        let mut found = BTreeSet::new();
        for alert in alerts {
            let summary = text(&alert["annotations"], "summary");
            assert!(!summary.contains('<') && !summary.contains("  "), "{alert}");
            let name = text(&alert["labels"], "alertname").trim_start_matches("Flotilla");
            if !OF_THE_MACHINE.contains(&name) && !expected.contains(format!("{name}?").as_str()) {
                let node = self.node_of(&alert["labels"]).map(|node| format!("@{node}"));
                found.insert(format!("{name}{}", node.unwrap_or_default()));
            }
        }
        let needed = expected.iter().copied().filter(|word| !word.ends_with('?'));
        require(found.iter().map(String::as_str).eq(needed), &found)
    }

    fn nothing_is_green(&self) -> Verdict {
        for query in self
            .queries
            .iter()
            .filter(|query| query.panel["type"] != "timeseries")
        {
            let mut values: Vec<_> = self
                .ask(query, 1, now())?
                .iter()
                .map(|it| Some(it.value))
                .collect();
            values.extend(values.is_empty().then_some(None));
            let is_green = |value: &Option<f64>| shown(&query.panel, &query.legend, *value).1 == "green";
            require(!values.iter().any(is_green), (&query.name, &values))?;
        }
        Ok(())
    }

    fn derived(&self) -> Verdict {
        for query in self
            .queries
            .iter()
            .filter(|query| DERIVED.contains(&query.legend.as_str()))
        {
            let (first, _) = query.name.rsplit_once(" / ").expect("not the first");
            let first = self.query(first);
            let at = now();
            let boards = if first.text.contains("$instance") {
                1..=3
            } else {
                1..=1
            };
            let mut values = Vec::new();
            for node in boards {
                values.extend(self.ask(first, node, at)?.iter().map(|sample| sample.value));
            }
            require(!values.is_empty(), (&query.name, "no values"))?;
            let expected = if query.legend == "median" {
                values.sort_by(f64::total_cmp);
                (values[values.len() / 2] + values[(values.len() - 1) / 2]) / 2.0
            } else {
                let own = self.ask(first, 1, at)?.len();
                values[own..].iter().copied().fold(f64::NAN, f64::max)
            };
            let found = self.ask(query, 1, at)?;
            let is_right =
                matches!(&found[..], [one] if (one.value - expected).abs() <= expected.abs() * 1e-9);
            require(is_right, (&query.name, found, values))?;
        }
        Ok(())
    }

    fn panel(&self, subject: &str, expected: &str) -> Verdict {
        let (name, only) = subject.split_once(" @").unwrap_or((subject, ""));
        let query = self.query(name);
        let node = only.parse::<usize>().ok();
        let mut asked = self.substituted(&query.text, node.unwrap_or(1));
        if expected.starts_with("ever ") {
            // Compute rates over a longer window, because an event between failed scrapes would otherwise be
            // missed.
            let rate = asked.replace(&format!("[{WINDOW:?}]"), "[1m]");
            asked = format!("max_over_time(({rate})[10m:1s])");
        }
        let mut samples = self.monitor.ask(&asked, now())?;
        samples.retain(|sample| match (node, only.split_once('=')) {
            (Some(node), _) => name.starts_with("node:") || self.node_of(&sample.labels) == Some(node),
            (_, Some((label, value))) => text(&sample.labels, label) == value,
            _ => true,
        });
        let mut values: Vec<f64> = samples.iter().map(|sample| sample.value).collect();
        let (word, rest) = expected.split_once(' ').unwrap_or((expected, ""));
        let (count, expected) = match (
            word,
            word.strip_suffix('x').and_then(|it| it.parse::<usize>().ok()),
        ) {
            ("none", _) => (0, ""),
            ("sum" | "max" | "ever", _) => {
                let fold: fn(f64, f64) -> f64 = if word == "sum" { |a, b| a + b } else { f64::max };
                values = values.into_iter().reduce(fold).into_iter().collect();
                (1, rest)
            }
            (_, Some(count)) => (count, rest),
            _ => (1, expected),
        };
        let is_right = values.len() == count && values.iter().all(|value| self.is(query, *value, expected));
        let found: Vec<String> = samples
            .iter()
            .map(|it| format!("{} {}", it.value, it.labels))
            .collect();
        require(
            is_right,
            format_args!("{}; the client writes {:.1}/s", found.join(", "), self.writes()),
        )
    }

    fn writes(&self) -> f64 {
        self.load.writes_per_second(WINDOW)
    }

    fn is(&self, query: &Query, value: f64, expected: &str) -> bool {
        let (words, colour) = shown(&query.panel, &query.legend, Some(value));
        let expected = match expected.rsplit_once(' ') {
            Some((_, last)) if COLOURS.contains(&last) && last != colour => return false,
            Some((rest, last)) if COLOURS.contains(&last) => rest,
            _ => expected,
        };
        if expected.starts_with('"') {
            return expected.trim_matches('"') == words;
        }
        let number = |text: &str| {
            let (text, unit) = match text.split_at(text.len() - 1) {
                (text, "W") => (text, self.writes()),
                (text, "d") => (text, 86_400.0),
                _ => (text, 1.0),
            };
            unit * text
                .parse::<f64>()
                .unwrap_or_else(|_| panic!("no number: {expected}"))
        };
        let (low, high) = expected.split_once("..").unwrap_or((expected, expected));
        // A bound such as `2W` is a multiple of the test's write rate. It is 0 before the load runs, so it
        // must not match then.
        (number(low)..=number(high)).contains(&value) && (self.writes() > 0.0 || !expected.contains('W'))
    }
}

#[test]
fn every_query_of_every_panel_is_judged_in_some_scene() {
    let scenes = scenes();
    let subjects = scenes.lines().filter_map(|line| line.split_once(" -> "));
    let with_values = subjects.filter(|(_, expected)| *expected != "none");
    let judged: BTreeSet<_> = with_values
        .filter_map(|(subject, _)| subject.split(" @").next())
        .collect();
    let mut queries = queries();
    queries
        .retain(|query| !judged.contains(query.name.as_str()) && !DERIVED.contains(&query.legend.as_str()));
    let names: Vec<&str> = queries.iter().map(|query| query.name.as_str()).collect();
    assert_eq!(names, Vec::<&str>::new());
}
