//! `flotilla kv`: reads and writes keys with `get`, `put`, `del`, `scan`, `cas` and `txn`, and follows
//! their changes with `watch`.

mod collections;
mod txn;
mod watch;

use super::connect::{ConnectArguments, failure, with_client};
use super::inquire;
use super::layout::Part::{Line, Table};
use super::layout::{Column, Layout, Style, left};
use super::output::{self, Format, KeyFormat, json_bytes};
use bytes::Bytes;
use clap::{Args, Subcommand};
use collections::{ListedPage, Omitted};
use flotilla_client::internal::protocol::spans::prefix_end;
use flotilla_client::{Client, Condition, Error, Found, Swapped};
use flotilla_config::exit::{Code, Failure};
use flotilla_placement::words::counted;
use flotilla_server::admin::documents::Document;
use serde_json::{Value, json};
use std::io::{IsTerminal, Read, stdin};

#[derive(Debug, Subcommand)]
pub(super) enum KvCommand {
    /// Print the value of a key.
    ///
    /// Exits with code 3 if the key does not exist. If the key holds a hash or another collection, the command
    /// fails, and names the type and the Redis command that reads it.
    Get {
        /// The key to read.
        key: String,
        /// Print the exact bytes of the value, even to a terminal.
        ///
        /// This is the default for files and pipes, unless you ask for JSON or hex.
        #[arg(long)]
        raw: bool,
        #[command(flatten)]
        shared: Shared,
    },
    /// Set the value of a key.
    Put {
        /// The key to write.
        key: String,
        /// The new value, or `-` to read it from standard input.
        value: String,
        #[command(flatten)]
        shared: Shared,
    },
    /// Delete keys.
    ///
    /// The keys are deleted one at a time, not atomically. Use `kv txn` to delete several keys atomically.
    Del {
        /// The keys to delete.
        #[arg(required = true)]
        keys: Vec<String>,
        #[command(flatten)]
        shared: Shared,
    },
    /// List keys and their values in key order.
    ///
    /// If --limit cuts the list short, the command reports the next key. Hashes and other collections are listed
    /// only with --keys-only. Without it, the command counts them on standard error, and names the first ones.
    Scan(ScanArguments),
    /// Write or delete a key only if a condition holds (compare-and-swap).
    ///
    /// Exits with code 4 if the condition does not hold.
    Cas(CasArguments),
    /// Check, read and write any keys in one transaction.
    ///
    /// The writes are applied only if all conditions hold. The conditions and reads see the keys as they were
    /// before the writes. Exits with code 4 if a condition does not hold, and still prints the reads.
    ///
    /// Example: `flotilla kv txn if-value alice 100 get bob put alice 70 incr bob 30`
    Txn {
        /// The steps, or `-` to read them as JSON from standard input.
        ///
        /// The conditions are `if-value KEY VALUE`, `if-version KEY N`, `if-present KEY` and `if-absent KEY`.
        /// A read is `get KEY`. The writes come last, and are `put KEY VALUE`, `put-ttl KEY VALUE DURATION`,
        /// `del KEY` and `incr KEY N`.
        ///
        /// The JSON is a list with one list of the same words for each step, such as
        /// `[["if-absent","a"],["incr","b",1]]`. A key or value may also be `{"utf8":TEXT}` or `{"hex":DIGITS}`.
        /// --key-format does not apply to JSON.
        #[arg(required = true, value_name = "STEP", allow_negative_numbers = true)]
        steps: Vec<String>,
        #[command(flatten)]
        shared: Shared,
    },
    /// Print the changes of the keys with a prefix as they happen.
    ///
    /// A feed must cover the prefix (see `flotilla feed add`). Every change is printed once, and the changes of
    /// each key are printed in order. The command keeps retrying while the cluster is unavailable.
    ///
    /// Each line has the type (`put`, `update`, `delete`, `expire`, `exists`, `collection` or `listed`), the key
    /// and the value, separated by tabs. With `-o json`, each line is one JSON object. After --limit or Ctrl-C,
    /// the command prints its cursor on standard error, unless it has a cursor file.
    Watch(watch::WatchArguments),
}

/// The flags shared by all `kv` commands.
#[derive(Debug, Args)]
pub(super) struct Shared {
    /// The number of the database, as Redis clients choose it with SELECT.
    #[arg(long = "database", default_value_t = 0, value_name = "N")]
    db: u16,
    /// The encoding of keys and values in arguments and tables.
    #[arg(long, value_enum, default_value_t = KeyFormat::Auto)]
    key_format: KeyFormat,
    #[command(flatten)]
    connection: ConnectArguments,
}

#[derive(Debug, Args)]
pub(super) struct ScanArguments {
    /// Start at this key, inclusive [default: the first there is].
    start: Option<String>,
    /// Stop before this key [default: to the end].
    end: Option<String>,
    /// List only the keys that start with this prefix.
    #[arg(long, conflicts_with_all = ["start", "end"])]
    prefix: Option<String>,
    /// List at most N keys.
    #[arg(long, default_value_t = 1000, value_name = "N")]
    limit: usize,
    /// List all keys, without a limit. Fails if a key holds a collection, unless the values are omitted.
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    /// Omit the values.
    #[arg(long)]
    keys_only: bool,
    #[command(flatten)]
    shared: Shared,
}

#[derive(Debug, Args)]
pub(super) struct CasArguments {
    /// The key to write or delete.
    key: String,
    /// The new value, or `-` to read it from standard input.
    #[arg(required_unless_present = "delete", conflicts_with = "delete")]
    value: Option<String>,
    /// Delete the key instead of writing it.
    #[arg(long)]
    delete: bool,
    #[command(flatten)]
    expected: CasCondition,
    #[command(flatten)]
    shared: Shared,
}

/// The condition of `kv cas`.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(super) struct CasCondition {
    /// Require that the key does not exist.
    #[arg(long)]
    absent: bool,
    /// Require that the key exists.
    #[arg(long)]
    present: bool,
    /// Require that the key has this version, as shown by `kv get -o json`.
    #[arg(long = "version-is", value_name = "N")]
    version: Option<u64>,
    /// Require that the key has this value.
    #[arg(long = "value-is", value_name = "VALUE")]
    value_is: Option<String>,
}

pub(super) fn run(command: &KvCommand, output: Format) -> Result<(), Failure> {
    match command {
        KvCommand::Get { key, raw, shared } => get(&shared.key(key)?, *raw, shared, output),
        KvCommand::Put { key, value, shared } => {
            put(&shared.key(key)?, &shared.value(value)?, shared, output)
        }
        KvCommand::Del { keys, shared } => del(keys, shared, output),
        KvCommand::Scan(arguments) => list_keys(arguments, output),
        KvCommand::Cas(arguments) => cas(arguments, output),
        KvCommand::Txn { steps, shared } => transact(steps, shared, output),
        KvCommand::Watch(arguments) => watch::run(arguments, output),
    }
}

impl Shared {
    /// Connects to the cluster, runs `command` with a client for the chosen database, and returns its result.
    fn with_client<T>(&self, command: impl AsyncFnOnce(Client) -> Result<T, Failure>) -> Result<T, Failure> {
        with_client(&self.connection, async |client| {
            command(client.with_database(self.db)).await
        })
    }

    fn key(&self, text: &str) -> Result<Vec<u8>, Failure> {
        self.key_format.key_argument(text)
    }

    fn value(&self, text: &str) -> Result<Vec<u8>, Failure> {
        if text != "-" {
            return self.key_format.argument(text);
        }
        read_stdin(stdin())
    }
}

/// Returns all bytes of `input`, which reads standard input.
fn read_stdin(mut input: impl Read) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let read = input.read_to_end(&mut bytes);
    read.map_err(|error| Failure::new(Code::Failed, format!("stdin: {error}")))?;
    Ok(bytes)
}

impl ScanArguments {
    fn bounds(&self) -> Result<Bounds, Failure> {
        let shared = &self.shared;
        if let Some(prefix) = &self.prefix {
            let prefix = shared.key(prefix)?;
            let end = prefix_end(&prefix);
            return Ok((prefix, end));
        }
        let start = self.start.as_ref().map(|key| shared.key(key)).transpose()?;
        let end = self.end.as_ref().map(|key| shared.key(key)).transpose()?;
        Ok((start.unwrap_or_default(), end))
    }
}

fn get(key: &[u8], raw: bool, shared: &Shared, output: Format) -> Result<(), Failure> {
    let found = shared.with_client(async |client| match client.get(key).await {
        Err(Error::WrongType(_)) => {
            let kind = collections::type_of(&client, key).await;
            Err(collections::unreadable(kind.as_deref(), key, shared.db))
        }
        result => result.map_err(failure),
    })?;
    let Some(found) = found else {
        let mut failure = Failure::new(
            Code::NotFound,
            format!("no such key: {}", shared.key_format.show(key)),
        );
        if shared.key_format == KeyFormat::Auto && key.contains(&b'\\') {
            failure = failure.hint("if another command has printed this key, add --key-format escaped");
        }
        return Err(failure);
    };
    match output {
        _ if raw => output::write(&found.value),
        Format::Json => output::print(&render_found(key, &found)),
        // Encode the value for a terminal, because arbitrary bytes could contain control sequences. Files and
        // pipes get the raw bytes unless hex was requested.
        _ if std::io::stdout().is_terminal() || shared.key_format == KeyFormat::Hex => {
            output::print(&shared.key_format.show(&found.value))
        }
        _ => output::write(&found.value),
    }
    Ok(())
}

fn render_found(key: &[u8], found: &Found) -> String {
    let item = json!({ "key": json_bytes(key), "value": json_bytes(&found.value), "version": found.version });
    Format::Json.render("KeyValueList", [item], &[])
}

fn put(key: &[u8], value: &[u8], shared: &Shared, output: Format) -> Result<(), Failure> {
    shared.with_client(async |client| client.put(key, value).await.map_err(failure))?;
    let item = json!({ "key": json_bytes(key), "written": true });
    output.print("ChangeList", item, &[Line("written")]);
    Ok(())
}

fn del(texts: &[String], shared: &Shared, output: Format) -> Result<(), Failure> {
    let keys = texts.iter().map(|text| shared.key(text));
    let keys = keys.collect::<Result<Vec<_>, _>>()?;
    let deleted = shared.with_client(async |client| {
        let mut deleted = Vec::new();
        for key in &keys {
            let failed = |error| after_some(failure(error), deleted.len(), keys.len());
            let existed = client.delete(key).await.map_err(failed)?;
            deleted.push((key.clone(), existed));
        }
        Ok(deleted)
    })?;
    output::print(&render_deleted(&deleted, output));
    Ok(())
}

/// Replaces the hint of `failure` with the progress of `kv del`, if `done` of the `keys` were already
/// deleted.
fn after_some(failure: Failure, done: usize, keys: usize) -> Failure {
    if done == 0 {
        return failure;
    }
    failure.hint(format!(
        "deleted the first {done} of {keys} keys; it is safe to repeat the command"
    ))
}

/// Renders whether each key was deleted, or in a table only how many were.
fn render_deleted(changes: &[(Vec<u8>, bool)], output: Format) -> String {
    let item = |(key, existed): &(Vec<u8>, bool)| json!({ "key": json_bytes(key), "deleted": existed });
    let count = changes.iter().filter(|(_, existed)| *existed).count();
    let document = Document::new("ChangeList", changes.iter().map(item)).with(json!({ "deleted": count }));
    Style::from(output).render(&document.json, &[Line("deleted {deleted} of {items:count}")])
}

/// The first key of a scan, and the key before which it ends.
type Bounds = (Vec<u8>, Option<Vec<u8>>);

type Row = (Bytes, Option<Bytes>);

fn list_keys(what: &ScanArguments, output: Format) -> Result<(), Failure> {
    let shared = &what.shared;
    let bounds = what.bounds()?;
    let mut list = List::new(!what.keys_only, shared.key_format, output);
    let scanned = shared.with_client(async |client| {
        scan(&client, what, &bounds, |rows| {
            output::write(list.page(rows).as_bytes())
        })
        .await
    });
    output::write(list.flush().as_bytes());
    let (next, omitted) = scanned?;
    match omitted.failure(shared.key_format) {
        // Fail before the end of a JSON document, so that a program does not take it for complete.
        Some(failure) if what.all => return Err(failure),
        lack => {
            output::write(list.end(next.as_deref()).as_bytes());
            if let Some(lack) = lack {
                output::remark(&format!("warning: {lack}"));
            }
        }
    }
    if let Some(next) = next {
        let mut shown = shared.key_format.show(&next);
        if shared.key_format == KeyFormat::Auto && shown.as_bytes() != next {
            shown += " with --key-format escaped";
        }
        let listed = counted(what.limit, "key");
        output.remark(&format!(
            "listed only {listed}; the next key is {shown}. Use --all to list all keys, or raise --limit"
        ));
    }
    Ok(())
}

/// Scans the keys and passes each page to `take`. Returns the first key that the limit excluded, if there is
/// one, and the collections that were omitted.
async fn scan(
    client: &Client,
    what: &ScanArguments,
    (start, end): &Bounds,
    mut take: impl FnMut(&[Row]),
) -> Result<(Option<Bytes>, Omitted), Failure> {
    const PAGE: usize = 1000;
    let mut left = if what.all { usize::MAX } else { what.limit };
    let mut next = Some(Bytes::copy_from_slice(start));
    let mut omitted = Omitted::default();
    while let Some(from) = next.take()
        && output::ended().is_none()
    {
        // Request one extra row to find out whether the limit excludes any keys.
        let limit = left.saturating_add(1).min(PAGE) as u32;
        let page = client
            .scan_counted(&from, end.as_deref(), limit, !what.keys_only)
            .await;
        let (page, collections) = page.map_err(failure)?;
        let rows = &page.rows[..left.min(page.rows.len())];
        take(rows);
        let cut = page.rows.get(rows.len()).map(|(key, _)| key);
        let listed = ListedPage {
            page: &page,
            start: &from,
            end: cut.or(page.next.as_ref()).map(|key| &key[..]).or(end.as_deref()),
            is_cut: cut.is_some(),
            collections: collections as usize,
        };
        omitted.add(client, &listed).await;
        if let Some(cut) = cut {
            return Ok((Some(cut.clone()), omitted));
        }
        left -= rows.len();
        next = page.next;
    }
    Ok((None, omitted))
}

/// The number of rows at which a part of the list is printed. A scan with the default limit has one part.
const TABLE_ROWS: usize = 1000;
/// The size of the keys and values, in bytes, at which a part of the list is printed.
const TABLE_BYTES: usize = 16 << 20;

const KEYS: Column = left("KEY", "{key:data}");
const WITH_VALUES: Layout = &[Table("", &[KEYS, left("VALUE", "{value:data}")])];
const KEYS_ONLY: Layout = &[Table("", &[KEYS])];

/// A renderer for the output of a scan. It works in parts because a cluster's keys may not fit in memory.
struct List {
    layout: Layout,
    style: Style,
    /// The rows that are not printed yet, or `None` before the first page. A page ends with its range and is often
    /// empty, so the columns are aligned over several pages.
    pending: Option<Vec<Row>>,
    /// Whether the header of the table or the start of the JSON document has been printed.
    has_begun: bool,
}

impl List {
    fn new(values: bool, key_format: KeyFormat, output: Format) -> List {
        List {
            layout: if values { WITH_VALUES } else { KEYS_ONLY },
            style: output.with_keys(key_format),
            pending: None,
            has_begun: false,
        }
    }

    /// Adds a page, and returns the text that can be printed now.
    fn page(&mut self, rows: &[Row]) -> String {
        let pending = self.pending.get_or_insert_default();
        pending.extend_from_slice(rows);
        let size = |(key, value): &Row| key.len() + value.as_ref().map_or(0, Bytes::len);
        if pending.len() >= TABLE_ROWS || pending.iter().map(size).sum::<usize>() >= TABLE_BYTES {
            self.flush()
        } else {
            String::new()
        }
    }

    /// Returns the rows that are not printed yet.
    fn flush(&mut self) -> String {
        let Some(rows) = self
            .pending
            .take()
            .filter(|rows| !(rows.is_empty() && self.has_begun))
        else {
            return String::new();
        };
        let text = self
            .style
            .render(&rows.iter().map(row_json).collect(), self.layout);
        let had_begun = std::mem::replace(&mut self.has_begun, true);
        // A part of the JSON is a list without its brackets, and a later part of the table has no header.
        match (self.style.format, had_begun) {
            (Format::Json, false) => format!(r#"{{"apiVersion":"v1","items":[{}"#, &text[1..text.len() - 1]),
            (Format::Json, true) => format!(",{}", &text[1..text.len() - 1]),
            (_, false) => text + "\n",
            (_, true) => text.split_once('\n').unwrap_or_default().1.to_owned() + "\n",
        }
    }

    /// Returns the text that follows the last page, which closes the document if the output is JSON.
    fn end(&self, next: Option<&[u8]>) -> String {
        let next = next.map(|key| format!(r#","next":{}"#, json_bytes(key)));
        match self.style.format {
            Format::Json => format!("],\"kind\":\"KeyValueList\"{}}}\n", next.unwrap_or_default()),
            Format::Table | Format::Wide => String::new(),
        }
    }
}

fn row_json((key, value): &Row) -> Value {
    match value {
        Some(value) => json!({ "key": json_bytes(key), "value": json_bytes(value) }),
        None => json!({ "key": json_bytes(key) }),
    }
}

fn cas(arguments: &CasArguments, output: Format) -> Result<(), Failure> {
    let CasArguments { expected, shared, .. } = arguments;
    let key = &shared.key(&arguments.key)?;
    let value = arguments.value.as_ref().map(|value| shared.value(value));
    let value = value.transpose()?;
    let value_is = expected
        .value_is
        .as_ref()
        .map(|value| shared.key_format.argument(value));
    let value_is = value_is.transpose()?;
    let condition = match (expected.version, &value_is) {
        (Some(version), _) => Condition::Version(version),
        (None, Some(value)) => Condition::Value(value),
        (None, None) if expected.absent => Condition::Absent,
        (None, None) => Condition::Present,
    };
    let swap = async |client: Client| {
        client
            .cas(key, condition, value.as_deref())
            .await
            .map_err(failure)
    };
    match shared.with_client(swap)? {
        Swapped::Yes(version) => output::print(&render_swapped(key, version, output)),
        Swapped::No(found) => return Err(mismatch(found)),
    }
    Ok(())
}

fn render_swapped(key: &[u8], version: u64, output: Format) -> String {
    let item = json!({ "key": json_bytes(key), "written": true, "version": version });
    output.render("ChangeList", [item], &[Line("written, version {version}")])
}

fn mismatch(found: Option<u64>) -> Failure {
    let message = match found {
        Some(version) => format!("the key is not as expected: it has version {version}"),
        None => "the key is not as expected: it does not exist".to_string(),
    };
    Failure::new(Code::Conflict, message).hint("nothing was changed; read the key again before you retry")
}

fn transact(words: &[String], shared: &Shared, output: Format) -> Result<(), Failure> {
    let plan = match words {
        [only] if only == "-" => txn::Plan::from_json(&read_stdin(flotilla_files::text::decode(stdin()))?)?,
        _ => txn::Plan::from_words(words, shared.key_format)?,
    };
    let outcome =
        shared.with_client(async |client| client.transact(&plan.transaction).await.map_err(failure))?;
    let failure = outcome
        .failed
        .map(|failed| plan.conflict(failed.index, failed.version, shared.key_format));
    let document = plan.document(&outcome).failing(failure);
    inquire::print(document, txn::LAYOUT, output.with_keys(shared.key_format))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::golden;

    fn listed(pages: &[&[Row]], mut list: List, next: Option<&[u8]>) -> String {
        let pages: String = pages.iter().map(|rows| list.page(rows)).collect();
        (pages + &list.flush() + &list.end(next)).trim_end().to_owned()
    }

    #[test]
    fn pages_are_one_list() {
        let row = |key: &'static str| (Bytes::from(key), Some(Bytes::from("v")));
        let pages: [&[Row]; 4] = [&[], &[row("a")], &[], &[row("b"), row("c")]];
        let list = |output| List::new(true, KeyFormat::Escaped, output);
        let text = listed(&pages, list(Format::Json), Some(b"d"));
        let whole = listed(&[&pages.concat()], list(Format::Json), Some(b"d"));
        assert_eq!(text, whole);
        let found: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(
            (found["items"].as_array().map(Vec::len), &found["next"]["utf8"]),
            (Some(3), &Value::from("d"))
        );
        let text = listed(&pages, list(Format::Table), None);
        assert_eq!(text, "KEY  VALUE\na    v\nb    v\nc    v");
    }

    #[test]
    fn the_header_is_aligned_with_the_rows_of_later_pages() {
        let row = |key: &'static str| (Bytes::from(key), Some(Bytes::from("v")));
        let list = || List::new(true, KeyFormat::Escaped, Format::Table);
        let text = listed(&[&[], &[row("a")], &[row("user:1000")]], list(), None);
        assert_eq!(text, "KEY        VALUE\na          v\nuser:1000  v");
        assert_eq!(listed(&[&[]], list(), None), "KEY  VALUE");
    }

    #[test]
    fn a_long_table_is_printed_in_parts_with_one_header() {
        let rows = vec![(Bytes::from("key"), None); TABLE_ROWS];
        let mut list = List::new(false, KeyFormat::Escaped, Format::Table);
        assert_eq!(list.page(&rows), format!("KEY\n{}", "key\n".repeat(TABLE_ROWS)));
        assert_eq!(list.page(&rows[..1]), "");
        assert_eq!(list.flush(), "key\n");
    }

    #[test]
    fn output_matches_the_golden_file() {
        let rows: Vec<Row> = vec![
            (Bytes::from("a"), Some(Bytes::from("1"))),
            (Bytes::from(&b"longer\x00"[..]), Some(Bytes::from("two\nlines"))),
        ];
        let keys: Vec<Row> = vec![(Bytes::from(&b"\xff"[..]), None)];
        let found = Found {
            value: Bytes::from("v"),
            version: 7,
        };
        let changes = [(b"a".to_vec(), true), (b"b".to_vec(), false)];
        let mut texts = vec![render_found(b"k", &found)];
        for output in [Format::Table, Format::Json] {
            texts.push(listed(
                &[&rows],
                List::new(true, KeyFormat::Escaped, output),
                None,
            ));
            texts.push(listed(&[&keys], List::new(false, KeyFormat::Hex, output), None));
            texts.push(render_deleted(&changes, output));
            texts.push(render_swapped(b"k", 8, output));
        }
        golden("kv.txt", &texts.join("\n\n"));
    }

    #[test]
    fn a_prefix_ends_before_the_next_one() {
        assert_eq!(prefix_end(b"ab"), Some(b"ac".to_vec()));
        assert_eq!(prefix_end(b"a\xff\xff"), Some(b"b".to_vec()));
        assert_eq!(prefix_end(b"\xff"), None);
        assert_eq!(prefix_end(b""), None);
    }

    #[test]
    fn a_mismatch_is_a_conflict() {
        assert_eq!(mismatch(Some(3)).code, Code::Conflict);
        assert_eq!(
            mismatch(None).message,
            "the key is not as expected: it does not exist"
        );
    }
}
