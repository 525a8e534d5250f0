//! Reads the keys of a source with the commands of an ordinary client.
//!
//! SCAN returns every key that exists from its start to its end, and may return a key twice. DUMP returns one
//! value at one moment. So the keys of a source that is being written are from different moments.
//!
//! A paced reader has one small batch in flight, and then waits twice as long as the batch took. It therefore
//! uses at most a third of the time of one server.

use super::connection::{SourceConnection, encode};
use super::reply::Reply;
use super::topology::{Shard, Source};
use bytes::Bytes;
use flotilla_backup::target::now_ms;
use flotilla_backup::{Error, ErrorKind, Result};
use flotilla_rdb::slots::slot_of;
use std::time::{Duration, Instant};

/// The smallest and the largest number of keys in a batch.
const BATCH_KEYS_MIN: usize = 4;
const BATCH_KEYS_MAX: usize = 256;

/// The size of the values of a batch above which the next batch has fewer keys.
const BATCH_BYTES: usize = 1 << 20;

/// The longest pause after a batch.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The key with which the reader tries commands. It need not exist.
const PROBE: &[u8] = b"flotilla-probe";

/// The number of keys in a database. It includes expired keys that are not deleted yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyCount {
    pub(crate) keys: u64,
    /// The number of those keys that have no deadline, or `None` if INFO does not report it.
    pub(crate) lasting: Option<u64>,
}

impl KeyCount {
    /// The count of a database without keys.
    pub(crate) const EMPTY: KeyCount = KeyCount {
        keys: 0,
        lasting: Some(0),
    };

    /// Returns the number of keys that a scan of a primary must find if none is deleted meanwhile. A quarter of
    /// the keys with a deadline may be missing, because a paused server hides expired keys without deleting them.
    pub(super) fn visible(self) -> u64 {
        self.lasting
            .map_or(0, |lasting| self.keys - (self.keys - lasting).div_ceil(4))
    }
}

/// The state of one key.
pub(crate) struct DumpedValue {
    /// The reply to DUMP.
    pub(crate) payload: Bytes,
    pub(crate) deadline: Option<u64>,
}

/// The position of a scan through one database of all shards. The shards take turns, so that the first keys
/// are a sample of all of them.
pub(crate) struct ScanCursor {
    pub(crate) database: u16,
    /// The index and the cursor of each shard that has further keys.
    open: Vec<(usize, Bytes)>,
    /// The number of names below which the scan may have omitted keys.
    expected: u64,
    /// The number of names that the scan has returned.
    found: u64,
}

pub(super) struct ShardLink {
    shard: Shard,
    pub(super) connection: SourceConnection,
    selected: u16,
}

impl ShardLink {
    /// Selects `database`. Returns the server's error if it refuses that.
    pub(super) fn try_select(&mut self, database: u16) -> Result<Option<String>> {
        if self.selected != database {
            let number = database.to_string();
            if let Reply::Error(error) = self.connection.attempt(&[b"SELECT", number.as_bytes()])? {
                return Ok(Some(error));
            }
            self.selected = database;
        }
        Ok(None)
    }

    /// Selects `database`. Returns `false` if the server has no such database.
    pub(super) fn select(&mut self, database: u16) -> Result<bool> {
        let Some(error) = self.try_select(database)? else {
            return Ok(true);
        };
        let listed = self.connection.listed_databases()?.unwrap_or_default();
        if error.starts_with("NOPERM") || listed.contains_key(&database) {
            return Err(self.connection.refused(b"SELECT", &error));
        }
        Ok(false)
    }

    /// Returns the next position and about `count` names of the scan at `position` in the selected database.
    pub(super) fn page(&mut self, position: &[u8], count: usize) -> Result<(Bytes, Vec<Bytes>)> {
        let count = count.to_string();
        let reply = self
            .connection
            .require(&[b"SCAN", position, b"COUNT", count.as_bytes()])?;
        page_in(reply).ok_or_else(|| self.connection.unexpected())
    }
}

/// A connection to each shard of a source. It must not be used after an error.
pub(crate) struct KeyReader {
    pub(super) links: Vec<ShardLink>,
    /// Whether the reader pauses after each batch.
    pub(crate) is_paced: bool,
    /// The number of keys that the next batch should have.
    pub(crate) batch_keys: usize,
    /// The error for the first of SCAN, DUMP and PTTL that the source refuses.
    pub(crate) refusal: Option<Error>,
    /// Whether the source has PEXPIRETIME, as Redis has since 7.0. Otherwise deadlines are computed from
    /// PTTL.
    pub(crate) has_exact_deadlines: bool,
    /// The IDs of the servers' processes and of their replication streams. They change with a restart or a
    /// failover, even with one of a replica's primary.
    pub(crate) processes: String,
    /// The most by which the clock of a shard is ahead of this machine's, in milliseconds. It may be
    /// negative.
    clock_ahead_ms: i64,
}

impl KeyReader {
    /// Connects to the current shards of `source`, and returns a paced reader.
    pub(crate) fn open(source: &Source) -> Result<KeyReader> {
        let mut links = Vec::new();
        let mut processes = String::new();
        let mut clock_ahead_ms: Option<i64> = None;
        for shard in source.shards()? {
            let mut connection = shard.connect()?;
            // Reading all keys would otherwise change which of them the source evicts. Redis 7.0 refuses this.
            connection.attempt(&[b"CLIENT", b"NO-TOUCH", b"ON"])?;
            let info = connection.info("server")?;
            let time_ms = info
                .number("server_time_usec")
                .map(|time| (time / 1000).cast_signed());
            clock_ahead_ms = clock_ahead_ms.max(time_ms.map(|time| time - now_ms().cast_signed()));
            processes += info.text("run_id");
            processes += connection.info("replication")?.text("master_replid");
            links.push(ShardLink {
                shard,
                connection,
                selected: 0,
            });
        }
        let mut reader = KeyReader {
            links,
            is_paced: true,
            batch_keys: BATCH_KEYS_MIN,
            refusal: None,
            has_exact_deadlines: false,
            processes,
            clock_ahead_ms: clock_ahead_ms.unwrap_or(0),
        };
        reader.probe()?;
        Ok(reader)
    }

    /// Finds out which commands the source accepts.
    fn probe(&mut self) -> Result<()> {
        let at = self.shard_of(PROBE);
        let connection = &mut self.links[at].connection;
        self.has_exact_deadlines = matches!(connection.attempt(&[b"PEXPIRETIME", PROBE])?, Reply::Integer(_));
        let needed: [&[&[u8]]; 3] = [
            &[b"SCAN", b"0", b"COUNT", b"1"],
            &[b"DUMP", PROBE],
            &[b"PTTL", PROBE],
        ];
        for words in needed {
            if let Reply::Error(error) = connection.attempt(words)? {
                self.refusal = Some(connection.refused(words[0], &error));
                break;
            }
        }
        Ok(())
    }

    /// Returns the reader, unless the source refuses one of its commands.
    pub(crate) fn able(self) -> Result<KeyReader> {
        self.refusal.clone().map_or(Ok(self), Err)
    }

    fn shard_of(&self, key: &[u8]) -> usize {
        if self.links.len() == 1 {
            return 0;
        }
        let slot = slot_of(key);
        // If the slots overlap, the server's reply is a redirection, which is a transient error.
        self.links
            .iter()
            .position(|link| link.shard.serves(slot))
            .unwrap_or(0)
    }

    /// Returns the latest time that this machine or a shard has now, in milliseconds since 1970.
    pub(crate) fn latest_time_ms(&self) -> u64 {
        now_ms().saturating_add_signed(self.clock_ahead_ms.max(0))
    }

    /// Returns numbers that change with each write to any database, even with one that sends no notification,
    /// or `None` if a shard does not report them. They also change when a shard saves its keys, and when a key
    /// expires on a replica.
    pub(crate) fn change_counter(&mut self) -> Result<Option<Vec<[u64; 2]>>> {
        let mut counters = Vec::new();
        for link in &mut self.links {
            let info = link.connection.info("persistence")?;
            let changes = info.number("rdb_changes_since_last_save");
            // A save resets the first number, which could then seem unchanged.
            counters.push(changes.map(|changes| [changes, info.number("rdb_last_save_time").unwrap_or(0)]));
        }
        Ok(counters.into_iter().collect())
    }

    /// Fails if the keys that were read may be incomplete or outdated, because a slot has moved or because
    /// the source is a replica that has lost its primary.
    pub(crate) fn check_current(&mut self) -> Result<()> {
        for link in &mut self.links {
            link.shard.check(&mut link.connection)?;
            if link.connection.info("replication")?.text("master_link_status") == "down" {
                let message = format!(
                    "the source {} is a replica that has lost its primary",
                    link.connection.name
                );
                return Err(Error::new(ErrorKind::CannotConnect, message)
                    .with_hint("name the primary, or make this server one with REPLICAOF NO ONE"));
            }
        }
        Ok(())
    }

    /// Returns the start of a scan of `database`, which has `count` keys.
    pub(crate) fn cursor(&self, database: u16, count: KeyCount) -> ScanCursor {
        let open = (0..self.links.len()).map(|at| (at, Bytes::from_static(b"0")));
        ScanCursor {
            database,
            open: open.collect(),
            expected: count.visible(),
            found: 0,
        }
    }

    /// Returns the next batch of names, which may be empty, or `None` at the end of the scan.
    pub(crate) fn scan(&mut self, cursor: &mut ScanCursor) -> Result<Option<Vec<Bytes>>> {
        let Some((at, position)) = cursor.open.pop() else {
            if cursor.found < cursor.expected {
                self.check_short_scan(cursor.database)?;
            }
            return Ok(None);
        };
        let start = Instant::now();
        let link = &mut self.links[at];
        if !link.select(cursor.database)? {
            return Ok(Some(Vec::new()));
        }
        let (next, names) = link.page(&position, self.batch_keys)?;
        cursor.found += names.len() as u64;
        if next != "0" {
            cursor.open.insert(0, (at, next));
        }
        self.pause(start);
        Ok(Some(names))
    }

    /// Returns the state of each of `names`, or `None` for a key that does not exist.
    pub(crate) fn dump(&mut self, database: u16, names: &[Bytes]) -> Result<Vec<Option<DumpedValue>>> {
        if database == flotilla_kv::database::HIDDEN {
            return names.iter().map(|_| self.dump_libraries()).collect();
        }
        let start = Instant::now();
        let deadline_command: &[u8] = if self.has_exact_deadlines {
            b"PEXPIRETIME"
        } else {
            b"PTTL"
        };
        let origin_ms = if self.has_exact_deadlines {
            0
        } else {
            now_ms().saturating_add_signed(self.clock_ahead_ms)
        };
        let mut values = Vec::new();
        let mut bytes = 0;
        for at in self.send_for_each(database, names, &[b"DUMP", deadline_command])? {
            let Some(at) = at else {
                values.push(None);
                continue;
            };
            let connection = &mut self.links[at].connection;
            let payload = connection.receive_success(b"DUMP")?;
            values.push(match (payload, connection.receive_success(deadline_command)?) {
                // The key may have been deleted between the two commands.
                (Reply::Nil, _) | (_, Reply::Integer(..-1)) => None,
                (Reply::Text(payload), Reply::Integer(ms)) => {
                    bytes += payload.len();
                    let deadline = u64::try_from(ms).ok().map(|ms| origin_ms + ms);
                    Some(DumpedValue { payload, deadline })
                }
                _ => return Err(connection.unexpected()),
            });
        }
        let keys = if bytes > BATCH_BYTES {
            self.batch_keys / 2
        } else {
            self.batch_keys * 2
        };
        self.batch_keys = keys.clamp(BATCH_KEYS_MIN, BATCH_KEYS_MAX);
        self.pause(start);
        Ok(values)
    }

    /// Returns those of `names` that do not exist.
    pub(crate) fn absent(&mut self, database: u16, names: &[Bytes]) -> Result<Vec<Bytes>> {
        let start = Instant::now();
        let mut absent = Vec::new();
        for (name, at) in names.iter().zip(self.send_for_each(database, names, &[b"PTTL"])?) {
            let reply = at.map(|at| self.links[at].connection.receive_success(b"PTTL"));
            if !matches!(reply.transpose()?, Some(Reply::Integer(-1..))) {
                absent.push(name.clone());
            }
        }
        self.pause(start);
        Ok(absent)
    }

    /// Sends all `commands` for each of `names` to its shard. Returns the index of that shard for each name,
    /// or `None` if it lacks the database.
    fn send_for_each(
        &mut self,
        database: u16,
        names: &[Bytes],
        commands: &[&[u8]],
    ) -> Result<Vec<Option<usize>>> {
        let selected = self.links.iter_mut().map(|link| link.select(database));
        let has_database = selected.collect::<Result<Vec<bool>>>()?;
        let mut pipelines = vec![Vec::<u8>::new(); self.links.len()];
        let mut shards = Vec::new();
        for name in names {
            let at = self.shard_of(name);
            if has_database[at] {
                for &command in commands {
                    encode(&[command, name], &mut pipelines[at]);
                }
            }
            shards.push(has_database[at].then_some(at));
        }
        for (link, pipeline) in self.links.iter_mut().zip(&pipelines) {
            link.connection.send_encoded(pipeline)?;
        }
        Ok(shards)
    }

    pub(super) fn pause(&self, start: Instant) {
        if self.is_paced {
            // pace: The source must keep most of its time for its applications.
            std::thread::sleep(PAUSE_MAX.min(2 * start.elapsed()));
        }
    }
}

/// Returns the cursor and the names in a reply to SCAN.
fn page_in(reply: Reply) -> Option<(Bytes, Vec<Bytes>)> {
    let Reply::Array(parts) = reply else {
        return None;
    };
    let Ok([Reply::Text(cursor), Reply::Array(names)]) = <[Reply; 2]>::try_from(parts) else {
        return None;
    };
    Some((
        cursor,
        names.into_iter().map(Reply::into_text).collect::<Option<_>>()?,
    ))
}
