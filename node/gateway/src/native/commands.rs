//! Runs the Redis commands of a native request, and converts their reply.
//!
//! Each request gets a Redis session of its own, on the threads of the Redis gateway. That session checks the
//! rights and the limits, so this file only rejects the commands that make no sense without a connection.

use super::rejection::bad_request;
use super::session::Principal;
use crate::clients::client::{Client, FIRST_NATIVE_ID};
use crate::commands::call::{SessionState, Transaction};
use crate::commands::table;
use crate::connection::detached;
use crate::database::Database;
use crate::limits::ARGUMENTS_MAX;
use crate::login::Login;
use crate::node::Node;
use crate::protocol::reply::{Protocol, Reply};
use crate::protocol::spec::Spec;
use bytes::{Bytes, BytesMut};
use flotilla_client::internal::limits::RESPONSE_BYTES_MAX;
use flotilla_client::internal::protocol::commands::{Commands, ReplyElement, ReplyWriter};
use flotilla_client::internal::protocol::{Rejection, Response, Slice};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::Instant;

/// The client ID of the next request. Each request has its own, because the programs of one client run in order.
static NEXT_CLIENT: AtomicU64 = AtomicU64::new(FIRST_NATIVE_ID);

/// The commands of one request, with the session in which they run.
pub(super) struct CommandRun {
    state: SessionState,
    /// The commands in the encoding of the Redis protocol.
    input: BytesMut,
    may_write: bool,
}

impl CommandRun {
    /// Prepares `request`. Rejects it if it has a command that a native client cannot use.
    pub(super) fn new(
        node: Arc<Node>,
        principal: &Principal,
        database: Database,
        request: &Commands<'_>,
    ) -> Result<CommandRun, Rejection> {
        let may_write = check(request)?;
        let mut input = BytesMut::new();
        let mut encoder = Reply::new(&mut input, Protocol::Two);
        for command in &request.commands {
            encoder.keys(command.iter().map(|word| word.0));
        }
        if request.is_transaction {
            encoder.texts(&["EXEC"]);
        }

        let address = principal.actor.address;
        let id = NEXT_CLIENT.fetch_add(1, Ordering::Relaxed);
        let client = Arc::new(Client::new(id, address, address));
        // A node that is cut off turns away Redis clients at their first command on keys. It must still serve the
        // remaining ranges to native clients.
        client.uses_cluster.store(true, Ordering::Relaxed);
        let user = principal.key_user()?;
        let login = Login::of_native_client(node, client.clone(), &principal.actor, user, principal.version);
        let state = SessionState {
            protocol: Protocol::Three,
            database,
            // No MULTI is sent, because the commands would run one by one if the user's rules denied it.
            transaction: request.is_transaction.then(Transaction::default),
            ..SessionState::new(login, client)
        };
        Ok(CommandRun {
            state,
            input,
            may_write,
        })
    }

    /// Runs the commands unless they cannot start by `deadline`, and returns the encoded response. Returns `None`
    /// if nothing has run, because the table of users has changed since the request was checked.
    pub(super) async fn run(self, deadline: Instant) -> Option<Bytes> {
        let reply = detached::run(self.state, self.input, deadline).await;
        let rejection = match reply.transpose()?.map(|reply| response(&reply)) {
            Ok(Some(response)) if response.len() <= RESPONSE_BYTES_MAX => return Some(response),
            // Every other rejection would promise that nothing was changed.
            Ok(Some(_)) if !self.may_write => bad_request(format!(
                "the reply exceeds the limit of {} MiB: read less at once",
                RESPONSE_BYTES_MAX >> 20
            )),
            Ok(_) => Rejection::Unknown,
            Err(rejection) => rejection,
        };
        Some(Response::Rejected(rejection).encode())
    }
}

/// Checks that a native client can use all commands of `request`. Returns `true` if one of them may write.
fn check(request: &Commands<'_>) -> Result<bool, Rejection> {
    if request.commands.len() != 1 && !request.is_transaction {
        return Err(bad_request(
            "a request must have one command, or be a transaction",
        ));
    }
    if request.commands.iter().map(Vec::len).sum::<usize>() > ARGUMENTS_MAX {
        return Err(bad_request(format!(
            "too many arguments in one request: the limit is {ARGUMENTS_MAX}"
        )));
    }
    let mut may_write = false;
    for command in &request.commands {
        let name = command
            .first()
            .ok_or_else(|| bad_request("a command needs a name"))?;
        // The session replies to an unknown command.
        let Some((handler, _)) = table::lookup(name.0) else {
            continue;
        };
        let spec = &handler.spec;
        if let Some(advice) = alternative(spec, command) {
            let name = spec.name.to_uppercase();
            return Err(bad_request(format!(
                "a native client cannot send this {name} command: {advice}"
            )));
        }
        may_write |= spec.flags.contains(&"write")
            || spec.name.ends_with("publish")
            || (spec.group == "scripting" && !spec.flags.contains(&"readonly"));
    }
    if may_write && request.is_read_only {
        return Err(bad_request("a read-only request has a command that may write"));
    }
    Ok(may_write)
}

/// Returns what a native client must do instead of sending `command`, or `None` if it may send it.
///
/// A command without keys is rejected unless it is listed here. ACL must stay rejected, because the QUIC port has
/// other rules for changes of users than the Redis port.
fn alternative(spec: &Spec, command: &[Slice<'_>]) -> Option<&'static str> {
    Some(match spec.name {
        "select" => "choose the database of the request instead, as `with_database` does",
        "auth" | "hello" => "the client's certificate determines its user",
        "acl" => "use `flotilla user`, or the Redis port",
        "watch" | "unwatch" => "use a script, or a transaction with conditions",
        "multi" | "exec" | "discard" => "send the commands of the transaction in one request, as `exec` does",
        // A node cannot tell when a native client stops waiting, so a popped element could be lost.
        _ if may_block(spec, command) => "use its form that does not block, or the Redis port",
        "echo" | "info" | "ping" | "publish" | "pubsub" | "spublish" | "time" => return None,
        _ if spec.is_about_data() || spec.group == "scripting" => return None,
        _ => "it concerns a connection or a node, so send it to the Redis port",
    })
}

fn may_block(spec: &Spec, command: &[Slice<'_>]) -> bool {
    if spec.group != "stream" {
        return spec.flags.contains(&"blocking");
    }
    let mut words = command.iter().skip(1);
    while let Some(option) = words.next().filter(|_| spec.flags.contains(&"blocking")) {
        match &option.0.to_ascii_lowercase()[..] {
            b"block" => return true,
            b"streams" => break,
            // The names of the group and the consumer must not be mistaken for options.
            b"group" => _ = words.nth(1),
            _ => {}
        }
    }
    false
}

/// Returns the response for the first of the encoded `replies`, or `None` if that is incomplete.
fn response(mut replies: &[u8]) -> Option<Bytes> {
    let mut writer = ReplyWriter::default();
    let mut missing: u64 = 1;
    while missing > 0 {
        let element = take_element(&mut replies)?;
        missing -= 1;
        match element {
            ReplyElement::Array(count) => missing += u64::from(count),
            ReplyElement::Map(count) => missing += 2 * u64::from(count),
            _ => {}
        }
        writer.push(element);
    }
    Some(writer.finish())
}

/// Takes one element of a RESP3 reply from the start of `rest`.
fn take_element<'a>(rest: &mut &'a [u8]) -> Option<ReplyElement<'a>> {
    let end = rest.iter().position(|byte| *byte == b'\r')?;
    let (kind, line) = rest.split_off(..end + 2)?[..end].split_first()?;
    let text = str::from_utf8(line).unwrap_or_default();
    Some(match kind {
        b'_' => ReplyElement::Nil,
        // An index of an array may need all 64 bits.
        b':' => text
            .parse()
            .map_or(ReplyElement::Bytes(Slice(line)), ReplyElement::Integer),
        b'+' => ReplyElement::Status(Slice(line)),
        b'-' => ReplyElement::Error(Slice(line)),
        b',' => ReplyElement::Double(text.parse::<f64>().ok()?.to_bits()),
        b'#' => ReplyElement::Boolean(line == b"t"),
        b'(' => ReplyElement::Bytes(Slice(line)),
        b'*' | b'~' => ReplyElement::Array(text.parse().ok()?),
        b'%' => ReplyElement::Map(text.parse().ok()?),
        b'$' | b'=' => {
            let length: usize = text.parse().ok()?;
            // A verbatim string starts with the name of its format.
            let start = if *kind == b'=' { "txt:".len() } else { 0 };
            ReplyElement::Bytes(Slice(rest.split_off(..length + 2)?.get(start..length)?))
        }
        _ => return None,
    })
}
