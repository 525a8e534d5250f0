//! Stores objects in a bucket of S3, or of a server with the same API.
//!
//! Each object is written by a single request, so it appears atomically, and an interrupted upload leaves
//! nothing behind. `If-None-Match` prevents overwriting. Every request has a timeout and a bounded number of retries.

mod settings;

use super::{Excerpt, Object, OverwritePolicy, S3Options};
use crate::error::{Error, ErrorKind, Result};
use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, PutMode};
use settings::Variables;
use std::ops::Range;
use std::time::Duration;

/// The timeout of a request that moves little data.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout of a large upload. It allows 220 KB a second for a whole part.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(300);
/// The size from which an upload is large, in bytes.
const LARGE_BYTES: usize = 4 << 20;

pub(super) struct Bucket {
    name: String,
    prefix: Path,
    client: AmazonS3,
    /// A client with the timeout for large uploads.
    uploader: AmazonS3,
}

/// Omits the clients, because they hold the credentials.
impl std::fmt::Debug for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "s3://{}/{}", self.name, self.prefix)
    }
}

impl Bucket {
    /// Creates the clients for `address`, which is `BUCKET/PREFIX`. Sends no request.
    pub(super) fn open(address: &str, options: &S3Options, variables: &Variables) -> Result<Bucket> {
        let (name, prefix) = address.split_once('/').unwrap_or((address, ""));
        let usage = |message: &str| {
            Error::new(ErrorKind::Usage, message).with_hint("write it like s3://BUCKET/PREFIX")
        };
        // The message omits the name, because a URL with a password would end up here.
        if !name.starts_with(char::is_alphanumeric) || !settings::is_word(name) {
            return Err(usage(
                "the bucket's name must consist of letters, digits, dots and dashes",
            ));
        }
        let prefix =
            Path::parse(prefix).map_err(|error| usage(&format!("the prefix is invalid: {error}")))?;
        let build = |timeout| {
            let built = settings::builder(options, variables, timeout)?
                .with_bucket_name(name)
                .build();
            built.map_err(|error| Error::new(ErrorKind::Configuration, format!("cannot set up S3: {error}")))
        };
        Ok(Bucket {
            name: name.to_owned(),
            prefix,
            client: build(REQUEST_TIMEOUT)?,
            uploader: build(UPLOAD_TIMEOUT)?,
        })
    }

    /// Checks that the bucket exists. Some servers would create a mistyped bucket at the first write.
    pub(super) async fn prepare(&self, folder: &str) -> Result<()> {
        self.list(folder).await.map(drop)
    }

    /// Writes an object. Returns `false` if it exists with other content and is to be kept.
    pub(super) async fn put(&self, path: &str, content: Bytes, existing: OverwritePolicy) -> Result<bool> {
        let client = if content.len() < LARGE_BYTES {
            &self.client
        } else {
            &self.uploader
        };
        let mode = match existing {
            OverwritePolicy::Keep => PutMode::Create,
            OverwritePolicy::Replace => PutMode::Overwrite,
        };
        let key = self.key(path)?;
        let attempt = || client.put_opts(&key, content.clone().into(), mode.clone().into());
        let mut outcome = attempt().await;
        // `object_store` does not repeat a conditional write whose connection broke, because it may have succeeded.
        if existing == OverwritePolicy::Keep && outcome.as_ref().is_err_and(is_interrupted) {
            outcome = attempt().await;
        }
        match outcome {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) => {
                let stored = self.read(path, 0..content.len() as u64 + 1).await?;
                Ok(stored.is_some_and(|stored| stored.bytes == content))
            }
            Err(error) => Err(self.explain("write", path, &error)),
        }
    }

    pub(super) async fn read(&self, path: &str, range: Range<u64>) -> Result<Option<Excerpt>> {
        let key = self.key(path)?;
        let read = async {
            match self
                .client
                .get_opts(&key, GetOptions::new().with_range(Some(range.clone())))
                .await
            {
                Ok(response) => Ok(Excerpt {
                    object_bytes: response.meta.size,
                    bytes: response.bytes().await?,
                }),
                Err(error @ object_store::Error::Generic { .. }) if !is_unreachable(&error) => {
                    // A server rejects a range that starts at or after the object's end.
                    match self.client.head(&key).await?.size {
                        object_bytes if object_bytes <= range.start => Ok(Excerpt {
                            object_bytes,
                            bytes: Bytes::new(),
                        }),
                        _ => Err(error),
                    }
                }
                Err(error) => Err(error),
            }
        };
        match read.await {
            Ok(excerpt) => Ok(Some(excerpt)),
            Err(error) if is_missing_object(&error) => Ok(None),
            Err(error) => Err(self.explain("read", path, &error)),
        }
    }

    pub(super) async fn list(&self, folder: &str) -> Result<Vec<Object>> {
        let objects = self
            .client
            .list(Some(&self.key(folder)?))
            .map_ok(|object| Object {
                path: object.location.as_ref()[self.prefix.as_ref().len()..]
                    .trim_start_matches('/')
                    .to_owned(),
                bytes: object.size,
                modified_ms: object.last_modified.timestamp_millis().try_into().unwrap_or(0),
            });
        objects
            .try_collect()
            .await
            .map_err(|error| self.explain("list", "", &error))
    }

    pub(super) async fn delete(&self, path: &str) -> Result<()> {
        match self.client.delete(&self.key(path)?).await {
            Err(error) if !is_missing_object(&error) => Err(self.explain("delete", path, &error)),
            _ => Ok(()),
        }
    }

    fn key(&self, path: &str) -> Result<Path> {
        Path::parse(format!("{}/{path}", self.prefix))
            .map_err(|error| Error::new(ErrorKind::Failed, error.to_string()))
    }

    /// Converts the failure of an `action` on `path` into an error with the server's reason and a hint.
    fn explain(&self, action: &str, path: &str, error: &object_store::Error) -> Error {
        let (reason, hint) = match ErrorBody::of(error) {
            Some(body) => (
                format!("the server responded with {}: {}", body.code, body.message),
                body.hint(),
            ),
            None if is_unreachable(error) => (
                format!(
                    "the connection to the server failed: {}",
                    causes(error).last().unwrap_or(error)
                ),
                "check that the server runs, and check --s3-endpoint, --s3-ca and AWS_REGION",
            ),
            None => (
                error.to_string(),
                "check --s3-endpoint, AWS_REGION and the credentials",
            ),
        };
        let location = format!("{self:?}");
        let target = format!("{}/{path}", location.trim_end_matches('/'));
        Error::new(
            ErrorKind::CannotConnect,
            format!("cannot {action} {target}: {reason}"),
        )
        .with_hint(hint)
    }
}

/// The XML document with which a server rejects a request. `object_store` exposes it only in its error's text.
struct ErrorBody {
    code: String,
    message: String,
}

impl ErrorBody {
    fn of(error: &object_store::Error) -> Option<ErrorBody> {
        let text = error.to_string();
        let element = |name: &str| {
            let (_, rest) = text.split_once(&format!("<{name}>"))?;
            Some(rest.split_once('<')?.0.trim().trim_end_matches('.').to_owned())
        };
        Some(ErrorBody {
            code: element("Code")?,
            message: element("Message").unwrap_or_default(),
        })
    }

    fn is_missing_bucket(&self) -> bool {
        self.code == "NoSuchBucket"
    }

    fn hint(&self) -> &'static str {
        match self.code.as_str() {
            _ if self.is_missing_bucket() => "check the bucket's name, or create the bucket",
            "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "ExpiredToken" | "InvalidToken" => {
                "check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN"
            }
            "AccessDenied" => {
                "check that the credentials may list, read, write and delete the objects of this prefix"
            }
            "RequestTimeTooSkewed" => "correct this machine's clock",
            _ => "check --s3-endpoint, AWS_REGION and the server's log",
        }
    }
}

fn is_missing_object(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::NotFound { .. })
        && !ErrorBody::of(error).is_some_and(|body| body.is_missing_bucket())
}

/// Returns `error` and its sources, from the outermost to the root cause.
fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source())
}

fn transport_error(error: &object_store::Error) -> Option<&object_store::client::HttpError> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

/// Returns `true` if the request got no complete response.
fn is_unreachable(error: &object_store::Error) -> bool {
    transport_error(error).is_some()
}

/// Returns `true` if the connection broke after the request had been sent.
fn is_interrupted(error: &object_store::Error) -> bool {
    use object_store::client::HttpErrorKind::{Interrupted, Unknown};
    transport_error(error).is_some_and(|error| matches!(error.kind(), Interrupted | Unknown))
}
