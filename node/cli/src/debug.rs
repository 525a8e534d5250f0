//! Implements `flotilla debug`, which inspects the files of stopped nodes. Only `recover apply` and `isolate`
//! modify them.

use super::layout::Part::{Line, Table, TableOr};
use super::layout::{Column, Style, left, right};
use super::output::{self, Format, KeyFormat, json_bytes};
use clap::{Args, Subcommand, ValueEnum};
use flotilla_config::exit::{Code, Failure};
use flotilla_recovery::store::{DAMAGED, failure, open};
use flotilla_server::admin::documents::Document;
use multiraft::GroupId;
use serde_json::{Value, json};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use store_redb::internal::{Cell, Cells, Files, Section};

mod isolate;
mod recover;

const FACTS: &[Column] = &[left("WHAT", "{0}"), right("VALUE", "{1:data}")];

#[derive(Debug, Subcommand)]
pub(super) enum DebugCommand {
    /// Inspect the state file and the log of a stopped node.
    #[command(subcommand)]
    Store(StoreCommand),
    /// Restore service after ranges have permanently lost most or all of their replicas.
    #[command(subcommand)]
    Recover(recover::RecoverCommand),
    /// Prepare a copy of a data directory to run beside the original cluster, for example to test a backup.
    Isolate(isolate::IsolateArguments),
}

#[derive(Debug, Subcommand)]
pub(super) enum StoreCommand {
    /// Verify every checksum in the store. Exits with 71 if anything is corrupt.
    Check(FileArguments),
    /// Show the size of each part of the store.
    Stats(FileArguments),
    /// Print the rows of one table of the store.
    Dump(DumpArguments),
}

#[derive(Debug, Args)]
pub(super) struct DumpArguments {
    #[command(flatten)]
    file: FileArguments,
    /// The table to print.
    #[arg(long, value_enum)]
    table: TableName,
    /// Print only the rows of this Raft group.
    #[arg(long, value_name = "ID")]
    group: Option<u64>,
    /// The maximum number of rows to print.
    #[arg(long, default_value_t = 1000, value_name = "N")]
    limit: usize,
    /// The format in which keys are printed.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
}

#[derive(Debug, Args)]
pub(super) struct FileArguments {
    /// The node's data directory, or its state file.
    #[arg(value_name = "PATH")]
    path: PathBuf,
    #[command(flatten)]
    log: LogDirectory,
}

#[derive(Debug, Args)]
struct LogDirectory {
    /// The node's storage.log_dir, if that option is set.
    #[arg(long = "storage-log-dir", value_name = "DIR")]
    log_dir: Option<PathBuf>,
}

impl LogDirectory {
    /// Returns the paths of the state file and the log, given either a data directory or a state file.
    fn files(&self, path: &Path) -> Files {
        let files = if path.is_dir() {
            Files::in_directory(path)
        } else {
            Files::beside(path)
        };
        match &self.log_dir {
            Some(directory) => files.with_log_in(directory),
            None => files,
        }
    }
}

/// A table of the store that `dump` can print.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum TableName {
    /// The log records that the next start replays.
    Log,
    /// The Raft groups, as the next start restores them.
    Groups,
    /// The log entries that are kept for lagging peers.
    Cold,
    /// The tombstones that prevent deleted replicas from being created again.
    Tombstones,
    /// The stored keys.
    Data,
}

pub(super) fn run(command: &DebugCommand, output: Format) -> Result<(), Failure> {
    match command {
        DebugCommand::Store(StoreCommand::Check(file)) => check(&file.log.files(&file.path), output),
        DebugCommand::Store(StoreCommand::Stats(file)) => {
            let found = open(&file.log.files(&file.path))?.stats().map_err(failure)?;
            output::print(&render_facts("StoreStats", &found, output));
            Ok(())
        }
        DebugCommand::Store(StoreCommand::Dump(arguments)) => dump(arguments, output),
        DebugCommand::Recover(command) => recover::run(command, output),
        DebugCommand::Isolate(arguments) => isolate::run(arguments, output),
    }
}

fn dump(arguments: &DumpArguments, output: Format) -> Result<(), Failure> {
    let DumpArguments { file, limit, .. } = arguments;
    let section = match arguments.table {
        TableName::Log => Section::Log,
        TableName::Groups => Section::Groups,
        TableName::Cold => Section::Cold,
        TableName::Tombstones => Section::Tombstones,
        TableName::Data => Section::Data,
    };
    let mut rows = Vec::new();
    let mut is_cut = false;
    let mut take = |cells: Cells| {
        if rows.len() == *limit {
            is_cut = true;
            return ControlFlow::Break(());
        }
        rows.push(cells);
        ControlFlow::Continue(())
    };
    let offline = open(&file.log.files(&file.path))?;
    let group = arguments.group.map(GroupId);
    offline.dump(section, group, &mut take).map_err(failure)?;
    output::print(&render_rows(&rows, is_cut, arguments.key_format, output));
    if is_cut {
        output.remark(&format!(
            "the output was cut at --limit {limit}: use a higher limit to see more"
        ));
    }
    Ok(())
}

/// Verifies the store and prints the findings. If there is corruption, the findings are still printed before
/// the error is returned.
fn check(files: &Files, output: Format) -> Result<(), Failure> {
    let offline = open(files)?;
    let (found, problems) = offline.check().map_err(failure)?;
    output::print(&render_facts("StoreCheck", &found, output));
    if !problems.is_empty() {
        return Err(Failure::new(Code::Corruption, problems.join("; ")).hint(DAMAGED));
    }
    if !offline.was_closed() {
        output.remark(
            "these files were not closed: their node crashed, or they were copied while it was running. \
             Such a copy lacks the node's later writes, and is not a valid backup",
        );
    }
    Ok(())
}

fn render_facts(kind: &str, found: &Cells, format: Format) -> String {
    if format == Format::Json {
        return format.render(kind, [json(found)], &[]);
    }
    // The rows are a list, because a JSON object would lose the order of the facts.
    let rows = found.iter().map(|(name, cell)| json!([name, value(cell)]));
    Style::from(format).render(&rows.collect(), &[Table("", FACTS)])
}

fn render_rows(rows: &[Cells], is_cut: bool, keys: KeyFormat, format: Format) -> String {
    let mut document = Document::new("StoreDump", rows.iter().map(json)).json;
    if is_cut {
        document["cut"] = true.into();
    }
    // Each table of the store has other columns. They are leaked, because a layout is static and the process ends soon.
    let columns = rows.first().into_iter().flatten().map(|(name, cell)| {
        let aligned = if matches!(cell, Cell::Number(_)) {
            right
        } else {
            left
        };
        aligned(name, format!("{{{name}:data}}").leak())
    });
    let table = TableOr("items", Vec::from_iter(columns).leak(), &[Line("no rows found")]);
    format.with_keys(keys).render(&document, &[table])
}

fn json(cells: &Cells) -> Value {
    cells.iter().map(|(name, cell)| (*name, value(cell))).collect()
}

fn value(cell: &Cell) -> Value {
    match cell {
        Cell::Number(number) => Value::from(*number),
        Cell::Text(text) => Value::from(text.as_str()),
        Cell::Bytes(bytes) => json_bytes(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::golden;

    fn rows() -> Vec<Cells> {
        let row = |group: u64, key: &[u8], bytes: u64| {
            vec![
                ("group", Cell::Number(group)),
                ("slot", Cell::Text("1.0".to_string())),
                ("key", Cell::Bytes(key.to_vec())),
                ("bytes", Cell::Number(bytes)),
            ]
        };
        vec![row(7, b"plain", 100), row(70, b"\x00\xff", 4096)]
    }

    #[test]
    fn rows_match_the_golden_file() {
        golden(
            "debug-dump.txt",
            &render_rows(&rows(), false, KeyFormat::Escaped, Format::Table),
        );
        golden(
            "debug-dump.json",
            &render_rows(&rows(), false, KeyFormat::Escaped, Format::Json),
        );
        assert_eq!(
            render_rows(&[], false, KeyFormat::Escaped, Format::Table),
            "no rows found"
        );
    }

    #[test]
    fn facts_match_the_golden_file() {
        let found = vec![
            ("node", Cell::Number(3)),
            ("stopped", Cell::Text("cleanly".to_string())),
            ("data_rows", Cell::Number(123_456)),
        ];
        golden(
            "debug-stats.txt",
            &render_facts("StoreStats", &found, Format::Table),
        );
        golden(
            "debug-stats.json",
            &render_facts("StoreStats", &found, Format::Json),
        );
    }

    #[test]
    fn a_file_that_is_not_there_is_not_found() {
        let failure = open(&Files::beside("/nonexistent/node.redb".as_ref())).expect_err("there is none");
        assert_eq!(failure.code, Code::NotFound);
    }

    #[test]
    fn a_file_in_use_is_refused_and_a_free_one_is_not() {
        let directory = tempfile::tempdir().expect("a directory");
        let files = Files::in_directory(directory.path());
        let identity = store_redb::internal::Identity {
            cluster: store_redb::internal::ClusterId([1; 16]),
            node: multiraft::NodeId(3),
        };
        let options = store_redb::Options::new(1).with_ring(1 << 20);
        let opened = store_redb::internal::Store::open_files(&files, identity, options).expect("a new file");
        let failure = open(&files).expect_err("it is in use");
        assert_eq!(failure.code, Code::Conflict);
        drop(opened);
        let (found, problems) = open(&files).expect("free").check().expect("sound");
        assert_eq!(problems, Vec::<String>::new());
        assert!(
            found.contains(&("stopped", Cell::Text("by a crash".to_string()))),
            "{found:?}"
        );
    }
}
