//! Closes a replication link while it would harm the source.
//!
//! A source treats every link as a replica that could take its place. The link never acknowledges the end of
//! the stream (`replication.rs`), so neither FAILOVER nor WAIT counts on it. Three effects remain:
//!
//! * SHUTDOWN blocks all writes until every replica has acknowledged the end, for ten seconds by default.
//!   Docker kills the server after the same time, before it has saved its keys.
//! * `min-replicas-to-write` counts every replica that is online. A primary that is cut off from its real
//!   replicas would accept writes that a failover discards.
//! * FAILOVER is accepted even if the link is the only replica, and then blocks all writes until it is aborted.
//!   A follower sends no administrative command, so it can only report that, as the reason for closing the link.
//!
//! In all cases the source accepts no write without the link, which is closed only after it has stored the earlier
//! ones. A replica cannot send queries, so the guard polls the source through a connection of its own.

use super::address::Server;
use super::connection::{InfoFields, SourceConnection, attribute};
use super::link::{Harm, LinkGuard};
use super::topology::{CONNECTED_LAG_SECONDS, replicas_in};
use flotilla_backup::Result;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The interval at which the source is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Polls `server` until the `guard` is dropped or the connection fails.
fn poll(server: &Server, guard: &Weak<LinkGuard>) -> Result<()> {
    let mut connection = SourceConnection::open(server)?;
    let mut found = None;
    while guard.strong_count() > 0 {
        found = match (found, connection.harm_of_links(0)?) {
            // The link would never reach the latest offset of a busy source, so the first one stays its goal.
            (Some(Harm::CountsAsReplica(_)), Some(Harm::CountsAsReplica(_))) => found,
            (_, harm) => harm,
        };
        if let Some(harm) = found
            && let Some(guard) = guard.upgrade()
        {
            guard.close_for(harm);
        }
        // pace: The source announces neither a shutdown nor the loss of a replica.
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

impl SourceConnection {
    /// Starts the guard of a connection that is about to become a replication link.
    pub(super) fn start_guard(&mut self) -> Result<()> {
        let socket = self.socket.try_clone().map_err(|error| self.lost(error))?;
        let guard = Arc::downgrade(self.guard.insert(Arc::new(LinkGuard::new(socket))));
        let server = self.server.clone();
        std::thread::spawn(move || {
            // The link notices by itself if the source is lost, so a failure here only needs another attempt.
            while poll(&server, &guard).is_err() && guard.strong_count() > 0 {
                // pace: The source gives no signal when it is reachable again.
                std::thread::sleep(POLL_INTERVAL);
            }
        });
        Ok(())
    }

    /// Returns the harm that the server's present links do to it, together with `new_links` further ones.
    pub(super) fn harm_of_links(&mut self, new_links: u64) -> Result<Option<Harm>> {
        let is_stopping = self.info("server")?.number("shutdown_in_milliseconds").is_some();
        let replication = self.info("replication")?;
        let end = replication.number("master_repl_offset").unwrap_or(0);
        if is_stopping {
            return Ok(Some(Harm::DelaysShutdown(end)));
        }
        if replication.text("master_failover_state") == "waiting-for-sync"
            && replicas_in(&replication, u64::MAX).is_empty()
        {
            return Ok(Some(Harm::StallsFailover(end)));
        }
        let Some(counted) = counted_replicas(&replication) else {
            return Ok(None);
        };
        // One replica is the usual setting, and the survey warns if it has to be assumed.
        let needed = self.replicas_to_write()?.unwrap_or(1);
        let real = counted.saturating_sub(followers_in(&replication));
        Ok((real < needed && needed <= counted + new_links).then_some(Harm::CountsAsReplica(end)))
    }

    /// Returns the server's `min-replicas-to-write`, or `None` if it does not reveal that.
    pub(super) fn replicas_to_write(&mut self) -> Result<Option<u64>> {
        let value = self.setting("min-replicas-to-write")?;
        Ok(value.and_then(|value| str::from_utf8(&value).ok()?.parse().ok()))
    }
}

/// Returns the number of replicas that count for `min-replicas-to-write`, or `None` if that is turned off.
pub(super) fn counted_replicas(replication: &InfoFields) -> Option<u64> {
    replication
        .number("min_slaves_good_slaves")
        .filter(|_| replication.text("role") == "master")
}

/// Returns the number of working links of followers, which announce no port.
fn followers_in(replication: &InfoFields) -> u64 {
    let is_follower = |field: &&String| {
        let lag_seconds = attribute(field, "lag").and_then(|lag| lag.parse::<u64>().ok());
        attribute(field, "port") == Some("0")
            && attribute(field, "state") == Some("online")
            && lag_seconds.is_some_and(|lag| lag <= CONNECTED_LAG_SECONDS)
    };
    replication.0.values().filter(is_follower).count() as u64
}
