//! The identity of a native client, which follows the changes of the table while the client is connected.

use super::usage::{ConnectionUsage, UsageTable};
use arc_swap::ArcSwap;
use flotilla_access::protocol::Identity;
use flotilla_access::{
    Actor, Certificate, EventKind, Fingerprint, Guard, Holder, Judgement, KeyNames, Port, Refusal, Right,
    Rights, Role, User,
};
use flotilla_client::internal::protocol::{DENIED, Rejection};
use flotilla_kv::database::TenantId;
use flotilla_router::service::Caller;
use multiraft::NodeId;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use transport_quic::CertifiedName;
use transport_quic::internal::Client;

/// The time for which a client whose certificate gives no access stays connected. Its requests are rejected with
/// the reason meanwhile.
const REFUSED_TIMEOUT: Duration = Duration::from_secs(10);

/// The connection of one native client.
pub struct Session {
    client: Client,
    certificate: Certificate,
    guard: Arc<Guard>,
    principal: ArcSwap<Principal>,
    usage: OnceLock<Arc<ConnectionUsage>>,
}

/// A native client's identity according to one version of the table.
pub struct Principal {
    /// The client as the security log names it.
    pub actor: Actor,
    guard: Arc<Guard>,
    pub(super) version: u64,
    session_rights: SessionRights,
}

enum SessionRights {
    /// The certificate is a node's, or no user names it and access is not strict.
    ImplicitAdmin,
    User(Arc<User>),
    Refused(Refusal),
}

impl Session {
    /// Creates the session of a client whose certificate has this fingerprint.
    pub fn new(guard: Arc<Guard>, client: Client, fingerprint: Fingerprint) -> Session {
        let holder = match &client.name {
            CertifiedName::Node(node) => Holder::Node(node.0),
            CertifiedName::Client(name) => Holder::Client(name.clone()),
        };
        let certificate = Certificate { holder, fingerprint };
        Session {
            principal: ArcSwap::from_pointee(Principal::new(&guard, &client, &certificate)),
            client,
            certificate,
            guard,
            usage: OnceLock::new(),
        }
    }

    /// Returns the client's identity according to the current table.
    pub(super) fn principal(&self) -> arc_swap::Guard<Arc<Principal>> {
        loop {
            let principal = self.principal.load();
            if principal.version >= self.guard.version() {
                return principal;
            }
            let current = Principal::new(&self.guard, &self.client, &self.certificate);
            self.principal.store(Arc::new(current));
        }
    }

    /// Returns the connection's usage, which counts for the user that the client was at its first request.
    pub(super) fn usage(&self, table: &UsageTable) -> &Arc<ConnectionUsage> {
        self.usage
            .get_or_init(|| table.open(&self.principal().actor.user))
    }

    pub(super) fn guard(&self) -> &Guard {
        &self.guard
    }

    /// Returns the client's node ID if it has presented a node certificate.
    pub(super) fn node(&self) -> Option<NodeId> {
        match self.client.name {
            CertifiedName::Node(node) => Some(node),
            CertifiedName::Client(_) => None,
        }
    }

    /// Returns the name in the certificate if it is an admin only because no user names it.
    pub(super) fn unnamed(&self) -> Option<&str> {
        match (&self.certificate.holder, &self.principal().session_rights) {
            (Holder::Client(name), SessionRights::ImplicitAdmin) => Some(name),
            _ => None,
        }
    }

    /// Waits until the connection must be closed, and returns the reason. A revoked certificate ends it at once, and
    /// any other refusal after `REFUSED_TIMEOUT`.
    pub(super) async fn refused(&self) -> Refusal {
        let mut changes = self.guard.changes();
        let mut deadline = None;
        loop {
            let refusal = self.principal().refusal();
            deadline = refusal.map(|_| deadline.unwrap_or_else(|| Instant::now() + REFUSED_TIMEOUT));
            // The wait cannot fail, because the guard holds the sender.
            let changed = changes.changed();
            match refusal.zip(deadline) {
                None => drop(changed.await),
                Some((refusal, deadline)) => {
                    if refusal == Refusal::Revoked || timeout_at(deadline, changed).await.is_err() {
                        let actor = self.principal().actor.clone();
                        self.guard
                            .record(EventKind::LoginFailed, actor, "connect", refusal.to_string());
                        return refusal;
                    }
                }
            }
        }
    }
}

/// Names the client in the slow log and in the table of hot keys.
impl Caller for Session {
    fn address(&self) -> SocketAddr {
        self.client.address
    }

    fn name(&self) -> String {
        self.client.name.to_string()
    }
}

impl Principal {
    fn new(guard: &Arc<Guard>, client: &Client, certificate: &Certificate) -> Principal {
        let policy = guard.policy();
        let (user, session_rights) = match policy.judge(certificate) {
            Judgement::User(name, user) => (name.to_owned(), SessionRights::User(user.clone())),
            Judgement::Node | Judgement::Unnamed => (client.name.to_string(), SessionRights::ImplicitAdmin),
            Judgement::Refused(why) => (client.name.to_string(), SessionRights::Refused(why)),
        };
        Principal {
            actor: Actor {
                port: Port::Native,
                address: client.address,
                user,
                certificate: Some(certificate.clone()),
            },
            guard: guard.clone(),
            version: policy.table().version,
            session_rights,
        }
    }

    fn refusal(&self) -> Option<Refusal> {
        match self.session_rights {
            SessionRights::Refused(refusal) => Some(refusal),
            _ => None,
        }
    }

    /// Returns `true` if the client has `right`.
    pub fn has(&self, right: Right) -> bool {
        match &self.session_rights {
            SessionRights::ImplicitAdmin => true,
            SessionRights::User(user) => user.has(right),
            SessionRights::Refused(_) => false,
        }
    }

    /// Returns the tenant whose keys the client uses.
    pub fn tenant(&self) -> TenantId {
        match &self.session_rights {
            SessionRights::User(user) => user.tenant,
            SessionRights::ImplicitAdmin | SessionRights::Refused(_) => TenantId::DEFAULT,
        }
    }

    /// Returns the keys whose names a response to the client may have.
    pub fn key_names(&self) -> KeyNames {
        match &self.session_rights {
            SessionRights::ImplicitAdmin => KeyNames::All,
            SessionRights::User(user) => KeyNames::of(user, self.guard.policy().table().uses_tenants()),
            SessionRights::Refused(_) => KeyNames::None,
        }
    }

    /// Checks that the client has `right`, which it needs for `action`.
    ///
    /// # Errors
    ///
    /// Returns the rejection for the client, and records the denial in the security log.
    pub fn require(&self, right: Right, action: &str) -> Result<(), Rejection> {
        if self.has(right) {
            Ok(())
        } else {
            Err(self.deny(action, &format!("needs the role {} to {action}", right.roles())))
        }
    }

    /// Returns the user whose rules limit the client's use of keys, or `None` if the client is an admin.
    pub(super) fn limited_user(&self, action: &str) -> Result<Option<&Arc<User>>, Rejection> {
        self.require(Right::Connect, action)?;
        Ok(match &self.session_rights {
            SessionRights::User(user) if user.role != Some(Role::Admin) => Some(user),
            _ => None,
        })
    }

    /// Returns the user whose rules apply to the client's use of keys. An admin gets one with all rights.
    pub(super) fn key_user(&self) -> Result<&Arc<User>, Rejection> {
        static UNRESTRICTED: LazyLock<Arc<User>> = LazyLock::new(|| {
            Arc::new(User {
                rights: Rights::all(),
                ..User::default()
            })
        });
        Ok(self.limited_user("use keys")?.unwrap_or(&UNRESTRICTED))
    }

    /// Records a denial of `action`, and returns the rejection. `why` continues the sentence "the user NAME".
    pub(super) fn deny(&self, action: &str, why: &str) -> Rejection {
        let name = &self.actor.user;
        let (kind, action, why) = match self.session_rights {
            SessionRights::Refused(refusal) => {
                (EventKind::LoginFailed, "connect", format!("{name}: {refusal}"))
            }
            _ => (EventKind::Denied, action, format!("the user {name} {why}")),
        };
        self.guard.record(kind, self.actor.clone(), action, &why);
        Rejection::BadRequest(format!("{DENIED}: {why}"))
    }

    /// Records in the security log that a request of the client was accepted.
    pub fn record(&self, kind: EventKind, action: impl Into<String>) {
        self.guard.record(kind, self.actor.clone(), action, "accepted");
    }

    /// Returns the answer to `flotilla user whoami`.
    pub fn identity(&self) -> Identity {
        let user = match &self.session_rights {
            SessionRights::User(user) => Some(user),
            _ => None,
        };
        let certificate = self
            .actor
            .certificate
            .iter()
            .map(|certificate| match &certificate.holder {
                Holder::Node(node) | Holder::NodeAsClient(node) => {
                    transport_quic::internal::node_name(NodeId(*node))
                }
                Holder::Client(name) => transport_quic::internal::client_name(name),
            });
        Identity {
            user: user.map(|_| self.actor.user.clone()),
            certificate: certificate.collect(),
            role: user.map_or(self.has(Right::Administer).then_some(Role::Admin), |user| {
                user.role
            }),
            rules: user.map(|user| user.rights.to_string()),
            tenant: self.tenant(),
            strict: self.guard.policy().table().strict,
        }
    }
}
