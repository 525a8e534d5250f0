//! The public items that `flotilla-client` added or extended at f5ec6cca. See `mod.rs`.

use super::*;

use flotilla_client::Witness as _;
use flotilla_client::protocol::starts as _;
use flotilla_client::protocol::starts::{NodeStarts as _, ProcessStart as _, StartReport as _};

fn client_failing_fast(it: &flotilla_client::Client) -> flotilla_client::Client {
    flotilla_client::Client::failing_fast(it)
}
fn client_with_witness(
    it: &flotilla_client::Client,
    witness: &flotilla_client::Witness,
) -> flotilla_client::Client {
    flotilla_client::Client::with_witness(it, witness)
}
async fn client_clock(it: &flotilla_client::Client) -> Result<u64, flotilla_client::Error> {
    flotilla_client::Client::clock(it).await
}
fn variants_span_error(it: flotilla_client::SpanError) {
    match it {
        flotilla_client::SpanError::Request(f0) => {
            let _: flotilla_client::Error = f0;
        }
        flotilla_client::SpanError::Refused(f0) => {
            let _: flotilla_client::protocol::spans::SpanRefusal = f0;
        }
        flotilla_client::SpanError::RolledBack => {}
        _ => {}
    }
}
fn witness_from_bytes(bytes: &[u8]) -> Option<flotilla_client::Witness> {
    flotilla_client::Witness::from_bytes(bytes)
}
fn witness_to_bytes(it: &flotilla_client::Witness) -> Bytes {
    flotilla_client::Witness::to_bytes(it)
}
fn traits_witness()
where
    flotilla_client::Witness: Send + Sync + Clone + Debug + Default,
{
}
fn variants_protocol_spans_span_request(it: flotilla_client::protocol::spans::SpanRequest) {
    match it {
        flotilla_client::protocol::spans::SpanRequest::Describe(f0) => {
            let _: flotilla_client::protocol::spans::KeySpan = f0;
        }
        flotilla_client::protocol::spans::SpanRequest::AddFeed(f0, f1) => {
            let _: flotilla_client::protocol::spans::KeySpan = f0;
            let _: flotilla_client::Feed = f1;
        }
        flotilla_client::protocol::spans::SpanRequest::RemoveFeed(f0, f1) => {
            let _: flotilla_client::protocol::spans::KeySpan = f0;
            let _: String = f1;
        }
        flotilla_client::protocol::spans::SpanRequest::Position(f0) => {
            let _: flotilla_client::protocol::spans::KeySpan = f0;
        }
        flotilla_client::protocol::spans::SpanRequest::List(f0) => {
            let _: flotilla_client::protocol::spans::KeySpan = f0;
        }
        flotilla_client::protocol::spans::SpanRequest::Changes { after, wait_ms } => {
            let _: Vec<flotilla_client::protocol::spans::Position> = after;
            let _: u32 = wait_ms;
        }
        flotilla_client::protocol::spans::SpanRequest::Fence {
            span,
            restore,
            version_min,
            may_have_keys,
        } => {
            let _: flotilla_client::protocol::spans::KeySpan = span;
            let _: String = restore;
            let _: u64 = version_min;
            let _: bool = may_have_keys;
        }
        flotilla_client::protocol::spans::SpanRequest::Load {
            span,
            restore,
            records,
        } => {
            let _: flotilla_client::protocol::spans::KeySpan = span;
            let _: String = restore;
            let _: Vec<flotilla_client::Record> = records;
        }
        flotilla_client::protocol::spans::SpanRequest::Abort(f0, f1) => {
            let _: flotilla_client::protocol::spans::KeySpan = f0;
            let _: String = f1;
        }
        flotilla_client::protocol::spans::SpanRequest::Unfence(f0, f1) => {
            let _: flotilla_client::protocol::spans::KeySpan = f0;
            let _: String = f1;
        }
        flotilla_client::protocol::spans::SpanRequest::Cut { span, pin } => {
            let _: flotilla_client::protocol::spans::KeySpan = span;
            let _: bool = pin;
        }
        flotilla_client::protocol::spans::SpanRequest::KeepCut(f0) => {
            let _: flotilla_client::protocol::spans::CutId = f0;
        }
        flotilla_client::protocol::spans::SpanRequest::ReadCut {
            cut,
            node,
            span,
            from,
        } => {
            let _: flotilla_client::protocol::spans::CutId = cut;
            let _: u64 = node;
            let _: flotilla_client::protocol::spans::KeySpan = span;
            let _: Option<Bytes> = from;
        }
        flotilla_client::protocol::spans::SpanRequest::ReleaseCut(f0) => {
            let _: flotilla_client::protocol::spans::CutId = f0;
        }
        flotilla_client::protocol::spans::SpanRequest::LoadCollections {
            span,
            restore,
            records,
            earlier,
        } => {
            let _: flotilla_client::protocol::spans::KeySpan = span;
            let _: Option<String> = restore;
            let _: Vec<flotilla_client::Record> = records;
            let _: flotilla_client::protocol::collections::PieceTotals = earlier;
        }
        flotilla_client::protocol::spans::SpanRequest::CutAround { span, pin, fences } => {
            let _: flotilla_client::protocol::spans::KeySpan = span;
            let _: bool = pin;
            let _: Vec<(flotilla_client::protocol::spans::KeySpan, String)> = fences;
        }
        flotilla_client::protocol::spans::SpanRequest::WriteRows(f0) => {
            let _: Bytes = f0;
        }
        flotilla_client::protocol::spans::SpanRequest::ReadRows(f0) => {
            let _: Bytes = f0;
        }
        _ => {}
    }
}
fn variants_protocol_spans_span_response(it: flotilla_client::protocol::spans::SpanResponse) {
    match it {
        flotilla_client::protocol::spans::SpanResponse::Done { end } => {
            let _: Option<Bytes> = end;
        }
        flotilla_client::protocol::spans::SpanResponse::Segments {
            end,
            segments,
            history_bytes,
        } => {
            let _: Option<Bytes> = end;
            let _: Vec<flotilla_client::protocol::spans::Segment> = segments;
            let _: u64 = history_bytes;
        }
        flotilla_client::protocol::spans::SpanResponse::Listing(f0) => {
            let _: flotilla_client::protocol::spans::Listing = f0;
        }
        flotilla_client::protocol::spans::SpanResponse::Changes(f0) => {
            let _: flotilla_client::protocol::spans::Changes = f0;
        }
        flotilla_client::protocol::spans::SpanResponse::Cut(f0) => {
            let _: flotilla_client::protocol::spans::Cut = f0;
        }
        flotilla_client::protocol::spans::SpanResponse::Refused(f0) => {
            let _: flotilla_client::protocol::spans::SpanRefusal = f0;
        }
        flotilla_client::protocol::spans::SpanResponse::Rows(f0) => {
            let _: Bytes = f0;
        }
        _ => {}
    }
}
fn protocol_spans_span_response_encode_with_starts(
    it: &flotilla_client::protocol::spans::SpanResponse,
    report: &flotilla_client::protocol::starts::StartReport,
) -> Bytes {
    flotilla_client::protocol::spans::SpanResponse::encode_with_starts(it, report)
}
fn fields_protocol_starts_node_starts(it: flotilla_client::protocol::starts::NodeStarts) {
    let flotilla_client::protocol::starts::NodeStarts { node, record, starts } = it;
    let _: u64 = node;
    let _: u64 = record;
    let _: Vec<flotilla_client::protocol::starts::ProcessStart> = starts;
    let _: flotilla_client::protocol::starts::NodeStarts =
        flotilla_client::protocol::starts::NodeStarts { node, record, starts };
}
fn traits_protocol_starts_node_starts()
where
    flotilla_client::protocol::starts::NodeStarts: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + serde::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn fields_protocol_starts_process_start(it: flotilla_client::protocol::starts::ProcessStart) {
    let flotilla_client::protocol::starts::ProcessStart {
        incarnation,
        process,
        record,
    } = it;
    let _: u64 = incarnation;
    let _: u32 = process;
    let _: u64 = record;
    let _: flotilla_client::protocol::starts::ProcessStart =
        flotilla_client::protocol::starts::ProcessStart {
            incarnation,
            process,
            record,
        };
}
fn traits_protocol_starts_process_start()
where
    flotilla_client::protocol::starts::ProcessStart: Send
        + Sync
        + Clone
        + Copy
        + Debug
        + PartialEq
        + Eq
        + serde::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn fields_protocol_starts_start_report(it: flotilla_client::protocol::starts::StartReport) {
    let flotilla_client::protocol::starts::StartReport { nodes, lost } = it;
    let _: Vec<flotilla_client::protocol::starts::NodeStarts> = nodes;
    let _: Vec<u64> = lost;
    let _: flotilla_client::protocol::starts::StartReport =
        flotilla_client::protocol::starts::StartReport { nodes, lost };
}
fn traits_protocol_starts_start_report()
where
    flotilla_client::protocol::starts::StartReport: Send
        + Sync
        + Clone
        + Debug
        + Default
        + PartialEq
        + Eq
        + serde::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
