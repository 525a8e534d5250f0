//! Encrypts and decrypts the files of backups through the `age` program.

mod temporary;

use crate::error::{Error, ErrorKind, Result};
use crate::task::Task;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use std::ffi::OsString;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use temporary::TemporaryKey;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;

/// The number of bytes that one read takes from the output of `age`. It is the usual capacity of a pipe.
const PIPE_BYTES: usize = 64 << 10;
/// The beginnings of an identity file that is itself encrypted with a passphrase.
const ENCRYPTED_FILE: [&[u8]; 2] = [b"age-encryption.org/", b"-----BEGIN AGE ENCRYPTED FILE"];

/// The public keys to which new files are encrypted. The default has none, and leaves files unencrypted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Encryption {
    recipients: Vec<String>,
    /// The key that replaces the recipients for files that belong to no backup.
    temporary: Option<TemporaryKey>,
}

impl Encryption {
    /// Returns the encryption to `recipients`, or no encryption if the list is empty.
    ///
    /// # Errors
    ///
    /// Fails with `Configuration` if `age` is not installed or rejects a recipient.
    pub async fn new(recipients: &[String]) -> Result<Encryption> {
        let recipients: Vec<String> = recipients.iter().map(|text| text.trim().to_owned()).collect();
        let hint = "pass a public key such as age1...; `age-keygen -y FILE` prints that of an identity file";
        // `age` would repeat the secret in its error message.
        if recipients.iter().any(|text| text.contains("AGE-SECRET-KEY-")) {
            return Err(Error::new(ErrorKind::Configuration, "a recipient is a secret key").with_hint(hint));
        }
        let encryption = Encryption {
            recipients,
            temporary: None,
        };
        match encryption.encrypt(Bytes::new()).await {
            Ok(_) => Ok(encryption),
            Err(error) if error.hint().is_some() => Err(error),
            Err(error) => Err(error.with_hint(hint)),
        }
    }

    /// Returns an encryption to a new key that is never stored, and the identity that decrypts its files.
    pub(crate) fn temporary() -> (Encryption, Identity) {
        let key = TemporaryKey::generate();
        let encryption = Encryption {
            recipients: Vec::new(),
            temporary: Some(key.clone()),
        };
        (encryption, Identity(Secret::Temporary(key)))
    }

    /// Returns the public keys. The list is empty if files are not encrypted.
    pub fn recipients(&self) -> &[String] {
        &self.recipients
    }

    /// Returns the suffix for the names of the files that are written with this encryption.
    pub(crate) fn suffix(&self) -> &'static str {
        if self.recipients.is_empty() && self.temporary.is_none() {
            ""
        } else {
            crate::format::ENCRYPTED_SUFFIX
        }
    }

    /// Returns the encrypted form of `plain`, or `plain` itself if there is no recipient.
    pub(crate) async fn encrypt(&self, plain: Bytes) -> Result<Bytes> {
        if let Some(key) = self.temporary.clone() {
            return Ok(Task::blocking(move || key.encrypt(&plain)).join().await);
        }
        if self.recipients.is_empty() {
            return Ok(plain);
        }
        let recipients = self
            .recipients
            .iter()
            .map(|key| format!("--recipient={key}").into());
        let arguments = std::iter::once("--encrypt".into()).chain(recipients).collect();
        filter_all(arguments, plain)
            .await
            .map_err(|error| error.context("cannot encrypt"))
    }
}

/// The secret keys that decrypt a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity(Secret);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Secret {
    /// An identity file for `age`.
    File(PathBuf),
    Temporary(TemporaryKey),
}

impl Identity {
    /// Returns the identity in `file`.
    ///
    /// # Errors
    ///
    /// Fails with `Configuration` if `age` is not installed, or if it cannot use the file without a prompt.
    pub async fn new(file: &Path) -> Result<Identity> {
        if file.to_string_lossy().contains("AGE-SECRET-KEY-") {
            let error = Error::new(
                ErrorKind::Configuration,
                "the identity is a secret key instead of a file",
            );
            return Err(error.with_hint("pass the name of the file that holds the key"));
        }
        let context = format!("cannot use the identity file {}", file.display());
        let checked = std::path::absolute(file).and_then(|file| check_identity_file(&file).map(|()| file));
        let file = checked.map_err(|error| {
            Error::new(ErrorKind::Configuration, format!("{context}: {error}")).with_hint(
                "pass a regular file without a passphrase, such as one that `age-keygen -o FILE` wrote",
            )
        })?;
        let probe = filter_all(identity_arguments("--encrypt", &file), Bytes::new()).await;
        probe.map_err(|error| error.context(context))?;
        Ok(Identity(Secret::File(file)))
    }

    /// Decrypts `input`, and sends the plain bytes to `output`. `age` authenticates each chunk before it writes it.
    pub(crate) async fn decrypt(
        &self,
        input: impl Stream<Item = Result<Bytes>>,
        output: mpsc::Sender<Bytes>,
    ) -> Result<()> {
        let key = match &self.0 {
            Secret::File(file) => return filter(identity_arguments("--decrypt", file), input, output).await,
            Secret::Temporary(key) => key.clone(),
        };
        let mut input = std::pin::pin!(input);
        let mut sealed = Vec::new();
        while let Some(chunk) = input.next().await {
            sealed.extend_from_slice(&chunk?);
        }
        let plain = Task::blocking(move || key.decrypt(sealed)).join().await?;
        // The send fails only if the consumer has failed, and the caller then reports that.
        let _ = output.send(plain).await;
        Ok(())
    }
}

fn identity_arguments(action: &str, file: &Path) -> Vec<OsString> {
    vec![action.into(), "--identity".into(), file.into()]
}

/// Rejects a pipe, which only one run of `age` could read, and a file for which each run would prompt.
fn check_identity_file(file: &Path) -> std::io::Result<()> {
    if !std::fs::metadata(file)?.is_file() {
        return Err(std::io::Error::other("it is not a regular file"));
    }
    let mut start = Vec::new();
    std::fs::File::open(file)?.take(64).read_to_end(&mut start)?;
    if ENCRYPTED_FILE.iter().any(|magic| start.starts_with(magic)) {
        Err(std::io::Error::other("it has a passphrase"))
    } else {
        Ok(())
    }
}

/// Runs `age` on `input`, and returns its whole output.
async fn filter_all(arguments: Vec<OsString>, input: Bytes) -> Result<Bytes> {
    let (sender, mut receiver) = mpsc::channel::<Bytes>(1);
    // `age` adds a header, and 16 bytes to every 64 KiB.
    let mut output = Vec::with_capacity(input.len() + input.len() / 4096 + 4096);
    let collect = async {
        while let Some(chunk) = receiver.recv().await {
            output.extend_from_slice(&chunk);
        }
    };
    let (result, ()) = tokio::join!(filter(arguments, stream::iter([Ok(input)]), sender), collect);
    result.map(|()| output.into())
}

/// Runs `age` on `input`, and sends its output to `output`. An error of the input is returned unchanged.
async fn filter(
    arguments: Vec<OsString>,
    input: impl Stream<Item = Result<Bytes>>,
    output: mpsc::Sender<Bytes>,
) -> Result<()> {
    let mut child = spawn(arguments)?;
    let mut stdin = child.stdin.take().expect("the input is piped");
    let mut stdout = child.stdout.take().expect("the output is piped");
    let broken = |error| Error::new(ErrorKind::Io, format!("cannot read the output of `age`: {error}"));
    let feed = async move {
        let mut input = std::pin::pin!(input);
        while let Some(chunk) = input.next().await {
            // The write fails only if `age` has exited, and its exit status then gives the reason.
            if stdin.write_all(&chunk?).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    let drain = async move {
        loop {
            let mut chunk = Vec::with_capacity(PIPE_BYTES);
            let read = stdout.read_buf(&mut chunk).await.map_err(broken)?;
            if read == 0 || output.send(chunk.into()).await.is_err() {
                return Ok(());
            }
        }
    };
    let exit = async { child.wait_with_output().await.map_err(broken) };
    let ((), (), exit) = tokio::try_join!(feed, drain, exit)?;
    if exit.status.success() {
        return Ok(());
    }
    let complaint = String::from_utf8_lossy(&exit.stderr);
    Err(match complaint.lines().next() {
        Some(line) => Error::new(
            ErrorKind::Configuration,
            line.replacen("age: error: ", "age: ", 1),
        ),
        None => Error::new(ErrorKind::Failed, format!("`age` ended with {}", exit.status)),
    })
}

fn spawn(arguments: Vec<OsString>) -> Result<Child> {
    let mut command = Command::new("age");
    command.args(arguments).kill_on_drop(true);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command.spawn().map_err(|error| {
        Error::new(
            ErrorKind::Configuration,
            format!("cannot run the `age` program: {error}"),
        )
        .with_hint("install age, for example with `apt install age`, and make sure that it is on the PATH")
    })
}
