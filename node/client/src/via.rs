//! One connection or a pool, for what is the same over both: calls for several keys, scans, and the blocking client.

use crate::client::Client;
use crate::pool::Pool;
use std::time::Duration;

#[derive(Clone)]
pub(crate) struct Via {
    connections: Connections,
    /// How long a call may take.
    pub(crate) timeout: Duration,
}

#[derive(Clone)]
enum Connections {
    One(Client),
    Several(Pool),
}

impl Via {
    /// The connection that a request for this key should take. Must be called within a tokio runtime.
    pub(crate) fn client(&self, key: &[u8]) -> Client {
        self.client_within(key, self.timeout)
    }

    /// The same, with less time.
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
