//! Runs a program of `tests/clients` that writes consecutive numbers, and prints each acknowledged one.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A running writer. Dropping it kills the process, and prints its errors if the test has failed.
pub(super) struct Writer {
    pub(super) command: &'static str,
    pub(super) prefix: String,
    process: Child,
    /// The file with the acknowledged numbers.
    output: PathBuf,
    errors: PathBuf,
}

impl Writer {
    /// Starts `command` with a prefix for its keys and the `ports`. Its output goes into `folder`.
    pub(super) fn start(command: &'static str, folder: &Path, ports: &[u16]) -> Writer {
        let prefix = format!("{}-{}", command.replace([' ', '.', '/'], "-"), ports[0]);
        let output = folder.join(format!("{prefix}.out"));
        let errors = output.with_extension("log");
        let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
        let (program, arguments) = command.split_once(' ').expect("a program and its arguments");
        let process = Command::new(program)
            .args(arguments.split(' '))
            .args([&prefix, &ports.join(",")])
            .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/clients"))
            .stdin(Stdio::null())
            .stdout(File::create(&output).expect("the directory is writable"))
            .stderr(File::create(&errors).expect("the directory is writable"))
            .spawn()
            .expect("the writer starts");
        Writer {
            command,
            prefix,
            process,
            output,
            errors,
        }
    }

    pub(super) fn assert_running(&mut self) {
        let status = self.process.try_wait().expect("a child process");
        assert_eq!(status, None, "{} has exited", self.command);
    }

    /// Returns the acknowledged numbers in the order of their replies.
    pub(super) fn acknowledged(&self) -> Vec<usize> {
        let text = fs::read_to_string(&self.output).expect("the file exists");
        // The last line may be incomplete.
        let lines = text
            .split_inclusive('\n')
            .filter_map(|line| line.strip_suffix('\n'));
        lines.map(|line| line.parse().expect("a number")).collect()
    }

    pub(super) fn latest(&self) -> usize {
        self.acknowledged().pop().unwrap_or(0)
    }

    /// Returns the errors that the writer has printed.
    pub(super) fn errors(&self) -> String {
        fs::read_to_string(&self.errors).unwrap_or_default()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            println!("the errors of {}:\n{}", self.command, self.errors());
        }
    }
}
