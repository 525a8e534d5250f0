//! Determines the user of a connection, and keeps it current when the table of users changes.
//!
//! A new connection has the user that names its certificate. Otherwise it has the user `default` if that needs
//! no password, or no user at all. AUTH and HELLO switch to another user, and RESET returns to the start.
//!
//! The user decides the connection's tenant. A connection without a user belongs to the default tenant.

use crate::clients::client::Client;
use crate::clients::lobby::LobbyEntry;
use crate::limits::RESET_TIMEOUT_FACTOR;
use crate::node::Node;
use flotilla_access::{
    Actor, Certificate, DEFAULT_USER, EventKind, Holder, Judgement, KeyNames, PasswordHash, Policy, Port,
    Refusal, Rights, Role, User, short_name,
};
use std::sync::Arc;
use tokio::time::Instant;

/// The evidence on which a connection got its user.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Proof {
    /// The client has sent the password with this hash.
    Password(PasswordHash),
    /// The user names the client's certificate.
    Certificate,
    /// The client has logged in a user that has `nopass`, which needs a trusted connection.
    Trust,
    /// The client has not logged in, and the user `default` has `nopass`.
    Implicit,
    /// The native gateway has determined the user for one request, and does so again if the table changes before that starts.
    Native,
}

/// The user of an authenticated connection.
#[derive(Clone)]
struct Identity {
    name: String,
    user: Arc<User>,
    proof: Proof,
    /// Whether the user may use all commands, keys and databases, so that commands need no checks.
    is_unrestricted: bool,
}

impl Identity {
    fn new(name: &str, user: &Arc<User>, proof: Proof) -> Identity {
        Identity {
            name: name.to_owned(),
            user: user.clone(),
            proof,
            is_unrestricted: user.rights == Rights::all(),
        }
    }
}

/// The authentication state of one connection.
pub(crate) struct Login {
    /// The state of the tenant of `identity`.
    node: Arc<Node>,
    client: Arc<Client>,
    certificate: Option<Certificate>,
    /// The connection's user, or its entry in the lobby while it has none.
    identity: Result<Identity, LobbyEntry>,
    /// The version of the table on which `identity` is based, or `None` until the guard is synchronized.
    version: Option<u64>,
    /// Whether the node had its lease on the table when the connection last checked.
    is_leased: bool,
    /// Whether the connection has had a user, and has given it up with RESET.
    was_reset: bool,
}

impl Login {
    /// Returns the state of a connection that has no user yet. The caller must then call `refresh`.
    pub(crate) fn new(node: Arc<Node>, client: Arc<Client>, certificate: Option<Certificate>) -> Login {
        Login {
            identity: Err(node.lobby.enter(client.id, client.task.clone())),
            node,
            client,
            certificate,
            version: None,
            is_leased: true,
            was_reset: false,
        }
    }

    /// Returns a copy that keeps the current user, which must exist, even if the table changes.
    pub(crate) fn snapshot(&self) -> Login {
        let identity = self.identity.as_ref().ok().expect("a script needs a user");
        Login {
            node: self.node.clone(),
            client: self.client.clone(),
            certificate: self.certificate.clone(),
            identity: Ok(identity.clone()),
            ..*self
        }
    }

    /// Returns the state for a script of `client`, which another node has logged in as `user`.
    pub(crate) fn of_other_node(node: Arc<Node>, client: Arc<Client>, name: &str, user: &Arc<User>) -> Login {
        Login {
            identity: Ok(Identity::new(name, user, Proof::Trust)),
            version: Some(node.options.guard.version()),
            node,
            client,
            certificate: None,
            is_leased: true,
            was_reset: false,
        }
    }

    /// Returns the state for one request of the native client `actor`, whose commands have the rights that `user`
    /// has in this `version` of the table.
    pub(crate) fn of_native_client(
        node: Arc<Node>,
        client: Arc<Client>,
        actor: &Actor,
        user: &Arc<User>,
        version: u64,
    ) -> Login {
        short_name(node.tenant, &actor.user).clone_into(&mut client.facts.lock().user);
        client.set_tenant(node.tenant);
        Login {
            identity: Ok(Identity::new(&actor.user, user, Proof::Native)),
            version: Some(version),
            node,
            client,
            certificate: actor.certificate.clone(),
            is_leased: true,
            was_reset: false,
        }
    }

    fn is_native(&self) -> bool {
        self.identity
            .as_ref()
            .is_ok_and(|identity| identity.proof == Proof::Native)
    }

    pub(crate) fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Returns the connection's user, or `None` if it is not authenticated.
    pub(crate) fn user(&self) -> Option<&Arc<User>> {
        self.identity.as_ref().ok().map(|identity| &identity.user)
    }

    /// Returns the keys whose names the connection may see.
    pub(crate) fn key_names(&self) -> KeyNames {
        self.user().map_or(KeyNames::None, KeyNames::by_rules)
    }

    /// Returns the name by which the connection's tenant knows its user, or an empty string if it has none.
    pub(crate) fn short_name(&self) -> &str {
        short_name(self.node.tenant, self.name())
    }

    /// Returns the full name of the connection's user, or an empty string if it has none.
    pub(crate) fn name(&self) -> &str {
        self.identity.as_ref().map_or("", |identity| &identity.name)
    }

    /// Returns `true` if the connection has a user.
    pub(crate) fn is_authenticated(&self) -> bool {
        self.identity.is_ok()
    }

    /// Returns `true` if the connection's user may use all commands, keys and databases.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.identity
            .as_ref()
            .is_ok_and(|identity| identity.is_unrestricted)
    }

    /// Returns `true` if the connection's user is based on a table that the node has recently compared with
    /// the cluster's.
    pub(crate) fn is_synchronized(&self) -> bool {
        self.version.is_some() && self.is_leased
    }

    /// Returns `true` if the node has compared the table with the cluster's since its start, which suffices for logins.
    pub(crate) fn has_table(&self) -> bool {
        self.version.is_some()
    }

    /// Records whether the node has its lease on the table.
    pub(crate) fn set_leased(&mut self, is_leased: bool) {
        self.is_leased = is_leased;
    }

    /// Returns the reason why the connection's certificate gives no access, if it has such a certificate.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        match self.judge(&self.node.options.guard.policy())? {
            Judgement::Refused(refusal) => Some(refusal),
            _ => None,
        }
    }

    /// Returns the time by which the connection must have a user, or `None` if it has one.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let since = self.identity.as_ref().err()?.since;
        let factor = if self.was_reset { RESET_TIMEOUT_FACTOR } else { 1 };
        Some(since + self.node.options.authentication_timeout * factor)
    }

    /// Returns the description of this client for edits and security events.
    pub(crate) fn actor(&self) -> Actor {
        Actor {
            port: if self.is_native() {
                Port::Native
            } else {
                Port::Redis
            },
            address: self.client.address,
            user: self.name().to_owned(),
            certificate: self.certificate.clone(),
        }
    }

    /// Applies any change of the table to this connection. Returns `false` if the connection must be closed.
    #[inline]
    pub(crate) fn refresh(&mut self) -> bool {
        // A native request keeps its user, which a command that has started still needs.
        self.version == Some(self.node.options.guard.version()) || (!self.is_native() && self.follow_table())
    }

    #[cold]
    fn follow_table(&mut self) -> bool {
        let guard = &self.node.options.guard;
        // The order of these loads ensures that the policy is at least as new as the recorded version.
        let version = guard.is_synchronized().then(|| guard.version());
        let policy = guard.policy();
        let was_synchronized = std::mem::replace(&mut self.version, version).is_some();
        if matches!(self.judge(&policy), Some(Judgement::Refused(refusal)) if refusal.excludes_passwords()) {
            self.set(None);
            return false;
        }
        // A user from an unsynchronized table is provisional, so the login must be valid in the new table too.
        let Some(identity) = self.identity.as_ref().ok().filter(|_| was_synchronized) else {
            self.set(self.logged_in_again(&policy).or_else(|| self.initial(&policy)));
            return true;
        };
        self.set(self.renewed(identity, &policy));
        self.is_authenticated()
    }

    /// Returns the identity that follows `identity` under a new policy, or `None` if its user was deleted or
    /// disabled, or if its proof has become invalid.
    fn renewed(&self, identity: &Identity, policy: &Policy) -> Option<Identity> {
        let is_valid = match (identity.proof, self.judge(policy)) {
            (Proof::Password(_), _) => policy.user(&identity.name)?.logins_from == identity.user.logins_from,
            (Proof::Certificate, Some(Judgement::User(name, _))) => name == identity.name,
            (Proof::Certificate | Proof::Native, _) | (Proof::Implicit, Some(Judgement::Refused(_))) => false,
            (Proof::Implicit, Some(Judgement::User(..))) => return self.initial(policy),
            (Proof::Trust | Proof::Implicit, _) => self.is_trusted(policy, &identity.name),
        };
        let user = policy
            .user(&identity.name)
            .filter(|user| user.enabled && is_valid)?;
        Some(Identity::new(&identity.name, user, identity.proof))
    }

    /// Returns the identity that the password of the connection's last login has under `policy`.
    fn logged_in_again(&self, policy: &Policy) -> Option<Identity> {
        let Identity { name, proof, .. } = self.identity.as_ref().ok()?;
        let is_valid = |user: &&Arc<User>| matches!(proof, Proof::Password(hash) if user.enabled && user.passwords.contains(hash));
        Some(Identity::new(name, policy.user(name).filter(is_valid)?, *proof))
    }

    /// Returns the identity that the connection has without logging in.
    fn initial(&self, policy: &Policy) -> Option<Identity> {
        match self.judge(policy) {
            // A cluster's first admin has no rules, so its client logs in as if it had no certificate.
            Some(Judgement::User(name, user)) if !is_only_admin(user) => {
                Some(Identity::new(name, user, Proof::Certificate))
            }
            // Otherwise removing a certificate's user would give its holder the rights of `default`.
            Some(Judgement::Refused(_)) => None,
            Some(Judgement::User(..) | Judgement::Node | Judgement::Unnamed) | None => {
                let user = policy.without_login(self.is_trusted(policy, DEFAULT_USER))?;
                Some(Identity::new(DEFAULT_USER, user, Proof::Implicit))
            }
        }
    }

    /// Records a security event if the connection's certificate is refused, or notes that strict access would refuse
    /// it. A certificate that never had a user matters only if `default` needs no password, because its client is
    /// otherwise expected to send one.
    pub(crate) fn report_certificate(&self) {
        let guard = &self.node.options.guard;
        let policy = guard.policy();
        let replaces_password = policy.without_login(true).is_some();
        match (
            self.judge(&policy),
            self.certificate.as_ref().map(|it| &it.holder),
        ) {
            (Some(Judgement::Refused(refusal)), _) if refusal != Refusal::Unknown || replaces_password => {
                guard.record(
                    EventKind::LoginFailed,
                    self.actor(),
                    "certificate",
                    refusal.to_string(),
                );
            }
            (Some(Judgement::Unnamed), Some(Holder::Client(name))) if replaces_password => {
                guard.unnamed().note(name, self.client.address.ip());
            }
            _ => {}
        }
    }

    /// Switches to the user that `name` and `password` identify. Returns `false`, and keeps the current user, if the
    /// password is rejected, or if the user belongs to another tenant and the connection `must_stay` in its own.
    pub(crate) fn authenticate(&mut self, name: &str, password: &[u8], must_stay: bool) -> bool {
        let policy = self.node.options.guard.policy();
        let hash = PasswordHash::of(password);
        let name = policy.resolve(name, &hash);
        let user = policy.login(name, password, self.is_trusted(&policy, name));
        let Some(user) = user.filter(|user| !must_stay || user.tenant == self.node.tenant) else {
            return false;
        };
        let proof = if user.nopass {
            Proof::Trust
        } else {
            Proof::Password(hash)
        };
        self.set(Some(Identity::new(name, user, proof)));
        self.is_authenticated()
    }

    /// Returns to the user that the connection has without logging in, if any.
    pub(crate) fn reset(&mut self) {
        self.was_reset |= self.is_authenticated();
        self.set(self.initial(&self.node.options.guard.policy()));
    }

    /// Returns `true` if the user `default` accepts this connection without a password.
    pub(crate) fn is_default_open(&self) -> bool {
        let policy = self.node.options.guard.policy();
        policy
            .without_login(self.is_trusted(&policy, DEFAULT_USER))
            .is_some()
    }

    fn judge<'p>(&self, policy: &'p Policy) -> Option<Judgement<'p>> {
        self.certificate
            .as_ref()
            .map(|certificate| policy.judge(certificate))
    }

    /// Returns `true` if the connection may use the user `name` without a password, should that have `nopass`. A
    /// certificate that belongs to one user gives no access to another.
    fn is_trusted(&self, policy: &Policy, name: &str) -> bool {
        let is_accepted = |judgement| match judgement {
            Judgement::User(owner, _) => owner == name,
            Judgement::Node | Judgement::Unnamed => true,
            Judgement::Refused(_) => false,
        };
        self.client.address.ip().to_canonical().is_loopback() || self.judge(policy).is_some_and(is_accepted)
    }

    fn set(&mut self, identity: Option<Identity>) {
        let tenant = identity
            .as_ref()
            .map(|identity| identity.user.tenant)
            .unwrap_or_default();
        if tenant != self.node.tenant
            && let Some(node) = self.node.tenant(tenant)
        {
            self.node = node;
        }
        // The tenant may have been removed just now. Its user must never get the keys of the previous tenant instead.
        match identity.filter(|_| tenant == self.node.tenant) {
            Some(identity) => {
                self.identity = Ok(identity);
                self.was_reset = false;
            }
            // A connection that stays without a user keeps its entry, so RESET cannot extend its time.
            None if self.identity.is_err() => {}
            None => self.identity = Err(self.node.lobby.enter(self.client.id, self.client.task.clone())),
        }
        self.short_name().clone_into(&mut self.client.facts.lock().user);
    }
}

/// Returns `true` if `user` is an admin that has no rules for the Redis port.
fn is_only_admin(user: &User) -> bool {
    user.role == Some(Role::Admin) && user.rights == Rights::default()
}
