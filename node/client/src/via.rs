//! An abstraction over a single connection and a pool. Multi-key calls, scans and the blocking client use it
//! to work with both.

use crate::client::Client;
use crate::pool::Pool;
use std::time::Duration;

#[derive(Clone)]
pub(crate) struct Via {
    connections: Connections,
    /// The timeout of each call.
    pub(crate) timeout: Duration,
}

#[derive(Clone)]
enum Connections {
    One(Client),
    Several(Pool),
}

impl Via {
    /// Returns the same connections for the keys of `database`.
    pub(crate) fn with_database(&self, database: u16) -> Via {
        let connections = match &self.connections {
            Connections::One(client) => Connections::One(client.with_database(database)),
            Connections::Several(pool) => Connections::Several(pool.with_database(database)),
        };
        Via { connections, ..*self }
    }

    /// Returns the connection to use for a request for `key`. Must be called within a Tokio runtime.
    pub(crate) fn client(&self, key: &[u8]) -> Client {
        self.client_within(key, self.timeout)
    }

    /// Returns the connection to use for a request for `key`, with the given timeout.
    pub(crate) fn client_within(&self, key: &[u8], timeout: Duration) -> Client {
        match &self.connections {
            Connections::One(client) => client.with_timeout(timeout),
            Connections::Several(pool) => pool.for_key(key).with_timeout(timeout),
        }
    }
}

impl From<&Client> for Via {
    fn from(client: &Client) -> Via {
        Via {
            connections: Connections::One(client.clone()),
            timeout: client.timeout,
        }
    }
}

impl From<&Pool> for Via {
    fn from(pool: &Pool) -> Via {
        Via {
            connections: Connections::Several(pool.clone()),
            timeout: pool.connections()[0].timeout,
        }
    }
}
