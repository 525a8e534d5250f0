//! Chooses between the program's machine and the library's own, which runs in the meta group.

use super::MachineFactory;
use super::batch::Applier;
use super::state::answered;
use crate::node::Error;
use crate::node::catalog::{Catalog, META};
use crate::node::codec::decode;
use crate::node::machine::{Batch, Context, Machine};
use crate::parts::Cause;
use crate::types::GroupId;
use bytes::Bytes;

/// The state machine of one group.
pub(super) enum HostedMachine<M> {
    Program(M),
    Catalog(Catalog),
}

impl<M: Machine> HostedMachine<M> {
    /// Returns the machine of `group` in its initial state. The program never sees the meta group.
    pub(super) fn new(group: GroupId, make: &MachineFactory<M>) -> HostedMachine<M> {
        match group {
            META => HostedMachine::Catalog(Catalog::default()),
            _ => HostedMachine::Program(make(group)),
        }
    }

    pub(super) fn apply_batch(&mut self, source: &mut Applier<'_, '_>) {
        match self {
            HostedMachine::Program(machine) => machine.apply_batch(&mut Batch { source }),
            HostedMachine::Catalog(catalog) => catalog.apply_batch(&mut Batch { source }),
        }
    }

    /// Evaluates an encoded query, and returns the encoded response.
    pub(super) fn query(&self, query: &[u8], context: &Context<'_>) -> Result<Bytes, Error> {
        match self {
            HostedMachine::Program(machine) => answered(&machine.query(decode(query)?, context)),
            HostedMachine::Catalog(catalog) => answered(&catalog.query(decode(query)?, context)),
        }
    }

    pub(super) fn save(&self) -> Result<Vec<u8>, Cause> {
        match self {
            HostedMachine::Program(machine) => machine.save(),
            HostedMachine::Catalog(catalog) => catalog.save(),
        }
    }

    pub(super) fn load(&mut self, saved: &[u8]) -> Result<(), Cause> {
        match self {
            HostedMachine::Program(machine) => machine.load(saved),
            HostedMachine::Catalog(catalog) => catalog.load(saved),
        }
    }
}
