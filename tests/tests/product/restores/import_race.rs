//! Clears the fence of an import that is still running, before and after its first piece.

use super::tools::Site;
use flotilla_backup::cut::Cluster;
use flotilla_client::internal::protocol::collections::{Member, Piece, PieceTotals};
use flotilla_client::internal::protocol::spans::{FenceState, KeySpan, Record, SpanRefusal, SpanRequest};
use flotilla_client::{Client, ClientOptions, SpanError, Tls, Transaction};
use flotilla_migrate::import::fence::ImportFence;
use flotilla_tests::cluster::WAIT_TIMEOUT;
use futures_util::FutureExt;

const FENCE: &str = r#"import of key "jobs" of database 0, run 0000000a"#;

fn span() -> KeySpan {
    KeySpan {
        start: "jobs".into(),
        end: Some("jobs\0".into()),
    }
}

/// Returns the request with the first of the two elements of a list.
fn first_piece() -> SpanRequest {
    // The head has the data type, the generation, the size, the length and an empty body.
    let mut head = vec![3_u8];
    head.extend([1, 0, 2].into_iter().flat_map(u64::to_be_bytes));
    head.extend([0_u8; 3]);
    let piece = Piece {
        next: Some("\0b".into()),
        members: vec![Member {
            part: "\0a".into(),
            value: Some("element".into()),
        }],
        ..Piece::default()
    };
    SpanRequest::LoadCollections {
        span: span(),
        restore: Some(FENCE.to_owned()),
        records: vec![Record {
            key: "jobs".into(),
            value: head.into(),
            version: 0,
            deadline: None,
            collection: Some(piece),
        }],
        earlier: PieceTotals::default(),
    }
}

/// Gives the key an old value, fences it, and returns the fence as a second import finds it.
async fn raise(cluster: &Cluster, client: &Client) -> ImportFence {
    let put = Transaction::new().put("jobs", "old");
    let outcome = client.transact(&put).await.expect("the key is not fenced");
    assert!(outcome.is_committed());
    let fence = SpanRequest::Fence {
        span: span(),
        restore: FENCE.to_owned(),
        version_min: 0,
        may_have_keys: true,
    };
    client.span_call(fence).await.expect("the key is not fenced");
    let fences = ImportFence::find(cluster, &span()).await;
    fences.expect("the range responds").remove(0)
}

async fn fence_state(client: &Client) -> Option<FenceState> {
    let segments = client.segments(&span()).await.expect("the range responds");
    let (_, state) = segments.into_iter().find_map(|segment| segment.fence)?;
    Some(state)
}

async fn check_both_orders(options: ClientOptions) {
    let client = Client::connect(options.clone()).await.expect("the node is ready");
    let client = client.with_timeout(WAIT_TIMEOUT);
    let cluster = Cluster::new(client.clone(), options).await;

    let mut fence = raise(&cluster, &client).await;
    client.span_call(first_piece()).await.expect("the key is fenced");
    fence.clear(&cluster).await.expect("the range responds");
    assert!(fence.is_incomplete);
    assert!(client.get(b"jobs").await.expect("the key has no piece").is_none());

    // The range must reject pieces before the fence is removed. Otherwise one could precede the removal.
    let mut fence = raise(&cluster, &client).await;
    let mut clear = Box::pin(fence.clear(&cluster));
    while fence_state(&client).await == Some(FenceState::Raised) {
        assert!(clear.as_mut().now_or_never().is_none());
    }
    let outcome = client.span_call(first_piece()).await;
    assert!(matches!(outcome, Err(SpanError::Refused(SpanRefusal::NotFenced))));
    assert_eq!(fence_state(&client).await, Some(FenceState::Loaded));
    clear.await.expect("the range responds");
    let value = client.get(b"jobs").await.expect("the key is not fenced");
    assert!(value.is_some_and(|found| found.value == "old"));
}

#[test]
fn clearing_the_fence_of_a_running_import_leaves_no_part_of_a_collection() {
    let site = Site::start(1, &[]);
    let tls = Tls::from_files(
        &site.path("ca.crt"),
        &site.path("client.crt"),
        &site.path("client.key"),
    );
    let endpoints = [format!("127.0.0.1:{}", site.cluster.nodes[0].quic_port)];
    let mut options = ClientOptions::new(endpoints, tls.expect("the files exist"));
    options.exactly_once = false;
    // With one thread, no response arrives during a poll, so each poll takes at most one step.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime
        .expect("a runtime")
        .block_on(Box::pin(check_both_orders(options)));
}
