//! What a seed lets befall single nodes besides crashes and pauses: how often lanes fill up, disks hang, orders come out of
//! the blue, and which other options a restart may bring.

use super::bandwidth::SlowLink;
use super::bugs::Bug;
use super::clock::{MS, Nanos};
use super::options::{Every, Options, draw_raft};
use super::rng::Rng;
use std::fmt;

/// How often, and for how long. Each is off in some runs, so that none hides another.
#[derive(Clone, Debug, Default)]
pub(super) struct Hazards {
    /// The lane of entries from one node to another is full.
    pub(super) full_lanes: Option<Every>,
    /// The links to one node have little bandwidth.
    pub(super) slow_link: Option<SlowLink>,
    /// A disk neither writes nor reads.
    pub(super) hangs: Option<Every>,
    /// In permille of hangs: the disk comes back only when all faults are over.
    pub(super) lasting_hangs: u64,
    /// Orders that hosts and operators may give at any time.
    pub(super) orders: Option<Every>,
    /// A wall clock is set, to the right time or wrong by up to an hour.
    pub(super) steps: Option<Every>,
    /// All nodes restart at once, and a minority has a wrong wall clock (`wrong_clocks.rs`).
    pub(super) wrong_clocks: bool,
    /// A monotonic clock stands still. Never where something rests on the rate of clocks: leases, and reads that may be old.
    pub(super) halts: Option<Every>,
    /// Disks go back in time: every other time a copy is made, every other time it is used.
    pub(super) old_disks: Option<Every>,
    /// Nobody remembers how much others' disks knew.
    pub(super) forgets: bool,
    /// A restart brings these options, or the first ones again.
    pub(super) revised: Option<Box<Revised>>,
}

/// Other options of a node.
#[derive(Clone, Debug)]
pub(super) struct Revised {
    workers: u64,
    raft: raft_core::Options,
    restless: u64,
    memtable_bytes: u64,
    checkpoint_bytes: u64,
}

impl Hazards {
    pub(super) fn draw(rng: &Rng) -> Hazards {
        let mut rng = rng.fork("hazards");
        let mut links = rng.fork("slow link");
        Hazards {
            slow_link: Some(SlowLink::draw(&mut links)).filter(|_| links.chance(300)),
            full_lanes: Every::draw(&mut rng, 500, (30, 300), (1, 8)),
            hangs: Every::draw(&mut rng, 400, (300, 1000), (1, 24)),
            lasting_hangs: rng.pick(&[0, 100, 300]),
            orders: Every::draw(&mut rng, 500, (20, 300), (1, 1)),
            steps: Every::draw(&mut rng, 400, (100, 600), (1, 1)),
            halts: Every::draw(&mut rng, 400, (150, 600), (1, 8)),
            old_disks: Every::draw(&mut rng, 300, (150, 500), (1, 8)),
            forgets: rng.chance(70),
            wrong_clocks: rng.fork("wrong clocks").chance(500),
            revised: None,
        }
    }

    /// What shows a seeded bug happens. Where nothing is promised, none shows.
    pub(super) fn provoke(&mut self, bug: Option<Bug>) {
        self.forgets &= bug.is_none();
        if bug.is_some_and(|bug| bug != Bug::TimeoutResendsEntries) {
            self.slow_link = None; // it only slows the search down
        }
        self.wrong_clocks &= bug.is_none();
        if bug == Some(Bug::ClockIsTrustedAtStart) {
            (self.wrong_clocks, self.steps) = (true, None);
        }
        if bug == Some(Bug::GateTakesOldDisks) {
            let (gap, length) = (150 * MS, 100 * MS);
            self.old_disks = Some(Every { gap, length });
        }
    }

    /// Nothing befalls anybody any more; who restarts may still have other options.
    pub(super) fn end(&mut self) {
        *self = Hazards {
            revised: self.revised.take(),
            ..Hazards::default()
        };
    }
}

impl fmt::Display for Hazards {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults = [
            ("full lanes", self.full_lanes),
            ("hangs", self.hangs),
            ("orders", self.orders),
            ("steps of clocks", self.steps),
            ("halts of clocks", self.halts),
            ("old disks", self.old_disks),
        ];
        faults
            .iter()
            .try_for_each(|(name, every)| Every::show(f, name, *every))?;
        if let Some(link) = self.slow_link {
            write!(f, "; {link:?}")?;
        }
        let forgets = match (self.forgets, self.old_disks) {
            (true, Some(_)) => ", and nobody remembers",
            _ => "",
        };
        write!(
            f,
            "{forgets}; lasting hangs {}/1000; revised: ",
            self.lasting_hangs
        )?;
        match &self.revised {
            None => f.write_str("nothing"),
            Some(revised) => write!(f, "{revised:?}"),
        }
    }
}

impl Options {
    /// In some runs a restart may bring other options.
    pub(super) fn draw_revision(&mut self, rng: &Rng) {
        let mut rng = rng.fork("revised");
        if !rng.chance(400) {
            return;
        }
        let mut raft = draw_raft(&mut rng);
        if raft.leases || self.raft.leases {
            // As a node does, which writes it down.
            let longest = Some(raft.election_timeout_min.max(self.raft.election_timeout_min));
            (raft.pledge_max, self.raft.pledge_max) = (longest, longest);
        }
        // Nodes with different options are together for a while: none may take the others' heartbeats for silence.
        let shortest = raft.election_timeout_min.min(self.raft.election_timeout_min);
        for options in [&mut raft, &mut self.raft] {
            options.heartbeat_interval = options.heartbeat_interval.min(shortest / 2);
        }
        raft.append_bytes_max = raft.append_bytes_max.min(self.raft.append_bytes_max); // the disks have room for those
        self.hazards.revised = Some(Box::new(Revised {
            workers: rng.pick(&[1, 2, 3]),
            restless: rng.pick(&[0, 0, 1, self.nodes]),
            memtable_bytes: rng
                .pick(&[64 << 10, 1 << 20])
                .max(4 * raft.append_bytes_max as u64),
            checkpoint_bytes: rng.pick(&[500, 4 << 10, 64 << 10]),
            raft,
        }));
    }

    /// True when nothing in the run rests on the rate of the clocks.
    fn bears_halts(&self) -> bool {
        let revised = self.hazards.revised.as_ref();
        let has_leases = self.raft.leases || revised.is_some_and(|revised| revised.raft.leases);
        !has_leases && self.load.bounded == 0
    }

    /// Leaves out what this run could not bear.
    pub(super) fn settle_hazards(&mut self) {
        if !self.bears_halts() {
            self.hazards.halts = None;
        }
    }

    /// What a process that starts now is told: the same as the others, or something else.
    pub(super) fn of_start(&self, rng: &mut Rng) -> Options {
        let mut options = self.clone();
        if let Some(revised) = &self.hazards.revised
            && rng.chance(500)
        {
            let Revised {
                workers,
                raft,
                restless,
                memtable_bytes,
                checkpoint_bytes,
            } = (**revised).clone();
            (options.workers, options.raft) = (workers, raft);
            options.restless = restless;
            options.disk.sizes.memtable_bytes = memtable_bytes;
            options.disk.sizes.checkpoint_bytes = checkpoint_bytes;
            options.is_revised = true;
        }
        options
    }

    /// A model of a disk has its rows by worker.
    pub(super) fn keep_workers(&mut self) {
        if let Some(revised) = &mut self.hazards.revised {
            revised.workers = self.workers;
        }
    }

    /// The most workers that any start may bring.
    pub(super) fn workers_max(&self) -> u64 {
        let revised = self.hazards.revised.as_ref();
        revised.map_or(self.workers, |revised| revised.workers.max(self.workers))
    }

    /// The longest election timeout of all.
    pub(super) fn election_max(&self) -> Nanos {
        let own = self.raft.election_timeout_max;
        let revised = self.hazards.revised.as_ref();
        let longest = revised.map_or(own, |revised| revised.raft.election_timeout_max.max(own));
        u64::try_from(longest.as_nanos()).expect("below a second")
    }
}
