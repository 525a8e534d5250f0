//! Backups in a mock of a protected bucket: it has Object Lock, the credentials may not delete, and every tenth
//! request fails. The commands get an endpoint on loopback, and the static keys of a profile.

#[expect(dead_code, reason = "the unit tests of the mock's crate use its other faults")]
#[path = "../../../../node/backup/src/repository/s3/testing.rs"]
mod mock;

use super::{BackgroundCommand, REPOSITORY, assert_failed, client_command, succeed};
use flotilla_tests::cluster::{Cluster, wait_until};
use mock::{Fault, MockS3};
use rustix::process::{Pid, Signal, kill_process};
use std::process::Stdio;

fn protected_bucket() -> MockS3 {
    let server = MockS3::start();
    let mut requests = 0;
    server.set_rule(move |request| {
        requests += 1;
        match request.method.as_str() {
            "DELETE" => Some(Fault::Reject(403, "AccessDenied")),
            "PUT" if !request.fields.contains_key("x-amz-checksum-sha256") => {
                Some(Fault::Reject(400, "InvalidRequest"))
            }
            _ if requests % 20 == 0 => Some(Fault::Reject(400, "RequestTimeout")),
            _ if requests % 20 == 10 => Some(Fault::LoseResponse),
            _ => None,
        }
    });
    server
}

#[test]
fn only_prune_fails_in_a_protected_bucket() {
    let cluster = Cluster::start(1, 1, &[]);
    let server = protected_bucket();
    let profile = "[profile backup]\naws_access_key_id = id\naws_secret_access_key = secret\n";
    std::fs::write(cluster.dir.path().join("aws.ini"), profile).expect("the file is written");
    let command = |line: &str| {
        let mut command = client_command(&cluster, line);
        command.envs([("AWS_PROFILE", "backup"), ("AWS_CONFIG_FILE", "aws.ini")]);
        command.env("AWS_ENDPOINT_URL", server.endpoint());
        command
    };
    let incrementals = || {
        let keys = server.keys().into_iter();
        keys.filter(|key| key.contains("-incr-") && key.ends_with("manifest.json"))
            .count()
    };
    succeed(command("kv put key first"));
    for _ in 0..2 {
        succeed(command("backup create REPO"));
    }

    let mut follow = command("backup follow REPO --every 0.5s");
    let mut follow = BackgroundCommand(Some(
        follow.stdout(Stdio::null()).spawn().expect("the command starts"),
    ));
    wait_until("an incremental backup", || incrementals() > 0);
    succeed(command("kv put key second"));
    // The cut of the next backup may be older than the write.
    let before = incrementals();
    wait_until("a backup after the write", || incrementals() >= before + 2);
    let child = follow.0.as_mut().expect("a running command");
    kill_process(Pid::from_child(child), Signal::TERM).expect("the signal is sent");
    assert!(child.wait().expect("a status").success());

    succeed(command("backup verify REPO"));
    succeed(command("kv put key third"));
    succeed(command("restore REPO --replace --yes"));
    assert!(succeed(command("kv get key")).contains("second"));

    let hint = "s3:DeleteObject";
    assert_failed(
        command("backup prune REPO --keep 2w").output(),
        6,
        &[REPOSITORY, hint],
    );
}
