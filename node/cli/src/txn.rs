//! `flotilla txn`: lists the transactions across ranges that have not finished.

use super::layout::Part::{Line, TableOr};
use super::layout::{Column, Layout, left, right};
use super::output::Format;
use super::watch::ListArguments;
use clap::Subcommand;
use flotilla_config::exit::Failure;
use flotilla_server::admin::documents::Query;

const LAYOUT: Layout = &[TableOr(
    "items",
    COLUMNS,
    &[Line("no open transactions were reported")],
)];

const COLUMNS: &[Column] = &[
    right("AGE", "{ageMs:milliseconds}"),
    left("TRANSACTION", "{id}"),
    left("STATE", "{state}"),
    right("RANGE", "{range}"),
    right("LEADER", "{leader}"),
    right("HOME", "{home}"),
    right("COORDINATOR", "{coordinator}"),
    right("KEYS", "{keys}"),
    right("WAITERS", "{waiters}"),
    left("FIRST KEY", "{firstKey:key}"),
];

#[derive(Debug, Subcommand)]
pub(super) enum TxnCommand {
    /// List the unfinished transactions across ranges, the oldest first.
    ///
    /// A transaction has a row for each range in which it locks keys or keeps its commit record. Each range is
    /// reported by its leader. Nodes that do not respond are named, and do not make the command fail.
    Ls {
        /// Show at most this many rows.
        #[arg(long, default_value_t = 50, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
        limit: u32,
        #[command(flatten)]
        list: ListArguments,
    },
}

pub(super) fn run(TxnCommand::Ls { limit, list }: &TxnCommand, output: Format) -> Result<(), Failure> {
    list.show(&Query::Transactions { limit: *limit }, LAYOUT, output)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{golden, rendered};
    use flotilla_server::admin::documents::requests::oldest_transactions;
    use flotilla_server::admin::inquiry::{Responses, Silence};
    use flotilla_server::admin::transactions::{TransactionList, TransactionRow};

    #[test]
    fn the_oldest_rows_come_first_and_silent_nodes_are_named() {
        let row = |range, age_ms, is_committed| TransactionRow {
            id: format!("3.1.{age_ms}"),
            coordinator: 3,
            range,
            home: 2,
            is_committed,
            age_ms,
            keys: 2,
            first_key: b"account:\xff".to_vec(),
            waiters: 1,
        };
        let list = |oldest, total| Ok(TransactionList { oldest, total });
        let responses = Responses::from([
            (1, list(vec![row(2, 12, true), row(2, 3, false)], 5)),
            (2, list(vec![row(7, 95_000, false)], 1)),
            (3, Err(Silence::Unreachable)),
            (4, Err(Silence::NotUnderstood)),
        ]);
        let document = oldest_transactions(&responses, 2);
        assert_eq!(document.failure, None);
        let parts = [
            rendered(&document, LAYOUT, Format::Table, 0),
            document.remarks.join("\n"),
            rendered(&document, LAYOUT, Format::Json, 0),
        ];
        golden("txn.txt", &parts.join("\n\n"));
    }
}
