//! The public items that `flotilla-client` added or extended at 66aea52. See `mod.rs`.

use super::*;

use flotilla_client::blocking::Watch as _;
use flotilla_client::limits::{
    TRANSACTION_READ_BYTES_MAX as _, TRANSACTION_STEPS_MAX as _, WATCH_PAGES_MAX as _, WATCH_POLLS_MAX as _,
};
use flotilla_client::protocol::collections::{
    CountedPage as _, Head as _, Member as _, Piece as _, PieceTotals as _,
};
use flotilla_client::protocol::spans::{
    Changes as _, Cut as _, CutId as _, CutRange as _, Effect as _, Feed as _, FenceState as _,
    KeyEvent as _, KeySpan as _, Listing as _, Position as _, Record as _, Segment as _, SpanRefusal as _,
    SpanRequest as _, SpanResponse as _, split_stored_key as _, stored_key as _,
};
use flotilla_client::protocol::{
    Action as _, Change as _, DATABASE_PREFIX as _, DENIED as _, Envelope as _, Keyed as _, LOADING as _,
    Steps as _, Transacted as _, Verdict as _, WRONG_TYPE as _,
};
use flotilla_client::{
    ConnectCause as _, Cursor as _, CursorError as _, Effect as _, FailedCondition as _, Feed as _,
    FeedError as _, FeedOptions as _, FeedStatus as _, KeyEvent as _, Record as _, SpanError as _,
    Transaction as _, TransactionOutcome as _, Watch as _, WatchError as _, WatchEvent as _, WatchStart as _,
};

fn traits_audit_row()
where
    flotilla_client::AuditRow: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_audit_verdict()
where
    flotilla_client::AuditVerdict: for<'de> serde::de::Deserialize<'de>,
{
}
fn client_with_database(it: &flotilla_client::Client, database: u16) -> flotilla_client::Client {
    flotilla_client::Client::with_database(it, database)
}
fn client_database(it: &flotilla_client::Client) -> u16 {
    flotilla_client::Client::database(it)
}
async fn client_scan_counted(
    it: &flotilla_client::Client,
    start: &[u8],
    end: Option<&[u8]>,
    limit: u32,
    values: bool,
) -> Result<(flotilla_client::Page, u32), flotilla_client::Error> {
    flotilla_client::Client::scan_counted(it, start, end, limit, values).await
}
async fn client_add_feed(
    it: &flotilla_client::Client,
    name: &str,
    prefix: &[u8],
    options: &flotilla_client::FeedOptions,
) -> Result<bool, flotilla_client::FeedError> {
    flotilla_client::Client::add_feed(it, name, prefix, options).await
}
async fn client_feeds(
    it: &flotilla_client::Client,
) -> Result<Vec<flotilla_client::FeedStatus>, flotilla_client::SpanError> {
    flotilla_client::Client::feeds(it).await
}
async fn client_remove_feed(
    it: &flotilla_client::Client,
    name: &str,
) -> Result<bool, flotilla_client::SpanError> {
    flotilla_client::Client::remove_feed(it, name).await
}
async fn client_span_call(
    it: &flotilla_client::Client,
    request: flotilla_client::protocol::spans::SpanRequest,
) -> Result<flotilla_client::protocol::spans::SpanResponse, flotilla_client::SpanError> {
    flotilla_client::Client::span_call(it, request).await
}
async fn client_span_call_all(
    it: &flotilla_client::Client,
    span: &flotilla_client::protocol::spans::KeySpan,
    request: impl Fn(flotilla_client::protocol::spans::KeySpan) -> flotilla_client::protocol::spans::SpanRequest,
) -> Result<Vec<flotilla_client::protocol::spans::SpanResponse>, flotilla_client::SpanError> {
    flotilla_client::Client::span_call_all(it, span, request).await
}
async fn client_divide(
    it: &flotilla_client::Client,
    span: &flotilla_client::protocol::spans::KeySpan,
) -> Result<Vec<flotilla_client::protocol::spans::KeySpan>, flotilla_client::Error> {
    flotilla_client::Client::divide(it, span).await
}
async fn client_segments(
    it: &flotilla_client::Client,
    span: &flotilla_client::protocol::spans::KeySpan,
) -> Result<Vec<flotilla_client::protocol::spans::Segment>, flotilla_client::SpanError> {
    flotilla_client::Client::segments(it, span).await
}
async fn client_changes(
    it: &flotilla_client::Client,
    after: Vec<flotilla_client::protocol::spans::Position>,
    wait: Duration,
) -> Result<flotilla_client::protocol::spans::Changes, flotilla_client::SpanError> {
    flotilla_client::Client::changes(it, after, wait).await
}
async fn client_cut(
    it: &flotilla_client::Client,
    span: flotilla_client::protocol::spans::KeySpan,
    pin: bool,
) -> Result<flotilla_client::protocol::spans::Cut, flotilla_client::SpanError> {
    flotilla_client::Client::cut(it, span, pin).await
}
async fn client_read_cut(
    it: &flotilla_client::Client,
    cut: &flotilla_client::protocol::spans::Cut,
    span: flotilla_client::protocol::spans::KeySpan,
    from: Bytes,
) -> Result<flotilla_client::protocol::spans::Listing, flotilla_client::SpanError> {
    flotilla_client::Client::read_cut(it, cut, span, from).await
}
async fn client_transact(
    it: &flotilla_client::Client,
    transaction: &flotilla_client::Transaction,
) -> Result<flotilla_client::TransactionOutcome, flotilla_client::Error> {
    flotilla_client::Client::transact(it, transaction).await
}
async fn client_watch(
    it: &flotilla_client::Client,
    prefix: &[u8],
    start: impl Into<flotilla_client::WatchStart>,
) -> Result<flotilla_client::Watch, flotilla_client::WatchError> {
    flotilla_client::Client::watch(it, prefix, start).await
}
fn traits_clock_row()
where
    flotilla_client::ClockRow: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_clock_verdict()
where
    flotilla_client::ClockVerdict: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_condition<'a>() {
    fn has<'a, It: Send + Sync + Clone + Copy + Debug + PartialEq + Eq>() {}
    has::<flotilla_client::Condition<'a>>();
}
fn variants_connect_cause(it: flotilla_client::ConnectCause) {
    match it {
        flotilla_client::ConnectCause::Certificate => {}
        flotilla_client::ConnectCause::Other => {}
        _ => {}
    }
}
fn traits_connect_cause()
where
    flotilla_client::ConnectCause: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn connect_error_denial(it: &flotilla_client::ConnectError) -> Option<&str> {
    flotilla_client::ConnectError::denial(it)
}
fn connect_error_cause(it: &flotilla_client::ConnectError) -> flotilla_client::ConnectCause {
    flotilla_client::ConnectError::cause(it)
}
fn cursor_from_positions(
    positions: impl IntoIterator<Item = flotilla_client::protocol::spans::Position>,
) -> Result<flotilla_client::Cursor, flotilla_client::CursorError> {
    flotilla_client::Cursor::from_positions(positions)
}
fn cursor_positions(it: &flotilla_client::Cursor) -> &[flotilla_client::protocol::spans::Position] {
    flotilla_client::Cursor::positions(it)
}
fn cursor_unlisted(it: &flotilla_client::Cursor) -> &[flotilla_client::protocol::spans::KeySpan] {
    flotilla_client::Cursor::unlisted(it)
}
fn cursor_spans(it: &flotilla_client::Cursor) -> Vec<flotilla_client::protocol::spans::KeySpan> {
    flotilla_client::Cursor::spans(it)
}
fn cursor_version_of(it: &flotilla_client::Cursor, key: &[u8]) -> Option<u64> {
    flotilla_client::Cursor::version_of(it, key)
}
fn cursor_request_from(
    it: &flotilla_client::Cursor,
    key: &[u8],
) -> Vec<flotilla_client::protocol::spans::Position> {
    flotilla_client::Cursor::request_from(it, key)
}
fn cursor_request_within(
    it: &flotilla_client::Cursor,
    span: &flotilla_client::protocol::spans::KeySpan,
) -> Vec<flotilla_client::protocol::spans::Position> {
    flotilla_client::Cursor::request_within(it, span)
}
fn cursor_advance(it: &mut flotilla_client::Cursor, start: &[u8], end: Option<&[u8]>, version: u64) {
    flotilla_client::Cursor::advance(it, start, end, version)
}
fn traits_cursor()
where
    flotilla_client::Cursor: Send
        + Sync
        + Display
        + std::str::FromStr<Err = flotilla_client::CursorError>
        + Clone
        + Debug
        + Default
        + PartialEq
        + Eq,
{
}
fn traits_cursor_2()
where
    flotilla_client::WatchStart: From<flotilla_client::Cursor>,
{
}
fn variants_cursor_error(it: flotilla_client::CursorError) {
    match it {
        flotilla_client::CursorError::NotACursor => {}
        flotilla_client::CursorError::NewerFormat(f0) => {
            let _: u32 = f0;
        }
        flotilla_client::CursorError::Damaged => {}
        flotilla_client::CursorError::InvalidSpans => {}
        _ => {}
    }
}
fn traits_cursor_error()
where
    flotilla_client::CursorError:
        Send + Sync + Clone + Copy + Debug + PartialEq + Eq + std::error::Error + Display,
{
}
fn variants_effect(it: flotilla_client::Effect) {
    match it {
        flotilla_client::Effect::Put { value, deadline } => {
            let _: Bytes = value;
            let _: Option<u64> = deadline;
        }
        flotilla_client::Effect::Deleted => {}
        flotilla_client::Effect::Expired => {}
        flotilla_client::Effect::Collection {
            head,
            deadline,
            is_new,
            members,
        } => {
            let _: Bytes = head;
            let _: Option<u64> = deadline;
            let _: bool = is_new;
            let _: Vec<flotilla_client::protocol::collections::Member> = members;
        }
        _ => {}
    }
}
fn effect_bytes(it: &flotilla_client::Effect) -> usize {
    flotilla_client::Effect::bytes(it)
}
fn traits_effect()
where
    flotilla_client::Effect: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn error_is_loading(it: &flotilla_client::Error) -> bool {
    flotilla_client::Error::is_loading(it)
}
fn error_is_wrong_type(it: &flotilla_client::Error) -> bool {
    flotilla_client::Error::is_wrong_type(it)
}
fn error_is_denied(it: &flotilla_client::Error) -> bool {
    flotilla_client::Error::is_denied(it)
}
fn traits_error()
where
    flotilla_client::Error: From<flotilla_client::protocol::Rejection>,
{
}
fn traits_error_2()
where
    flotilla_client::SpanError: From<flotilla_client::Error>,
{
}
fn traits_error_3()
where
    flotilla_client::WatchError: From<flotilla_client::Error>,
{
}
fn fields_failed_condition(it: flotilla_client::FailedCondition) {
    let flotilla_client::FailedCondition { index, version, .. } = it;
    let _: usize = index;
    let _: Option<u64> = version;
}
fn traits_failed_condition()
where
    flotilla_client::FailedCondition: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_feed(it: flotilla_client::Feed) -> flotilla_client::Feed {
    let flotilla_client::Feed {
        name,
        database,
        prefix,
        keep_ms,
        bytes_max,
    } = it;
    let name: String = name;
    let database: Option<u16> = database;
    let prefix: Bytes = prefix;
    let keep_ms: u64 = keep_ms;
    let bytes_max: u64 = bytes_max;
    flotilla_client::Feed {
        name,
        database,
        prefix,
        keep_ms,
        bytes_max,
    }
}
fn traits_feed()
where
    flotilla_client::Feed: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + PartialOrd
        + Ord
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn variants_feed_error(it: flotilla_client::FeedError) {
    match it {
        flotilla_client::FeedError::NameTaken(f0) => {
            let _: flotilla_client::Feed = f0;
        }
        flotilla_client::FeedError::Request(f0) => {
            let _: flotilla_client::SpanError = f0;
        }
        _ => {}
    }
}
fn traits_feed_error()
where
    flotilla_client::FeedError: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + std::error::Error
        + Display
        + From<flotilla_client::SpanError>,
{
}
fn fields_feed_options(it: flotilla_client::FeedOptions) {
    let flotilla_client::FeedOptions { keep, bytes_max, .. } = it;
    let _: Duration = keep;
    let _: u64 = bytes_max;
}
fn traits_feed_options()
where
    flotilla_client::FeedOptions: Send + Sync + Clone + Debug + PartialEq + Eq + Default,
{
}
fn fields_feed_status(it: flotilla_client::FeedStatus) {
    let flotilla_client::FeedStatus {
        feed,
        spans,
        ranges,
        history_bytes,
        ..
    } = it;
    let _: flotilla_client::Feed = feed;
    let _: Vec<flotilla_client::protocol::spans::KeySpan> = spans;
    let _: usize = ranges;
    let _: u64 = history_bytes;
}
fn feed_status_is_complete(it: &flotilla_client::FeedStatus) -> bool {
    flotilla_client::FeedStatus::is_complete(it)
}
fn traits_feed_status()
where
    flotilla_client::FeedStatus: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn fields_key_event(it: flotilla_client::KeyEvent) -> flotilla_client::KeyEvent {
    let flotilla_client::KeyEvent {
        key,
        version,
        time_ms,
        effect,
    } = it;
    let key: Bytes = key;
    let version: u64 = version;
    let time_ms: u64 = time_ms;
    let effect: flotilla_client::Effect = effect;
    flotilla_client::KeyEvent {
        key,
        version,
        time_ms,
        effect,
    }
}
fn traits_key_event()
where
    flotilla_client::KeyEvent: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_load_row()
where
    flotilla_client::LoadRow: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_member_row()
where
    flotilla_client::MemberRow: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_node_row()
where
    flotilla_client::NodeRow: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_part_row()
where
    flotilla_client::PartRow: for<'de> serde::de::Deserialize<'de>,
{
}
fn pool_with_database(it: &flotilla_client::Pool, database: u16) -> flotilla_client::Pool {
    flotilla_client::Pool::with_database(it, database)
}
fn pool_connections(it: &flotilla_client::Pool) -> &[flotilla_client::Client] {
    flotilla_client::Pool::connections(it)
}
async fn pool_transact(
    it: &flotilla_client::Pool,
    transaction: &flotilla_client::Transaction,
) -> Result<flotilla_client::TransactionOutcome, flotilla_client::Error> {
    flotilla_client::Pool::transact(it, transaction).await
}
async fn pool_watch(
    it: &flotilla_client::Pool,
    prefix: &[u8],
    start: impl Into<flotilla_client::WatchStart>,
) -> Result<flotilla_client::Watch, flotilla_client::WatchError> {
    flotilla_client::Pool::watch(it, prefix, start).await
}
fn traits_range_row()
where
    flotilla_client::RangeRow: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_reason()
where
    flotilla_client::Reason: for<'de> serde::de::Deserialize<'de>,
{
}
fn fields_record(it: flotilla_client::Record) -> flotilla_client::Record {
    let flotilla_client::Record {
        key,
        value,
        version,
        deadline,
        collection,
    } = it;
    let key: Bytes = key;
    let value: Bytes = value;
    let version: u64 = version;
    let deadline: Option<u64> = deadline;
    let collection: Option<flotilla_client::protocol::collections::Piece> = collection;
    flotilla_client::Record {
        key,
        value,
        version,
        deadline,
        collection,
    }
}
fn record_is_continuation(it: &flotilla_client::Record) -> bool {
    flotilla_client::Record::is_continuation(it)
}
fn traits_record()
where
    flotilla_client::Record: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_replica_role()
where
    flotilla_client::ReplicaRole: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_replica_row()
where
    flotilla_client::ReplicaRow: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_rows()
where
    flotilla_client::Rows: futures_util::Stream<Item = Result<(Bytes, Bytes), flotilla_client::Error>>,
{
}
fn variants_span_error(it: flotilla_client::SpanError) {
    match it {
        flotilla_client::SpanError::Request(f0) => {
            let _: flotilla_client::Error = f0;
        }
        flotilla_client::SpanError::Refused(f0) => {
            let _: flotilla_client::protocol::spans::SpanRefusal = f0;
        }
        _ => {}
    }
}
fn span_error_is_transient(it: &flotilla_client::SpanError) -> bool {
    flotilla_client::SpanError::is_transient(it)
}
fn traits_span_error()
where
    flotilla_client::SpanError: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + std::error::Error
        + Display
        + From<flotilla_client::Error>
        + From<flotilla_client::protocol::spans::SpanRefusal>,
{
}
fn traits_span_error_2()
where
    flotilla_client::FeedError: From<flotilla_client::SpanError>,
{
}
fn traits_span_error_3()
where
    flotilla_client::WatchError: From<flotilla_client::SpanError>,
{
}
fn traits_split_by()
where
    flotilla_client::SplitBy: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_split_order()
where
    flotilla_client::SplitOrder: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_split_report()
where
    flotilla_client::SplitReport: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_status()
where
    flotilla_client::Status: for<'de> serde::de::Deserialize<'de>,
{
}
fn transaction_new() -> flotilla_client::Transaction {
    flotilla_client::Transaction::new()
}
fn transaction_require(
    it: flotilla_client::Transaction,
    key: impl AsRef<[u8]>,
    condition: flotilla_client::Condition<'_>,
) -> flotilla_client::Transaction {
    flotilla_client::Transaction::require(it, key, condition)
}
fn transaction_get(it: flotilla_client::Transaction, key: impl AsRef<[u8]>) -> flotilla_client::Transaction {
    flotilla_client::Transaction::get(it, key)
}
fn transaction_put(
    it: flotilla_client::Transaction,
    key: impl AsRef<[u8]>,
    value: impl AsRef<[u8]>,
) -> flotilla_client::Transaction {
    flotilla_client::Transaction::put(it, key, value)
}
fn transaction_put_with_ttl(
    it: flotilla_client::Transaction,
    key: impl AsRef<[u8]>,
    value: impl AsRef<[u8]>,
    ttl: Duration,
) -> flotilla_client::Transaction {
    flotilla_client::Transaction::put_with_ttl(it, key, value, ttl)
}
fn transaction_delete(
    it: flotilla_client::Transaction,
    key: impl AsRef<[u8]>,
) -> flotilla_client::Transaction {
    flotilla_client::Transaction::delete(it, key)
}
fn transaction_increment(
    it: flotilla_client::Transaction,
    key: impl AsRef<[u8]>,
    by: i64,
) -> flotilla_client::Transaction {
    flotilla_client::Transaction::increment(it, key, by)
}
fn transaction_steps(it: &flotilla_client::Transaction) -> flotilla_client::protocol::Steps<'_> {
    flotilla_client::Transaction::steps(it)
}
fn traits_transaction()
where
    flotilla_client::Transaction: Send + Sync + Clone + Debug + Default + PartialEq + Eq,
{
}
fn fields_transaction_outcome(it: flotilla_client::TransactionOutcome) {
    let flotilla_client::TransactionOutcome {
        failed, reads, sums, ..
    } = it;
    let _: Option<flotilla_client::FailedCondition> = failed;
    let _: Vec<Option<flotilla_client::Found>> = reads;
    let _: Vec<i64> = sums;
}
fn transaction_outcome_is_committed(it: &flotilla_client::TransactionOutcome) -> bool {
    flotilla_client::TransactionOutcome::is_committed(it)
}
fn traits_transaction_outcome()
where
    flotilla_client::TransactionOutcome: Send + Sync + Clone + Debug + Default + PartialEq + Eq,
{
}
fn watch_cursor(it: &flotilla_client::Watch) -> &flotilla_client::Cursor {
    flotilla_client::Watch::cursor(it)
}
fn watch_obstacle(it: &flotilla_client::Watch) -> Option<&flotilla_client::WatchError> {
    flotilla_client::Watch::obstacle(it)
}
async fn watch_next(
    it: &mut flotilla_client::Watch,
) -> Result<flotilla_client::WatchEvent, flotilla_client::WatchError> {
    flotilla_client::Watch::next(it).await
}
async fn watch_next_batch(
    it: &mut flotilla_client::Watch,
    limit: usize,
) -> Result<Vec<flotilla_client::WatchEvent>, flotilla_client::WatchError> {
    flotilla_client::Watch::next_batch(it, limit).await
}
fn traits_watch()
where
    flotilla_client::Watch: Send,
{
}
fn variants_watch_error(it: flotilla_client::WatchError) {
    match it {
        flotilla_client::WatchError::NoFeed => {}
        flotilla_client::WatchError::Compacted => {}
        flotilla_client::WatchError::OtherKeys => {}
        flotilla_client::WatchError::OtherCluster => {}
        flotilla_client::WatchError::Restoring(f0) => {
            let _: String = f0;
        }
        flotilla_client::WatchError::Request(f0) => {
            let _: flotilla_client::Error = f0;
        }
        _ => {}
    }
}
fn traits_watch_error()
where
    flotilla_client::WatchError: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + std::error::Error
        + Display
        + From<flotilla_client::Error>
        + From<flotilla_client::SpanError>,
{
}
fn variants_watch_event(it: flotilla_client::WatchEvent) {
    match it {
        flotilla_client::WatchEvent::Listed(f0) => {
            let _: flotilla_client::Record = f0;
        }
        flotilla_client::WatchEvent::ListComplete => {}
        flotilla_client::WatchEvent::Changed(f0) => {
            let _: flotilla_client::KeyEvent = f0;
        }
        _ => {}
    }
}
fn traits_watch_event()
where
    flotilla_client::WatchEvent: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn variants_watch_start(it: flotilla_client::WatchStart) {
    match it {
        flotilla_client::WatchStart::Now => {}
        flotilla_client::WatchStart::List => {}
        flotilla_client::WatchStart::Cursor(f0) => {
            let _: flotilla_client::Cursor = f0;
        }
        _ => {}
    }
}
fn traits_watch_start()
where
    flotilla_client::WatchStart: Send + Sync + Clone + Debug + PartialEq + Eq + From<flotilla_client::Cursor>,
{
}
fn traits_write<'a>() {
    fn has<'a, It: Send + Sync + Clone + Copy + Debug + PartialEq + Eq>() {}
    has::<flotilla_client::Write<'a>>();
}
fn blocking_client_with_database(
    it: &flotilla_client::blocking::Client,
    database: u16,
) -> flotilla_client::blocking::Client {
    flotilla_client::blocking::Client::with_database(it, database)
}
fn blocking_client_transact(
    it: &flotilla_client::blocking::Client,
    transaction: &flotilla_client::Transaction,
) -> Result<flotilla_client::TransactionOutcome, flotilla_client::Error> {
    flotilla_client::blocking::Client::transact(it, transaction)
}
fn blocking_client_watch(
    it: &flotilla_client::blocking::Client,
    prefix: &[u8],
    start: impl Into<flotilla_client::WatchStart>,
) -> Result<flotilla_client::blocking::Watch, flotilla_client::WatchError> {
    flotilla_client::blocking::Client::watch(it, prefix, start)
}
fn blocking_client_add_feed(
    it: &flotilla_client::blocking::Client,
    name: &str,
    prefix: &[u8],
    options: &flotilla_client::FeedOptions,
) -> Result<bool, flotilla_client::FeedError> {
    flotilla_client::blocking::Client::add_feed(it, name, prefix, options)
}
fn blocking_client_feeds(
    it: &flotilla_client::blocking::Client,
) -> Result<Vec<flotilla_client::FeedStatus>, flotilla_client::SpanError> {
    flotilla_client::blocking::Client::feeds(it)
}
fn blocking_client_remove_feed(
    it: &flotilla_client::blocking::Client,
    name: &str,
) -> Result<bool, flotilla_client::SpanError> {
    flotilla_client::blocking::Client::remove_feed(it, name)
}
fn blocking_watch_cursor(it: &flotilla_client::blocking::Watch) -> &flotilla_client::Cursor {
    flotilla_client::blocking::Watch::cursor(it)
}
fn blocking_watch_obstacle(it: &flotilla_client::blocking::Watch) -> Option<&flotilla_client::WatchError> {
    flotilla_client::blocking::Watch::obstacle(it)
}
fn blocking_watch_next_batch(
    it: &mut flotilla_client::blocking::Watch,
    limit: usize,
    timeout: Duration,
) -> Result<Vec<flotilla_client::WatchEvent>, flotilla_client::WatchError> {
    flotilla_client::blocking::Watch::next_batch(it, limit, timeout)
}
fn traits_blocking_watch()
where
    flotilla_client::blocking::Watch:
        Send + Iterator<Item = Result<flotilla_client::WatchEvent, flotilla_client::WatchError>>,
{
}
const _: usize = flotilla_client::limits::TRANSACTION_READ_BYTES_MAX;
const _: usize = flotilla_client::limits::TRANSACTION_STEPS_MAX;
const _: usize = flotilla_client::limits::WATCH_PAGES_MAX;
const _: usize = flotilla_client::limits::WATCH_POLLS_MAX;
fn variants_protocol_action<'a>(it: flotilla_client::protocol::Action<'a>) {
    match it {
        flotilla_client::protocol::Action::Request(f0) => {
            let _: flotilla_client::protocol::Request<'a> = f0;
        }
        flotilla_client::protocol::Action::Transaction(f0) => {
            let _: flotilla_client::protocol::Steps<'a> = f0;
        }
        flotilla_client::protocol::Action::Span(f0) => {
            let _: flotilla_client::protocol::spans::SpanRequest = f0;
        }
        _ => {}
    }
}
fn protocol_action_is_write<'a>(it: &flotilla_client::protocol::Action<'a>) -> bool {
    <flotilla_client::protocol::Action<'a>>::is_write(it)
}
fn protocol_action_is_repeatable<'a>(it: &flotilla_client::protocol::Action<'a>) -> bool {
    <flotilla_client::protocol::Action<'a>>::is_repeatable(it)
}
fn protocol_action_is_for_keys<'a>(it: &flotilla_client::protocol::Action<'a>) -> bool {
    <flotilla_client::protocol::Action<'a>>::is_for_keys(it)
}
fn traits_protocol_action<'a>() {
    fn has<'a, It: Send + Sync + Clone + Debug + PartialEq + Eq + serde::ser::Serialize>() {}
    has::<flotilla_client::protocol::Action<'a>>();
}
fn traits_protocol_action_2<'de: 'a, 'a>() {
    fn has<'de: 'a, 'a, It: serde::de::Deserialize<'de>>() {}
    has::<flotilla_client::protocol::Action<'a>>();
}
fn traits_protocol_call<'a>() {
    fn has<'a, It: Send + Sync + Clone + Debug + PartialEq + Eq + serde::ser::Serialize>() {}
    has::<flotilla_client::protocol::Call<'a>>();
}
fn traits_protocol_call_2<'de: 'a, 'a>() {
    fn has<'de: 'a, 'a, It: serde::de::Deserialize<'de>>() {}
    has::<flotilla_client::protocol::Call<'a>>();
}
fn variants_protocol_change<'a>(it: flotilla_client::protocol::Change<'a>) {
    match it {
        flotilla_client::protocol::Change::Put { value, ttl_ms } => {
            let _: flotilla_client::protocol::Slice<'a> = value;
            let _: Option<u64> = ttl_ms;
        }
        flotilla_client::protocol::Change::Delete => {}
        flotilla_client::protocol::Change::Increment(f0) => {
            let _: i64 = f0;
        }
        _ => {}
    }
}
fn traits_protocol_change<'a>() {
    fn has<'a, It: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + serde::ser::Serialize>() {}
    has::<flotilla_client::protocol::Change<'a>>();
}
fn traits_protocol_change_2<'de: 'a, 'a>() {
    fn has<'de: 'a, 'a, It: serde::de::Deserialize<'de>>() {}
    has::<flotilla_client::protocol::Change<'a>>();
}
const _: &[u8] = flotilla_client::protocol::DATABASE_PREFIX;
const _: &str = flotilla_client::protocol::DENIED;
fn fields_protocol_envelope<'a>(it: flotilla_client::protocol::Envelope<'a>) {
    let flotilla_client::protocol::Envelope {
        timeout_ms,
        database,
        mark,
        action,
        ..
    } = it;
    let _: u32 = timeout_ms;
    let _: u32 = database;
    let _: Option<flotilla_client::protocol::Mark> = mark;
    let _: flotilla_client::protocol::Action<'a> = action;
}
fn protocol_envelope_new<'a>(
    timeout_ms: u32,
    action: flotilla_client::protocol::Action<'a>,
) -> flotilla_client::protocol::Envelope<'a> {
    <flotilla_client::protocol::Envelope<'a>>::new(timeout_ms, action)
}
fn protocol_envelope_read<'a>(
    payload: &'a [u8],
) -> Result<flotilla_client::protocol::Envelope<'a>, flotilla_client::protocol::Unreadable> {
    <flotilla_client::protocol::Envelope<'a>>::read(payload)
}
fn protocol_envelope_encode_frame_in<'a>(
    it: &flotilla_client::protocol::Envelope<'a>,
    version: flotilla_client::protocol::Version,
    number: u64,
    out: &mut bytes::BytesMut,
) {
    <flotilla_client::protocol::Envelope<'a>>::encode_frame_in(it, version, number, out)
}
fn traits_protocol_envelope<'a>() {
    fn has<'a, It: Send + Sync + Clone + Debug + PartialEq + Eq>() {}
    has::<flotilla_client::protocol::Envelope<'a>>();
}
fn traits_protocol_expect<'a>() {
    fn has<'a, It: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + serde::ser::Serialize>() {}
    has::<flotilla_client::protocol::Expect<'a>>();
}
fn traits_protocol_expect_2<'de: 'a, 'a>() {
    fn has<'de: 'a, 'a, It: serde::de::Deserialize<'de>>() {}
    has::<flotilla_client::protocol::Expect<'a>>();
}
fn fields_protocol_keyed<'a, T>(
    it: flotilla_client::protocol::Keyed<'a, T>,
) -> flotilla_client::protocol::Keyed<'a, T> {
    let flotilla_client::protocol::Keyed { key, step } = it;
    let key: flotilla_client::protocol::Slice<'a> = key;
    let step: T = step;
    flotilla_client::protocol::Keyed { key, step }
}
fn traits_protocol_keyed<'a, T>()
where
    T: Send,
{
    fn has<'a, T, It: Send>()
    where
        T: Send,
    {
    }
    has::<T, flotilla_client::protocol::Keyed<'a, T>>();
}
fn traits_protocol_keyed_2<'a, T>()
where
    T: Sync,
{
    fn has<'a, T, It: Sync>()
    where
        T: Sync,
    {
    }
    has::<T, flotilla_client::protocol::Keyed<'a, T>>();
}
fn traits_protocol_keyed_3<'a, T: Clone>() {
    fn has<'a, T: Clone, It: Clone>() {}
    has::<T, flotilla_client::protocol::Keyed<'a, T>>();
}
fn traits_protocol_keyed_4<'a, T: Copy>() {
    fn has<'a, T: Copy, It: Copy>() {}
    has::<T, flotilla_client::protocol::Keyed<'a, T>>();
}
fn traits_protocol_keyed_5<'a, T: Debug>() {
    fn has<'a, T: Debug, It: Debug>() {}
    has::<T, flotilla_client::protocol::Keyed<'a, T>>();
}
fn traits_protocol_keyed_6<'a, T: PartialEq>() {
    fn has<'a, T: PartialEq, It: PartialEq>() {}
    has::<T, flotilla_client::protocol::Keyed<'a, T>>();
}
fn traits_protocol_keyed_7<'a, T: Eq>() {
    fn has<'a, T: Eq, It: Eq>() {}
    has::<T, flotilla_client::protocol::Keyed<'a, T>>();
}
fn traits_protocol_keyed_8<'a, T>()
where
    T: serde::ser::Serialize,
{
    fn has<'a, T, It: serde::ser::Serialize>()
    where
        T: serde::ser::Serialize,
    {
    }
    has::<T, flotilla_client::protocol::Keyed<'a, T>>();
}
fn traits_protocol_keyed_9<'de: 'a, 'a, T>()
where
    T: serde::de::Deserialize<'de>,
{
    fn has<'de: 'a, 'a, T, It: serde::de::Deserialize<'de>>()
    where
        T: serde::de::Deserialize<'de>,
    {
    }
    has::<T, flotilla_client::protocol::Keyed<'a, T>>();
}
const _: &str = flotilla_client::protocol::LOADING;
fn traits_protocol_mark()
where
    flotilla_client::protocol::Mark: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_protocol_operation<'a>() {
    fn has<'a, It: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + serde::ser::Serialize>() {}
    has::<flotilla_client::protocol::Operation<'a>>();
}
fn traits_protocol_operation_2<'de: 'a, 'a>() {
    fn has<'de: 'a, 'a, It: serde::de::Deserialize<'de>>() {}
    has::<flotilla_client::protocol::Operation<'a>>();
}
fn traits_protocol_rejection()
where
    flotilla_client::Error: From<flotilla_client::protocol::Rejection>,
{
}
fn traits_protocol_rejection_2()
where
    flotilla_client::protocol::Rejection: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_protocol_request<'a>() {
    fn has<'a, It: Send + Sync + Clone + Debug + PartialEq + Eq + serde::ser::Serialize>() {}
    has::<flotilla_client::protocol::Request<'a>>();
}
fn traits_protocol_request_2<'de: 'a, 'a>() {
    fn has<'de: 'a, 'a, It: serde::de::Deserialize<'de>>() {}
    has::<flotilla_client::protocol::Request<'a>>();
}
fn traits_protocol_response<'a>() {
    fn has<'a, It: Send + Sync + Clone + Debug + PartialEq + Eq + serde::ser::Serialize>() {}
    has::<flotilla_client::protocol::Response<'a>>();
}
fn traits_protocol_response_2<'de: 'a, 'a>() {
    fn has<'de: 'a, 'a, It: serde::de::Deserialize<'de>>() {}
    has::<flotilla_client::protocol::Response<'a>>();
}
fn traits_protocol_route_row()
where
    flotilla_client::protocol::RouteRow: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_protocol_routes()
where
    flotilla_client::protocol::Routes: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_protocol_row<'a>() {
    fn has<'a, It: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + serde::ser::Serialize>() {}
    has::<flotilla_client::protocol::Row<'a>>();
}
fn traits_protocol_row_2<'de: 'a, 'a>() {
    fn has<'de: 'a, 'a, It: serde::de::Deserialize<'de>>() {}
    has::<flotilla_client::protocol::Row<'a>>();
}
fn traits_protocol_slice<'a>() {
    fn has<'a, It: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq>() {}
    has::<flotilla_client::protocol::Slice<'a>>();
}
fn traits_protocol_slice_2() {
    fn has<It: serde::ser::Serialize>() {}
    has::<flotilla_client::protocol::Slice<'static>>();
}
fn traits_protocol_slice_3<'de: 'a, 'a>() {
    fn has<'de: 'a, 'a, It: serde::de::Deserialize<'de>>() {}
    has::<flotilla_client::protocol::Slice<'a>>();
}
fn fields_protocol_steps<'a>(it: flotilla_client::protocol::Steps<'a>) {
    let flotilla_client::protocol::Steps {
        reads,
        conditions,
        writes,
        ..
    } = it;
    let _: Vec<flotilla_client::protocol::Slice<'a>> = reads;
    let _: Vec<flotilla_client::protocol::Keyed<'a, flotilla_client::protocol::Expect<'a>>> = conditions;
    let _: Vec<flotilla_client::protocol::Keyed<'a, flotilla_client::protocol::Change<'a>>> = writes;
}
fn protocol_steps_count(it: &flotilla_client::protocol::Steps<'_>) -> usize {
    <flotilla_client::protocol::Steps<'_>>::count(it)
}
fn traits_protocol_steps<'a>() {
    fn has<'a, It: Send + Sync + Clone + Debug + Default + PartialEq + Eq + serde::ser::Serialize>() {}
    has::<flotilla_client::protocol::Steps<'a>>();
}
fn traits_protocol_steps_2<'de: 'a, 'a>() {
    fn has<'de: 'a, 'a, It: serde::de::Deserialize<'de>>() {}
    has::<flotilla_client::protocol::Steps<'a>>();
}
fn fields_protocol_transacted<'a>(it: flotilla_client::protocol::Transacted<'a>) {
    let flotilla_client::protocol::Transacted { reads, verdict, .. } = it;
    let _: Vec<Option<flotilla_client::protocol::Versioned<'a>>> = reads;
    let _: flotilla_client::protocol::Verdict = verdict;
}
fn protocol_transacted_new<'a>(
    reads: Vec<Option<flotilla_client::protocol::Versioned<'a>>>,
    verdict: flotilla_client::protocol::Verdict,
) -> flotilla_client::protocol::Transacted<'a> {
    <flotilla_client::protocol::Transacted<'a>>::new(reads, verdict)
}
fn protocol_transacted_read<'a>(payload: &'a [u8]) -> Option<flotilla_client::protocol::Transacted<'a>> {
    <flotilla_client::protocol::Transacted<'a>>::read(payload)
}
fn protocol_transacted_encode<'a>(it: &flotilla_client::protocol::Transacted<'a>) -> Bytes {
    <flotilla_client::protocol::Transacted<'a>>::encode(it)
}
fn traits_protocol_transacted<'a>() {
    fn has<'a, It: Send + Sync + Clone + Debug + PartialEq + Eq + serde::ser::Serialize>() {}
    has::<flotilla_client::protocol::Transacted<'a>>();
}
fn traits_protocol_transacted_2<'de: 'a, 'a>() {
    fn has<'de: 'a, 'a, It: serde::de::Deserialize<'de>>() {}
    has::<flotilla_client::protocol::Transacted<'a>>();
}
fn variants_protocol_verdict(it: flotilla_client::protocol::Verdict) {
    match it {
        flotilla_client::protocol::Verdict::Committed { sums } => {
            let _: Vec<i64> = sums;
        }
        flotilla_client::protocol::Verdict::ConditionFailed { index, version } => {
            let _: u32 = index;
            let _: Option<u64> = version;
        }
        flotilla_client::protocol::Verdict::WriteFailed { index, reason } => {
            let _: u32 = index;
            let _: String = reason;
        }
        _ => {}
    }
}
fn traits_protocol_verdict()
where
    flotilla_client::protocol::Verdict: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_protocol_versioned<'a>() {
    fn has<'a, It: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + serde::ser::Serialize>() {}
    has::<flotilla_client::protocol::Versioned<'a>>();
}
fn traits_protocol_versioned_2<'de: 'a, 'a>() {
    fn has<'de: 'a, 'a, It: serde::de::Deserialize<'de>>() {}
    has::<flotilla_client::protocol::Versioned<'a>>();
}
const _: &str = flotilla_client::protocol::WRONG_TYPE;
fn fields_protocol_collections_counted_page<'a>(
    it: flotilla_client::protocol::collections::CountedPage<'a>,
) -> flotilla_client::protocol::collections::CountedPage<'a> {
    let flotilla_client::protocol::collections::CountedPage { rows, next, omitted } = it;
    let rows: Vec<flotilla_client::protocol::Row<'a>> = rows;
    let next: Option<flotilla_client::protocol::Slice<'a>> = next;
    let omitted: u32 = omitted;
    flotilla_client::protocol::collections::CountedPage { rows, next, omitted }
}
fn protocol_collections_counted_page_read<'a>(
    payload: &'a [u8],
) -> Option<flotilla_client::protocol::collections::CountedPage<'a>> {
    <flotilla_client::protocol::collections::CountedPage<'a>>::read(payload)
}
fn protocol_collections_counted_page_encode<'a>(
    it: &flotilla_client::protocol::collections::CountedPage<'a>,
) -> Bytes {
    <flotilla_client::protocol::collections::CountedPage<'a>>::encode(it)
}
fn traits_protocol_collections_counted_page<'a>() {
    fn has<'a, It: Send + Sync + Clone + Debug + PartialEq + Eq + serde::ser::Serialize>() {}
    has::<flotilla_client::protocol::collections::CountedPage<'a>>();
}
fn traits_protocol_collections_counted_page_2<'de: 'a, 'a>() {
    fn has<'de: 'a, 'a, It: serde::de::Deserialize<'de>>() {}
    has::<flotilla_client::protocol::collections::CountedPage<'a>>();
}
fn fields_protocol_collections_head(it: flotilla_client::protocol::collections::Head) {
    let flotilla_client::protocol::collections::Head {
        kind,
        length,
        is_packed,
        ..
    } = it;
    let _: &'static str = kind;
    let _: u64 = length;
    let _: bool = is_packed;
}
fn protocol_collections_head_read(head: &[u8]) -> Option<flotilla_client::protocol::collections::Head> {
    flotilla_client::protocol::collections::Head::read(head)
}
fn traits_protocol_collections_head()
where
    flotilla_client::protocol::collections::Head: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_protocol_collections_member(
    it: flotilla_client::protocol::collections::Member,
) -> flotilla_client::protocol::collections::Member {
    let flotilla_client::protocol::collections::Member { part, value } = it;
    let part: Bytes = part;
    let value: Option<Bytes> = value;
    flotilla_client::protocol::collections::Member { part, value }
}
fn protocol_collections_member_bytes(it: &flotilla_client::protocol::collections::Member) -> usize {
    flotilla_client::protocol::collections::Member::bytes(it)
}
fn traits_protocol_collections_member()
where
    flotilla_client::protocol::collections::Member: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn fields_protocol_collections_piece(
    it: flotilla_client::protocol::collections::Piece,
) -> flotilla_client::protocol::collections::Piece {
    let flotilla_client::protocol::collections::Piece { from, next, members } = it;
    let from: Bytes = from;
    let next: Option<Bytes> = next;
    let members: Vec<flotilla_client::protocol::collections::Member> = members;
    flotilla_client::protocol::collections::Piece { from, next, members }
}
fn protocol_collections_piece_covers(
    it: &flotilla_client::protocol::collections::Piece,
    part: &[u8],
) -> bool {
    flotilla_client::protocol::collections::Piece::covers(it, part)
}
fn protocol_collections_piece_is_whole(it: &flotilla_client::protocol::collections::Piece) -> bool {
    flotilla_client::protocol::collections::Piece::is_whole(it)
}
fn protocol_collections_piece_bytes(it: &flotilla_client::protocol::collections::Piece) -> usize {
    flotilla_client::protocol::collections::Piece::bytes(it)
}
fn traits_protocol_collections_piece()
where
    flotilla_client::protocol::collections::Piece: Send
        + Sync
        + Clone
        + Debug
        + Default
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn fields_protocol_collections_piece_totals(
    it: flotilla_client::protocol::collections::PieceTotals,
) -> flotilla_client::protocol::collections::PieceTotals {
    let flotilla_client::protocol::collections::PieceTotals { members, bytes } = it;
    let members: u64 = members;
    let bytes: u64 = bytes;
    flotilla_client::protocol::collections::PieceTotals { members, bytes }
}
fn protocol_collections_piece_totals_advance(
    it: &mut flotilla_client::protocol::collections::PieceTotals,
    piece: &flotilla_client::protocol::collections::Piece,
) -> flotilla_client::protocol::collections::PieceTotals {
    flotilla_client::protocol::collections::PieceTotals::advance(it, piece)
}
fn traits_protocol_collections_piece_totals()
where
    flotilla_client::protocol::collections::PieceTotals: Send
        + Sync
        + Clone
        + Copy
        + Debug
        + Default
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn fields_protocol_spans_changes(
    it: flotilla_client::protocol::spans::Changes,
) -> flotilla_client::protocol::spans::Changes {
    let flotilla_client::protocol::spans::Changes {
        end,
        version,
        is_current,
        events,
    } = it;
    let end: Option<Bytes> = end;
    let version: u64 = version;
    let is_current: bool = is_current;
    let events: Vec<flotilla_client::KeyEvent> = events;
    flotilla_client::protocol::spans::Changes {
        end,
        version,
        is_current,
        events,
    }
}
fn traits_protocol_spans_changes()
where
    flotilla_client::protocol::spans::Changes: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn fields_protocol_spans_cut(
    it: flotilla_client::protocol::spans::Cut,
) -> flotilla_client::protocol::spans::Cut {
    let flotilla_client::protocol::spans::Cut {
        id,
        time_ms,
        ranges,
        pending,
    } = it;
    let id: flotilla_client::protocol::spans::CutId = id;
    let time_ms: u64 = time_ms;
    let ranges: Vec<flotilla_client::protocol::spans::CutRange> = ranges;
    let pending: Vec<flotilla_client::KeyEvent> = pending;
    flotilla_client::protocol::spans::Cut {
        id,
        time_ms,
        ranges,
        pending,
    }
}
fn protocol_spans_cut_range_of<'it>(
    it: &'it flotilla_client::protocol::spans::Cut,
    key: &[u8],
) -> Option<&'it flotilla_client::protocol::spans::CutRange> {
    flotilla_client::protocol::spans::Cut::range_of(it, key)
}
fn protocol_spans_cut_deadline(
    it: &flotilla_client::protocol::spans::Cut,
    range: &flotilla_client::protocol::spans::CutRange,
    deadline: u64,
) -> u64 {
    flotilla_client::protocol::spans::Cut::deadline(it, range, deadline)
}
fn protocol_spans_cut_complete(
    it: &flotilla_client::protocol::spans::Cut,
    range: &flotilla_client::protocol::spans::CutRange,
    start: Bytes,
    page: flotilla_client::protocol::spans::Listing,
) -> flotilla_client::protocol::spans::Listing {
    flotilla_client::protocol::spans::Cut::complete(it, range, start, page)
}
fn traits_protocol_spans_cut()
where
    flotilla_client::protocol::spans::Cut: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn fields_protocol_spans_cut_id(
    it: flotilla_client::protocol::spans::CutId,
) -> flotilla_client::protocol::spans::CutId {
    let flotilla_client::protocol::spans::CutId {
        node,
        incarnation,
        number,
    } = it;
    let node: u64 = node;
    let incarnation: u64 = incarnation;
    let number: u64 = number;
    flotilla_client::protocol::spans::CutId {
        node,
        incarnation,
        number,
    }
}
fn traits_protocol_spans_cut_id()
where
    flotilla_client::protocol::spans::CutId: Send
        + Sync
        + Clone
        + Copy
        + Debug
        + PartialEq
        + Eq
        + PartialOrd
        + Ord
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn fields_protocol_spans_cut_range(
    it: flotilla_client::protocol::spans::CutRange,
) -> flotilla_client::protocol::spans::CutRange {
    let flotilla_client::protocol::spans::CutRange {
        position,
        node,
        bytes,
        time_ms,
    } = it;
    let position: flotilla_client::protocol::spans::Position = position;
    let node: u64 = node;
    let bytes: Option<u64> = bytes;
    let time_ms: u64 = time_ms;
    flotilla_client::protocol::spans::CutRange {
        position,
        node,
        bytes,
        time_ms,
    }
}
fn traits_protocol_spans_cut_range()
where
    flotilla_client::protocol::spans::CutRange: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn variants_protocol_spans_fence_state(it: flotilla_client::protocol::spans::FenceState) {
    match it {
        flotilla_client::protocol::spans::FenceState::Raised => {}
        flotilla_client::protocol::spans::FenceState::Loaded => {}
        flotilla_client::protocol::spans::FenceState::Aborted => {}
        flotilla_client::protocol::spans::FenceState::Partial => {}
        _ => {}
    }
}
fn traits_protocol_spans_fence_state()
where
    flotilla_client::protocol::spans::FenceState: Send
        + Sync
        + Clone
        + Copy
        + Debug
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn fields_protocol_spans_key_span(
    it: flotilla_client::protocol::spans::KeySpan,
) -> flotilla_client::protocol::spans::KeySpan {
    let flotilla_client::protocol::spans::KeySpan { start, end } = it;
    let start: Bytes = start;
    let end: Option<Bytes> = end;
    flotilla_client::protocol::spans::KeySpan { start, end }
}
const _: flotilla_client::protocol::spans::KeySpan = flotilla_client::protocol::spans::KeySpan::ALL;
fn protocol_spans_key_span_of_prefix(
    database: u16,
    prefix: &[u8],
) -> Vec<flotilla_client::protocol::spans::KeySpan> {
    flotilla_client::protocol::spans::KeySpan::of_prefix(database, prefix)
}
fn protocol_spans_key_span_contains(it: &flotilla_client::protocol::spans::KeySpan, key: &[u8]) -> bool {
    flotilla_client::protocol::spans::KeySpan::contains(it, key)
}
fn protocol_spans_key_span_is_empty(it: &flotilla_client::protocol::spans::KeySpan) -> bool {
    flotilla_client::protocol::spans::KeySpan::is_empty(it)
}
fn protocol_spans_key_span_overlap(
    it: &flotilla_client::protocol::spans::KeySpan,
    other: &flotilla_client::protocol::spans::KeySpan,
) -> Option<flotilla_client::protocol::spans::KeySpan> {
    flotilla_client::protocol::spans::KeySpan::overlap(it, other)
}
fn protocol_spans_key_span_touches(
    it: &flotilla_client::protocol::spans::KeySpan,
    next: &flotilla_client::protocol::spans::KeySpan,
) -> bool {
    flotilla_client::protocol::spans::KeySpan::touches(it, next)
}
fn protocol_spans_key_span_before(
    it: &flotilla_client::protocol::spans::KeySpan,
    key: &[u8],
) -> Option<flotilla_client::protocol::spans::KeySpan> {
    flotilla_client::protocol::spans::KeySpan::before(it, key)
}
fn protocol_spans_key_span_after(
    it: &flotilla_client::protocol::spans::KeySpan,
    end: Option<Bytes>,
) -> Option<flotilla_client::protocol::spans::KeySpan> {
    flotilla_client::protocol::spans::KeySpan::after(it, end)
}
fn traits_protocol_spans_key_span()
where
    flotilla_client::protocol::spans::KeySpan: Send
        + Sync
        + Clone
        + Debug
        + Default
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn fields_protocol_spans_listing(
    it: flotilla_client::protocol::spans::Listing,
) -> flotilla_client::protocol::spans::Listing {
    let flotilla_client::protocol::spans::Listing {
        end,
        version,
        records,
    } = it;
    let end: Option<Bytes> = end;
    let version: u64 = version;
    let records: Vec<flotilla_client::Record> = records;
    flotilla_client::protocol::spans::Listing {
        end,
        version,
        records,
    }
}
fn traits_protocol_spans_listing()
where
    flotilla_client::protocol::spans::Listing: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn fields_protocol_spans_position(
    it: flotilla_client::protocol::spans::Position,
) -> flotilla_client::protocol::spans::Position {
    let flotilla_client::protocol::spans::Position { span, version } = it;
    let span: flotilla_client::protocol::spans::KeySpan = span;
    let version: u64 = version;
    flotilla_client::protocol::spans::Position { span, version }
}
fn traits_protocol_spans_position()
where
    flotilla_client::protocol::spans::Position: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn fields_protocol_spans_segment(
    it: flotilla_client::protocol::spans::Segment,
) -> flotilla_client::protocol::spans::Segment {
    let flotilla_client::protocol::spans::Segment { span, feeds, fence } = it;
    let span: flotilla_client::protocol::spans::KeySpan = span;
    let feeds: Vec<flotilla_client::Feed> = feeds;
    let fence: Option<(String, flotilla_client::protocol::spans::FenceState)> = fence;
    flotilla_client::protocol::spans::Segment { span, feeds, fence }
}
fn traits_protocol_spans_segment()
where
    flotilla_client::protocol::spans::Segment: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn variants_protocol_spans_span_refusal(it: flotilla_client::protocol::spans::SpanRefusal) {
    match it {
        flotilla_client::protocol::spans::SpanRefusal::NoFeed => {}
        flotilla_client::protocol::spans::SpanRefusal::Compacted => {}
        flotilla_client::protocol::spans::SpanRefusal::Fenced(f0) => {
            let _: String = f0;
        }
        flotilla_client::protocol::spans::SpanRefusal::NotFenced => {}
        flotilla_client::protocol::spans::SpanRefusal::NotEmpty => {}
        flotilla_client::protocol::spans::SpanRefusal::TooMany => {}
        flotilla_client::protocol::spans::SpanRefusal::CutFailed(f0) => {
            let _: String = f0;
        }
        flotilla_client::protocol::spans::SpanRefusal::CutLost(f0) => {
            let _: String = f0;
        }
        flotilla_client::protocol::spans::SpanRefusal::PiecesMissing => {}
        _ => {}
    }
}
fn traits_protocol_spans_span_refusal()
where
    flotilla_client::protocol::spans::SpanRefusal: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>
        + std::error::Error
        + Display,
{
}
fn traits_protocol_spans_span_refusal_2()
where
    flotilla_client::SpanError: From<flotilla_client::protocol::spans::SpanRefusal>,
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
        _ => {}
    }
}
fn protocol_spans_span_request_is_write(it: &flotilla_client::protocol::spans::SpanRequest) -> bool {
    flotilla_client::protocol::spans::SpanRequest::is_write(it)
}
fn traits_protocol_spans_span_request()
where
    flotilla_client::protocol::spans::SpanRequest: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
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
        _ => {}
    }
}
fn protocol_spans_span_response_read(
    payload: &[u8],
) -> Option<flotilla_client::protocol::spans::SpanResponse> {
    flotilla_client::protocol::spans::SpanResponse::read(payload)
}
fn protocol_spans_span_response_encode(it: &flotilla_client::protocol::spans::SpanResponse) -> Bytes {
    flotilla_client::protocol::spans::SpanResponse::encode(it)
}
fn traits_protocol_spans_span_response()
where
    flotilla_client::protocol::spans::SpanResponse: Send
        + Sync
        + Clone
        + Debug
        + PartialEq
        + Eq
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>,
{
}
fn call_protocol_spans_split_stored_key(stored: &[u8]) -> (u16, &[u8]) {
    flotilla_client::protocol::spans::split_stored_key(stored)
}
fn call_protocol_spans_stored_key(database: u16, key: &[u8]) -> Bytes {
    flotilla_client::protocol::spans::stored_key(database, key)
}
fn traits_ranges_piece<T>()
where
    T: Send,
{
    fn has<T, It: Send>()
    where
        T: Send,
    {
    }
    has::<T, flotilla_client::ranges::Piece<T>>();
}
fn traits_ranges_piece_2<T>()
where
    T: Sync,
{
    fn has<T, It: Sync>()
    where
        T: Sync,
    {
    }
    has::<T, flotilla_client::ranges::Piece<T>>();
}
fn traits_ranges_piece_3<T: Clone>() {
    fn has<T: Clone, It: Clone>() {}
    has::<T, flotilla_client::ranges::Piece<T>>();
}
fn traits_ranges_piece_4<T: Debug>() {
    fn has<T: Debug, It: Debug>() {}
    has::<T, flotilla_client::ranges::Piece<T>>();
}
fn traits_ranges_piece_5<T: PartialEq>() {
    fn has<T: PartialEq, It: PartialEq>() {}
    has::<T, flotilla_client::ranges::Piece<T>>();
}
fn traits_ranges_piece_6<T: Eq>() {
    fn has<T: Eq, It: Eq>() {}
    has::<T, flotilla_client::ranges::Piece<T>>();
}
fn ranges_ranges_iter<T>(
    it: &flotilla_client::ranges::Ranges<T>,
) -> std::slice::Iter<'_, flotilla_client::ranges::Piece<T>> {
    <flotilla_client::ranges::Ranges<T>>::iter(it)
}
fn ranges_ranges_from<T>(
    it: &flotilla_client::ranges::Ranges<T>,
    place: usize,
) -> &[flotilla_client::ranges::Piece<T>] {
    <flotilla_client::ranges::Ranges<T>>::from(it, place)
}
fn ranges_ranges_learn_new<T>(
    it: &mut flotilla_client::ranges::Ranges<T>,
    news: flotilla_client::ranges::Piece<T>,
) -> flotilla_client::ranges::Learned {
    <flotilla_client::ranges::Ranges<T>>::learn_new(it, news)
}
fn traits_ranges_ranges<T>()
where
    T: Send,
{
    fn has<T, It: Send>()
    where
        T: Send,
    {
    }
    has::<T, flotilla_client::ranges::Ranges<T>>();
}
fn traits_ranges_ranges_2<T>()
where
    T: Sync,
{
    fn has<T, It: Sync>()
    where
        T: Sync,
    {
    }
    has::<T, flotilla_client::ranges::Ranges<T>>();
}
fn traits_ranges_ranges_3<T: Clone>() {
    fn has<T: Clone, It: Clone>() {}
    has::<T, flotilla_client::ranges::Ranges<T>>();
}
fn traits_ranges_ranges_4<T: Debug>() {
    fn has<T: Debug, It: Debug>() {}
    has::<T, flotilla_client::ranges::Ranges<T>>();
}
fn traits_ranges_ranges_5<T>() {
    fn has<T, It: Default>() {}
    has::<T, flotilla_client::ranges::Ranges<T>>();
}
