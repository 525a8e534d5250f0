//! `flotilla debug`: looks into files of nodes that are stopped. Only `recover apply` and `isolate` write to them.

use super::output::{self, Align, Column, Format, KeyFormat, json_bytes, json_list};
use crate::cluster::cluster_file::ClusterFile;
use crate::exit::{Code, Failure};
use crate::kv::feature_level::CURRENT_LEVEL;
use clap::{Args, Subcommand, ValueEnum};
use multiraft::{GroupId, NodeId};
use serde_json::{Map, Value};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use store_redb::{Cell, Cells, Files, Offline, OpenError, Section};

mod isolate;
mod recover;

#[derive(Debug, Subcommand)]
pub(super) enum DebugCommand {
    /// Look into the state file and the log of a stopped node.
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
    /// Read everything and verify every checksum; exit code 71 if anything is damaged.
    Check(FileArguments),
    /// Show how large the parts are.
    Stats(FileArguments),
    /// Show what is stored, a line each.
    Dump {
        #[command(flatten)]
        file: FileArguments,
        /// What to show.
        #[arg(long, value_enum)]
        table: TableName,
        /// Only this group.
        #[arg(long, value_name = "ID")]
        group: Option<u64>,
        /// At most so many lines.
        #[arg(long, default_value_t = 1000, value_name = "N")]
        limit: usize,
        /// How keys are written.
        #[arg(long, value_enum, default_value_t)]
        key_format: KeyFormat,
    },
}

#[derive(Debug, Args)]
pub(super) struct FileArguments {
    /// A node's data directory, or the state file in it.
    #[arg(value_name = "PATH")]
    path: PathBuf,
    #[command(flatten)]
    log: LogDirectory,
}

#[derive(Debug, Default, Args)]
struct LogDirectory {
    /// The node's storage.log_dir, if it has one.
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
}

impl LogDirectory {
    /// The files that a path stands for.
    fn files(&self, path: &Path) -> Files {
        let files = match path.is_dir() {
            true => Files::in_directory(path),
            false => Files::beside(path),
        };
        match &self.log_dir {
            Some(directory) => files.with_log_in(directory),
            None => files,
        }
    }
}

/// A part of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum TableName {
    /// Records of the log that a start replays.
    Log,
    /// Groups, as a start restores them.
    Groups,
    /// Log entries kept for peers that lag.
    Cold,
    /// Replicas that may not come back.
    Tombstones,
    /// Stored keys.
    Data,
}

impl TableName {
    fn section(self) -> Section {
        match self {
            TableName::Log => Section::Log,
            TableName::Groups => Section::Groups,
            TableName::Cold => Section::Cold,
            TableName::Tombstones => Section::Tombstones,
            TableName::Data => Section::Data,
        }
    }
}

pub(super) fn run(command: &DebugCommand, output: Format) -> Result<(), Failure> {
    match command {
        DebugCommand::Store(command) => look(command, output),
        DebugCommand::Recover(command) => recover::run(command, output),
        DebugCommand::Isolate(arguments) => isolate::run(arguments, output),
    }
}

fn look(command: &StoreCommand, output: Format) -> Result<(), Failure> {
    match command {
        StoreCommand::Check(file) => check(&file.log.files(&file.path), output),
        StoreCommand::Stats(file) => {
            let found = open(&file.log.files(&file.path))?.stats().map_err(failure)?;
            output::print(&render_facts("StoreStats", &found, output));
            Ok(())
        }
        StoreCommand::Dump {
            file,
            table,
            group,
            limit,
            key_format,
        } => {
            let mut rows = Vec::new();
            let mut take = |cells: Cells| {
                rows.push(cells);
                match rows.len() <= *limit {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                }
            };
            let offline = open(&file.log.files(&file.path))?;
            offline
                .dump(table.section(), group.map(GroupId), &mut take)
                .map_err(failure)?;
            let is_cut = rows.len() > *limit;
            rows.truncate(*limit);
            let text = render_rows(&rows, *key_format, output);
            match (is_cut, text.strip_suffix('}')) {
                (true, Some(list)) if output == Format::Json => {
                    output::print(&format!("{list},\"cut\":true}}"))
                }
                _ => output::print(&text),
            }
            if is_cut && output != Format::Json {
                output::remark(&format!(
                    "only {limit} lines are shown: --limit N shows more of them"
                ));
            }
            Ok(())
        }
    }
}

/// What was found is printed even if something is wrong; the failure follows on stderr.
fn check(files: &Files, output: Format) -> Result<(), Failure> {
    let offline = open(files)?;
    let (found, problems) = offline.check().map_err(failure)?;
    output::print(&render_facts("StoreCheck", &found, output));
    if !problems.is_empty() {
        return Err(Failure::new(Code::Corruption, problems.join("; ")).hint(DAMAGED));
    }
    if !offline.was_closed() && output != Format::Json {
        output::remark(
            "these files were not closed: their node crashed, or they were copied while it ran. Such a copy lacks what the node \
             wrote since, and is no backup",
        );
    }
    Ok(())
}

const DAMAGED: &str = "start no node on these files. If its log lies elsewhere, name it with --log-dir; if they are a node's own \
                       and whole, move them away and let the cluster replace it";

fn open(files: &Files) -> Result<Offline, Failure> {
    if files.unconverted().is_none() && matches!(files.state.try_exists(), Ok(false)) {
        let message = format!("there is no state file {}", files.state.display());
        return Err(Failure::new(Code::NotFound, message).hint("name a node's data directory"));
    }
    Offline::open_files(files).map_err(failure)
}

/// Opens the `cluster.json` of a stopped node in order to change it.
fn open_cluster_file(data_dir: &Path, node: NodeId) -> Result<ClusterFile, Failure> {
    let notes = ClusterFile::open(data_dir, node)?;
    if !notes.belongs() {
        let message = format!(
            "there is no cluster.json in {}, or it is empty",
            data_dir.display()
        );
        return Err(Failure::new(Code::Corruption, message).hint("put a copy of it back"));
    }
    if notes.needed_level() > CURRENT_LEVEL {
        let message = "a newer version of flotilla ran here";
        return Err(Failure::new(Code::NewerFormat, message).hint("use that version"));
    }
    Ok(notes)
}

fn failure(error: OpenError) -> Failure {
    match &error {
        OpenError::Locked(path) => {
            let message = format!("a running node holds {}", path.display());
            Failure::new(Code::Conflict, message)
                .hint("stop the node first; while it runs, its scrubber checks the files")
        }
        OpenError::Corrupt(what) => Failure::new(Code::Corruption, what.clone()).hint(DAMAGED),
        OpenError::NewerFormat { .. } => Failure::new(Code::NewerFormat, error.to_string()),
        _ => Failure::new(Code::Failed, error.to_string()),
    }
}

fn render_facts(kind: &str, found: &Cells, format: Format) -> String {
    match format {
        Format::Json => json_list(kind, vec![json(found)]),
        Format::Table | Format::Wide => {
            let rows = found
                .iter()
                .map(|(name, cell)| vec![(*name).to_string(), text(cell, KeyFormat::Escaped)]);
            output::table(&[("WHAT", Align::Left), ("VALUE", Align::Right)], rows.collect())
        }
    }
}

fn render_rows(rows: &[Cells], keys: KeyFormat, format: Format) -> String {
    if format == Format::Json {
        return json_list("StoreDump", rows.iter().map(json).collect());
    }
    let Some(first) = rows.first() else {
        return "nothing is stored there".to_string();
    };
    let columns: Vec<Column> = first
        .iter()
        .map(|(name, cell)| (*name, alignment(cell)))
        .collect();
    let cells = |row: &Cells| row.iter().map(|(_, cell)| text(cell, keys)).collect();
    output::table(&columns, rows.iter().map(cells).collect())
}

fn alignment(cell: &Cell) -> Align {
    match cell {
        Cell::Number(_) => Align::Right,
        Cell::Text(_) | Cell::Bytes(_) => Align::Left,
    }
}

fn text(cell: &Cell, keys: KeyFormat) -> String {
    match cell {
        Cell::Number(number) => number.to_string(),
        Cell::Text(text) => text.clone(),
        Cell::Bytes(bytes) => keys.show(bytes),
    }
}

fn json(cells: &Cells) -> Value {
    let value = |cell: &Cell| match cell {
        Cell::Number(number) => Value::from(*number),
        Cell::Text(text) => Value::from(text.as_str()),
        Cell::Bytes(bytes) => json_bytes(bytes),
    };
    let fields = cells
        .iter()
        .map(|(name, cell)| ((*name).to_string(), value(cell)));
    Value::Object(fields.collect::<Map<String, Value>>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::golden;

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
    fn rows_look_like_this() {
        golden(
            "debug-dump.txt",
            &render_rows(&rows(), KeyFormat::Escaped, Format::Table),
        );
        golden(
            "debug-dump.json",
            &render_rows(&rows(), KeyFormat::Escaped, Format::Json),
        );
        assert_eq!(
            render_rows(&[], KeyFormat::Escaped, Format::Table),
            "nothing is stored there"
        );
    }

    #[test]
    fn facts_look_like_this() {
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
        let identity = store_redb::Identity {
            cluster: store_redb::ClusterId([1; 16]),
            node: NodeId(3),
        };
        let options = store_redb::Options::new(1).with_ring(1 << 20);
        let opened = store_redb::Store::open_files(&files, identity, options).expect("a new file");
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
