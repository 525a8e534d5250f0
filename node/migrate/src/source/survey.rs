//! Collects the facts about a source that its snapshot does not show.

use super::connection::{SourceConnection, attribute};
use super::guard::counted_replicas;
use super::keys::KeyReader;
use super::reply::Reply;
use super::topology::Source;
use crate::import::{Settings, ambiguous_source};
use flotilla_backup::Result;
use std::collections::{BTreeMap, BTreeSet};

/// The size of the source's backlog below which a follower is unlikely to survive a restart.
const BACKLOG_BYTES_MIN: u64 = 64 << 20;

/// Commands that replicas, Sentinels and operators send to Redis, and that a cluster does not need.
const OPERATIONAL_COMMANDS: &str = "bgrewriteaof bgsave config|rewrite debug failover lastsave psync \
    replconf replicaof save shutdown slaveof sync migrate restore-asking cluster|addslots cluster|addslotsrange \
    cluster|failover cluster|forget cluster|meet cluster|nodes cluster|replicate cluster|reset cluster|set-config-epoch \
    cluster|setslot cluster|countkeysinslot cluster|getkeysinslot";

/// The facts about a source that its snapshot does not show.
#[derive(Default)]
pub struct SourceSurvey {
    /// The commands that its clients have used since its statistics were reset, with their numbers of calls.
    pub commands: BTreeMap<String, u64>,
    /// Settings of the source that matter for the move.
    pub warnings: BTreeSet<String>,
    /// The number of keys in each database that is not imported.
    pub left_behind: BTreeMap<u16, u64>,
}

impl Source {
    /// Returns the only database that has keys, which an import into the database `target` then reads.
    ///
    /// # Errors
    ///
    /// Fails if a shard cannot be reached, or if several databases have keys. Also fails if none has any and
    /// `target` is not 0, because the applications may then use either number.
    pub fn sole_database(&self, target: u16) -> Result<u16> {
        let counts = KeyReader::open(self)?.counts(&Settings::default())?;
        let databases: BTreeSet<u16> = counts.into_keys().collect();
        match databases.first() {
            Some(only) if databases.len() == 1 => Ok(*only),
            None if target == 0 => Ok(0),
            _ => Err(ambiguous_source(&databases, target)),
        }
    }

    /// Inspects all shards of the source without a snapshot.
    ///
    /// # Errors
    ///
    /// Fails if a shard cannot be reached, refuses INFO, or is moving a slot.
    pub fn survey(&self, settings: &Settings) -> Result<SourceSurvey> {
        let mut survey = SourceSurvey::default();
        let shards = self.shards()?;
        for shard in &shards {
            survey.add(&mut shard.connect()?)?;
        }
        survey.add_stops(settings, shards.len() > 1);
        if let Err(error) = self.await_primary() {
            survey
                .warnings
                .insert(format!("{error}; until that changes, no import can finish"));
        }
        let mut reader = KeyReader::open(self)?;
        if settings.target_database().is_some() && reader.shard_with_libraries()?.is_some() {
            survey
                .warnings
                .insert(crate::import::LIBRARIES_LEFT_OUT.to_owned());
        }
        for (database, count) in reader.counts(settings)? {
            if settings.target_of(database).is_none() {
                survey.left_behind.insert(database, count.keys);
            }
        }
        Ok(survey)
    }
}

impl SourceSurvey {
    /// Warns of the used commands that may stop a follower, depending on their arguments.
    fn add_stops(&mut self, settings: &Settings, is_sharded: bool) {
        let mut stops = Vec::new();
        if is_sharded {
            stops.extend(["flushdb", "flushall"].map(|command| (command, "in a Redis Cluster")));
        }
        if settings.databases.is_some() {
            stops.extend(["move", "copy"].map(|command| (command, "into or out of the imported database")));
        }
        for (command, form) in stops {
            if self.commands.contains_key(command) {
                let name = command.to_uppercase();
                self.warnings.insert(format!(
                    "the source has run {name}, and a follower stops at {name} {form}"
                ));
            }
        }
    }

    fn add(&mut self, connection: &mut SourceConnection) -> Result<()> {
        let replication = connection.info("replication")?;
        if let Some(backlog @ ..BACKLOG_BYTES_MIN) = replication.number("repl_backlog_size")
            && replication.text("role") == "master"
            && has_psync(connection)?
        {
            self.warnings.insert(format!(
                "the source keeps only {} KiB of writes for a follower that resumes with PSYNC: raise its repl-backlog-size",
                backlog >> 10
            ));
        }
        if counted_replicas(&replication).is_some() && connection.replicas_to_write()?.is_none() {
            let warning = "the source refuses CONFIG GET, so a follower assumes that its min-replicas-to-write \
                           is 1: if it is higher, give the user the rule +config|get";
            self.warnings.insert(warning.to_owned());
        }
        if connection.info("stats")?.number("evicted_keys") > Some(0) {
            let warning = "the source has evicted keys, but Flotilla keeps a key until it expires";
            self.warnings.insert(warning.to_owned());
        }
        for (name, statistics) in connection.info("commandstats")?.0 {
            let calls = attribute(&statistics, "calls").and_then(|calls| calls.parse::<u64>().ok());
            let name = name.trim_start_matches("cmdstat_").to_lowercase();
            if let Some(calls @ 1..) = calls
                && !OPERATIONAL_COMMANDS.split(' ').any(|other| other == name)
            {
                *self.commands.entry(name).or_default() += calls;
            }
        }
        Ok(())
    }
}

/// Returns `false` if the server hides PSYNC. Without arguments, the command starts nothing.
fn has_psync(connection: &mut SourceConnection) -> Result<bool> {
    let reply = connection.attempt(&[b"PSYNC"])?;
    Ok(!matches!(reply, Reply::Error(error) if error.contains("unknown command")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_is_named_only_if_it_can_occur_and_the_source_has_run_its_command() {
        for (is_sharded, expected) in [(false, 0), (true, 1)] {
            let mut survey = SourceSurvey::default();
            survey
                .commands
                .extend(["bitop", "flushdb"].map(|name| (name.to_owned(), 1)));
            survey.add_stops(&Settings::default(), is_sharded);
            assert_eq!(survey.warnings.len(), expected, "{is_sharded}");
        }
    }
}
