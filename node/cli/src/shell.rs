//! `flotilla completions` and `flotilla man`: generate shell completions and manual pages from the clap
//! declarations that parse the command line.

use super::Arguments;
use super::output::{self, Format};
use clap::{Args, CommandFactory};
use clap_complete::Shell;
use flotilla_config::exit::{Code, Failure};
use serde_json::json;
use std::io;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(super) struct CompletionArguments {
    /// The shell to generate the script for.
    #[arg(value_enum)]
    shell: Shell,
}

#[derive(Debug, Args)]
pub(super) struct ManArguments {
    /// Write one page per command into this directory, instead of printing the main page.
    #[arg(long = "out-dir", value_name = "DIR")]
    dir: Option<PathBuf>,
}

pub(super) fn completions(arguments: &CompletionArguments) {
    let mut script = Vec::new();
    clap_complete::generate(
        arguments.shell,
        &mut Arguments::command(),
        "flotilla",
        &mut script,
    );
    output::print(String::from_utf8_lossy(&script).trim_end());
}

pub(super) fn man(arguments: &ManArguments, output: Format) -> Result<(), Failure> {
    let Some(directory) = &arguments.dir else {
        let page = clap_mangen::Man::new(Arguments::command());
        return page
            .render(&mut io::stdout())
            .map_err(|error| unwritten("standard output", &error));
    };
    let shown = directory.display().to_string();
    std::fs::create_dir_all(directory).map_err(|error| unwritten(&shown, &error))?;
    clap_mangen::generate_to(Arguments::command(), directory).map_err(|error| unwritten(&shown, &error))?;
    if output == Format::Json {
        output.print("ManualList", json!({ "directory": shown }), &[]);
    }
    Ok(())
}

fn unwritten(what: &str, error: &io::Error) -> Failure {
    Failure::new(Code::Failed, format!("cannot write {what}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_page() {
        let directory = tempfile::tempdir().unwrap();
        let dir = Some(directory.path().join("man"));
        man(&ManArguments { dir: dir.clone() }, Format::Table).unwrap();
        for page in [
            "flotilla.1",
            "flotilla-range-show.1",
            "flotilla-kv-scan.1",
            "flotilla-start.1",
        ] {
            let text = std::fs::read_to_string(dir.as_ref().unwrap().join(page)).unwrap();
            assert!(text.contains(".SH SYNOPSIS"), "{page}");
        }
    }
}
