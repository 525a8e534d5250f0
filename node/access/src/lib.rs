//! Access control: users, their rights, and the checks of passwords and certificates.
//!
//! A cluster has one [`Table`] of users and revoked keys. The meta group stores it, and every node keeps a
//! copy. A gateway checks logins and requests against its node's copy, which the node may rely on while it
//! holds its [`Lease`].
//!
//! Each user belongs to a [`Tenant`], and reaches only the keys of that tenant.
//!
//! A [`User`] has two independent kinds of permission:
//!
//! * [`Rights`] are the ACL rules of Redis. They name the commands, keys and databases that the user may use.
//! * A [`Role`] permits requests about the cluster, such as `flotilla status`, a move or a backup.
//!
//! The [`Policy`] combines the table with the node's options, and decides who a password or a [`Certificate`]
//! belongs to. The [`Guard`] is the handle that all gateways of a node share. It holds the current policy,
//! passes each [`Edit`] to the cluster, and passes each [`Event`] to the security log. [`KeyNames`] decides which names
//! of keys a report or an event may show to a user.
//!
//! This crate uses neither the disk nor the network. `node/server/src/access` stores and distributes the table.

pub mod catalog;
mod certificate;
mod digest;
mod edit;
mod event;
mod guard;
mod key_names;
mod lease;
mod policy;
pub mod protocol;
mod rights;
mod role;
mod table;
mod tenant;
mod unnamed;
mod user;

pub use catalog::CommandId;
pub use certificate::{Certificate, Fingerprint, Holder};
pub use digest::{NotADigest, random_bytes};
pub use edit::{
    Applied, Edit, EditError, EditErrorKind, Existence, NAME_BYTES_MAX, Setting, TenantChange, UserChange,
};
pub use event::{Actor, Event, EventKind, EventSink, Port};
pub use guard::{EditDone, Editor, Guard};
pub use key_names::{HIDDEN, HiddenBorder, KeyNames};
pub use lease::{LEASE, Lease};
pub use policy::{DefaultUser, Judgement, Policy, Refusal};
pub use rights::{KeyAccess, PATTERNS_MAX, Rights, RuleError};
pub use role::{Right, Role};
pub use table::{DEFAULT_USER, Table};
pub use tenant::{DEFAULT_TENANT, TENANT_BYTES_MIN, TENANT_NAME_BYTES_MAX, Tenant, full_name, short_name};
pub use unnamed::UnnamedCertificates;
pub use user::{PASSWORDS_MAX, PasswordHash, User, hide_password};
