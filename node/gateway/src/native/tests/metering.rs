//! Tests the counting of native requests.

use super::*;

#[test]
fn requests_and_errors_count_by_kind_and_by_user() {
    let gateway = Gateway::new();
    gateway.set_user(None, "+@all ~k*");
    let get = |key| Request::Get { key: Slice(key) };
    gateway.put("k", "v");
    gateway.ask(get(b"k"));
    assert!(gateway.ask(get(b"denied")).contains("Rejected"));
    *gateway.service.outcome.lock() = Some(Outcome::Refused(Refusal::NoSpace));
    gateway.ask(Request::Delete { key: Slice(b"k") });
    gateway.ask(Request::Ping);
    gateway.raw(&Bytes::from_static(b"\xff"));

    let meters = &gateway.options.counters.meters;
    let counts = meters
        .commands()
        .map(|(name, totals)| (name, [totals.calls, totals.rejected, totals.failed]));
    let expected = [
        ("native|delete", [1, 0, 1]),
        ("native|get", [1, 1, 0]),
        ("native|other", [0, 1, 0]),
        ("native|put", [1, 0, 0]),
    ];
    assert_eq!(counts.collect::<Vec<_>>(), expected);
    assert_eq!(
        meters.errors().into_keys().collect::<Vec<_>>(),
        ["ERR", "NOPERM", "OOM"]
    );
    let user = &meters.take_interval().users["app"];
    assert_eq!((user.calls, user.errors), (5.0, 3.0));
    assert!(user.percentile(0.5).is_some());
}
