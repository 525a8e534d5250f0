//! Runs the commands that the runbooks, the dashboards' README and the panels mention against a real cluster.

use super::{BOARDS, board, panels, read, run, text};
use flotilla_tests::cluster::{Cluster, WAIT_TIMEOUT, ask, flotilla};
use std::collections::BTreeSet;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

fn in_prose(text: &str) -> impl Iterator<Item = String> {
    let quoted = text.split('`').skip(1).step_by(2);
    quoted.filter(|it| it.starts_with("flotilla ")).map(str::to_owned)
}

/// Returns the read-only commands that the runbooks, the dashboards' README and the panels mention.
fn read_only() -> BTreeSet<String> {
    let runbooks = read("docs/operating/runbooks.md");
    let readme = read("dashboards/README.md");
    let blocks = runbooks
        .split("```sh\n")
        .skip(1)
        .filter_map(|rest| rest.split("```").next());
    let questions = readme
        .lines()
        .filter(|line| line.contains("? |"))
        .flat_map(in_prose);
    blocks
        .flat_map(str::lines)
        .map(str::to_owned)
        .chain(questions)
        .collect()
}

fn output(cluster: &Cluster, line: &str) -> Output {
    let node = &cluster.nodes[0];
    let line = line
        .replace(":7401", &format!(":{}", node.http_port))
        .replace('\'', "");
    match line.split(' ').collect::<Vec<_>>().split_first() {
        Some((&"flotilla", words)) => ask(cluster.dir.path(), node, words),
        Some((&"curl", words)) => {
            let mut curl = Command::new("curl");
            curl.args(["--fail", "--noproxy", "*"])
                .args(words)
                .output()
                .expect("curl")
        }
        _ => panic!("how is this run? {line}"),
    }
}

/// Checks that each read-only command prints something and exits with one of `codes`. Commands are retried,
/// because the machine may be busy.
pub(super) fn all_work(cluster: &Cluster, codes: &[i32]) {
    let works = |line: &str| {
        let begin = Instant::now();
        loop {
            let output = output(cluster, line);
            let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            if output.status.code().is_some_and(|code| codes.contains(&code)) && !said.is_empty() {
                return;
            }
            assert!(
                begin.elapsed() < WAIT_TIMEOUT,
                "{line}: {}\n{said}",
                output.status
            );
            std::thread::sleep(Duration::from_millis(300)); // pace: Pause before retrying the command.
        }
    };
    let lines = read_only();
    assert!(lines.len() > 15, "{lines:?}");
    // Run the commands in parallel, because many wait for a node that is down.
    std::thread::scope(|scope| {
        for line in &lines {
            scope.spawn(|| works(line));
        }
    });
}

#[test]
fn commands_that_the_texts_name_exist() {
    let mut texts: Vec<String> = read("docs/operating/runbooks.md")
        .lines()
        .map(str::to_owned)
        .collect();
    texts.extend(
        read("dashboards/prometheus/alerts.yml")
            .lines()
            .map(str::to_owned),
    );
    for board in BOARDS.map(board) {
        texts.extend(panels(&board).map(|panel| text(panel, "description").to_owned()));
    }
    let exists = |line: &str| {
        let line = line.replace(" ID", " 2");
        run(Command::new(flotilla())
            .args(line.split(' ').skip(1))
            .arg("--help"))
    };
    for line in texts
        .iter()
        .flat_map(|text| in_prose(text))
        .collect::<BTreeSet<_>>()
    {
        exists(&line).unwrap_or_else(|said| panic!("{line}: {said}"));
    }
    assert!(exists("flotilla node nothing").is_err() && exists("flotilla node ls --nothing").is_err());
}
