//! Translates Redis commands into the commands of ranges, outside a node.
//!
//! `flotilla import --follow` uses it for the writes of another server, so they pass the same handlers and
//! limits as those of a client.

use crate::clients::client::Client;
use crate::commands::call::{QueuedCommand, SessionState, Work, wrong_arity};
use crate::commands::table::{self, COMMANDS};
use crate::login::Login;
use crate::node::{Node, RespOptions};
use crate::protocol::reply::Refused;
use bytes::{Bytes, BytesMut};
use flotilla_kv::database::TenantId;
use flotilla_range::view::RangeRoute;
use flotilla_router::service::{Request, Service};
use multiraft::{GroupId, Outcome, Refusal, Ticket};
use std::net::SocketAddr;
use std::sync::Arc;

/// The error for a command that writes nothing. A server replicates a command only if it has changed a key.
const NO_WRITE: &str = "ERR the command would change nothing here, so Flotilla may lack one of its options";

/// A gateway that builds requests without sending them.
pub struct Translator {
    node: Arc<Node>,
    session: SessionState,
}

impl Translator {
    /// Returns a translator that enforces the limits in `options`, and rejects the commands of a higher feature level than
    /// `level`. The nodes must be able to read the rows that a command writes.
    pub fn new(options: RespOptions, level: u16) -> Translator {
        // A client on the loopback interface gets the user `default`, which may read all keys.
        let node = Node::new(Arc::new(NoCluster { level }), options);
        let loopback = SocketAddr::from(([127, 0, 0, 1], 0));
        let client = Arc::new(Client::new(0, loopback, loopback));
        let mut session = SessionState::new(Login::new(node.clone(), client.clone(), None), client);
        session.login.refresh();
        Translator { node, session }
    }

    /// Returns this translator for the keys of `tenant`.
    #[must_use]
    pub fn for_tenant(mut self, tenant: TenantId) -> Translator {
        if !tenant.is_default() {
            self.node = self.node.detached(tenant);
        }
        self
    }

    /// Returns `true` if the gateway has the command `name`, such as `get` or `client|list`.
    pub fn knows(name: &str) -> bool {
        let (command, subcommand) = name.split_once('|').unwrap_or((name, ""));
        let has_subcommand = |at: usize| {
            COMMANDS[at]
                .spec
                .subcommands
                .iter()
                .any(|(name, _)| *name == subcommand)
        };
        table::find(command.as_bytes()).is_some_and(|at| subcommand.is_empty() || has_subcommand(at))
    }

    /// Returns the encoded write for a command in `database`.
    ///
    /// # Errors
    ///
    /// Fails if the command is unknown or invalid, or is not one write. The error is the one that a client
    /// would get, if the handler returns it.
    pub fn translate(&mut self, database: u16, arguments: &[Bytes]) -> Result<Bytes, String> {
        self.payload(database, arguments)
            .map_err(|refused| String::from_utf8_lossy(&refused.0).into_owned())
    }

    fn payload(&mut self, database: u16, arguments: &[Bytes]) -> Result<Bytes, Refused> {
        let handler = COMMANDS[arguments
            .first()
            .and_then(|name| table::find(name))
            .ok_or("ERR unknown command")?];
        let spec = &handler.spec;
        let command = QueuedCommand::new(handler, arguments.iter().map(|argument| &argument[..]));
        if !spec.is_about_data() || spec.flags.contains(&"readonly") {
            return Err(NO_WRITE.into());
        } else if !spec.takes(arguments.len()) {
            return Err(wrong_arity(spec.name));
        }
        let limit = if self.node.tenant.is_default() {
            "the option resp.databases"
        } else {
            "the 16 of a tenant"
        };
        let beyond = || format!("ERR database {database} is beyond {limit}");
        self.session.database = self.node.database(database).ok_or_else(beyond)?;
        let mut out = BytesMut::new();
        let mut call = command.call(&self.node, &mut self.session, &mut out);
        call.keys().try_for_each(|key| call.check_key(key))?;
        call.check_values()?;
        match call.run(handler)? {
            Some(Work::One(part, _)) if part.kind == flotilla_router::service::Kind::Write => {
                Ok(part.payload)
            }
            // Some handlers turn an unknown option into a read, because Redis checks the types of keys first.
            None | Some(Work::One(..)) => Err(NO_WRITE.into()),
            Some(_) => Err("ERR the command cannot be replayed".into()),
        }
    }
}

/// A service that rejects every request.
struct NoCluster {
    level: u16,
}

impl Service for NoCluster {
    fn submit(&self, _request: Request, ticket: Ticket) {
        ticket.answer(Outcome::Refused(Refusal::NoSuchGroup));
    }

    fn group_of(&self, _key: &[u8]) -> GroupId {
        GroupId::META
    }

    fn ranges(&self) -> Vec<RangeRoute> {
        Vec::new()
    }

    fn allows(&self, level: u16) -> bool {
        level <= self.level
    }

    fn layout(&self) -> u64 {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_kv::feature_level::BASE_LEVEL;

    #[test]
    fn a_command_that_would_change_nothing_or_needs_an_upgrade_is_an_error() {
        let mut translator = Translator::new(RespOptions::default(), BASE_LEVEL);
        let mut translate = |line: &'static str| {
            let words: Vec<Bytes> = line.split(' ').map(Bytes::from).collect();
            translator.translate(0, &words)
        };
        assert!(translate("ZUNIONSTORE sum 2 a b AGGREGATE MAX").is_ok());
        let early = translate("XNACK s g FAIL IDS 1 1-1").unwrap_err();
        assert!(early.contains("until all nodes are upgraded"), "{early}");
        for line in ["ZUNIONSTORE sum 2 a b AGGREGATE MEDIAN", "GET a"] {
            assert_eq!(translate(line), Err(NO_WRITE.to_owned()), "{line}");
        }
    }
}
