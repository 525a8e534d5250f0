//! `flotilla space`: shows the keys and bytes by database and by prefix, and the largest keys.

use super::connect::{ConnectArguments, with_client};
use super::inquire;
use super::layout::Part::{Each, Line, Stack, Table};
use super::layout::{Column, Layout, left, right};
use super::output::{Format, KeyFormat};
use clap::Args;
use flotilla_access::random_bytes;
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use flotilla_placement::words::counted;
use flotilla_server::admin::documents::{Document, Query};
use flotilla_server::admin::space::{PREFIXES_MAX, SpaceQuery};
use std::time::{Duration, Instant};

/// The pause between two queries for the nodes' results.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval at which a long measurement reports its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The number of prefixes in the table. The other formats list all that the nodes report.
const LISTED_PREFIXES: usize = 20;

const LAYOUT: Layout = &[Each("items", &[Line(SUMMARY)]), Each("items where keys", DETAILS)];
const SUMMARY: &str =
    "[{estimated?}about ]{keys:count key} with {bytes:size} in one replica, before compression";
const DETAILS: Layout = &[
    Line(""),
    Stack(&[("databases", DATABASES), ("tenantDatabases", DATABASES)]),
    Line(""),
    Line("{keysHidden?}prefixes and keys are shown only to a user who may read all keys"),
    Each(" where keysHidden=no", NAMES),
    Line("{estimated?}\nall figures except the sizes of keys are estimates, and larger keys may exist"),
];
const NAMES: Layout = &[
    Stack(&[("prefixes", PREFIXES), ("otherKeys where keys", PREFIXES)]),
    Line(""),
    Table("largestKeys", LARGEST),
];
const DATABASES: &[Column] = &shares("DATABASE");
const PREFIXES: &[Column] = &shares("PREFIX");
const LARGEST: &[Column] = &[
    right("SIZE", "{bytes:size}"),
    left("TYPE", "{type}"),
    right("ELEMENTS", "{elements}|-"),
    left("TENANT", "{tenant}").optional(),
    left("KEY", "{key}"),
];

const fn shares(name: &'static str) -> [Column; 5] {
    [
        right("SHARE", "{share:percent 1}"),
        right("SIZE", "{bytes:size}"),
        right("KEYS", "{keys}"),
        left("TENANT", "{tenant}").optional(),
        left(name, "{database}|{prefix}|(other keys)"),
    ]
}

#[derive(Debug, Args)]
pub(super) struct SpaceArguments {
    /// Measure only the keys with this prefix, and divide them at their next `:` or `/`.
    ///
    /// Write the prefix like `shop:`, or `\db3:` for database 3, or `\db7.0:` for database 0 of the tenant with the ID 7.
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
        .stored_arguments(arguments.prefix.as_slice())?
        .concat();
    if within.is_empty() && !prefix.is_empty() {
        let message = format!("cannot measure `{prefix}`: the keys of database 0 have no common prefix");
        return Err(Failure::new(Code::Usage, message).hint("omit --prefix, and read the row of database 0"));
    }
    let document = with_client(&arguments.connection, async |client| {
        measure(client, arguments, &within, format).await
    })?;
    match document.failure {
        Some(failure) if document.json["items"][0].is_null() => Err(failure),
        _ => inquire::print(document, LAYOUT, format),
    }
}

/// Waits until each node that responds has a result that it began after this call, and returns their sum.
async fn measure(
    client: &Client,
    arguments: &SpaceArguments,
    within: &[u8],
    format: Format,
) -> Result<Document, Failure> {
    let prefixes = if format == Format::Table {
        LISTED_PREFIXES
    } else {
        PREFIXES_MAX
    };
    let started = Instant::now();
    let mut reported = started;
    let id = Some(u64::from_le_bytes(random_bytes()));
    loop {
        let query = SpaceQuery {
            within: within.to_vec(),
            id,
            is_paced: false,
            // A node of 0.1.4 ignores the ID, and may measure a second time if a query is slow.
            max_age_ms: Some(started.elapsed().as_millis() as u64),
            is_exact: !arguments.quick,
            with_keys: true,
        };
        let document =
            inquire::fetch(client, &arguments.connection, &Query::Space { query, prefixes }).await?;
        let Some(measuring) = document.json["measuring"].as_u64() else {
            return Ok(document);
        };
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            let nodes = counted(measuring as usize, "node");
            let hint = (!arguments.quick).then_some(" (--quick estimates instead)");
            format.remark(&format!("still measuring on {nodes}{}", hint.unwrap_or_default()));
        }
        // pace: The nodes measure in the background, and only respond to queries.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::rendered;
    use flotilla_server::admin::documents::space::document;
    use flotilla_server::admin::space::{Size, Space};

    #[test]
    fn the_keys_without_a_listed_prefix_get_a_row_of_their_own() {
        let space = Space {
            is_estimate: true,
            measured_ranges: 1,
            databases: [(0.into(), Size { keys: 5, bytes: 4096 })].into(),
            prefixes: vec![(b"cart:".to_vec(), Size { keys: 3, bytes: 3072 })],
            ..Space::default()
        };
        let text = rendered(
            &document(&[(1, Ok(Some(space)))].into(), 20, None),
            LAYOUT,
            Format::Table,
            0,
        );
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
