//! Uses one password in every possible way, and then searches for it in everything that the nodes and the command
//! line write.

use flotilla_tests::cluster::{Cluster, Node, ask, flotilla, wait_until};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

const PASSWORD: &str = "Planted7Zq4Xw9Kv2Rb8Tn5Hy3";
/// A part of the password, so that a shortened copy is found too.
const NEEDLE: &str = "7Zq4Xw9K";

/// The texts that must not contain the password, each with its origin.
#[derive(Default)]
struct Texts(Vec<(String, Vec<u8>)>);

impl Texts {
    fn add(&mut self, origin: &str, text: Vec<u8>) -> String {
        let lossy = String::from_utf8_lossy(&text).into_owned();
        self.0.push((origin.to_owned(), text));
        lossy
    }

    fn add_output(&mut self, origin: &str, output: Output) -> String {
        self.add(origin, [output.stdout, output.stderr].concat())
    }

    fn add_files(&mut self, directory: &Path) {
        for entry in std::fs::read_dir(directory).expect("a readable directory") {
            let path = entry.expect("a readable directory").path();
            if path.is_dir() {
                self.add_files(&path);
            } else {
                self.0.push((
                    path.display().to_string(),
                    std::fs::read(&path).expect("a readable file"),
                ));
            }
        }
    }

    /// Returns the origin and the surroundings of each text that has the password as plain text, in lower case,
    /// in hexadecimal digits, as the `Debug` form of its bytes, or in one of `encodings`.
    fn leaks(&self, encodings: &[String]) -> Vec<String> {
        let hex: String = NEEDLE.bytes().map(|byte| format!("{byte:02x}")).collect();
        let bytes = format!("{:?}", NEEDLE.as_bytes()).replace(['[', ']'], "");
        let forms = [&[NEEDLE.to_owned(), NEEDLE.to_lowercase(), hex, bytes], encodings].concat();
        let leak = |(origin, bytes): &(String, Vec<u8>)| {
            // A log ring is mostly zeros.
            let parts = bytes
                .split(|byte| *byte == 0 || *byte == b'\n')
                .filter(|part| part.len() >= NEEDLE.len());
            let mut lines = parts.map(String::from_utf8_lossy);
            let line = lines.find(|line| forms.iter().any(|form| line.contains(form)))?;
            Some(format!("{origin}: {line:.300}"))
        };
        self.0.iter().filter_map(leak).collect()
    }
}

/// Sends commands on one connection, with the password in the place of each `$`, and returns all replies.
fn redis(node: &Node, commands: &[&str]) -> Vec<u8> {
    let mut stream = TcpStream::connect(("127.0.0.1", node.resp_port)).expect("the node listens");
    let lines = commands.join("\r\n").replace('$', PASSWORD);
    write!(stream, "{lines}\r\nQUIT\r\n").expect("the node reads");
    let mut replies = Vec::new();
    stream.read_to_end(&mut replies).expect("the node replies");
    replies
}

fn use_redis(node: &Node, texts: &mut Texts) {
    for (commands, expected) in [
        (&["AUTH $", "SET key value", "GET key"][..], "value"),
        (&["HELLO 3 AUTH default $ SETNAME app", "GET key"], "value"),
        (
            &["AUTH $x", "AUTH default $x", "HELLO 2 AUTH default $x"],
            "WRONGPASS",
        ),
        (&["AUTH $ default", "AUTH $ $", "HELLO 3 AUTH $ $"], "WRONGPASS"),
        (&["AUTH default $ $", "HELLO 3 AUTH $"], "ERR"),
        (&["AUTH $", "MULTI", "AUTH $", "AUTH default $x", "EXEC"], "OK"),
        (
            &[
                "AUTH $",
                "ACL SETUSER app on >$ ~app:* +get",
                "AUTH app $",
                "GET key",
            ],
            "NOPERM",
        ),
        (&["AUTH app $", "ACL SETUSER app >$ +@all"], "NOPERM"),
        (
            &["AUTH $", "ACL SETUSER app >$ +nonsense", "ACL SETUSER app <$x"],
            "ERR",
        ),
        (
            &[
                "AUTH $",
                "ACL SETUSER app #$",
                "ACL SETUSER app !$",
                "ACL SETUSER app (>$)",
            ],
            "ERR",
        ),
        (&["AUTH $", "CONFIG SET requirepass $"], "OK"),
    ] {
        let replies = texts.add(&commands.join(", "), redis(node, commands));
        assert!(replies.contains(expected), "{commands:?}: {replies}");
    }
    // The reply must name an unknown rule, and goes only to the client that has sent the rule.
    redis(node, &["AUTH $", "ACL SETUSER app on $"]);
}

fn use_command_line(cluster: &Cluster, secrets: &Path, texts: &mut Texts) {
    let file = secrets.join("password");
    let users = secrets.join("users.acl");
    std::fs::write(&file, PASSWORD).expect("the file can be written");
    let mut run = |line: &str, acl: &str, succeeds: bool| {
        std::fs::write(&users, acl.replace('$', PASSWORD)).expect("the file can be written");
        let word = |word: &str| match word {
            "FILE" => file.display().to_string(),
            "USERS" => users.display().to_string(),
            _ => word.replace('$', PASSWORD),
        };
        let words: Vec<String> = line.split(' ').map(word).collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let output = ask(cluster.dir.path(), &cluster.nodes[0], &words);
        assert_eq!(output.status.success(), succeeds, "{line}: {output:?}");
        texts.add_output(line, output);
    };
    run("user add watcher --role viewer --password-file FILE", "", true);
    run("user add watcher --password-file FILE -o json", "", false);
    run("user import USERS", "user imported on >$ ~* +get\n", true);
    run("user import USERS", "user broken on >$ +nonsense\n", false);
    run("user import USERS", "user broken on #$\n", false);
    run("user import USERS", "requirepass $\n", false);
}

/// Requests `path` with curl, and returns the response and the encoded credentials that curl has sent.
fn http(node: &Node, credentials: &str, path: &str) -> (Vec<u8>, String) {
    let mut curl = Command::new("curl");
    curl.args([
        "-siv",
        "--noproxy",
        "*",
        "--user",
        &credentials.replace('$', PASSWORD),
    ]);
    let output = curl
        .arg(format!("http://127.0.0.1:{}{path}", node.http_port))
        .output()
        .expect("curl runs");
    let trace = String::from_utf8_lossy(&output.stderr);
    let sent = trace
        .lines()
        .find_map(|line| line.strip_prefix("> Authorization: Basic "));
    (
        output.stdout,
        sent.expect("curl sends the header").trim().to_owned(),
    )
}

/// Uses the HTTP port of `node`, and returns the encoded credentials that were sent.
fn use_http(node: &Node, texts: &mut Texts) -> Vec<String> {
    wait_until("the node knows the user", || {
        http(node, "watcher:$", "/ui/").0.starts_with(b"HTTP/1.1 200")
    });
    let failures = ["watcher:$x", "$:$", "app:$"].map(|credentials| (credentials, "/metrics", "HTTP/1.1 40"));
    let paths = [
        "/metrics",
        "/readyz?verbose",
        "/ui/status.json",
        "/ui/nodes.json",
        "/ui/stats.json",
        "/ui/connection.json",
        "/ui/timeline.json",
        "/ui/ranges.json",
        "/ui/commands.json",
        "/ui/slow.json",
        "/ui/top.json",
    ];
    let requests = failures
        .into_iter()
        .chain(paths.map(|path| ("watcher:$", path, "HTTP/1.1 200")));
    let request = |(credentials, path, status)| {
        let (response, sent) = http(node, credentials, path);
        let response = texts.add(path, response);
        assert!(response.starts_with(status), "{credentials} {path}: {response}");
        sent
    };
    requests.map(request).collect()
}

fn read_reports(cluster: &Cluster, texts: &mut Texts) {
    let reports = [
        "AUTH $",
        "SLOWLOG GET 128",
        "ACL LOG 128",
        "ACL LIST",
        "ACL GETUSER app",
        "ACL GETUSER default",
        "INFO everything",
        "CONFIG GET *",
        "CONFIG GET requirepass",
        "CLIENT LIST",
    ];
    for node in &cluster.nodes {
        let replies = texts.add("reports of the Redis port", redis(node, &reports));
        assert!(replies.contains("user app on"), "{replies}");
    }
    let lines = [
        "status",
        "node options --all",
        "node stats",
        "slow",
        "top",
        "ops ls",
        "meta status",
        "user ls",
        "user show app",
        "user show watcher",
        "access status",
    ];
    for line in lines {
        for format in ["wide", "json"] {
            let words: Vec<&str> = line.split(' ').chain(["-o", format]).collect();
            let output = ask(cluster.dir.path(), &cluster.nodes[0], &words);
            assert!(!output.stdout.is_empty(), "{line}: {output:?}");
            texts.add_output(line, output);
        }
    }
}

/// Runs commands that fail or print their help, with the password in the environment or in a damaged file.
fn make_mistakes(secrets: &Path, texts: &mut Texts) {
    let file = secrets.join("wrong.toml");
    for text in [
        "resp.password = $",
        "resp.password = \"$",
        "resp.password = [\"$\"]",
        "resp.pasword = \"$\"",
    ] {
        std::fs::write(&file, text.replace('$', PASSWORD)).expect("the file can be written");
        let output = Command::new(flotilla())
            .args(["start", "--config"])
            .arg(&file)
            .output()
            .expect("the binary runs");
        assert_eq!(output.status.code(), Some(75));
        texts.add_output(text, output);
    }
    for line in ["start", "start --help", "dev --help", "bench --help"] {
        let mut command = Command::new(flotilla());
        command
            .args(line.split(' '))
            .env("FLOTILLA_RESP_PASSWORD", PASSWORD);
        texts.add_output(line, command.output().expect("the binary runs"));
    }
}

/// Starts three nodes, which get the password from a flag, a file and the environment.
fn start(secrets: &Path) -> Cluster {
    let config = secrets.join("flotilla.toml");
    std::fs::write(&config, format!("resp.password = \"{PASSWORD}\"\n")).expect("the file can be written");
    Cluster::start_prepared(3, 1, |node| {
        let log = format!(
            "--security-log-file={}",
            node.log.with_extension("security").display()
        );
        // A threshold of 0 would turn the slow log off.
        node.add_flags(&["--log-level=trace", "--log-slow=1us", "--http-login", &log]);
        node.add_flags(&["--storage-ring-bytes=16MiB", "--storage-memtable-bytes=4MiB"]);
        match node.id {
            1 => node.add_flags(&["--resp-password", PASSWORD]),
            2 => node.add_flags(&["--config", config.to_str().expect("temporary paths are text")]),
            _ => node.set("FLOTILLA_RESP_PASSWORD", &PathBuf::from(PASSWORD)),
        }
    })
}

#[test]
fn a_password_appears_in_no_log_file_or_output() {
    let secrets = tempfile::tempdir().unwrap();
    let mut texts = Texts::default();
    let mut cluster = start(secrets.path());
    wait_until("the node knows that all nodes support users", || {
        let add = ["user", "add", "first", "--no-password", "--if-not-exists"];
        ask(cluster.dir.path(), &cluster.nodes[0], &add).status.success()
    });
    use_command_line(&cluster, secrets.path(), &mut texts);
    use_redis(&cluster.nodes[0], &mut texts);
    let mut encodings = Vec::new();
    for node in &cluster.nodes {
        encodings.extend(use_http(node, &mut texts));
    }
    read_reports(&cluster, &mut texts);
    make_mistakes(secrets.path(), &mut texts);
    cluster
        .nodes
        .iter_mut()
        .for_each(|node| assert!(node.stop().success()));
    let events = std::fs::read_to_string(cluster.nodes[0].log.with_extension("security")).unwrap();
    for expected in [
        "login_failed",
        "denied",
        "access_change",
        "\"http\"",
        "\"redis\"",
        "\"native\"",
    ] {
        assert!(events.contains(expected), "{expected}: {events}");
    }
    texts.add_files(cluster.dir.path());
    assert_eq!(texts.leaks(&encodings), [""; 0]);

    let mut planted = Texts::default();
    planted.add_files(secrets.path());
    assert_eq!(
        planted.leaks(&[]).len(),
        4,
        "the search finds the password where it is"
    );
}
