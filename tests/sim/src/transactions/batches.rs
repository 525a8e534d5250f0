//! Sends operations in the forms that the Redis gateway uses: writes through the node's marker, and batches of
//! writes or reads for one range.

use super::delegations;
use super::operation::{LONG_ANSWER_BYTES, ListStep, Operation, list_key};
use super::workload::Workload;
use crate::world::World;
use flotilla_history::rng::Rng;
use flotilla_router::service::marker::Repetition;
use flotilla_router::service::{Kind, Target};
use multiraft::{NodeId, Ticket};
use std::time::Duration;

/// The share of the writes with several steps, in permille, that get more reads so that their answers are long.
const LONG_ANSWERS: u64 = 200;
/// The maximum number of those reads. It suffices once the list has about five elements.
const EXTRA_READS_MAX: usize = 24;

/// The form in which a gateway sends an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GatewayForm {
    /// A write whose keys may lie in any ranges.
    AnyRanges,
    /// An atomic write whose keys lie in one range, according to the node's routes.
    OneRange,
    /// An atomic write in one range that the range's leader runs as a program.
    Delegated,
    /// A batch for one range.
    Batch,
}

impl Workload {
    /// Decides whether a gateway sends `operation`. If so, turns reads into a batch, and returns the form.
    pub(super) fn draw_form(&self, rng: &mut Rng, operation: &mut Operation) -> Option<GatewayForm> {
        if self.gateway == 0 || !rng.chance(self.gateway) {
            return None;
        }
        let writes = operation.writes();
        match operation {
            Operation::Lists(steps) if !writes => {
                let key = rng.pick(&self.lists);
                steps.push(ListStep::Read { key });
                *operation = Operation::ReadBatch(std::mem::take(steps));
                Some(GatewayForm::Batch)
            }
            Operation::Lists(steps) if steps.len() > 1 => {
                Some(rng.pick(&[GatewayForm::AnyRanges, GatewayForm::OneRange, GatewayForm::Batch]))
            }
            _ => writes.then_some(GatewayForm::AnyRanges),
        }
    }
}

impl World {
    /// Sometimes adds just enough reads to the write `id` that its answer is long. Longer answers would make
    /// the entries of a merge too large for the small logs of the simulation.
    fn lengthen_answer(&mut self, id: u64) {
        let clients = self.transactions.as_mut().expect("the run has transactions");
        let open = clients.open.get_mut(&id).expect("the operation is open");
        if let Operation::Lists(steps) = &mut open.operation
            && steps.len() > 1
            && clients.rng.chance(LONG_ANSWERS)
            && let Some(list) = self.checkers.stored(&steps[0].key())
        {
            let (ListStep::Append { key, .. } | ListStep::Read { key }) = steps[0];
            let reads = LONG_ANSWER_BYTES.div_ceil(list.len()).min(EXTRA_READS_MAX);
            steps.extend(std::iter::repeat_n(ListStep::Read { key }, reads));
        }
    }

    /// Submits the operation `id` as the gateway of `node` does. If the form needs one range, the steps outside the
    /// range of the first step get other keys.
    pub(super) fn submit_as_gateway(&mut self, (id, node): (u64, NodeId), form: GatewayForm, ticket: Ticket) {
        self.lengthen_answer(id);
        let service = self.router(node).service.clone();
        let clients = self.transacting();
        let operation = &mut clients
            .open
            .get_mut(&id)
            .expect("the operation is open")
            .operation;
        let mut batch = None;
        if let Operation::Lists(steps) | Operation::ReadBatch(steps) = operation
            && form != GatewayForm::AnyRanges
        {
            let group = service.group_of(&steps[0].key());
            let commands = steps.len() as u64;
            let mut lists = clients.workload.lists.clone();
            lists.retain(|key| service.group_of(&list_key(*key)) == group);
            for ListStep::Append { key, .. } | ListStep::Read { key } in steps {
                if !lists.contains(key) {
                    *key = clients.rng.pick(&lists);
                }
            }
            batch = (form == GatewayForm::Batch).then_some(Target::Batch {
                group,
                commands,
                is_shared: false,
            });
        }
        let mut request = operation.request(None, Duration::from_nanos(clients.workload.timeout));
        request.target = batch.unwrap_or(request.target);
        if let Target::Keys(key) = &request.target
            && form == GatewayForm::OneRange
            && clients.workload.delegates
            && service.is_led_elsewhere(service.group_of(key))
        {
            clients.open.get_mut(&id).expect("the operation is open").form = Some(GatewayForm::Delegated);
            let request = delegations::delegate(key, &request);
            return self.submit_to_marker((id, node), request, Repetition::Substitute, ticket);
        }
        match request.kind {
            Kind::Read => self.submit_at(node, request, ticket),
            Kind::Write => self.submit_to_marker((id, node), request, Repetition::SameWrite, ticket),
        }
    }
}
