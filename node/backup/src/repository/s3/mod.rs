//! Stores objects in a bucket of S3, or of a server with the same API.
//!
//! Each object is written by a single request, so it appears atomically, and an interrupted upload leaves
//! nothing behind. `If-None-Match` prevents overwriting. Every request can be retried, because a write that finds
//! its own content counts as successful.

mod failure;
mod profile;
mod retries;
mod settings;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod transport;

use super::{Excerpt, Object, OverwritePolicy, S3Options};
use crate::error::{Error, ErrorKind, Result};
use bytes::Bytes;
use failure::{Action, Failure};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, PutMode};
use retries::{Attempt, RetryPolicy};
use settings::Variables;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

pub(super) struct Bucket {
    name: String,
    prefix: Path,
    /// The client whose uploads have a checksum header. It also sends all other requests.
    client: AmazonS3,
    /// The client for uploads without that header.
    plain_client: AmazonS3,
    /// Whether an upload is first tried with the header.
    sends_checksums: AtomicBool,
    retries: RetryPolicy,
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
        let variables = &profile::complete(variables, options)?;
        let builder = settings::builder(options, variables)?.with_bucket_name(name);
        let build = |builder: AmazonS3Builder| {
            let built = builder.with_http_connector(transport::FilteringConnector).build();
            built.map_err(|error| settings::invalid(format!("cannot set up S3: {error}")))
        };
        Ok(Bucket {
            name: name.to_owned(),
            prefix,
            client: build(settings::with_checksums(builder.clone(), variables))?,
            plain_client: build(builder)?,
            sends_checksums: settings::prefers_checksums(variables).into(),
            retries: RetryPolicy::new(
                settings::attempts(variables)?,
                variables.contains_key("AWS_TIMEOUT"),
            ),
        })
    }

    /// Checks that the bucket exists. Some servers would create a mistyped bucket at the first write.
    pub(super) async fn prepare(&self, folder: &str) -> Result<()> {
        self.list(folder).await.map(drop)
    }

    /// Writes an object. Returns `false` if it exists with other content and is to be kept.
    ///
    /// A bucket with Object Lock requires a checksum header, but some other servers reject it. They all describe
    /// the problem differently, so a bad request is tried once in the other form, which is kept if it works.
    pub(super) async fn put(&self, path: &str, content: Bytes, existing: OverwritePolicy) -> Result<bool> {
        let key = &self.key(path)?;
        let content = &content;
        let upload = |has_checksum: bool| {
            let client = if has_checksum {
                &self.client
            } else {
                &self.plain_client
            };
            self.retries
                .run(move |attempt| self.try_put(attempt, client, key, content, existing))
        };
        let has_checksum = self.sends_checksums.load(Relaxed);
        let outcome = match upload(has_checksum).await {
            Err(first) if first.is_bad_request() => match upload(!has_checksum).await {
                Err(second) if second.is_bad_request() => Err(first),
                second => second.inspect(|_| self.sends_checksums.store(!has_checksum, Relaxed)),
            },
            first => first,
        };
        outcome.map_err(|failure| self.explain(Action::Write, path, &failure))
    }

    async fn try_put(
        &self,
        attempt: Attempt,
        client: &AmazonS3,
        key: &Path,
        content: &Bytes,
        existing: OverwritePolicy,
    ) -> Result<bool, Failure> {
        let mode = match existing {
            OverwritePolicy::Keep => PutMode::Create,
            OverwritePolicy::Replace => PutMode::Overwrite,
        };
        let bytes = content.len() as u64;
        let request = client.put_opts(key, content.clone().into(), mode.into());
        // If an earlier attempt has stored the object, a server may reject this one by closing the connection
        // while the body is still being sent.
        let may_exist = |failure: &Failure| {
            failure.is_conflict() || (attempt.is_retry && matches!(failure, Failure::Transport(_)))
        };
        match attempt.timed(bytes, request).await {
            Err(failure) if may_exist(&failure) && existing == OverwritePolicy::Keep => {
                match self.try_read(attempt, key, 0..bytes + 1).await {
                    // No write has succeeded so far, so this one is retried.
                    Err(Failure::Missing) => Err(failure),
                    stored => Ok(stored?.bytes == content),
                }
            }
            outcome => outcome.map(|_| true),
        }
    }

    pub(super) async fn read(&self, path: &str, range: Range<u64>) -> Result<Option<Excerpt>> {
        let key = self.key(path)?;
        match self
            .retries
            .run(|attempt| self.try_read(attempt, &key, range.clone()))
            .await
        {
            Ok(excerpt) => Ok(Some(excerpt)),
            Err(Failure::Missing) => Ok(None),
            Err(failure) => Err(self.explain(Action::Read, path, &failure)),
        }
    }

    async fn try_read(&self, attempt: Attempt, key: &Path, range: Range<u64>) -> Result<Excerpt, Failure> {
        let options = GetOptions::new().with_range(Some(range.clone()));
        match attempt.timed(0, self.client.get_opts(key, options)).await {
            Ok(response) => {
                let object_bytes = response.meta.size;
                let length = response.range.end - response.range.start;
                let bytes = attempt.timed(length, response.bytes()).await?;
                Ok(Excerpt { bytes, object_bytes })
            }
            // A server rejects or ignores a range that starts at or after the object's end.
            Err(
                failure @ (Failure::Rejected {
                    status: 400 | 416, ..
                }
                | Failure::Other(_)),
            ) if !failure.is_transient() => match attempt.timed(0, self.client.head(key)).await {
                Ok(object) if object.size <= range.start => Ok(Excerpt {
                    bytes: Bytes::new(),
                    object_bytes: object.size,
                }),
                Err(second) if second.is_transient() => Err(second),
                _ => Err(failure),
            },
            Err(failure) => Err(failure),
        }
    }

    pub(super) async fn list(&self, folder: &str) -> Result<Vec<Object>> {
        let key = self.key(folder)?;
        let prefix = (!key.as_ref().is_empty()).then(|| format!("{key}/"));
        let mut objects = Vec::new();
        let mut page_token = None;
        loop {
            let request = |attempt: Attempt| {
                let options = PaginatedListOptions {
                    page_token: page_token.clone(),
                    ..PaginatedListOptions::default()
                };
                attempt.timed(0, self.client.list_paginated(prefix.as_deref(), options))
            };
            let page = self.retries.run(request).await;
            let page = page.map_err(|failure| self.explain(Action::List, "", &failure))?;
            objects.extend(page.result.objects.into_iter().filter_map(|object| {
                let path = object.location.as_ref().strip_prefix(self.prefix.as_ref())?;
                Some(Object {
                    path: path.trim_start_matches('/').to_owned(),
                    bytes: object.size,
                    modified_ms: object.last_modified.timestamp_millis().try_into().unwrap_or(0),
                })
            }));
            page_token = page.page_token.filter(|token| !token.is_empty());
            if page_token.is_none() {
                return Ok(objects);
            }
        }
    }

    pub(super) async fn delete(&self, path: &str) -> Result<()> {
        let key = self.key(path)?;
        match self
            .retries
            .run(|attempt| attempt.timed(0, self.client.delete(&key)))
            .await
        {
            Ok(()) | Err(Failure::Missing) => Ok(()),
            Err(failure) => Err(self.explain(Action::Delete, path, &failure)),
        }
    }

    fn key(&self, path: &str) -> Result<Path> {
        Path::parse(format!("{}/{path}", self.prefix))
            .map_err(|error| Error::new(ErrorKind::Failed, error.to_string()))
    }

    fn explain(&self, action: Action, path: &str, failure: &Failure) -> Error {
        let location = format!("{self:?}");
        failure.explain(action, &format!("{}/{path}", location.trim_end_matches('/')))
    }
}
