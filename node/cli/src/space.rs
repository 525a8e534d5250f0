//! `flotilla space`: shows the keys and bytes by database and by prefix, and the largest keys.

use super::connect::{ConnectArguments, with_client};
use super::inquire;
use super::output::{self, Align, Format, KeyFormat, escape_direction_marks, json_list, table};
use clap::Args;
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use flotilla_placement::words::{counted, size};
use flotilla_server::admin::inquiry::Question;
use flotilla_server::admin::space::{LargeKey, Size, Space, SpaceQuery};
use std::time::{Duration, Instant};

/// The pause between two queries for the nodes' results.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time by which the delays of two queries may differ.
const AGE_MARGIN: Duration = Duration::from_millis(250);
/// The interval at which a long measurement reports its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The number of prefixes in the table. The other formats list all that the nodes report.
const LISTED_PREFIXES: usize = 20;

#[derive(Debug, Args)]
pub(super) struct SpaceArguments {
    /// Measure only the keys with this prefix, and divide them at their next `:` or `/`.
    ///
    /// Write the prefix like `shop:`, or `\db3:` for database 3.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Estimate the figures on a node that leads more than 512 MiB, instead of reading every key.
    ///
    /// This takes seconds however much data there is, but can miss large keys and small prefixes.
    #[arg(long)]
    quick: bool,
    /// The encoding of the prefix.
    #[arg(long, value_enum, default_value_t = KeyFormat::Auto)]
    key_format: KeyFormat,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn run(arguments: &SpaceArguments, format: Format) -> Result<(), Failure> {
    let prefix = arguments.prefix.as_deref().unwrap_or_default();
    let within = arguments
        .key_format
        .read_stored(prefix)
        .map_err(|why| Failure::new(Code::Usage, why))?;
    if within.is_empty() && !prefix.is_empty() {
        let message = format!("cannot measure `{prefix}`: the keys of database 0 have no common prefix");
        return Err(Failure::new(Code::Usage, message).hint("omit --prefix, and read the row of database 0"));
    }
    let query = SpaceQuery {
        within,
        max_age_ms: None,
        is_exact: !arguments.quick,
        with_keys: true,
    };
    let mut space = with_client(&arguments.connection, async |client| {
        measure(client, &query, format).await
    })?;
    if format == Format::Table {
        space.prefixes.truncate(LISTED_PREFIXES);
    }
    // A report of no range would claim that the cluster is empty.
    if space.measured_ranges > 0 {
        output::print(&render(&space, format));
    }
    if space.is_complete() {
        return Ok(());
    }
    let message = format!(
        "the figures are not reliable: the nodes measured {}, but the cluster has {}",
        counted(space.measured_ranges as usize, "range"),
        space.ranges
    );
    let hint = "try again; if that does not help, check with `flotilla status` that all ranges have a leader, and \
                that all nodes run this version";
    Err(Failure::new(Code::NotHealthy, message).hint(hint))
}

/// Waits until each node that responds has a result that it began after this call, and returns their sum.
async fn measure(client: &Client, query: &SpaceQuery, format: Format) -> Result<Space, Failure> {
    let started = Instant::now();
    let mut reported = started;
    // pace: A node compares ages when a query arrives. Without this margin, a slow query would make it measure again.
    tokio::time::sleep(AGE_MARGIN).await;
    loop {
        let recent = SpaceQuery {
            max_age_ms: Some(started.elapsed().as_millis() as u64),
            ..query.clone()
        };
        let told = inquire::through::<Option<Space>>(client, &Question::Space { query: recent }).await?;
        let measuring = told.values().flatten().filter(|space| space.is_none()).count();
        if measuring == 0 {
            return Ok(Space::sum(told.values().flatten().flatten()));
        }
        if reported.elapsed() >= PROGRESS_INTERVAL && format != Format::Json {
            reported = Instant::now();
            let hint = if query.is_exact {
                " (--quick estimates instead)"
            } else {
                ""
            };
            output::remark(&format!(
                "still measuring on {}{hint}",
                counted(measuring, "node")
            ));
        }
        // pace: The nodes measure in the background, and only respond to queries.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn render(space: &Space, format: Format) -> String {
    if format == Format::Json {
        return json_list("SpaceReport", vec![space.document()]);
    }
    let total = space.total();
    let summary = format!(
        "{}{} with {} in one replica, before compression",
        if space.is_estimate { "about " } else { "" },
        counted(total.keys as usize, "key"),
        size(total.bytes)
    );
    if total.keys == 0 {
        return summary;
    }
    let databases = space
        .databases
        .iter()
        .map(|(number, size)| (number.to_string(), *size));
    let mut parts = vec![summary, shares("DATABASE", databases, total)];
    if space.hides_keys {
        parts.push("prefixes and keys are shown only to a user who may read all keys".to_owned());
    } else {
        let named = |(prefix, size): &(Vec<u8>, Size)| (KeyFormat::Escaped.show_stored(prefix), *size);
        let unlisted = Some(space.unlisted()).filter(|size| size.keys > 0);
        let rest = unlisted.map(|size| ("(other keys)".to_owned(), size));
        parts.push(shares(
            "PREFIX",
            space.prefixes.iter().map(named).chain(rest),
            total,
        ));
        parts.push(largest(&space.largest));
    }
    if space.is_estimate {
        parts
            .push("all figures except the sizes of keys are estimates, and larger keys may exist".to_owned());
    }
    parts.join("\n\n")
}

/// Renders a table of named sizes, each with its share of the `total` bytes.
fn shares(name: &'static str, rows: impl Iterator<Item = (String, Size)>, total: Size) -> String {
    let columns = [
        ("SHARE", Align::Right),
        ("SIZE", Align::Right),
        ("KEYS", Align::Right),
        (name, Align::Left),
    ];
    let cells = |(name, part): (String, Size)| {
        let percent = 100.0 * part.bytes as f64 / total.bytes.max(1) as f64;
        vec![
            format!("{percent:.1}%"),
            size(part.bytes),
            part.keys.to_string(),
            name,
        ]
    };
    table(&columns, rows.map(cells).collect())
}

fn largest(keys: &[LargeKey]) -> String {
    let columns = [
        ("SIZE", Align::Right),
        ("TYPE", Align::Left),
        ("ELEMENTS", Align::Right),
        ("KEY", Align::Left),
    ];
    let cells = |key: &LargeKey| {
        vec![
            size(key.bytes),
            key.kind.clone(),
            key.elements.map_or("-".to_owned(), |count| count.to_string()),
            escape_direction_marks(&key.key),
        ]
    };
    table(&columns, keys.iter().map(cells).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_without_a_listed_prefix_get_a_row_of_their_own() {
        let space = Space {
            is_estimate: true,
            databases: [(0, Size { keys: 5, bytes: 4096 })].into(),
            prefixes: vec![(b"cart:".to_vec(), Size { keys: 3, bytes: 3072 })],
            ..Space::default()
        };
        let text = render(&space, Format::Table);
        let has_row = |start: &str, end: &str| {
            let mut lines = text.lines().map(str::trim);
            lines.any(|line| line.starts_with(start) && line.ends_with(end))
        };
        assert!(text.starts_with("about 5 keys with 4"), "{text}");
        assert!(text.ends_with("larger keys may exist"), "{text}");
        assert!(
            has_row("75.0%", "cart:") && has_row("25.0%", "(other keys)"),
            "{text}"
        );
    }
}
