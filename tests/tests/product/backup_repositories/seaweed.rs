//! A real S3 server on loopback: SeaweedFS, with keys and the bucket `backups`.

use flotilla_tests::cluster::{free_ports, wait_until};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

pub(super) const KEY_ID: &str = "flotilla-tests";
pub(super) const SECRET: &str = "only-for-loopback";
/// The flags for the server's ports. The first two are for S3, and the others connect its components.
const PORT_FLAGS: [&str; 9] = [
    "s3.port",
    "s3.port.https",
    "s3.port.grpc",
    "master.port",
    "master.port.grpc",
    "volume.port",
    "volume.port.grpc",
    "filer.port",
    "filer.port.grpc",
];
const FLAGS: &str = "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.peers=none \
    -master.volumeSizeLimitMB=256 -volume.max=32 -volume.minFreeSpace=0 -filer -filer.localSocket=filer.sock \
    -s3 -s3.config=s3.json -s3.port.iceberg=0 -s3.localSocket=s3.sock -s3.cert.file=s3.crt -s3.key.file=s3.key";

pub(super) struct Seaweed {
    dir: tempfile::TempDir,
    ports: Vec<u16>,
    child: Option<Child>,
}

impl Seaweed {
    /// Starts a server with the certificate of node 1 in `certificates`.
    pub(super) fn start(certificates: &Path) -> Seaweed {
        assert!(
            Command::new("weed").arg("version").output().is_ok(),
            "`weed`, the program of SeaweedFS, is not on the PATH; see CONTRIBUTING.md"
        );
        let dir = tempfile::tempdir().expect("a temporary directory");
        let ports = free_ports(3).into_flattened();
        let identity = serde_json::json!({ "identities": [{
            "name": "tests",
            "credentials": [{ "accessKey": KEY_ID, "secretKey": SECRET }],
            "actions": ["Admin", "Read", "List", "Write"],
        }]});
        std::fs::write(dir.path().join("s3.json"), identity.to_string()).expect("the file is written");
        for (from, to) in [("node-1.crt", "s3.crt"), ("node-1.key", "s3.key")] {
            std::fs::copy(certificates.join(from), dir.path().join(to)).expect("the file is copied");
        }
        let mut server = Seaweed {
            dir,
            ports,
            child: None,
        };
        server.spawn();
        wait_until("the bucket is created", || {
            server.request("", &["--request", "PUT"]).is_some()
        });
        wait_until("a volume accepts writes", || server.try_put("ready", b"ready"));
        server
    }

    /// Starts the killed server again, and waits until it serves its data.
    pub(super) fn restart(&mut self) {
        self.spawn();
        wait_until("the server has restarted", || {
            self.request("/ready", &[]).is_some()
        });
    }

    fn spawn(&mut self) {
        let log = File::create(self.file("log")).expect("the log is created");
        let mut command = Command::new("weed");
        command.args(FLAGS.split_whitespace());
        command.args(
            PORT_FLAGS
                .iter()
                .zip(&self.ports)
                .map(|(flag, port)| format!("-{flag}={port}")),
        );
        command
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("HOME", self.dir.path()).current_dir(self.dir.path());
        self.child = Some(
            command
                .stdout(Stdio::null())
                .stderr(log)
                .spawn()
                .expect("weed starts"),
        );
    }

    /// Kills the server with SIGKILL.
    pub(super) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill().and_then(|()| child.wait());
        }
        // The server has no flag for the location of these sockets.
        for (flag, port) in PORT_FLAGS.iter().zip(&self.ports) {
            if let Some(component) = flag.strip_suffix(".port.grpc") {
                let _ = std::fs::remove_file(format!("/tmp/seaweedfs-{component}-grpc-{port}.sock"));
            }
        }
    }

    pub(super) fn http(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[0])
    }

    pub(super) fn https(&self) -> String {
        format!("https://127.0.0.1:{}", self.ports[1])
    }

    /// Returns the keys of the objects in the bucket that start with `prefix`.
    pub(super) fn keys(&self, prefix: &str) -> Vec<String> {
        let listing = self
            .request(&format!("?list-type=2&prefix={prefix}"), &[])
            .expect("a listing");
        let listing = String::from_utf8(listing).expect("UTF-8");
        listing
            .split("<Key>")
            .skip(1)
            .map(|rest| rest.split('<').next().expect("a first piece").to_owned())
            .collect()
    }

    pub(super) fn get(&self, key: &str) -> Vec<u8> {
        self.request(&format!("/{key}"), &[]).expect(key)
    }

    pub(super) fn put(&self, key: &str, content: &[u8]) {
        assert!(self.try_put(key, content), "{key}");
    }

    pub(super) fn delete(&self, key: &str) {
        self.request(&format!("/{key}"), &["--request", "DELETE"])
            .expect(key);
    }

    fn try_put(&self, key: &str, content: &[u8]) -> bool {
        std::fs::write(self.file("upload"), content).expect("the file is written");
        self.request(&format!("/{key}"), &["--upload-file", "upload"])
            .is_some()
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Sends a signed request for `path` in the bucket with curl. Returns the body if the request succeeds.
    fn request(&self, path: &str, flags: &[&str]) -> Option<Vec<u8>> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail", "--noproxy", "*", "--max-time", "30"])
            .args(flags);
        curl.args([
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
            "--user",
            &format!("{KEY_ID}:{SECRET}"),
        ]);
        curl.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        curl.arg(format!("{}/backups{path}", self.http()))
            .current_dir(self.dir.path());
        let output = curl.output().expect("curl is installed");
        output.status.success().then_some(output.stdout)
    }
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        self.kill();
    }
}
