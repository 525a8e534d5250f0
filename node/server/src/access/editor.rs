//! Applies an edit to the meta group's table, and sends the result to all nodes.

use super::Synchronizer;
use super::exchange::ExchangeResult;
use super::tenants::adopt;
use flotilla_access::catalog::level_of;
use flotilla_access::{
    Actor, Applied, CommandId, Edit, EditDone, EditError, EditErrorKind, Editor, Judgement, LEASE, Policy,
    Port, Right, Table, User,
};
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_meta::limits::ACCESS_BYTES_MAX;
use flotilla_meta::{Failed, Refused};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

/// The time in which an edit must reach the meta group. Together with the wait for a lease to end, it is below
/// the default timeout of clients.
const EDIT_TIMEOUT: Duration = Duration::from_millis(2500);
/// The part of that time in which the range of a new tenant must be ready.
const PREPARE_TIMEOUT: Duration = Duration::from_millis(2000);
/// The time in which an edit reaches the connected nodes. Until then, they may renew the lease of another node.
const SPREAD_TIME: Duration = Duration::from_millis(200);
/// The time for which an edit waits for the other nodes to store the new table.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(1500);

/// The size above which a replica of 0.1.4 rejects the table.
const BASE_LEVEL_BYTES_MAX: usize = 256 << 10;

/// The guard's handle to the synchronizer. It is weak because the synchronizer holds the guard.
struct EditorHandle {
    synchronizer: Weak<Synchronizer>,
    runtime: Handle,
}

impl Editor for EditorHandle {
    fn edit(&self, actor: Actor, id: u64, edit: Edit, done: EditDone) {
        let Some(synchronizer) = self.synchronizer.upgrade() else {
            return done(Err(EditError::new(
                EditErrorKind::Unavailable,
                "the node is stopping",
            )));
        };
        self.runtime
            .spawn(async move { done(synchronizer.edit(&actor, id, &edit).await) });
    }
}

impl Synchronizer {
    /// Makes the guard send its edits to the cluster. They run on `runtime`.
    pub(crate) fn accept_edits(self: &Arc<Self>, runtime: &Handle) {
        self.local.guard.set_editor(Box::new(EditorHandle {
            synchronizer: Arc::downgrade(self),
            runtime: runtime.clone(),
        }));
    }

    async fn edit(&self, actor: &Actor, id: u64, edit: &Edit) -> Result<Applied, EditError> {
        let mut may_be_written = false;
        let committed = timeout_at(
            Instant::now() + EDIT_TIMEOUT,
            self.commit(actor, id, edit, &mut may_be_written),
        );
        let (version, count) = committed
            .await
            .unwrap_or_else(|_| Err(unavailable(may_be_written)))?;
        let leases_end = Instant::now() + SPREAD_TIME + LEASE;
        let (stored, peers) = tokio::join!(
            timeout(CONFIRM_TIMEOUT, self.local.store()),
            self.exchange_with_all(version.saturating_sub(1), CONFIRM_TIMEOUT)
        );
        let has_it = |exchanged: &ExchangeResult| matches!(exchanged, ExchangeResult::Compared { version: theirs, .. } if *theirs >= version);
        let unconfirmed = peers
            .iter()
            .filter(|(_, exchanged)| version > 0 && !has_it(exchanged));
        let mut unconfirmed: Vec<u64> = unconfirmed.map(|(node, _)| node.0).collect();
        if !unconfirmed.is_empty() && count > 0 && edit.may_restrict() {
            // pace: A node that has missed the edit serves with the old table until its lease ends.
            sleep_until(leases_end).await;
        }
        unconfirmed.extend(stored.is_err().then_some(self.node.0));
        unconfirmed.sort_unstable();
        Ok(Applied {
            version,
            count,
            unconfirmed,
        })
    }

    /// Repeats the edit until the meta group has stored it. Returns the new version and the number of changes.
    /// Sets `may_be_written` while a write has an unknown outcome.
    pub(super) async fn commit(
        &self,
        actor: &Actor,
        id: u64,
        edit: &Edit,
        may_be_written: &mut bool,
    ) -> Result<(u64, usize), EditError> {
        let prepared_by = (Instant::now() + PREPARE_TIMEOUT).into_std();
        let _editing = self.editing.lock().await;
        let mut written_count = 1;
        loop {
            let previous = self.read_meta().await.map_err(|_| unavailable(*may_be_written))?;
            let policy = self.local.guard.policy();
            if policy.table().edits.contains(&id) {
                return Ok((policy.table().version, written_count));
            }
            // A write with an unknown outcome can still be applied until the version has changed. The edit is
            // deterministic, so until then this sends the same write again.
            check_sender(&policy, actor, edit)?;
            let (table, count) = edit.apply(&policy, actor, id)?;
            let version = table.version;
            if count == 0 {
                return Ok((version, 0));
            }
            check_size(policy.table(), &table, actor, self.meta.allows(ATOMIC_LEVEL))?;
            self.check_level(&table)?;
            let by = format!("{} at {}", actor.user, actor.address.ip());
            let prepared = self.prepare_tenants(&policy, &table, prepared_by).await;
            if let Some(orphan) =
                prepared.map_err(|error| if *may_be_written { unavailable(true) } else { error })?
            {
                let (adoption, table) = adopt(&policy, actor, orphan)?;
                // The next round reads the table again, and so finds out whether this write has succeeded.
                let _ = self.write_meta(previous, &table, adoption.summary(), by).await;
                continue;
            }
            let was_unknown = std::mem::replace(may_be_written, true);
            written_count = count;
            match self.write_meta(previous, &table, edit.summary(), by).await {
                Ok(()) => {
                    self.local.guard.install(table);
                    return Ok((version, count));
                }
                Err(Failed::Unknown) => {}
                Err(Failed::Refused(Refused::Changed(_))) => *may_be_written = was_unknown,
                Err(_) => return Err(unavailable(was_unknown)),
            }
        }
    }

    /// Fails if a rule in `table` names a command or a category that some node does not know. That node could not decode the table,
    /// so it would lose its lease, and would stop serving keys.
    fn check_level(&self, table: &Table) -> Result<(), EditError> {
        // A node of 0.1.4 would take the users of tenants for users of the default tenant.
        if table.uses_tenants() && !self.meta.allows(ATOMIC_LEVEL) {
            let message = "tenants are not available until all nodes are upgraded: nothing was changed";
            return Err(EditError::new(EditErrorKind::Invalid, message));
        }
        let named = table.users.values().flat_map(|user| user.rights.rule_names());
        match named.max_by_key(|name| level_of(name)) {
            Some(name) if !self.meta.allows(level_of(name)) => Err(EditError::new(
                EditErrorKind::Invalid,
                format!("a rule cannot name {name} until all nodes are upgraded: nothing was changed"),
            )),
            _ => Ok(()),
        }
    }
}

/// Checks the sender against the newest table, because the gateway's copy may have been older.
fn check_sender(policy: &Policy, actor: &Actor, edit: &Edit) -> Result<(), EditError> {
    let judgement = actor
        .certificate
        .as_ref()
        .map(|certificate| policy.judge(certificate));
    let command = CommandId::find(match edit {
        Edit::RemoveUsers(_) => "acl|deluser",
        Edit::SetKeyspaceEvents(_) => "config|set",
        _ => "acl|setuser",
    });
    let may_run = |user: &Arc<User>| user.enabled && command.is_some_and(|it| user.rights.allows_command(it));
    let may_edit = match (actor.port, judgement) {
        (Port::Native, _) => judgement.is_some_and(|judgement| judgement.has(Right::Administer)),
        (_, Some(Judgement::Refused(refusal))) if refusal.excludes_passwords() => false,
        _ => policy.user(&actor.user).is_some_and(may_run),
    };
    let denied = || {
        EditError::new(
            EditErrorKind::Denied,
            format!("{} may no longer change users", actor.user),
        )
    };
    may_edit.then_some(()).ok_or_else(denied)
}

fn check_size(before: &Table, after: &Table, actor: &Actor, is_upgraded: bool) -> Result<(), EditError> {
    let bytes = after.encode().len();
    let is_limited = actor.port != Port::Native && bytes > before.encode().len();
    let limit = if is_upgraded {
        ACCESS_BYTES_MAX
    } else {
        BASE_LEVEL_BYTES_MAX
    };
    // The last eighth is reserved for admins, so that `ACL SETUSER` cannot keep them from revoking a key.
    let most = if is_limited { limit / 8 * 7 } else { limit };
    let why = || {
        format!(
            "the users and revoked keys would take more than {} KiB: remove users, or shorten their rules",
            most >> 10
        )
    };
    (bytes <= most)
        .then_some(())
        .ok_or_else(|| EditError::new(EditErrorKind::Invalid, why()))
}

fn unavailable(may_be_written: bool) -> EditError {
    if may_be_written {
        EditError::new(EditErrorKind::Unknown, "the meta group did not respond in time")
    } else {
        EditError::new(
            EditErrorKind::Unavailable,
            "the meta group has no majority or did not respond in time, so nothing was changed",
        )
    }
}
