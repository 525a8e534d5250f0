//! CLIENT TRACKING and its relatives, with which a client keeps a cache of keys up to date.

use super::call::{Call, Outcome, SYNTAX, Work};
use super::listed::check_count;
use crate::clients::tracking::{Mode, TrackingOptions};
use crate::dispatch::task;
use crate::limits::TRACKED_PREFIXES_MAX;
use crate::protocol::reply::Refused;
use bytes::Bytes;
use std::sync::atomic::Ordering;

const MODES: [(&str, Mode); 3] = [
    ("bcast", Mode::Broadcast),
    ("optin", Mode::OptIn),
    ("optout", Mode::OptOut),
];

pub(super) fn tracking(call: &mut Call<'_>) -> Outcome {
    let mut options = parse(call)?;
    if !call.one_of(2, [("on", true), ("off", false)])? {
        call.session.stop_tracking(call.node);
        call.reply().ok();
        return Ok(None);
    }
    let trackers = &call.node.trackers;
    let client = &call.session.client;
    if call.session.tracking.is_some_and(|mode| mode != options.mode) {
        return Err("ERR You can't switch the mode before disabling tracking for this client".into());
    } else if options.mode != Mode::Broadcast && !options.prefixes.is_empty() {
        return Err("ERR PREFIX option requires BCAST mode to be enabled".into());
    } else if options.mode == Mode::Broadcast && call.visibility().is_restricted() {
        return Err("NOPERM BCAST reveals the names of keys, so the user must be allowed to read all keys of all databases".into());
    } else if options.mode == Mode::Broadcast && options.prefixes.is_empty() {
        options.prefixes.insert(Bytes::new());
    }
    options
        .prefixes
        .extend(trackers.options(client.id).unwrap_or_default().prefixes);
    check_count("prefixes", options.prefixes.len(), TRACKED_PREFIXES_MAX)?;
    // These connections may never use a key themselves, but a cache relies on them.
    let target = options.redirect.as_ref().unwrap_or(client);
    if !(call.node.admits_to_cluster(client) && call.node.admits_to_cluster(target)) {
        call.session.closing = true;
        return Err(
            "REFUSED CLUSTERDOWN this node is cut off and cannot track keys: use another node".into(),
        );
    }
    call.session.tracking = Some(options.mode);
    let redirect = options.redirect.as_ref().map_or(0, |to| to.id.cast_signed());
    client.facts.lock().redirect = Some(redirect);
    trackers.add(client, options);
    call.node.notifier.follow_trackers();
    Ok(reply_when_settled(call))
}

fn parse(call: &Call<'_>) -> Result<TrackingOptions, Refused> {
    let mut options = TrackingOptions::default();
    let mut places = 3..call.arguments.len();
    check_count("arguments", places.len(), 4 * TRACKED_PREFIXES_MAX)?;
    while let Some(at) = places.next() {
        if call.is(at, "redirect") {
            let id = call.integer(places.next().ok_or(SYNTAX)?)?.cast_unsigned();
            let target = call.node.clients().get(&id).cloned();
            let target = target.filter(|target| target.tenant() == call.node.tenant);
            let unknown = "ERR The client ID you want redirect to does not exist on this node";
            options.redirect = Some(target.ok_or(unknown)?);
        } else if call.is(at, "prefix") {
            let prefix = call.argument(places.next().ok_or(SYNTAX)?);
            call.check_key(prefix)?;
            options.prefixes.insert(Bytes::copy_from_slice(prefix));
        } else if call.is(at, "noloop") {
            options.knows_own_writes = true;
        } else if ![Mode::Reads, call.one_of(at, MODES)?].contains(&options.mode) {
            return Err("ERR only one of BCAST, OPTIN and OPTOUT can be used".into());
        } else {
            options.mode = call.one_of(at, MODES)?;
        }
    }
    Ok(options)
}

/// Replies OK once the nodes record the notices that the command has asked for. A transaction does not wait
/// for that.
pub(super) fn reply_when_settled(call: &mut Call<'_>) -> Option<Work> {
    let id = call.session.client.id;
    let protocol = call.session.protocol;
    // Only tests and fuzz targets run a session without a runtime.
    if call.is_queued || tokio::runtime::Handle::try_current().is_err() {
        call.node.trackers.confirm(id);
        call.reply().ok();
        return None;
    }
    Some(Work::spawn(0, move |node, ticket| async move {
        node.notifier.settle().await;
        node.trackers.confirm(id);
        task::answer(&ticket, protocol, |reply| reply.ok());
    }))
}

pub(super) fn caching(call: &mut Call<'_>) -> Result<(), Refused> {
    let mode = call.session.tracking.ok_or("ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled")?;
    let yes = (Mode::OptIn, "YES", "OPTIN");
    let no = (Mode::OptOut, "NO", "OPTOUT");
    let (needed, word, name) = call.one_of(2, [("yes", yes), ("no", no)])?;
    if mode != needed {
        let error =
            format!("ERR CLIENT CACHING {word} is only valid when tracking is enabled in {name} mode.");
        return Err(error.into());
    }
    call.session.has_opted = true;
    call.reply().ok();
    Ok(())
}

/// Returns the ID of the connection that gets the invalidations, or 0 if there is none, or -1 without
/// tracking.
pub(super) fn redirect_id(call: &Call<'_>) -> i64 {
    call.session.client.facts.lock().redirect.unwrap_or(-1)
}

pub(super) fn info(call: &mut Call<'_>) {
    let redirect = redirect_id(call);
    let options = call.node.trackers.options(call.session.client.id);
    let options = options.unwrap_or_default();
    let mode = MODES.into_iter().find(|(_, mode)| *mode == options.mode);
    let is_broken = options
        .redirect
        .is_some_and(|client| client.is_closed.load(Ordering::Relaxed));
    let flags = [
        Some(if redirect < 0 { "off" } else { "on" }),
        mode.map(|(name, _)| name),
        (call.session.has_opted && options.mode == Mode::OptIn).then_some("caching-yes"),
        (call.session.has_opted && options.mode == Mode::OptOut).then_some("caching-no"),
        options.knows_own_writes.then_some("noloop"),
        is_broken.then_some("broken_redirect"),
    ];
    let flags: Vec<&str> = flags.into_iter().flatten().collect();
    let mut reply = call.reply();
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.bulk(flag.as_bytes()));
    reply.integer_field("redirect", redirect);
    reply.bulk(b"prefixes");
    reply.keys(options.prefixes.iter().map(|prefix| &prefix[..]));
}
