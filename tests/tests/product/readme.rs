//! Runs the examples of the README and the quickstart, and compares their output with the text.
//!
//! `console` blocks hold `$ command` lines and their output, in which `...` stands for a line that varies. The
//! README's commands run in order against the cluster that its first command starts. The quickstart's
//! commands run in an empty directory.

mod library;

use flotilla_tests::cluster::flotilla;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const FIRST_COMMAND: &str = "cargo run --release -- dev";
const TEST_COMMAND: &str = "tests/run";

/// One command and the lines it must print.
#[derive(Debug, PartialEq, Eq)]
struct Example {
    command: String,
    output: Vec<String>,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("tests/ has a parent")
        .to_owned()
}

/// Returns the README's first code block in `language`.
fn readme_block(language: &str) -> String {
    let readme = std::fs::read_to_string(root().join("README.md")).expect("there is a README");
    let opening = format!("{language}\n");
    let block = readme.split("```").find_map(|block| block.strip_prefix(&opening));
    block.expect("the README has such a block").to_owned()
}

/// Returns the examples in all `console` blocks of a text.
fn examples(text: &str) -> Vec<Example> {
    let mut found: Vec<Example> = Vec::new();
    let mut inside = false;
    for line in text.lines() {
        match (line.starts_with("```"), line.strip_prefix("$ ")) {
            (true, _) => inside = line == "```console",
            (false, Some(command)) if inside => {
                found.push(Example {
                    command: command.to_owned(),
                    output: Vec::new(),
                });
            }
            (false, None) if inside => {
                found
                    .last_mut()
                    .expect("a block begins with a command")
                    .output
                    .push(line.to_owned());
            }
            _ => (),
        }
    }
    found
}

/// Returns `true` if the output matches the expected lines. `...` matches any one line, or all remaining
/// lines if it comes last.
fn matches(expected: &[String], printed: &[&str]) -> bool {
    match (expected.split_first(), printed.split_first()) {
        (None, None) => true,
        (Some((want, rest)), _) if want == "..." && rest.is_empty() => true,
        (Some((want, rest)), Some((got, more))) => {
            (want == "..." || want == got.trim_end()) && matches(rest, more)
        }
        _ => false,
    }
}

/// The dev cluster, which is stopped by PID when dropped.
struct Dev(Child);

impl Drop for Dev {
    fn drop(&mut self) {
        let pid = rustix::process::Pid::from_child(&self.0);
        rustix::process::kill_process(pid, rustix::process::Signal::INT).expect("SIGINT is delivered");
        let status = self.0.wait().expect("the process is reaped");
        assert!(
            std::thread::panicking() || status.success(),
            "dev ended with {status} after SIGINT"
        );
    }
}

/// Starts the dev cluster as the README's first command does after its build, and waits for the line that
/// reports readiness.
fn start_dev(folder: &Path) -> Dev {
    let mut child = Command::new(flotilla())
        .arg("dev")
        .current_dir(folder)
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary starts");
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    let dev = Dev(child);
    let ready = lines
        .by_ref()
        .map_while(Result::ok)
        .any(|line| line.contains("ready in"));
    assert!(ready, "dev ended before it was ready");
    std::thread::spawn(move || lines.for_each(drop)); // keeps the pipe from filling
    dev
}

/// Runs an example in a new shell, after the `export` commands that its page has shown so far.
fn run(example: &Example, exports: &str, folder: &Path) {
    let path = format!(
        "{}:{}",
        flotilla().parent().expect("it lies in a folder").display(),
        std::env::var("PATH").unwrap_or_default()
    );
    let output = Command::new("bash")
        .args(["-c", &format!("{exports}{}", example.command)])
        .current_dir(folder)
        .env("PATH", path)
        .stdin(Stdio::null())
        .output()
        .expect("bash runs");
    let text =
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    let printed: Vec<&str> = text.trim_end().lines().collect();
    assert!(
        output.status.success() && matches(&example.output, &printed),
        "$ {}\nexpected {:#?}\nprinted {printed:#?}\n{}",
        example.command,
        example.output,
        output.status
    );
}

#[test]
fn the_commands_of_the_readme_and_the_guide_work_as_documented() {
    let readme = std::fs::read_to_string(root().join("README.md")).expect("there is a README");
    assert!(
        readme.contains(FIRST_COMMAND) && readme.contains(TEST_COMMAND),
        "the README shows the two commands"
    );
    let folder = tempfile::tempdir().expect("a temporary directory");
    let dev = start_dev(folder.path());
    let mut count = 0;
    let empty = tempfile::tempdir().expect("a temporary directory");
    for (name, folder) in [
        ("README.md", &folder),
        ("docs/getting-started/quickstart.md", &empty),
    ] {
        let text = std::fs::read_to_string(root().join(name)).expect("there is such a page");
        let mut exports = String::new();
        for example in examples(&text) {
            run(&example, &exports, folder.path());
            if example.command.starts_with("export ") {
                exports.push_str(&example.command);
                exports.push('\n');
            }
            count += 1;
        }
    }
    drop(dev);
    assert!(
        count >= 19,
        "only {count} commands found: the blocks are not marked as console"
    );
}

#[test]
fn long_run_the_job_queue_of_the_readme_survives_faults() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let dev = flotilla_tests::cluster::dev::Dev::start(folder.path(), &["--faults", "--seed", "7"]);
    let ports = format!("{:?}", [0, 1, 2].map(|node| dev.resp_port + node));
    let program = readme_block("js").replace("[6380, 6381, 6382]", &ports);
    assert!(program.contains(&ports), "the example names other ports");
    std::fs::write(folder.path().join("jobs.mjs"), program).expect("the directory is writable");
    // Node.js ignores `NODE_PATH` for `import`.
    let packages = std::env::var("NODE_PATH").expect("tests/run sets NODE_PATH");
    std::os::unix::fs::symlink(packages, folder.path().join("node_modules")).expect("a link");

    let output = Command::new("timeout")
        .args(["200", "node", "jobs.mjs"])
        .current_dir(folder.path())
        .output()
        .expect("timeout runs");
    assert_eq!(output.stdout, b"all jobs have run\n", "{output:?}");
    let faults = dev.new_lines().join("\n");
    for fault in ["restart  node", "pause    node", "cut off  node"] {
        assert!(faults.contains(fault), "the jobs met no `{fault}`:\n{faults}");
    }
}

#[test]
fn examples_are_found_and_compared_as_documented() {
    let text = "x\n```console\n$ a b\n1\n...\n$ c\n```\n$ not me\n";
    let found = examples(text);
    assert_eq!(found.len(), 2);
    assert_eq!((found[0].command.as_str(), found[0].output.len()), ("a b", 2));
    assert!(
        matches(&found[0].output, &["1", "2", "3"]),
        "a last `...` takes the rest"
    );
    assert!(
        !matches(&found[0].output, &["2", "3"]),
        "other lines must be equal"
    );
    assert!(
        !matches(&found[1].output, &["unexpected"]),
        "no output was promised"
    );
}
