//! `flotilla feed`: adds, lists and removes the feeds whose changes `flotilla kv watch` reads.

use super::connect::{ConnectArguments, failure, with_client};
use super::inquire;
use super::layout::Part::{Line, Table};
use super::layout::{Column, left, right};
use super::output::{Format, KeyFormat, json_bytes};
use clap::{Args, Subcommand};
use flotilla_client::internal::protocol::spans::SpanRefusal;
use flotilla_client::{FeedError, FeedOptions, FeedStatus, SpanError};
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::values;
use flotilla_server::admin::documents::Document;
use serde_json::{Value, json};
use std::time::Duration;

/// The maximum length of a feed's name, in bytes.
pub(super) const NAME_BYTES_MAX: usize = 256;

const COLUMNS: &[Column] = &[
    left("NAME", "{name}"),
    right("DATABASE", "{database}|all"),
    left("PREFIX", "{prefix.utf8=?}''|{prefix:data}"),
    right("KEEP", "{keepMs:interval}"),
    right("LIMIT", "{maxBytes:size}"),
    right("RANGES", "{ranges}"),
    right("KEPT", "{keptBytes:size}"),
    left("STATE", "{complete?}complete|incomplete"),
];

#[derive(Debug, Subcommand)]
pub(super) enum FeedCommand {
    /// Start to keep the changes of the keys with a prefix.
    ///
    /// Repeat the command to change the limits of a feed, or to complete a feed that is incomplete. The feed
    /// keeps its changes then.
    Add(AddArguments),
    /// List the feeds, with the size of the changes that their ranges keep.
    Ls {
        /// The encoding of prefixes in the table.
        #[arg(long, value_enum, default_value_t)]
        key_format: KeyFormat,
        #[command(flatten)]
        connection: ConnectArguments,
    },
    /// Remove a feed. Its readers fail, unless another feed covers their keys.
    ///
    /// Exits with code 3 if the feed does not exist.
    Rm {
        /// The name of the feed, as shown by `flotilla feed ls`.
        name: String,
        #[command(flatten)]
        connection: ConnectArguments,
    },
}

#[derive(Debug, Args)]
pub(super) struct AddArguments {
    /// The prefix of the keys, or '' for all keys of the database.
    prefix: String,
    /// The number of the database, as Redis clients choose it with SELECT.
    #[arg(long, default_value_t = 0, value_name = "N")]
    database: u16,
    /// The name of the feed [default: the prefix, after `dbN:` unless the database is 0].
    #[arg(long)]
    name: Option<String>,
    /// Keep each change for this long.
    #[arg(long = "keep-changes", default_value = "1h", value_name = "DURATION", value_parser = keep)]
    keep: Duration,
    /// Delete the oldest changes of a range early if it keeps more than this.
    #[arg(long, default_value = "256MiB", value_name = "SIZE", value_parser = max_bytes)]
    max_bytes: u64,
    /// The encoding of the prefix.
    #[arg(long, value_enum, default_value_t = KeyFormat::Auto)]
    key_format: KeyFormat,
    #[command(flatten)]
    connection: ConnectArguments,
}

fn keep(text: &str) -> Result<Duration, String> {
    let keep = Some(values::duration(text)?).filter(|keep| *keep >= Duration::from_secs(1));
    keep.ok_or_else(|| "changes must be kept for at least 1s".to_owned())
}

fn max_bytes(text: &str) -> Result<u64, String> {
    let bytes = Some(values::size(text)?).filter(|bytes| *bytes >= 1 << 10);
    bytes.ok_or_else(|| "the limit must be at least 1KiB; a number without a unit means bytes".to_owned())
}

pub(super) fn run(command: &FeedCommand, output: Format) -> Result<(), Failure> {
    match command {
        FeedCommand::Add(arguments) => add(arguments, output),
        FeedCommand::Ls {
            key_format,
            connection,
        } => list(*key_format, connection, output),
        FeedCommand::Rm { name, connection } => remove(name, connection, output),
    }
}

fn add(arguments: &AddArguments, output: Format) -> Result<(), Failure> {
    let prefix = arguments.key_format.key_argument(&arguments.prefix)?;
    let name = (arguments.name.clone()).unwrap_or_else(|| default_name(arguments.database, &prefix));
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        let message =
            format!("the name of a feed must have 1 to {NAME_BYTES_MAX} bytes and no control characters");
        return Err(Failure::new(Code::Usage, message).hint("choose another name with --name"));
    }
    let mut options = FeedOptions::default();
    options.keep = arguments.keep;
    options.bytes_max = arguments.max_bytes;
    let is_new = with_client(&arguments.connection, async |client| {
        let client = client.with_database(arguments.database);
        let added = client.add_feed(&name, &prefix, &options).await;
        added.map_err(|error| not_added(error, arguments.key_format))
    })?;
    print_change(&name, if is_new { "added" } else { "updated" }, output);
    Ok(())
}

fn default_name(database: u16, prefix: &[u8]) -> String {
    match KeyFormat::Escaped.show(prefix) {
        shown if database == 0 && !shown.is_empty() => shown,
        shown => format!("db{database}:{shown}"),
    }
}

fn not_added(error: FeedError, key_format: KeyFormat) -> Failure {
    match error {
        FeedError::NameTaken(other) => {
            let database = other
                .database
                .map_or("all".to_owned(), |number| number.to_string());
            let prefix = Some(key_format.show(&other.prefix)).filter(|prefix| !prefix.is_empty());
            let prefix = prefix.as_deref().unwrap_or("''");
            let message = format!(
                "feed {} already exists, for prefix {prefix} in database {database}",
                other.name
            );
            Failure::new(Code::Conflict, message).hint("nothing was changed; choose another name with --name")
        }
        FeedError::Request(error) => not_completed(error),
        other => Failure::new(Code::Failed, other.to_string()),
    }
}

/// Converts the error of a command that changes a feed one range at a time.
fn not_completed(error: SpanError) -> Failure {
    if error.is_transient() {
        span_failure(error).hint(
            "the change may have reached only some ranges; repeat the command when `flotilla status` shows a \
             healthy cluster",
        )
    } else {
        span_failure(error)
    }
}

fn span_failure(error: SpanError) -> Failure {
    match error {
        SpanError::Request(error) => failure(error),
        SpanError::Refused(SpanRefusal::TooMany) => Failure::new(Code::Conflict, error.to_string()).hint(
            "the feed may now be incomplete; remove feeds with `flotilla feed rm`, and let one feed cover several \
             prefixes",
        ),
        other => Failure::new(Code::Failed, other.to_string()),
    }
}

fn list(key_format: KeyFormat, connection: &ConnectArguments, output: Format) -> Result<(), Failure> {
    let feeds = with_client(connection, async |client| {
        client.feeds().await.map_err(span_failure)
    })?;
    let mut document = Document::new("FeedList", feeds.iter().map(feed_json));
    if feeds.iter().any(|status| !status.is_complete()) {
        let remark = "an incomplete feed covers only a part of its prefix; repeat `flotilla feed add`, or remove it with \
                      `flotilla feed rm`";
        document.remarks.push(remark.to_owned());
    }
    inquire::print(document, &[Table("items", COLUMNS)], output.with_keys(key_format))
}

fn remove(name: &str, connection: &ConnectArguments, output: Format) -> Result<(), Failure> {
    if !with_client(connection, async |client| {
        client.remove_feed(name).await.map_err(not_completed)
    })? {
        let failure = Failure::new(Code::NotFound, format!("no such feed: {name}"));
        return Err(failure.hint("`flotilla feed ls` lists the feeds"));
    }
    print_change(name, "removed", output);
    Ok(())
}

fn print_change(name: &str, change: &str, output: Format) {
    let item = json!({ "name": name, "change": change });
    output.print("FeedChangeList", item, &[Line("{change} feed {name}")]);
}

fn feed_json(status: &FeedStatus) -> Value {
    json!({
        "name": status.feed.name,
        "database": status.feed.database,
        "prefix": json_bytes(&status.feed.prefix),
        "keepMs": status.feed.keep_ms,
        "maxBytes": status.feed.bytes_max,
        "ranges": status.ranges,
        "keptBytes": status.history_bytes,
        "complete": status.is_complete(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_names_differ_between_databases_and_are_never_empty() {
        let names = [(0, &b"cart:"[..]), (2, b"cart:"), (0, b""), (0, b"\n")];
        let names = names.map(|(database, prefix)| default_name(database, prefix));
        assert_eq!(names, ["cart:", "db2:cart:", "db0:", "\\n"]);
    }

    #[test]
    fn limits_that_would_keep_nothing_are_rejected() {
        assert!(keep("1s").is_ok() && keep("999ms").is_err() && keep("60").is_err());
        assert!(max_bytes("1KiB").is_ok() && max_bytes("64").is_err());
    }
}
