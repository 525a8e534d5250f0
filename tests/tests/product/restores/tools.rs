//! A cluster with the commands, clients and backups that the tests of restores, exports and imports use.

use flotilla_backup::format::{BackupId, Index, Manifest, Record, Scope, State};
use flotilla_backup::{Encryption, PartWriter, Repository, S3Options};
use flotilla_client::internal::protocol::spans::{FenceState, KeySpan, SpanRequest};
use flotilla_client::{Client, ClientOptions, Tls};
use flotilla_tests::cluster::{Cluster, WAIT_TIMEOUT, flotilla, wait_until};
use serde_json::Value;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::SystemTime;
use tokio::runtime::Runtime;

/// The highest version in the backups that [`Site::write_backup`] writes.
pub(crate) const VERSION_MAX: u64 = 77;

/// A running cluster. Commands run in its directory, so they can name files and repositories briefly.
pub(crate) struct Site {
    pub(crate) client: Client,
    pub(crate) runtime: Runtime,
    pub(crate) cluster: Cluster,
}

/// A command in the background. Dropping it kills the process with SIGKILL.
pub(crate) struct BackgroundCommand(pub(crate) Child);

impl Drop for BackgroundCommand {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Site {
    pub(crate) fn start(nodes: usize, flags: &[&str]) -> Site {
        Site::connect(Cluster::start(nodes, 4, flags))
    }

    /// Restarts the first node with further flags.
    pub(crate) fn restart_with(self, flags: &[&str]) -> Site {
        let mut cluster = self.cluster;
        cluster.nodes[0].kill();
        cluster.nodes[0].add_flags(flags);
        cluster.nodes[0].spawn();
        cluster.wait_ready();
        Site::connect(cluster)
    }

    /// Waits until all nodes accept requests for spans.
    pub(crate) fn connect(cluster: Cluster) -> Site {
        let runtime = Runtime::new().expect("a runtime");
        let path = |name: &str| cluster.dir.path().join(name);
        let tls = Tls::from_files(&path("ca.crt"), &path("client.crt"), &path("client.key"));
        let connect = |port| {
            let endpoints = [format!("127.0.0.1:{port}")];
            let options = ClientOptions::new(endpoints, tls.as_ref().expect("they were just made").clone());
            let client = runtime
                .block_on(Client::connect(options))
                .expect("the node is ready");
            let allows_spans = || runtime.block_on(client.segments(&KeySpan::ALL)).is_ok();
            wait_until("the node knows that no node is old", allows_spans);
            client.with_timeout(WAIT_TIMEOUT)
        };
        let mut clients: Vec<Client> = cluster.nodes.iter().map(|node| connect(node.quic_port)).collect();
        Site {
            client: clients.remove(0),
            runtime,
            cluster,
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.cluster.dir.path().join(name)
    }

    /// Prepares the command with the words of `line`.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(flotilla());
        command.args(line.split(' ')).current_dir(self.cluster.dir.path());
        command.env(
            "FLOTILLA_ENDPOINTS",
            format!("127.0.0.1:{}", self.cluster.nodes[0].quic_port),
        );
        command.envs([
            ("FLOTILLA_CA", "ca.crt"),
            ("FLOTILLA_CERT", "client.crt"),
            ("FLOTILLA_KEY", "client.key"),
            ("FLOTILLA_TIMEOUT", "60s"),
        ]);
        command
    }

    pub(crate) fn spawn(&self, line: &str) -> BackgroundCommand {
        let mut command = self.command(line);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        BackgroundCommand(command.spawn().expect("the binary runs"))
    }

    /// Runs a command that must exit with `code`.
    #[track_caller]
    fn run(&self, line: &str, code: i32) -> Output {
        let output = self.command(line).output().expect("the binary runs");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{line}: {errors}");
        output
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    pub(crate) fn ok(&self, line: &str) -> String {
        String::from_utf8(self.run(line, 0).stdout).expect("the output is text")
    }

    /// Runs a command that must succeed, and returns the first item of its result in JSON.
    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Value {
        let result: Value = serde_json::from_str(&self.ok(&format!("{line} -o json"))).expect("JSON");
        result["items"][0].clone()
    }

    /// Runs a command that must exit with `code`, and whose error must contain `text`.
    #[track_caller]
    pub(crate) fn fails(&self, line: &str, code: i32, text: &str) {
        let errors = String::from_utf8_lossy(&self.run(line, code).stderr).into_owned();
        assert!(errors.contains(text), "{line}: {errors}");
    }

    pub(crate) fn redis(&self) -> redis::Connection {
        let address = format!("redis://127.0.0.1:{}", self.cluster.nodes[0].resp_port);
        let connection = redis::Client::open(address).and_then(|client| client.get_connection());
        connection.expect("the node is ready")
    }

    /// Returns the name and the state of each fenced span.
    pub(crate) fn fences(&self) -> Vec<(String, FenceState)> {
        let segments = self.runtime.block_on(self.client.segments(&KeySpan::ALL));
        let segments = segments.expect("all ranges respond").into_iter();
        segments.filter_map(|segment| segment.fence).collect()
    }

    /// Sends a request for all keys of database 0 that start with `prefix`.
    pub(crate) fn send(&self, prefix: &str, request: impl Fn(KeySpan) -> SpanRequest) {
        for span in KeySpan::of_prefix(0, prefix.as_bytes()) {
            let responses = self.runtime.block_on(self.client.span_call_all(&span, &request));
            responses.expect("the request is accepted");
        }
    }

    /// Writes a backup of all keys into the repository `name`, in parts of about `part_bytes`. The command line
    /// could choose neither these nor the time.
    pub(crate) fn write_backup(&self, name: &str, backup: &Backup, part_bytes: u64) -> Manifest {
        let location = self.path(name).display().to_string();
        let repository = Repository::open(&location, &S3Options::default()).expect("a valid location");
        let id = &backup.id;
        let plain = Encryption::default();
        let write = async {
            repository.check_writable().await?;
            let mut writer = PartWriter::new(&repository, &plain, id, "p").with_part_bytes(part_bytes);
            for record in &backup.records {
                writer.push(record).await?;
            }
            let index = Index {
                version_max: VERSION_MAX,
                versions: Vec::new(),
                parts: writer.finish().await?,
                users: None,
            };
            let manifest = Manifest {
                id: id.clone(),
                cluster: "another".to_owned(),
                parent: backup.parent.clone(),
                scope: Scope::default(),
                recipients: Vec::new(),
                contents: repository.write_index(id, "p", index, &plain).await?,
                witness: Default::default(),
                cursor: Vec::new(),
            };
            repository.commit(&manifest).await.map(|()| manifest)
        };
        self.runtime.block_on(write).expect("the backup is written")
    }
}

/// The content of a backup to write.
pub(crate) struct Backup {
    id: BackupId,
    parent: Option<BackupId>,
    records: Vec<Record>,
}

impl Backup {
    pub(crate) fn full(time_ms: u64, records: impl IntoIterator<Item = Record>) -> Backup {
        Backup {
            id: BackupId::full(time_ms),
            parent: None,
            records: records.into_iter().collect(),
        }
    }

    pub(crate) fn after(
        parent: &Manifest,
        time_ms: u64,
        records: impl IntoIterator<Item = Record>,
    ) -> Backup {
        Backup {
            id: BackupId::incremental(time_ms),
            parent: Some(parent.id.clone()),
            records: records.into_iter().collect(),
        }
    }
}

/// Returns the record that sets a key, or that deletes it if there is no value.
pub(crate) fn record(database: u16, key: &str, value: Option<&str>, deadline: Option<u64>) -> Record {
    let state = value.map_or(State::Deleted, |value| State::String {
        value: value.to_owned().into(),
        deadline,
    });
    let key = key.to_owned().into();
    Record { database, key, state }
}

pub(crate) fn now_ms() -> u64 {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970");
    elapsed.as_millis() as u64
}
