//! The benchmark's state machine for openraft. A snapshot is a copy of the state, and is never encoded.

use crate::Types;
use bench_driver::Totals;
use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

/// A member's state machine. Clones share their state, and one of them builds snapshots.
#[derive(Clone, Default)]
pub struct Machine(Arc<Mutex<State>>);

#[derive(Clone, Default)]
struct State {
    applied: Option<LogIdOf<Types>>,
    membership: StoredMembershipOf<Types>,
    totals: Totals,
    snapshot: Option<(SnapshotMetaOf<Types>, Totals)>,
}

impl Machine {
    pub fn totals(&self) -> Totals {
        self.lock().totals
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("nothing panics while it holds the state")
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Totals;
    type SnapshotBuilder = Machine;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>), io::Error> {
        let state = self.lock();
        Ok((state.applied, state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let mut state = self.lock();
            state.applied = Some(entry.log_id);
            let mut answer = 0;
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(command) => answer = state.totals.apply(&command),
                EntryPayload::Membership(membership) => {
                    state.membership = StoredMembershipOf::<Types>::new(Some(entry.log_id), membership);
                }
            }
            drop(state);
            if let Some(responder) = responder {
                responder.send(answer);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        totals: Totals,
    ) -> Result<(), io::Error> {
        let mut state = self.lock();
        state.applied = meta.last_log_id;
        state.membership = meta.last_membership.clone();
        state.totals = totals;
        state.snapshot = Some((meta.clone(), totals));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<Types, Totals>>, io::Error> {
        let snapshot = self.lock().snapshot.clone();
        Ok(snapshot.map(|(meta, snapshot)| SnapshotOf::<Types, Totals> { meta, snapshot }))
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = Totals;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<Types, Totals>, io::Error> {
        let mut state = self.lock();
        let meta = SnapshotMetaOf::<Types> {
            last_log_id: state.applied,
            last_membership: state.membership.clone(),
        };
        state.snapshot = Some((meta.clone(), state.totals));
        Ok(SnapshotOf::<Types, Totals> {
            meta,
            snapshot: state.totals,
        })
    }
}
