//! The client for programs without an async runtime. Its calls are those of [`crate::Client`], and wait for their answer.
//!
//! ```no_run
//! use flotilla_client::{ClientOptions, Tls, blocking};
//! let tls = Tls::from_files("ca.crt".as_ref(), "client.crt".as_ref(), "client.key".as_ref())?;
//! let client = blocking::Client::connect(ClientOptions::new(["127.0.0.1:7400"], tls))?;
//! println!("visit number {}", client.increment(b"visits", 1)?);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use crate::client::{ClientOptions, Condition, Found, Swapped, Write};
use crate::error::{ConnectError, Error, Incomplete};
use crate::expiry::Ttl;
use crate::pool::Pool;
use crate::protocol::Status;
use crate::via::Via;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};

/// A connection to a cluster, and a thread that serves it. Cheap to clone: clones share both, and many threads may call at once.
///
/// Its calls panic in an async task, whose thread they would stop: use [`crate::Client`] there.
#[derive(Clone)]
pub struct Client {
    via: Via,
    thread: Arc<Thread>,
}

/// Runs between calls, too: a connection that is silent for a second is given up.
struct Thread {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl Thread {
    fn start() -> Result<Arc<Thread>, ConnectError> {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder
            .worker_threads(1)
            .thread_name("flotilla-client")
            .enable_all()
            .build();
        let runtime =
            runtime.map_err(|error| ConnectError(vec![("thread".to_owned(), error.to_string())]))?;
        let (handle, runtime) = (runtime.handle().clone(), Some(runtime));
        Ok(Arc::new(Thread { handle, runtime }))
    }
}

impl Drop for Thread {
    /// Does not wait: a name that is being looked up may take long, and an async task must not wait at all.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Client {
    /// Connects to the first endpoint that answers.
    pub fn connect(options: ClientOptions) -> Result<Client, ConnectError> {
        let thread = Thread::start()?;
        let via = Via::from(&thread.handle.block_on(crate::Client::connect(options))?);
        Ok(Client { via, thread })
    }

    /// Opens `count` connections as a [`Pool`] does: each key goes to the node that leads its range.
    pub fn connect_pool(options: ClientOptions, count: usize) -> Result<Client, ConnectError> {
        let thread = Thread::start()?;
        let via = Via::from(&thread.handle.block_on(Pool::connect(options, count))?);
        Ok(Client { via, thread })
    }

    /// The same connection; calls may take this long.
    pub fn with_timeout(&self, timeout: Duration) -> Client {
        let mut client = self.clone();
        client.via.timeout = timeout;
        client
    }

    /// See [`crate::Client::get`].
    pub fn get(&self, key: &[u8]) -> Result<Option<Found>, Error> {
        self.wait(self.client(key).get(key))
    }

    /// See [`crate::Client::put`].
    pub fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.wait(self.client(key).put(key, value))
    }

    /// See [`crate::Client::delete`].
    pub fn delete(&self, key: &[u8]) -> Result<bool, Error> {
        self.wait(self.client(key).delete(key))
    }

    /// See [`crate::Client::cas`].
    pub fn cas(&self, key: &[u8], condition: Condition<'_>, value: Option<&[u8]>) -> Result<Swapped, Error> {
        self.wait(self.client(key).cas(key, condition, value))
    }

    /// See [`crate::Client::put_with_ttl`].
    pub fn put_with_ttl(&self, key: &[u8], value: &[u8], ttl: Duration) -> Result<(), Error> {
        self.wait(self.client(key).put_with_ttl(key, value, ttl))
    }

    /// See [`crate::Client::cas_with_ttl`].
    pub fn cas_with_ttl(
        &self,
        key: &[u8],
        condition: Condition<'_>,
        value: &[u8],
        ttl: Duration,
    ) -> Result<Swapped, Error> {
        self.wait(self.client(key).cas_with_ttl(key, condition, value, ttl))
    }

    /// See [`crate::Client::expire`].
    pub fn expire(&self, key: &[u8], ttl: Duration) -> Result<bool, Error> {
        self.wait(self.client(key).expire(key, ttl))
    }

    /// See [`crate::Client::persist`].
    pub fn persist(&self, key: &[u8]) -> Result<bool, Error> {
        self.wait(self.client(key).persist(key))
    }

    /// See [`crate::Client::ttl`].
    pub fn ttl(&self, key: &[u8]) -> Result<Ttl, Error> {
        self.wait(self.client(key).ttl(key))
    }

    /// See [`crate::Client::increment`].
    pub fn increment(&self, key: &[u8], by: i64) -> Result<i64, Error> {
        self.wait(self.client(key).increment(key, by))
    }

    /// See [`crate::Client::increment_with_ttl`].
    pub fn increment_with_ttl(&self, key: &[u8], by: i64, ttl: Duration) -> Result<i64, Error> {
        self.wait(self.client(key).increment_with_ttl(key, by, ttl))
    }

    /// See [`crate::Client::batch`].
    pub fn batch(&self, writes: &[Write<'_>]) -> Result<(), Error> {
        let Some(Write::Put(key, _) | Write::Delete(key)) = writes.first() else {
            return Ok(());
        };
        self.wait(self.client(key).batch(writes))
    }

    /// See [`crate::Client::get_many`].
    pub fn get_many(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Option<Bytes>>, Error> {
        self.wait(self.via.get_many(keys))
    }

    /// See [`crate::Client::put_many`].
    pub fn put_many(&self, pairs: &[(impl AsRef<[u8]>, impl AsRef<[u8]>)]) -> Result<(), Incomplete> {
        self.wait(self.via.put_many(pairs))
    }

    /// See [`crate::Client::delete_many`].
    pub fn delete_many(&self, keys: &[impl AsRef<[u8]>]) -> Result<u64, Incomplete> {
        self.wait(self.via.delete_many(keys))
    }

    /// See [`crate::Client::scan_prefix`].
    pub fn scan_prefix(&self, prefix: &[u8]) -> Rows {
        let (rows, thread) = (
            crate::Rows::with_prefix(self.via.clone(), prefix),
            self.thread.clone(),
        );
        Rows { rows, thread }
    }

    /// See [`crate::Client::scan_range`].
    pub fn scan_range(&self, start: &[u8], end: Option<&[u8]>) -> Rows {
        let (rows, thread) = (
            crate::Rows::between(self.via.clone(), start, end),
            self.thread.clone(),
        );
        Rows { rows, thread }
    }

    /// See [`crate::Client::status`].
    pub fn status(&self) -> Result<Status, Error> {
        self.wait(self.client(b"").status())
    }

    fn client(&self, key: &[u8]) -> crate::Client {
        // A pool may start a task that asks for routes.
        let _entered = self.thread.handle.enter();
        self.via.client(key)
    }

    fn wait<T>(&self, call: impl Future<Output = T>) -> T {
        self.thread.handle.block_on(call)
    }
}

/// [`crate::Rows`] as an iterator.
#[must_use = "nothing is read until rows are asked for"]
pub struct Rows {
    rows: crate::Rows,
    thread: Arc<Thread>,
}

impl Rows {
    /// See [`crate::Rows::keys_only`].
    pub fn keys_only(self) -> Rows {
        let rows = self.rows.keys_only();
        Rows { rows, ..self }
    }

    /// See [`crate::Rows::page_rows`].
    pub fn page_rows(self, rows: u32) -> Rows {
        let rows = self.rows.page_rows(rows);
        Rows { rows, ..self }
    }

    /// See [`crate::Rows::after`].
    pub fn after(self, key: &[u8]) -> Rows {
        let rows = self.rows.after(key);
        Rows { rows, ..self }
    }
}

impl Iterator for Rows {
    type Item = Result<(Bytes, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.thread.handle.block_on(self.rows.next())
    }
}
