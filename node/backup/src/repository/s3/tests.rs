//! Tests the requests to S3 against a mock. Every client has static keys and an endpoint on loopback.

use super::testing::{Fault, MockS3, Request};
use super::*;
use crate::lock::{self, Lock};
use crate::repository::{Repository, Storage};
use crate::{Progress, Stop, prune};
use std::time::Duration;

const CHECKSUM: &str = "x-amz-checksum-sha256";
const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "hidden")];

/// Opens a bucket in `server` with the variables `more`, and without pauses between its attempts.
fn bucket(server: &MockS3, more: &[(&str, &str)]) -> Bucket {
    let endpoint = server.endpoint();
    let local = [
        ("AWS_ENDPOINT_URL", endpoint.as_str()),
        ("AWS_DISABLE_SYSTEM_CERTIFICATES", "true"),
        // A proxy that is never used replaces any proxy in the environment of the test.
        ("AWS_PROXY_URL", endpoint.as_str()),
        ("AWS_PROXY_EXCLUDES", "127.0.0.1"),
    ];
    let variables = local
        .iter()
        .chain(more)
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let mut bucket = Bucket::open("bucket/prod", &S3Options::default(), &variables.collect()).unwrap();
    bucket.retries.first_pause = Duration::ZERO;
    bucket
}

fn repository(bucket: Bucket) -> Repository {
    Repository::new("s3://bucket/prod", Storage::S3(bucket.into()))
}

/// Makes the first request of each kind fail. Each page of a listing is a kind of its own.
fn fail_once(server: &MockS3, fault: Fault) {
    let mut seen = std::collections::BTreeSet::new();
    server.set_rule(move |request| {
        let page = request.fields.get("continuation-token").cloned();
        seen.insert((request.method.clone(), page)).then_some(fault)
    });
}

/// Writes, reads, lists and deletes while the first request of each kind fails with each of `faults`.
async fn assert_survived(server: &MockS3, repository: &Repository, faults: &[Fault]) {
    for path in ["a", "b", "c"] {
        repository.put_new(path, "other".into()).await.unwrap();
    }
    for &fault in faults {
        fail_once(server, fault);
        repository.put_new("d", "first".into()).await.unwrap();
        assert!(server.requests("PUT").len() >= 2, "{fault:?}");
        fail_once(server, fault);
        assert_eq!(repository.get("d").await, Ok(Some("first".into())), "{fault:?}");
        repository.put("d", "second".into()).await.unwrap();
        let listed = repository.list("").await.unwrap().into_iter();
        let listed: Vec<_> = listed.map(|object| (object.path, object.bytes)).collect();
        assert_eq!(
            listed[2..],
            [("c".to_owned(), 5), ("d".to_owned(), 6)],
            "{fault:?}"
        );
        repository.delete("d").await.unwrap();
        assert_eq!(server.keys(), ["prod/a", "prod/b", "prod/c"], "{fault:?}");
        for (method, least) in [("GET", 2), ("PUT", 2), ("LIST", 4), ("DELETE", 2)] {
            assert!(server.requests(method).len() >= least, "{fault:?} {method}");
        }
    }
}

#[tokio::test]
async fn every_kind_of_request_survives_each_transient_error() {
    let server = MockS3::start();
    let rejections = [
        (400, "RequestTimeout"),
        (400, "IncompleteBody"),
        (400, "BadDigest"),
        (400, "KMS.ThrottlingException"),
        (403, "RequestTimeTooSkewed"),
        (408, ""),
        (409, "ConditionalRequestConflict"),
        (409, "OperationAborted"),
        (429, "TooManyRequests"),
        (500, "InternalError"),
        (502, ""),
        (503, "SlowDown"),
        (504, ""),
    ];
    let mut faults = rejections
        .map(|(status, code)| Fault::Reject(status, code))
        .to_vec();
    faults.extend([Fault::LoseResponse, Fault::CutResponse]);
    assert_survived(&server, &repository(bucket(&server, &KEYS)), &faults).await;
}

#[tokio::test]
async fn every_kind_of_request_survives_a_stall() {
    let server = MockS3::start();
    let mut bucket = bucket(&server, &KEYS);
    // On a busy machine, other attempts may time out too, and are retried like the stalled ones.
    bucket.retries.timeout = Some(Duration::from_millis(250));
    bucket.retries.attempts = 100;
    assert_survived(
        &server,
        &repository(bucket),
        &[Fault::Stall, Fault::StallResponse],
    )
    .await;
}

#[tokio::test]
async fn only_transient_errors_are_retried_and_only_as_often_as_allowed() {
    let server = MockS3::start();
    let repository = repository(bucket(&server, &[KEYS[0], KEYS[1], ("AWS_MAX_ATTEMPTS", "4")]));
    for (status, code, attempts, hint) in [
        (503, "SlowDown", 4, "AWS_MAX_ATTEMPTS"),
        (409, "ConditionalRequestConflict", 4, "AWS_MAX_ATTEMPTS"),
        (400, "BadDigest", 4, "when_required"),
        (403, "AccessDenied", 1, "s3:PutObject"),
        (404, "NoSuchBucket", 1, "create the bucket"),
        // A bad request is also tried without its checksum.
        (400, "ExpiredToken", 2, "AWS_SESSION_TOKEN"),
        (501, "NotImplemented", 2, "--s3-endpoint"),
    ] {
        server.set_rule(move |request| (request.method == "PUT").then_some(Fault::Reject(status, code)));
        let error = repository.put_new("a", "first".into()).await.unwrap_err();
        let expected = format!("cannot write s3://bucket/prod/a: the server responded with {code}");
        assert!(error.to_string().starts_with(&expected), "{error}");
        assert!(error.hint().unwrap().contains(hint), "{error:?}");
        assert_eq!(server.requests("PUT").len(), attempts, "{code}");
    }
}

#[test]
fn an_upload_that_has_stalled_for_minutes_is_still_retried() {
    let policy = RetryPolicy::new(10, false);
    let minutes = Duration::from_secs(300);
    assert!(policy.allows_retry(1, minutes) && policy.allows_retry(2, minutes * 2));
    assert!(!policy.allows_retry(3, minutes * 3) && policy.allows_retry(9, minutes / 10));
    assert!(!RetryPolicy::new(1, false).allows_retry(1, Duration::ZERO));
}

#[test]
fn a_retried_transfer_may_be_slower() {
    let policy = RetryPolicy::new(10, false);
    for (bytes, seconds) in [
        (100, [30, 30, 30, 30]),
        (4 << 20, [46, 94, 286, 286]),
        (64 << 20, [286, 300, 300, 300]),
        (128 << 20, [542, 542, 542, 542]),
    ] {
        let limits = [1, 2, 3, 10].map(|number| policy.attempt(number).limit(bytes).unwrap().as_secs());
        assert_eq!(limits, seconds, "{bytes}");
    }
    assert_eq!(RetryPolicy::new(10, true).attempt(1).limit(100), None);
}

#[tokio::test]
async fn a_write_succeeds_if_the_server_disconnects_instead_of_reporting_the_stored_object() {
    let server = MockS3::start();
    let repository = repository(bucket(&server, &KEYS));
    server.set_rule(|request| (request.method == "PUT").then_some(Fault::LoseResponse));
    repository.put_new("a", "first".into()).await.unwrap();
    assert_eq!(server.requests("PUT").len(), 2);
    let error = repository.put_new("a", "other".into()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Conflict, "{error}");
}

#[tokio::test]
async fn a_retried_write_does_not_replace_another_object() {
    let server = MockS3::start();
    let repository = repository(bucket(&server, &KEYS));
    for (path, content) in [("empty", ""), ("shorter", "firs"), ("longer", "first!")] {
        repository.put_new(path, content.into()).await.unwrap();
        fail_once(&server, Fault::LoseResponse);
        let error = repository.put_new(path, "first".into()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Conflict, "{error}");
        assert_eq!(repository.get(path).await, Ok(Some(content.into())));
    }
    assert_eq!(repository.get("absent").await, Ok(None));
}

#[tokio::test]
async fn uploads_have_a_checksum_unless_the_server_rejects_it() {
    let server = MockS3::start();
    let has_checksum = |request: &Request| request.fields.contains_key(CHECKSUM);
    for (preference, is_required, expected) in [
        ("", true, &[true, true][..]),
        ("", false, &[true, false, false]),
        ("WHEN_REQUIRED", true, &[false, true, true]),
        ("when_required", false, &[false, false]),
    ] {
        let variables = [KEYS[0], KEYS[1], ("AWS_REQUEST_CHECKSUM_CALCULATION", preference)];
        let repository = repository(bucket(&server, &variables));
        let rejection = Fault::Reject(400, "InvalidRequest");
        server.set_rule(move |request| (has_checksum(request) != is_required).then_some(rejection));
        for _ in 0..2 {
            repository.put("a", "abc".into()).await.unwrap();
        }
        let uploads = server.requests("PUT");
        assert_eq!(uploads.iter().map(has_checksum).collect::<Vec<_>>(), expected);
        let mut checksums = uploads.iter().filter_map(|upload| upload.fields.get(CHECKSUM));
        assert!(checksums.all(|sum| sum == "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0="));
    }
}

#[tokio::test]
async fn an_upload_passes_a_gateway_that_drops_the_checksum_header() {
    let server = MockS3::start();
    let rejection = Fault::Reject(403, "SignatureDoesNotMatch");
    server.set_rule(move |request| request.fields.contains_key(CHECKSUM).then_some(rejection));
    let repository = repository(bucket(&server, &KEYS));
    for path in ["a", "b"] {
        repository.put_new(path, "abc".into()).await.unwrap();
    }
    assert_eq!(server.requests("PUT").len(), 3);
}

#[tokio::test]
async fn an_older_object_of_a_lock_counts_if_the_newest_is_deleted_after_the_listing() {
    let server = MockS3::start();
    let repository = repository(bucket(&server, &KEYS));
    for number in ["9", "10", "11"] {
        let mut claim = lock::Claim::default();
        claim.token = number.to_owned();
        repository
            .put(&format!("locks/create/{number}"), claim.encode())
            .await
            .unwrap();
    }
    server.set_rule(|request| {
        request
            .key
            .ends_with("/11")
            .then_some(Fault::Reject(404, "NoSuchKey"))
    });
    let holder = lock::holder(&repository, "locks/create").await.unwrap();
    assert_eq!(holder.unwrap().claim.token, "10");
}

#[tokio::test]
async fn requests_are_signed_with_the_keys_and_the_region_of_a_profile() {
    let server = MockS3::start();
    let file = tempfile::NamedTempFile::new().unwrap();
    let profile = "[prod]\naws_access_key_id = named\naws_secret_access_key = hidden\nregion = far-1\n";
    std::fs::write(&file, profile).unwrap();
    let variables = [
        ("AWS_PROFILE", "prod"),
        ("AWS_SHARED_CREDENTIALS_FILE", file.path().to_str().unwrap()),
        ("AWS_SESSION_TOKEN", "of other keys"),
    ];
    bucket(&server, &variables).list("").await.unwrap();
    let fields = &server.requests("LIST")[0].fields;
    let signature = &fields["authorization"];
    assert!(
        signature.contains("Credential=named/") && signature.contains("/far-1/s3/"),
        "{signature}"
    );
    assert!(!fields.contains_key("x-amz-security-token"));
}

#[tokio::test]
async fn only_prune_needs_the_permission_to_delete() {
    const FOLDER: &str = "locks/create";
    let server = MockS3::start();
    let stop = Stop::default();
    let repository = &repository(bucket(&server, &KEYS));
    server.set_rule(|request| (request.method == "DELETE").then_some(Fault::Reject(403, "AccessDenied")));
    let acquire = || Lock::acquire(repository, FOLDER, "the test", String::new(), &stop);
    // The server's clock stands still, so only a release frees the lock.
    for _ in 0..3 {
        repository.check_writable().await.unwrap();
        let held = acquire().await.unwrap();
        assert_eq!(acquire().await.err().unwrap().kind(), ErrorKind::Conflict);
        held.release().await;
        assert!(lock::holder(repository, FOLDER).await.unwrap().is_none());
    }
    let keys = server.keys();
    assert_eq!(keys.len(), 4, "one probe and three locks remain: {keys:?}");

    let progress = Progress::default();
    let plan = prune::Plan::new(repository, 0, &progress).await.unwrap();
    let error = plan.apply(repository, &progress).await.unwrap_err();
    assert!(error.hint().unwrap().contains("s3:DeleteObject"), "{error:?}");
    server.set_rule(|_| None);
    plan.apply(repository, &progress).await.unwrap();
    assert_eq!(server.keys(), [keys[0].as_str(), "prod/locks/create/3"]);
}

#[tokio::test]
async fn objects_with_unusable_names_are_not_listed() {
    let server = MockS3::start();
    let repository = repository(bucket(&server, &KEYS));
    // The first page has only such objects.
    for name in ["./a", "/a", "/b", "a/../b", "a/b", "a/c\t", "a/c/", "z/z"] {
        server.insert(&format!("prod/{name}"));
    }
    repository.check_writable().await.unwrap();
    let listed = repository.list("").await.unwrap();
    assert_eq!(
        Vec::from_iter(listed.iter().map(|object| &object.path)),
        ["a/b", "z/z"]
    );
}
