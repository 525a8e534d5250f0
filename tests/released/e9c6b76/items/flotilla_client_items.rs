//! The public items of `flotilla-client` at e9c6b76. See `mod.rs`.

use super::*;

use flotilla_client::{
    AuditRow as _, AuditVerdict as _, Client as _, ClientOptions as _, ClockRow as _, ClockVerdict as _,
    Condition as _, ConnectError as _, Error as _, Found as _, Incomplete as _, LoadRow as _, MemberRow as _,
    NodeRow as _, Page as _, PartRow as _, Pool as _, RangeRow as _, Reason as _, ReplicaRole as _,
    ReplicaRow as _, Rows as _, SplitBy as _, SplitOrder as _, SplitReport as _, Status as _, Swapped as _,
    Tls as _, TlsError as _, Ttl as _, Write as _, blocking::Client as _, blocking::Rows as _,
    limits::ACK_DELAY_MAX as _, limits::BACKOFF_MAX as _, limits::BACKOFF_MIN as _,
    limits::BATCH_OPERATIONS_MAX as _, limits::CLOCK_STEP_MIN_MS as _, limits::CLOCKS_DIFFER_MAX as _,
    limits::DIAL_STAGGER as _, limits::DIAL_TIMEOUT as _, limits::IDLE_TIMEOUT as _,
    limits::INITIAL_WINDOW as _, limits::KEEP_ALIVE as _, limits::OUTSTANDING_MAX as _,
    limits::PACKETS_PER_ACK as _, limits::PAGE_ROWS as _, limits::PARTS_BYTES_MAX as _,
    limits::PARTS_MAX as _, limits::QUEUE_BYTES_MAX as _, limits::RANGE_AHEAD_MAX as _,
    limits::RECEIVE_WINDOW as _, limits::REQUEST_BYTES_MAX as _, limits::RESEND_WAIT_MAX as _,
    limits::RESEND_WAIT_MIN as _, limits::RESPONSE_BYTES_MAX as _, limits::ROUTES_AGE_MAX as _,
    limits::ROUTES_TIMEOUT as _, limits::SEND_WINDOW as _, limits::SOCKET_BYTES as _,
    limits::TIMEOUT_MAX as _, limits::TTL_MS_MAX as _, limits::WRITE_BYTES_MAX as _, protocol::ALPN as _,
    protocol::AuditRow as _, protocol::AuditVerdict as _, protocol::Call as _, protocol::ClockRow as _,
    protocol::ClockVerdict as _, protocol::Expect as _, protocol::HEAD_BYTES as _, protocol::LoadRow as _,
    protocol::Malformed as _, protocol::Mark as _, protocol::MemberRow as _, protocol::NUMBER_BYTES as _,
    protocol::NodeRow as _, protocol::Operation as _, protocol::PartRow as _, protocol::RangeRow as _,
    protocol::Reason as _, protocol::Rejection as _, protocol::ReplicaRole as _, protocol::ReplicaRow as _,
    protocol::Request as _, protocol::Response as _, protocol::RouteRow as _, protocol::Routes as _,
    protocol::Row as _, protocol::SERVER_NAME as _, protocol::Slice as _, protocol::SplitBy as _,
    protocol::SplitOrder as _, protocol::SplitReport as _, protocol::Status as _, protocol::UNSUPPORTED as _,
    protocol::Unreadable as _, protocol::VERSION as _, protocol::Version as _, protocol::Versioned as _,
    protocol::added::deserialize as _, protocol::added::serialize as _, ranges::Learned as _,
    ranges::Piece as _, ranges::Ranges as _,
};

fn fields_audit_row(it: flotilla_client::AuditRow) {
    let flotilla_client::AuditRow { range, at, verdict } = it;
    let _: u64 = range;
    let _: u64 = at;
    let _: flotilla_client::AuditVerdict = verdict;
}
fn traits_audit_row()
where
    flotilla_client::AuditRow: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + serde::ser::Serialize,
{
}
fn variants_audit_verdict(it: flotilla_client::AuditVerdict) {
    match it {
        flotilla_client::AuditVerdict::Same => {}
        flotilla_client::AuditVerdict::Barred => {}
        flotilla_client::AuditVerdict::Unclear => {}
    }
}
fn traits_audit_verdict()
where
    flotilla_client::AuditVerdict:
        Send + Sync + Clone + Copy + Debug + PartialEq + Eq + serde::ser::Serialize,
{
}
async fn client_connect(
    options: flotilla_client::ClientOptions,
) -> Result<flotilla_client::Client, flotilla_client::ConnectError> {
    flotilla_client::Client::connect(options).await
}
fn client_with_timeout(it: &flotilla_client::Client, timeout: Duration) -> flotilla_client::Client {
    flotilla_client::Client::with_timeout(it, timeout)
}
async fn client_get(
    it: &flotilla_client::Client,
    key: &[u8],
) -> Result<Option<flotilla_client::Found>, flotilla_client::Error> {
    flotilla_client::Client::get(it, key).await
}
async fn client_put(
    it: &flotilla_client::Client,
    key: &[u8],
    value: &[u8],
) -> Result<(), flotilla_client::Error> {
    flotilla_client::Client::put(it, key, value).await
}
async fn client_delete(it: &flotilla_client::Client, key: &[u8]) -> Result<bool, flotilla_client::Error> {
    flotilla_client::Client::delete(it, key).await
}
async fn client_scan(
    it: &flotilla_client::Client,
    start: &[u8],
    end: Option<&[u8]>,
    limit: u32,
    values: bool,
) -> Result<flotilla_client::Page, flotilla_client::Error> {
    flotilla_client::Client::scan(it, start, end, limit, values).await
}
async fn client_cas(
    it: &flotilla_client::Client,
    key: &[u8],
    condition: flotilla_client::Condition<'_>,
    value: Option<&[u8]>,
) -> Result<flotilla_client::Swapped, flotilla_client::Error> {
    flotilla_client::Client::cas(it, key, condition, value).await
}
async fn client_batch(
    it: &flotilla_client::Client,
    writes: &[flotilla_client::Write<'_>],
) -> Result<(), flotilla_client::Error> {
    flotilla_client::Client::batch(it, writes).await
}
async fn client_status(
    it: &flotilla_client::Client,
) -> Result<flotilla_client::Status, flotilla_client::Error> {
    flotilla_client::Client::status(it).await
}
async fn client_ranges(
    it: &flotilla_client::Client,
) -> Result<Vec<flotilla_client::RangeRow>, flotilla_client::Error> {
    flotilla_client::Client::ranges(it).await
}
async fn client_nodes(
    it: &flotilla_client::Client,
) -> Result<Vec<flotilla_client::NodeRow>, flotilla_client::Error> {
    flotilla_client::Client::nodes(it).await
}
async fn client_replica(
    it: &flotilla_client::Client,
    range: u64,
) -> Result<Option<flotilla_client::ReplicaRow>, flotilla_client::Error> {
    flotilla_client::Client::replica(it, range).await
}
async fn client_loads(
    it: &flotilla_client::Client,
) -> Result<Vec<flotilla_client::LoadRow>, flotilla_client::Error> {
    flotilla_client::Client::loads(it).await
}
async fn client_audits(
    it: &flotilla_client::Client,
) -> Result<Vec<flotilla_client::AuditRow>, flotilla_client::Error> {
    flotilla_client::Client::audits(it).await
}
async fn client_clocks(
    it: &flotilla_client::Client,
) -> Result<Vec<flotilla_client::ClockRow>, flotilla_client::Error> {
    flotilla_client::Client::clocks(it).await
}
async fn client_meta(it: &flotilla_client::Client, query: &[u8]) -> Result<Bytes, flotilla_client::Error> {
    flotilla_client::Client::meta(it, query).await
}
async fn client_picture(it: &flotilla_client::Client) -> Result<Vec<u8>, flotilla_client::Error> {
    flotilla_client::Client::picture(it).await
}
async fn client_inquire(
    it: &flotilla_client::Client,
    question: &[u8],
) -> Result<Vec<u8>, flotilla_client::Error> {
    flotilla_client::Client::inquire(it, question).await
}
async fn client_order(it: &flotilla_client::Client, command: &[u8]) -> Result<Bytes, flotilla_client::Error> {
    flotilla_client::Client::order(it, command).await
}
async fn client_init(it: &flotilla_client::Client) -> Result<bool, flotilla_client::Error> {
    flotilla_client::Client::init(it).await
}
async fn client_join(it: &flotilla_client::Client, newcomer: &[u8]) -> Result<Bytes, flotilla_client::Error> {
    flotilla_client::Client::join(it, newcomer).await
}
async fn client_split(
    it: &flotilla_client::Client,
    order: &flotilla_client::SplitOrder,
) -> Result<flotilla_client::SplitReport, flotilla_client::Error> {
    flotilla_client::Client::split(it, order).await
}
fn client_is_up(it: &flotilla_client::Client) -> bool {
    flotilla_client::Client::is_up(it)
}
async fn client_increment(
    it: &flotilla_client::Client,
    key: &[u8],
    by: i64,
) -> Result<i64, flotilla_client::Error> {
    flotilla_client::Client::increment(it, key, by).await
}
async fn client_increment_with_ttl(
    it: &flotilla_client::Client,
    key: &[u8],
    by: i64,
    ttl: Duration,
) -> Result<i64, flotilla_client::Error> {
    flotilla_client::Client::increment_with_ttl(it, key, by, ttl).await
}
async fn client_put_with_ttl(
    it: &flotilla_client::Client,
    key: &[u8],
    value: &[u8],
    ttl: Duration,
) -> Result<(), flotilla_client::Error> {
    flotilla_client::Client::put_with_ttl(it, key, value, ttl).await
}
async fn client_cas_with_ttl(
    it: &flotilla_client::Client,
    key: &[u8],
    condition: flotilla_client::Condition<'_>,
    value: &[u8],
    ttl: Duration,
) -> Result<flotilla_client::Swapped, flotilla_client::Error> {
    flotilla_client::Client::cas_with_ttl(it, key, condition, value, ttl).await
}
async fn client_expire(
    it: &flotilla_client::Client,
    key: &[u8],
    ttl: Duration,
) -> Result<bool, flotilla_client::Error> {
    flotilla_client::Client::expire(it, key, ttl).await
}
async fn client_persist(it: &flotilla_client::Client, key: &[u8]) -> Result<bool, flotilla_client::Error> {
    flotilla_client::Client::persist(it, key).await
}
async fn client_ttl(
    it: &flotilla_client::Client,
    key: &[u8],
) -> Result<flotilla_client::Ttl, flotilla_client::Error> {
    flotilla_client::Client::ttl(it, key).await
}
async fn client_get_many(
    it: &flotilla_client::Client,
    keys: &[impl AsRef<[u8]>],
) -> Result<Vec<Option<Bytes>>, flotilla_client::Error> {
    flotilla_client::Client::get_many(it, keys).await
}
async fn client_put_many(
    it: &flotilla_client::Client,
    pairs: &[(impl AsRef<[u8]>, impl AsRef<[u8]>)],
) -> Result<(), flotilla_client::Incomplete> {
    flotilla_client::Client::put_many(it, pairs).await
}
async fn client_delete_many(
    it: &flotilla_client::Client,
    keys: &[impl AsRef<[u8]>],
) -> Result<u64, flotilla_client::Incomplete> {
    flotilla_client::Client::delete_many(it, keys).await
}
fn client_scan_prefix(it: &flotilla_client::Client, prefix: &[u8]) -> flotilla_client::Rows {
    flotilla_client::Client::scan_prefix(it, prefix)
}
fn client_scan_range(
    it: &flotilla_client::Client,
    start: &[u8],
    end: Option<&[u8]>,
) -> flotilla_client::Rows {
    flotilla_client::Client::scan_range(it, start, end)
}
fn traits_client()
where
    flotilla_client::Client: Send + Sync + Clone,
{
}
fn fields_client_options(it: flotilla_client::ClientOptions) {
    let flotilla_client::ClientOptions {
        endpoints,
        tls,
        timeout,
        first,
        exactly_once,
    } = it;
    let _: Vec<String> = endpoints;
    let _: flotilla_client::Tls = tls;
    let _: Duration = timeout;
    let _: usize = first;
    let _: bool = exactly_once;
}
fn client_options_new<T: Into<String>>(
    endpoints: impl IntoIterator<Item = T>,
    tls: flotilla_client::Tls,
) -> flotilla_client::ClientOptions {
    flotilla_client::ClientOptions::new::<T>(endpoints, tls)
}
fn traits_client_options()
where
    flotilla_client::ClientOptions: Send + Sync + Clone + Debug,
{
}
fn fields_clock_row(it: flotilla_client::ClockRow) {
    let flotilla_client::ClockRow {
        node,
        ahead_ms,
        verdict,
    } = it;
    let _: u64 = node;
    let _: i64 = ahead_ms;
    let _: flotilla_client::ClockVerdict = verdict;
}
fn traits_clock_row()
where
    flotilla_client::ClockRow: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + serde::ser::Serialize,
{
}
fn variants_clock_verdict(it: flotilla_client::ClockVerdict) {
    match it {
        flotilla_client::ClockVerdict::Right => {}
        flotilla_client::ClockVerdict::Wrong => {}
        flotilla_client::ClockVerdict::Unclear => {}
    }
}
fn traits_clock_verdict()
where
    flotilla_client::ClockVerdict:
        Send + Sync + Clone + Copy + Debug + PartialEq + Eq + serde::ser::Serialize,
{
}
fn variants_condition<'a>(it: flotilla_client::Condition<'a>) {
    match it {
        flotilla_client::Condition::Absent => {}
        flotilla_client::Condition::Present => {}
        flotilla_client::Condition::Version(f0) => {
            let _: u64 = f0;
        }
        flotilla_client::Condition::Value(f0) => {
            let _: &'a [u8] = f0;
        }
    }
}
fn fields_connect_error(it: flotilla_client::ConnectError) {
    let flotilla_client::ConnectError(f0) = it;
    let _: Vec<(String, String)> = f0;
}
fn traits_connect_error()
where
    flotilla_client::ConnectError: Send + Sync + Clone + Debug + std::error::Error + Display + PartialEq + Eq,
{
}
fn variants_error(it: flotilla_client::Error) {
    match it {
        flotilla_client::Error::Refused(f0) => {
            let _: flotilla_client::Reason = f0;
        }
        flotilla_client::Error::Unknown => {}
        flotilla_client::Error::TimedOut => {}
        flotilla_client::Error::CannotConnect(f0) => {
            let _: String = f0;
        }
        flotilla_client::Error::Disconnected => {}
        flotilla_client::Error::Dropped => {}
        flotilla_client::Error::BadRequest(f0) => {
            let _: String = f0;
        }
        flotilla_client::Error::KeyTooLarge(f0) => {
            let _: u64 = f0;
        }
        flotilla_client::Error::ValueTooLarge(f0) => {
            let _: u64 = f0;
        }
        flotilla_client::Error::CrossRange => {}
        flotilla_client::Error::Protocol(f0) => {
            let _: String = f0;
        }
    }
}
fn error_is_unsupported(it: &flotilla_client::Error) -> bool {
    flotilla_client::Error::is_unsupported(it)
}
fn traits_error()
where
    flotilla_client::Error: Send
        + Sync
        + Clone
        + Debug
        + std::error::Error
        + Display
        + PartialEq
        + Eq
        + From<flotilla_client::protocol::Malformed>
        + From<flotilla_client::Incomplete>,
{
}
fn fields_found(it: flotilla_client::Found) {
    let flotilla_client::Found { value, version } = it;
    let _: Bytes = value;
    let _: u64 = version;
}
fn traits_found()
where
    flotilla_client::Found: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn fields_incomplete(it: flotilla_client::Incomplete) {
    let flotilla_client::Incomplete { failed, keys, .. } = it;
    let _: Vec<(usize, flotilla_client::Error)> = failed;
    let _: usize = keys;
}
fn traits_incomplete()
where
    flotilla_client::Incomplete: Send + Sync + Clone + Debug + std::error::Error + Display + PartialEq + Eq,
{
}
fn fields_load_row(it: flotilla_client::LoadRow) {
    let flotilla_client::LoadRow {
        range,
        reads,
        writes,
        written,
        bytes,
        unsplit,
    } = it;
    let _: u64 = range;
    let _: u64 = reads;
    let _: u64 = writes;
    let _: u64 = written;
    let _: Option<u64> = bytes;
    let _: String = unsplit;
}
fn traits_load_row()
where
    flotilla_client::LoadRow: Send + Sync + Clone + Debug + Default + PartialEq + Eq + serde::ser::Serialize,
{
}
fn fields_member_row(it: flotilla_client::MemberRow) {
    let flotilla_client::MemberRow {
        replica,
        node,
        votes,
        votes_outgoing,
        progress,
    } = it;
    let _: u64 = replica;
    let _: u64 = node;
    let _: bool = votes;
    let _: bool = votes_outgoing;
    let _: Option<(u64, u64)> = progress;
}
fn traits_member_row()
where
    flotilla_client::MemberRow:
        Send + Sync + Clone + Debug + Default + PartialEq + Eq + serde::ser::Serialize,
{
}
fn fields_node_row(it: flotilla_client::NodeRow) {
    let flotilla_client::NodeRow {
        id,
        address,
        live,
        replicas,
        leads,
        version,
        labels,
    } = it;
    let _: u64 = id;
    let _: String = address;
    let _: bool = live;
    let _: u64 = replicas;
    let _: u64 = leads;
    let _: String = version;
    let _: Vec<(String, String)> = labels;
}
fn traits_node_row()
where
    flotilla_client::NodeRow: Send + Sync + Clone + Debug + Default + PartialEq + Eq + serde::ser::Serialize,
{
}
fn fields_page(it: flotilla_client::Page) {
    let flotilla_client::Page { rows, next } = it;
    let _: Vec<(Bytes, Option<Bytes>)> = rows;
    let _: Option<Bytes> = next;
}
fn traits_page()
where
    flotilla_client::Page: Send + Sync + Clone + Debug + Default + PartialEq + Eq,
{
}
fn fields_part_row(it: flotilla_client::PartRow) {
    let flotilla_client::PartRow {
        id,
        start,
        end,
        generation,
        keys,
        bytes,
    } = it;
    let _: u64 = id;
    let _: Vec<u8> = start;
    let _: Option<Vec<u8>> = end;
    let _: u64 = generation;
    let _: u64 = keys;
    let _: u64 = bytes;
}
fn traits_part_row()
where
    flotilla_client::PartRow: Send + Sync + Clone + Debug + Default + PartialEq + Eq + serde::ser::Serialize,
{
}
async fn pool_get_many(
    it: &flotilla_client::Pool,
    keys: &[impl AsRef<[u8]>],
) -> Result<Vec<Option<Bytes>>, flotilla_client::Error> {
    flotilla_client::Pool::get_many(it, keys).await
}
async fn pool_put_many(
    it: &flotilla_client::Pool,
    pairs: &[(impl AsRef<[u8]>, impl AsRef<[u8]>)],
) -> Result<(), flotilla_client::Incomplete> {
    flotilla_client::Pool::put_many(it, pairs).await
}
async fn pool_delete_many(
    it: &flotilla_client::Pool,
    keys: &[impl AsRef<[u8]>],
) -> Result<u64, flotilla_client::Incomplete> {
    flotilla_client::Pool::delete_many(it, keys).await
}
async fn pool_connect(
    options: flotilla_client::ClientOptions,
    count: usize,
) -> Result<flotilla_client::Pool, flotilla_client::ConnectError> {
    flotilla_client::Pool::connect(options, count).await
}
fn pool_for_key<'it>(it: &'it flotilla_client::Pool, key: &[u8]) -> &'it flotilla_client::Client {
    flotilla_client::Pool::for_key(it, key)
}
fn pool_connections<'it>(it: &'it flotilla_client::Pool) -> &'it [flotilla_client::Client] {
    flotilla_client::Pool::connections(it)
}
fn pool_scan_prefix(it: &flotilla_client::Pool, prefix: &[u8]) -> flotilla_client::Rows {
    flotilla_client::Pool::scan_prefix(it, prefix)
}
fn pool_scan_range(it: &flotilla_client::Pool, start: &[u8], end: Option<&[u8]>) -> flotilla_client::Rows {
    flotilla_client::Pool::scan_range(it, start, end)
}
fn traits_pool()
where
    flotilla_client::Pool: Send + Sync + Clone,
{
}
fn fields_range_row(it: flotilla_client::RangeRow) {
    let flotilla_client::RangeRow {
        id,
        start,
        end,
        leader,
        voters,
        term,
        applied,
        generation,
        learners,
    } = it;
    let _: u64 = id;
    let _: Vec<u8> = start;
    let _: Option<Vec<u8>> = end;
    let _: Option<u64> = leader;
    let _: Vec<u64> = voters;
    let _: u64 = term;
    let _: u64 = applied;
    let _: u64 = generation;
    let _: Vec<u64> = learners;
}
fn range_row_homes(it: &flotilla_client::RangeRow) -> std::collections::BTreeSet<u64> {
    flotilla_client::RangeRow::homes(it)
}
fn traits_range_row()
where
    flotilla_client::RangeRow: Send + Sync + Clone + Debug + Default + PartialEq + Eq + serde::ser::Serialize,
{
}
fn variants_reason(it: flotilla_client::Reason) {
    match it {
        flotilla_client::Reason::NoLeader => {}
        flotilla_client::Reason::Overloaded => {}
        flotilla_client::Reason::Stopping => {}
        flotilla_client::Reason::TimedOut => {}
        flotilla_client::Reason::Moved => {}
        flotilla_client::Reason::NoSpace => {}
        flotilla_client::Reason::NoCluster => {}
    }
}
fn traits_reason()
where
    flotilla_client::Reason:
        Send + Sync + Clone + Copy + Debug + PartialEq + Eq + serde::ser::Serialize + Display,
{
}
fn variants_replica_role(it: flotilla_client::ReplicaRole) {
    match it {
        flotilla_client::ReplicaRole::Follower => {}
        flotilla_client::ReplicaRole::PreCandidate => {}
        flotilla_client::ReplicaRole::Candidate => {}
        flotilla_client::ReplicaRole::Leader => {}
    }
}
fn replica_role_name(it: flotilla_client::ReplicaRole) -> &'static str {
    flotilla_client::ReplicaRole::name(it)
}
fn traits_replica_role()
where
    flotilla_client::ReplicaRole:
        Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + serde::ser::Serialize,
{
}
fn fields_replica_row(it: flotilla_client::ReplicaRow) {
    let flotilla_client::ReplicaRow {
        id,
        role,
        term,
        leader,
        truncated,
        last,
        durable,
        commit,
        applied,
        generation,
        members,
        quorum_silent_ms,
    } = it;
    let _: u64 = id;
    let _: flotilla_client::ReplicaRole = role;
    let _: u64 = term;
    let _: Option<u64> = leader;
    let _: u64 = truncated;
    let _: u64 = last;
    let _: u64 = durable;
    let _: u64 = commit;
    let _: u64 = applied;
    let _: u64 = generation;
    let _: Vec<flotilla_client::MemberRow> = members;
    let _: Option<u64> = quorum_silent_ms;
}
fn traits_replica_row()
where
    flotilla_client::ReplicaRow:
        Send + Sync + Clone + Debug + Default + PartialEq + Eq + serde::ser::Serialize,
{
}
fn rows_keys_only(it: flotilla_client::Rows) -> flotilla_client::Rows {
    flotilla_client::Rows::keys_only(it)
}
fn rows_page_rows(it: flotilla_client::Rows, rows: u32) -> flotilla_client::Rows {
    flotilla_client::Rows::page_rows(it, rows)
}
fn rows_after(it: flotilla_client::Rows, key: &[u8]) -> flotilla_client::Rows {
    flotilla_client::Rows::after(it, key)
}
async fn rows_next(it: &mut flotilla_client::Rows) -> Option<Result<(Bytes, Bytes), flotilla_client::Error>> {
    flotilla_client::Rows::next(it).await
}
fn traits_rows()
where
    flotilla_client::Rows: Send,
{
}
fn variants_split_by(it: flotilla_client::SplitBy) {
    match it {
        flotilla_client::SplitBy::Size => {}
        flotilla_client::SplitBy::Load => {}
    }
}
fn traits_split_by()
where
    flotilla_client::SplitBy: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + serde::ser::Serialize,
{
}
fn fields_split_order(it: flotilla_client::SplitOrder) {
    let flotilla_client::SplitOrder {
        range,
        generation,
        keys,
        parts,
        dry_run,
        by,
    } = it;
    let _: Option<u64> = range;
    let _: Option<u64> = generation;
    let _: Vec<Vec<u8>> = keys;
    let _: Option<u32> = parts;
    let _: bool = dry_run;
    let _: Option<flotilla_client::SplitBy> = by;
}
fn traits_split_order()
where
    flotilla_client::SplitOrder:
        Send + Sync + Clone + Debug + Default + PartialEq + Eq + serde::ser::Serialize,
{
}
fn fields_split_report(it: flotilla_client::SplitReport) {
    let flotilla_client::SplitReport {
        before,
        after,
        borders,
    } = it;
    let _: Vec<flotilla_client::PartRow> = before;
    let _: Vec<flotilla_client::PartRow> = after;
    let _: Vec<Vec<u8>> = borders;
}
fn traits_split_report()
where
    flotilla_client::SplitReport:
        Send + Sync + Clone + Debug + Default + PartialEq + Eq + serde::ser::Serialize,
{
}
fn fields_status(it: flotilla_client::Status) {
    let flotilla_client::Status {
        cluster_id,
        node,
        version,
        ready,
        nodes,
        nodes_live,
        ranges,
        ranges_led,
        leads,
        uptime_seconds,
        ids_left,
        origin,
    } = it;
    let _: String = cluster_id;
    let _: u64 = node;
    let _: String = version;
    let _: bool = ready;
    let _: u64 = nodes;
    let _: u64 = nodes_live;
    let _: u64 = ranges;
    let _: u64 = ranges_led;
    let _: u64 = leads;
    let _: u64 = uptime_seconds;
    let _: u64 = ids_left;
    let _: u32 = origin;
}
fn traits_status()
where
    flotilla_client::Status: Send + Sync + Clone + Debug + Default + PartialEq + Eq + serde::ser::Serialize,
{
}
fn variants_swapped(it: flotilla_client::Swapped) {
    match it {
        flotilla_client::Swapped::Yes(f0) => {
            let _: u64 = f0;
        }
        flotilla_client::Swapped::No(f0) => {
            let _: Option<u64> = f0;
        }
    }
}
fn traits_swapped()
where
    flotilla_client::Swapped: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn tls_from_files(
    ca: &std::path::Path,
    cert: &std::path::Path,
    key: &std::path::Path,
) -> Result<flotilla_client::Tls, flotilla_client::TlsError> {
    flotilla_client::Tls::from_files(ca, cert, key)
}
fn tls_from_pem(
    ca: impl AsRef<[u8]>,
    cert: impl AsRef<[u8]>,
    key: impl AsRef<[u8]>,
) -> Result<flotilla_client::Tls, flotilla_client::TlsError> {
    flotilla_client::Tls::from_pem(ca, cert, key)
}
fn tls_from_der(
    ca: rustls::pki_types::CertificateDer<'static>,
    chain: Vec<rustls::pki_types::CertificateDer<'static>>,
    key: rustls::pki_types::PrivateKeyDer<'static>,
) -> Result<flotilla_client::Tls, flotilla_client::TlsError> {
    flotilla_client::Tls::from_der(ca, chain, key)
}
fn traits_tls()
where
    flotilla_client::Tls: Send + Sync + Clone + Debug,
{
}
fn variants_tls_error(it: flotilla_client::TlsError) {
    match it {
        flotilla_client::TlsError::File { path, why } => {
            let _: std::path::PathBuf = path;
            let _: String = why;
        }
        flotilla_client::TlsError::Unusable(f0) => {
            let _: rustls::Error = f0;
        }
        flotilla_client::TlsError::NoSuite => {}
    }
}
fn traits_tls_error()
where
    flotilla_client::TlsError: Send + Sync + Debug + std::error::Error + Display + From<rustls::Error>,
{
}
fn variants_ttl(it: flotilla_client::Ttl) {
    match it {
        flotilla_client::Ttl::Absent => {}
        flotilla_client::Ttl::Forever => {}
        flotilla_client::Ttl::Left(f0) => {
            let _: Duration = f0;
        }
        _ => {}
    }
}
fn traits_ttl()
where
    flotilla_client::Ttl: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn variants_write<'a>(it: flotilla_client::Write<'a>) {
    match it {
        flotilla_client::Write::Put(f0, f1) => {
            let _: &'a [u8] = f0;
            let _: &'a [u8] = f1;
        }
        flotilla_client::Write::Delete(f0) => {
            let _: &'a [u8] = f0;
        }
    }
}
fn blocking_client_connect(
    options: flotilla_client::ClientOptions,
) -> Result<flotilla_client::blocking::Client, flotilla_client::ConnectError> {
    flotilla_client::blocking::Client::connect(options)
}
fn blocking_client_connect_pool(
    options: flotilla_client::ClientOptions,
    count: usize,
) -> Result<flotilla_client::blocking::Client, flotilla_client::ConnectError> {
    flotilla_client::blocking::Client::connect_pool(options, count)
}
fn blocking_client_with_timeout(
    it: &flotilla_client::blocking::Client,
    timeout: Duration,
) -> flotilla_client::blocking::Client {
    flotilla_client::blocking::Client::with_timeout(it, timeout)
}
fn blocking_client_get(
    it: &flotilla_client::blocking::Client,
    key: &[u8],
) -> Result<Option<flotilla_client::Found>, flotilla_client::Error> {
    flotilla_client::blocking::Client::get(it, key)
}
fn blocking_client_put(
    it: &flotilla_client::blocking::Client,
    key: &[u8],
    value: &[u8],
) -> Result<(), flotilla_client::Error> {
    flotilla_client::blocking::Client::put(it, key, value)
}
fn blocking_client_delete(
    it: &flotilla_client::blocking::Client,
    key: &[u8],
) -> Result<bool, flotilla_client::Error> {
    flotilla_client::blocking::Client::delete(it, key)
}
fn blocking_client_cas(
    it: &flotilla_client::blocking::Client,
    key: &[u8],
    condition: flotilla_client::Condition<'_>,
    value: Option<&[u8]>,
) -> Result<flotilla_client::Swapped, flotilla_client::Error> {
    flotilla_client::blocking::Client::cas(it, key, condition, value)
}
fn blocking_client_put_with_ttl(
    it: &flotilla_client::blocking::Client,
    key: &[u8],
    value: &[u8],
    ttl: Duration,
) -> Result<(), flotilla_client::Error> {
    flotilla_client::blocking::Client::put_with_ttl(it, key, value, ttl)
}
fn blocking_client_cas_with_ttl(
    it: &flotilla_client::blocking::Client,
    key: &[u8],
    condition: flotilla_client::Condition<'_>,
    value: &[u8],
    ttl: Duration,
) -> Result<flotilla_client::Swapped, flotilla_client::Error> {
    flotilla_client::blocking::Client::cas_with_ttl(it, key, condition, value, ttl)
}
fn blocking_client_expire(
    it: &flotilla_client::blocking::Client,
    key: &[u8],
    ttl: Duration,
) -> Result<bool, flotilla_client::Error> {
    flotilla_client::blocking::Client::expire(it, key, ttl)
}
fn blocking_client_persist(
    it: &flotilla_client::blocking::Client,
    key: &[u8],
) -> Result<bool, flotilla_client::Error> {
    flotilla_client::blocking::Client::persist(it, key)
}
fn blocking_client_ttl(
    it: &flotilla_client::blocking::Client,
    key: &[u8],
) -> Result<flotilla_client::Ttl, flotilla_client::Error> {
    flotilla_client::blocking::Client::ttl(it, key)
}
fn blocking_client_increment(
    it: &flotilla_client::blocking::Client,
    key: &[u8],
    by: i64,
) -> Result<i64, flotilla_client::Error> {
    flotilla_client::blocking::Client::increment(it, key, by)
}
fn blocking_client_increment_with_ttl(
    it: &flotilla_client::blocking::Client,
    key: &[u8],
    by: i64,
    ttl: Duration,
) -> Result<i64, flotilla_client::Error> {
    flotilla_client::blocking::Client::increment_with_ttl(it, key, by, ttl)
}
fn blocking_client_batch(
    it: &flotilla_client::blocking::Client,
    writes: &[flotilla_client::Write<'_>],
) -> Result<(), flotilla_client::Error> {
    flotilla_client::blocking::Client::batch(it, writes)
}
fn blocking_client_get_many(
    it: &flotilla_client::blocking::Client,
    keys: &[impl AsRef<[u8]>],
) -> Result<Vec<Option<Bytes>>, flotilla_client::Error> {
    flotilla_client::blocking::Client::get_many(it, keys)
}
fn blocking_client_put_many(
    it: &flotilla_client::blocking::Client,
    pairs: &[(impl AsRef<[u8]>, impl AsRef<[u8]>)],
) -> Result<(), flotilla_client::Incomplete> {
    flotilla_client::blocking::Client::put_many(it, pairs)
}
fn blocking_client_delete_many(
    it: &flotilla_client::blocking::Client,
    keys: &[impl AsRef<[u8]>],
) -> Result<u64, flotilla_client::Incomplete> {
    flotilla_client::blocking::Client::delete_many(it, keys)
}
fn blocking_client_scan_prefix(
    it: &flotilla_client::blocking::Client,
    prefix: &[u8],
) -> flotilla_client::blocking::Rows {
    flotilla_client::blocking::Client::scan_prefix(it, prefix)
}
fn blocking_client_scan_range(
    it: &flotilla_client::blocking::Client,
    start: &[u8],
    end: Option<&[u8]>,
) -> flotilla_client::blocking::Rows {
    flotilla_client::blocking::Client::scan_range(it, start, end)
}
fn blocking_client_status(
    it: &flotilla_client::blocking::Client,
) -> Result<flotilla_client::Status, flotilla_client::Error> {
    flotilla_client::blocking::Client::status(it)
}
fn traits_blocking_client()
where
    flotilla_client::blocking::Client: Send + Sync + Clone,
{
}
fn blocking_rows_keys_only(it: flotilla_client::blocking::Rows) -> flotilla_client::blocking::Rows {
    flotilla_client::blocking::Rows::keys_only(it)
}
fn blocking_rows_page_rows(
    it: flotilla_client::blocking::Rows,
    rows: u32,
) -> flotilla_client::blocking::Rows {
    flotilla_client::blocking::Rows::page_rows(it, rows)
}
fn blocking_rows_after(it: flotilla_client::blocking::Rows, key: &[u8]) -> flotilla_client::blocking::Rows {
    flotilla_client::blocking::Rows::after(it, key)
}
fn traits_blocking_rows()
where
    flotilla_client::blocking::Rows: Send + Iterator,
{
}
const _: Duration = flotilla_client::limits::ACK_DELAY_MAX;
const _: Duration = flotilla_client::limits::BACKOFF_MAX;
const _: Duration = flotilla_client::limits::BACKOFF_MIN;
const _: usize = flotilla_client::limits::BATCH_OPERATIONS_MAX;
const _: Duration = flotilla_client::limits::CLOCKS_DIFFER_MAX;
const _: u64 = flotilla_client::limits::CLOCK_STEP_MIN_MS;
const _: Duration = flotilla_client::limits::DIAL_STAGGER;
const _: Duration = flotilla_client::limits::DIAL_TIMEOUT;
const _: Duration = flotilla_client::limits::IDLE_TIMEOUT;
const _: u64 = flotilla_client::limits::INITIAL_WINDOW;
const _: Duration = flotilla_client::limits::KEEP_ALIVE;
const _: usize = flotilla_client::limits::OUTSTANDING_MAX;
const _: u32 = flotilla_client::limits::PACKETS_PER_ACK;
const _: u32 = flotilla_client::limits::PAGE_ROWS;
const _: usize = flotilla_client::limits::PARTS_BYTES_MAX;
const _: usize = flotilla_client::limits::PARTS_MAX;
const _: usize = flotilla_client::limits::QUEUE_BYTES_MAX;
const _: Duration = flotilla_client::limits::RANGE_AHEAD_MAX;
const _: u32 = flotilla_client::limits::RECEIVE_WINDOW;
const _: usize = flotilla_client::limits::REQUEST_BYTES_MAX;
const _: Duration = flotilla_client::limits::RESEND_WAIT_MAX;
const _: Duration = flotilla_client::limits::RESEND_WAIT_MIN;
const _: usize = flotilla_client::limits::RESPONSE_BYTES_MAX;
const _: Duration = flotilla_client::limits::ROUTES_AGE_MAX;
const _: Duration = flotilla_client::limits::ROUTES_TIMEOUT;
const _: u32 = flotilla_client::limits::SEND_WINDOW;
const _: usize = flotilla_client::limits::SOCKET_BYTES;
const _: Duration = flotilla_client::limits::TIMEOUT_MAX;
const _: u64 = flotilla_client::limits::TTL_MS_MAX;
const _: usize = flotilla_client::limits::WRITE_BYTES_MAX;
const _: &[u8] = flotilla_client::protocol::ALPN;
fn fields_protocol_call<'a>(it: flotilla_client::protocol::Call<'a>) {
    let flotilla_client::protocol::Call { timeout_ms, request } = it;
    let _: u32 = timeout_ms;
    let _: flotilla_client::protocol::Request<'a> = request;
}
fn protocol_call_read<'a>(
    payload: &'a [u8],
) -> Result<flotilla_client::protocol::Call<'a>, flotilla_client::protocol::Unreadable> {
    <flotilla_client::protocol::Call<'a>>::read(payload)
}
fn protocol_call_decode<'a>(
    payload: &'a [u8],
) -> Result<flotilla_client::protocol::Call<'a>, flotilla_client::protocol::Malformed> {
    <flotilla_client::protocol::Call<'a>>::decode(payload)
}
fn protocol_call_encode_frame_in<'a>(
    it: &flotilla_client::protocol::Call<'a>,
    version: flotilla_client::protocol::Version,
    number: u64,
    out: &mut bytes::BytesMut,
) {
    <flotilla_client::protocol::Call<'a>>::encode_frame_in(it, version, number, out)
}
fn protocol_call_encode_frame<'a>(
    it: &flotilla_client::protocol::Call<'a>,
    number: u64,
    out: &mut bytes::BytesMut,
) {
    <flotilla_client::protocol::Call<'a>>::encode_frame(it, number, out)
}
fn variants_protocol_expect<'a>(it: flotilla_client::protocol::Expect<'a>) {
    match it {
        flotilla_client::protocol::Expect::Absent => {}
        flotilla_client::protocol::Expect::Present => {}
        flotilla_client::protocol::Expect::Version(f0) => {
            let _: u64 = f0;
        }
        flotilla_client::protocol::Expect::Value(f0) => {
            let _: flotilla_client::protocol::Slice<'a> = f0;
        }
    }
}
const _: usize = flotilla_client::protocol::HEAD_BYTES;
fn variants_protocol_malformed(it: flotilla_client::protocol::Malformed) {
    match it {
        flotilla_client::protocol::Malformed::TooLong(f0) => {
            let _: usize = f0;
        }
        flotilla_client::protocol::Malformed::Version(f0) => {
            let _: u8 = f0;
        }
        flotilla_client::protocol::Malformed::Garbage => {}
    }
}
fn traits_protocol_malformed()
where
    flotilla_client::protocol::Malformed:
        Send + Sync + Clone + Debug + PartialEq + Eq + Display + std::error::Error,
{
}
fn fields_protocol_mark(it: flotilla_client::protocol::Mark) {
    let flotilla_client::protocol::Mark {
        client,
        number,
        expires,
    } = it;
    let _: u128 = client;
    let _: u64 = number;
    let _: u64 = expires;
}
fn traits_protocol_mark()
where
    flotilla_client::protocol::Mark:
        Send + Sync + Clone + Copy + Debug + PartialEq + Eq + serde::ser::Serialize,
{
}
const _: usize = flotilla_client::protocol::NUMBER_BYTES;
fn variants_protocol_operation<'a>(it: flotilla_client::protocol::Operation<'a>) {
    match it {
        flotilla_client::protocol::Operation::Put(f0, f1) => {
            let _: flotilla_client::protocol::Slice<'a> = f0;
            let _: flotilla_client::protocol::Slice<'a> = f1;
        }
        flotilla_client::protocol::Operation::Delete(f0) => {
            let _: flotilla_client::protocol::Slice<'a> = f0;
        }
    }
}
fn variants_protocol_rejection(it: flotilla_client::protocol::Rejection) {
    match it {
        flotilla_client::protocol::Rejection::Refused(f0) => {
            let _: flotilla_client::Reason = f0;
        }
        flotilla_client::protocol::Rejection::Unknown => {}
        flotilla_client::protocol::Rejection::BadRequest(f0) => {
            let _: String = f0;
        }
        flotilla_client::protocol::Rejection::KeyTooLarge(f0) => {
            let _: u64 = f0;
        }
        flotilla_client::protocol::Rejection::ValueTooLarge(f0) => {
            let _: u64 = f0;
        }
        flotilla_client::protocol::Rejection::CrossRange => {}
    }
}
fn traits_protocol_rejection()
where
    flotilla_client::protocol::Rejection:
        Send + Sync + Clone + Debug + PartialEq + Eq + serde::ser::Serialize,
{
}
fn variants_protocol_request<'a>(it: flotilla_client::protocol::Request<'a>) {
    match it {
        flotilla_client::protocol::Request::Ping => {}
        flotilla_client::protocol::Request::Get { key } => {
            let _: flotilla_client::protocol::Slice<'a> = key;
        }
        flotilla_client::protocol::Request::Put { key, value } => {
            let _: flotilla_client::protocol::Slice<'a> = key;
            let _: flotilla_client::protocol::Slice<'a> = value;
        }
        flotilla_client::protocol::Request::Delete { key } => {
            let _: flotilla_client::protocol::Slice<'a> = key;
        }
        flotilla_client::protocol::Request::Scan {
            start,
            end,
            limit,
            values,
        } => {
            let _: flotilla_client::protocol::Slice<'a> = start;
            let _: Option<flotilla_client::protocol::Slice<'a>> = end;
            let _: u32 = limit;
            let _: bool = values;
        }
        flotilla_client::protocol::Request::Cas { key, expect, value } => {
            let _: flotilla_client::protocol::Slice<'a> = key;
            let _: flotilla_client::protocol::Expect<'a> = expect;
            let _: Option<flotilla_client::protocol::Slice<'a>> = value;
        }
        flotilla_client::protocol::Request::Batch { operations } => {
            let _: Vec<flotilla_client::protocol::Operation<'a>> = operations;
        }
        flotilla_client::protocol::Request::Status => {}
        flotilla_client::protocol::Request::RangeLs => {}
        flotilla_client::protocol::Request::NodeLs => {}
        flotilla_client::protocol::Request::Routes { with_ranges } => {
            let _: bool = with_ranges;
        }
        flotilla_client::protocol::Request::ReplicaShow { range } => {
            let _: u64 = range;
        }
        flotilla_client::protocol::Request::RangeLoads => {}
        flotilla_client::protocol::Request::Meta { query } => {
            let _: flotilla_client::protocol::Slice<'a> = query;
        }
        flotilla_client::protocol::Request::Init => {}
        flotilla_client::protocol::Request::Join { newcomer } => {
            let _: flotilla_client::protocol::Slice<'a> = newcomer;
        }
        flotilla_client::protocol::Request::RangeSplit(f0) => {
            let _: flotilla_client::SplitOrder = f0;
        }
        flotilla_client::protocol::Request::Audits => {}
        flotilla_client::protocol::Request::Clock => {}
        flotilla_client::protocol::Request::Once { mark, write } => {
            let _: flotilla_client::protocol::Mark = mark;
            let _: flotilla_client::protocol::Slice<'a> = write;
        }
        flotilla_client::protocol::Request::Clocks => {}
        flotilla_client::protocol::Request::Picture => {}
        flotilla_client::protocol::Request::MetaOrder { command } => {
            let _: flotilla_client::protocol::Slice<'a> = command;
        }
        flotilla_client::protocol::Request::Inquire { question } => {
            let _: flotilla_client::protocol::Slice<'a> = question;
        }
        flotilla_client::protocol::Request::PutWithTtl { key, value, ttl_ms } => {
            let _: flotilla_client::protocol::Slice<'a> = key;
            let _: flotilla_client::protocol::Slice<'a> = value;
            let _: u64 = ttl_ms;
        }
        flotilla_client::protocol::Request::CasWithTtl {
            key,
            expect,
            value,
            ttl_ms,
        } => {
            let _: flotilla_client::protocol::Slice<'a> = key;
            let _: flotilla_client::protocol::Expect<'a> = expect;
            let _: flotilla_client::protocol::Slice<'a> = value;
            let _: u64 = ttl_ms;
        }
        flotilla_client::protocol::Request::Expire { key, ttl_ms } => {
            let _: flotilla_client::protocol::Slice<'a> = key;
            let _: Option<u64> = ttl_ms;
        }
        flotilla_client::protocol::Request::Ttl { key } => {
            let _: flotilla_client::protocol::Slice<'a> = key;
        }
        flotilla_client::protocol::Request::Increment { key, by, ttl_ms } => {
            let _: flotilla_client::protocol::Slice<'a> = key;
            let _: i64 = by;
            let _: Option<u64> = ttl_ms;
        }
        flotilla_client::protocol::Request::GetMany { keys } => {
            let _: Vec<flotilla_client::protocol::Slice<'a>> = keys;
        }
        flotilla_client::protocol::Request::DeleteMany { keys } => {
            let _: Vec<flotilla_client::protocol::Slice<'a>> = keys;
        }
    }
}
fn protocol_request_read_once<'a>(
    write: flotilla_client::protocol::Slice<'a>,
) -> Result<flotilla_client::protocol::Request<'a>, flotilla_client::protocol::Unreadable> {
    <flotilla_client::protocol::Request<'a>>::read_once(write)
}
fn protocol_request_decode_once<'a>(
    write: flotilla_client::protocol::Slice<'a>,
) -> Result<flotilla_client::protocol::Request<'a>, flotilla_client::protocol::Malformed> {
    <flotilla_client::protocol::Request<'a>>::decode_once(write)
}
fn protocol_request_encode_in<'a>(
    it: &flotilla_client::protocol::Request<'a>,
    version: flotilla_client::protocol::Version,
) -> Bytes {
    <flotilla_client::protocol::Request<'a>>::encode_in(it, version)
}
fn protocol_request_encode<'a>(it: &flotilla_client::protocol::Request<'a>) -> Bytes {
    <flotilla_client::protocol::Request<'a>>::encode(it)
}
fn protocol_request_is_repeatable(it: &flotilla_client::protocol::Request<'_>) -> bool {
    <flotilla_client::protocol::Request<'_>>::is_repeatable(it)
}
fn protocol_request_is_write(it: &flotilla_client::protocol::Request<'_>) -> bool {
    <flotilla_client::protocol::Request<'_>>::is_write(it)
}
fn variants_protocol_response<'a>(it: flotilla_client::protocol::Response<'a>) {
    match it {
        flotilla_client::protocol::Response::Done => {}
        flotilla_client::protocol::Response::Value(f0) => {
            let _: Option<flotilla_client::protocol::Versioned<'a>> = f0;
        }
        flotilla_client::protocol::Response::Deleted(f0) => {
            let _: bool = f0;
        }
        flotilla_client::protocol::Response::Page { rows, next } => {
            let _: Vec<flotilla_client::protocol::Row<'a>> = rows;
            let _: Option<flotilla_client::protocol::Slice<'a>> = next;
        }
        flotilla_client::protocol::Response::Swapped(f0) => {
            let _: u64 = f0;
        }
        flotilla_client::protocol::Response::Mismatch(f0) => {
            let _: Option<u64> = f0;
        }
        flotilla_client::protocol::Response::Status(f0) => {
            let _: flotilla_client::Status = f0;
        }
        flotilla_client::protocol::Response::Ranges(f0) => {
            let _: Vec<flotilla_client::RangeRow> = f0;
        }
        flotilla_client::protocol::Response::Nodes(f0) => {
            let _: Vec<flotilla_client::NodeRow> = f0;
        }
        flotilla_client::protocol::Response::Rejected(f0) => {
            let _: flotilla_client::protocol::Rejection = f0;
        }
        flotilla_client::protocol::Response::Routes(f0) => {
            let _: flotilla_client::protocol::Routes = f0;
        }
        flotilla_client::protocol::Response::Replica(f0) => {
            let _: Option<flotilla_client::ReplicaRow> = f0;
        }
        flotilla_client::protocol::Response::Loads(f0) => {
            let _: Vec<flotilla_client::LoadRow> = f0;
        }
        flotilla_client::protocol::Response::Meta(f0) => {
            let _: flotilla_client::protocol::Slice<'a> = f0;
        }
        flotilla_client::protocol::Response::Founded(f0) => {
            let _: bool = f0;
        }
        flotilla_client::protocol::Response::Received(f0) => {
            let _: Vec<u8> = f0;
        }
        flotilla_client::protocol::Response::Split(f0) => {
            let _: flotilla_client::SplitReport = f0;
        }
        flotilla_client::protocol::Response::Audits(f0) => {
            let _: Vec<flotilla_client::AuditRow> = f0;
        }
        flotilla_client::protocol::Response::Clock(f0) => {
            let _: u64 = f0;
        }
        flotilla_client::protocol::Response::Clocks(f0) => {
            let _: Vec<flotilla_client::ClockRow> = f0;
        }
        flotilla_client::protocol::Response::Picture(f0) => {
            let _: Vec<u8> = f0;
        }
        flotilla_client::protocol::Response::Inquired(f0) => {
            let _: Vec<u8> = f0;
        }
        flotilla_client::protocol::Response::Changed(f0) => {
            let _: bool = f0;
        }
        flotilla_client::protocol::Response::Ttl { exists, left_ms } => {
            let _: bool = exists;
            let _: Option<u64> = left_ms;
        }
        flotilla_client::protocol::Response::Integer(f0) => {
            let _: i64 = f0;
        }
        flotilla_client::protocol::Response::Values(f0) => {
            let _: Vec<Option<flotilla_client::protocol::Slice<'a>>> = f0;
        }
    }
}
fn protocol_response_read<'a>(
    payload: &'a [u8],
) -> Result<flotilla_client::protocol::Response<'a>, flotilla_client::protocol::Unreadable> {
    <flotilla_client::protocol::Response<'a>>::read(payload)
}
fn protocol_response_decode<'a>(
    payload: &'a [u8],
) -> Result<flotilla_client::protocol::Response<'a>, flotilla_client::protocol::Malformed> {
    <flotilla_client::protocol::Response<'a>>::decode(payload)
}
fn protocol_response_encode_frame_in<'a>(
    it: &flotilla_client::protocol::Response<'a>,
    version: flotilla_client::protocol::Version,
    number: u64,
    out: &mut bytes::BytesMut,
) {
    <flotilla_client::protocol::Response<'a>>::encode_frame_in(it, version, number, out)
}
fn protocol_response_encode_frame<'a>(
    it: &flotilla_client::protocol::Response<'a>,
    number: u64,
    out: &mut bytes::BytesMut,
) {
    <flotilla_client::protocol::Response<'a>>::encode_frame(it, number, out)
}
fn protocol_response_encode_in<'a>(
    it: &flotilla_client::protocol::Response<'a>,
    version: flotilla_client::protocol::Version,
) -> Bytes {
    <flotilla_client::protocol::Response<'a>>::encode_in(it, version)
}
fn protocol_response_encode<'a>(it: &flotilla_client::protocol::Response<'a>) -> Bytes {
    <flotilla_client::protocol::Response<'a>>::encode(it)
}
fn fields_protocol_route_row(it: flotilla_client::protocol::RouteRow) {
    let flotilla_client::protocol::RouteRow { start, leader } = it;
    let _: Vec<u8> = start;
    let _: Option<u64> = leader;
}
fn traits_protocol_route_row()
where
    flotilla_client::protocol::RouteRow:
        Send + Sync + Clone + Debug + Default + PartialEq + Eq + serde::ser::Serialize,
{
}
fn fields_protocol_routes(it: flotilla_client::protocol::Routes) {
    let flotilla_client::protocol::Routes { node, ranges } = it;
    let _: u64 = node;
    let _: Vec<flotilla_client::protocol::RouteRow> = ranges;
}
fn traits_protocol_routes()
where
    flotilla_client::protocol::Routes:
        Send + Sync + Clone + Debug + Default + PartialEq + Eq + serde::ser::Serialize,
{
}
fn fields_protocol_row<'a>(it: flotilla_client::protocol::Row<'a>) {
    let flotilla_client::protocol::Row { key, value } = it;
    let _: flotilla_client::protocol::Slice<'a> = key;
    let _: Option<flotilla_client::protocol::Slice<'a>> = value;
}
const _: &str = flotilla_client::protocol::SERVER_NAME;
fn fields_protocol_slice<'a>(it: flotilla_client::protocol::Slice<'a>) {
    let flotilla_client::protocol::Slice(f0) = it;
    let _: &'a [u8] = f0;
}
const _: &str = flotilla_client::protocol::UNSUPPORTED;
fn variants_protocol_unreadable(it: flotilla_client::protocol::Unreadable) {
    match it {
        flotilla_client::protocol::Unreadable::Malformed(f0) => {
            let _: flotilla_client::protocol::Malformed = f0;
        }
        flotilla_client::protocol::Unreadable::Broken => {}
        flotilla_client::protocol::Unreadable::Newer { of, number } => {
            let _: &'static str = of;
            let _: u32 = number;
        }
        _ => {}
    }
}
fn traits_protocol_unreadable()
where
    flotilla_client::protocol::Unreadable: Send
        + Sync
        + Clone
        + Debug
        + std::error::Error
        + Display
        + From<flotilla_client::protocol::Malformed>
        + PartialEq
        + Eq
        + serde::de::Error,
{
}
const _: u8 = flotilla_client::protocol::VERSION;
fn variants_protocol_version(it: flotilla_client::protocol::Version) {
    match it {
        flotilla_client::protocol::Version::One => {}
        flotilla_client::protocol::Version::Two => {}
        _ => {}
    }
}
fn protocol_version_of(payload: &[u8]) -> flotilla_client::protocol::Version {
    flotilla_client::protocol::Version::of(payload)
}
fn traits_protocol_version()
where
    flotilla_client::protocol::Version: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_protocol_versioned<'a>(it: flotilla_client::protocol::Versioned<'a>) {
    let flotilla_client::protocol::Versioned { value, version } = it;
    let _: flotilla_client::protocol::Slice<'a> = value;
    let _: u64 = version;
}
fn call_protocol_added_deserialize<
    'de,
    T: serde::de::Deserialize<'de> + Default,
    D: serde::de::Deserializer<'de>,
>(
    from: D,
) -> Result<T, D::Error> {
    flotilla_client::protocol::added::deserialize::<T, D>(from)
}
fn call_protocol_added_serialize<T: serde::ser::Serialize, S: serde::ser::Serializer>(
    field: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    flotilla_client::protocol::added::serialize::<T, S>(field, serializer)
}
fn variants_ranges_learned(it: flotilla_client::ranges::Learned) {
    match it {
        flotilla_client::ranges::Learned::Nothing => {}
        flotilla_client::ranges::Learned::About => {}
        flotilla_client::ranges::Learned::Layout => {}
    }
}
fn traits_ranges_learned()
where
    flotilla_client::ranges::Learned: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_ranges_piece<T>(it: flotilla_client::ranges::Piece<T>) {
    let flotilla_client::ranges::Piece {
        id,
        generation,
        start,
        end,
        about,
    } = it;
    let _: u64 = id;
    let _: u64 = generation;
    let _: Bytes = start;
    let _: Option<Bytes> = end;
    let _: T = about;
}
fn ranges_ranges_iter<'it, T>(
    it: &'it flotilla_client::ranges::Ranges<T>,
) -> std::slice::Iter<'it, flotilla_client::ranges::Piece<T>> {
    <flotilla_client::ranges::Ranges<T>>::iter(it)
}
fn ranges_ranges_nearest<'it, T>(
    it: &'it flotilla_client::ranges::Ranges<T>,
    key: &[u8],
) -> Option<(usize, &'it flotilla_client::ranges::Piece<T>)> {
    <flotilla_client::ranges::Ranges<T>>::nearest(it, key)
}
fn ranges_ranges_from<'it, T>(
    it: &'it flotilla_client::ranges::Ranges<T>,
    place: usize,
) -> &'it [flotilla_client::ranges::Piece<T>] {
    <flotilla_client::ranges::Ranges<T>>::from(it, place)
}
fn ranges_ranges_place_of<T>(it: &flotilla_client::ranges::Ranges<T>, id: u64) -> Option<usize> {
    <flotilla_client::ranges::Ranges<T>>::place_of(it, id)
}
fn ranges_ranges_learn<T>(
    it: &mut flotilla_client::ranges::Ranges<T>,
    news: flotilla_client::ranges::Piece<T>,
) -> flotilla_client::ranges::Learned {
    <flotilla_client::ranges::Ranges<T>>::learn(it, news)
}
