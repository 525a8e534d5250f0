//! The command INFO. It leaves out the fields of Redis that the node cannot measure.

use super::call::{Call, Outcome, Work};
use super::statistics;
use crate::clients::client::Client;
use crate::discovery::readiness::ClientReadiness;
use crate::fanout::gather::Join;
use crate::fanout::keyspace::Info;
use crate::node::COMPATIBLE_VERSION;
use std::fmt::Write;

pub(super) fn info(call: &mut Call<'_>) -> Outcome {
    let sections: [(&str, Section); 11] = [
        ("Server", server),
        ("Clients", clients),
        ("Memory", memory),
        ("Persistence", |_| "loading:0\r\nasync_loading:0\r\n".into()),
        ("Stats", statistics::stats),
        ("Replication", super::sentinel::replication_section),
        ("CPU", |_| cpu().unwrap_or_default()),
        ("Commandstats", statistics::command_stats),
        ("Errorstats", statistics::error_stats),
        ("Latencystats", statistics::latency_stats),
        ("Cluster", super::cluster::info_section),
    ];
    let asked = asked_sections(call, &sections);
    let is_asked = |names: &[&str]| names.iter().any(|name| asked.contains(name));
    let wants_default = call.arguments.len() == 1 || is_asked(&["default"]);
    let wanted_ones = sections.iter().filter(|(name, _)| {
        (wants_default && !matches!(*name, "Commandstats" | "Latencystats"))
            || is_asked(&["all", "everything", name])
    });
    let texts = wanted_ones.map(|(name, text)| format!("# {name}\r\n{}", text(call)));
    let mut text = texts.collect::<Vec<_>>().join("\r\n");
    if !is_asked(&["all", "everything", "keyspace"]) {
        let timeout = call.node.options.request_timeout;
        if wants_default
            && let Some(counts) = call
                .node
                .key_counts
                .section(call.node.tenant, &call.node.service, timeout)
        {
            text = format!("{text}\r\n{counts}");
        }
        call.reply().verbatim(&text);
        return Ok(None);
    }
    let (info, parts) = Info::new(call.node.tenant, text, &*call.node.service);
    Ok(Some(Work::many(parts, Join::Info(Box::new(info)))))
}

/// Returns the names of sections and of groups of sections that are among the arguments of INFO, each once.
fn asked_sections(call: &Call<'_>, sections: &[(&'static str, Section)]) -> Vec<&'static str> {
    let mut others = vec!["all", "everything", "default", "keyspace"];
    others.extend(sections.iter().map(|(name, _)| *name));
    let mut asked = Vec::new();
    for argument in call.arguments.iter().skip(1) {
        let found = others
            .iter()
            .position(|name| argument.eq_ignore_ascii_case(name.as_bytes()));
        asked.extend(found.map(|at| others.swap_remove(at)));
    }
    asked
}

/// A function that returns the text of one section of INFO.
type Section = fn(&Call<'_>) -> String;

fn server(call: &Call<'_>) -> String {
    let uptime = call.node.started.elapsed().as_secs();
    [
        format!("redis_version:{COMPATIBLE_VERSION}"),
        format!("flotilla_version:{}", env!("CARGO_PKG_VERSION")),
        match &*call.node.options.readiness.borrow() {
            ClientReadiness::CutOff(reason) => format!("flotilla_serving:0\r\nflotilla_problem:{reason}"),
            ClientReadiness::Ready | ClientReadiness::Reserve => "flotilla_serving:1".into(),
        },
        format!("redis_mode:{}", super::cluster::mode(call.node)),
        format!("os:{}", std::env::consts::OS),
        "arch_bits:64".into(),
        format!("process_id:{}", std::process::id()),
        format!("tcp_port:{}", call.session.client.local.port()),
        format!("uptime_in_seconds:{uptime}"),
        format!("uptime_in_days:{}\r\n", uptime / 86_400),
    ]
    .join("\r\n")
}

fn clients(call: &Call<'_>) -> String {
    let options = &call.node.options;
    let count = |condition: fn(&Client) -> bool| call.node.directory.count(call.node.tenant, condition);
    let open = count(|_| true);
    let most = options.clients_max;
    let (trackers, _) = call.node.trackers.counts();
    let blocked = count(|client| client.blocked().is_some());
    let subscribers = count(|client| client.kind() == "pubsub");
    let (keys, ended_by_deletion) = call.node.waiters.blocking_keys(call.node.tenant);
    format!(
        "connected_clients:{open}\r\nmaxclients:{most}\r\nblocked_clients:{blocked}\r\n\
         pubsub_clients:{subscribers}\r\ntracking_clients:{trackers}\r\n\
         total_blocking_keys:{keys}\r\ntotal_blocking_keys_on_nokey:{ended_by_deletion}\r\n"
    )
}

/// Returns the memory section of INFO. `used_memory` is the stored size of the tenant, because applications divide it
/// by `maxmemory`. For the default tenant without a limit, it is the resident size of the whole process.
fn memory(call: &Call<'_>) -> String {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let machine = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let bytes = |text: &str, field: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(field))?;
        let kibibytes: u64 = line.split_whitespace().next()?.parse().ok()?;
        Some(kibibytes << 10)
    };
    let quota = &call.node.quota;
    let resident = quota.used().or_else(|| bytes(&status, "VmRSS:"));
    let fields = [
        ("used_memory", resident),
        ("used_memory_rss", resident),
        (
            "used_memory_peak",
            quota.used().or_else(|| bytes(&status, "VmHWM:")),
        ),
        ("total_system_memory", bytes(&machine, "MemTotal:")),
        ("maxmemory", Some(quota.limit())),
    ];
    let mut text = String::new();
    for (name, bytes) in fields {
        if let Some(bytes) = bytes {
            let _ = write!(text, "{name}:{bytes}\r\n{name}_human:{}\r\n", readable(bytes));
        }
    }
    let policy = quota.policy();
    let scripts = call.node.scripts.len();
    let catalog = call.node.functions.last_read();
    let functions = catalog.function_count();
    let libraries = catalog.libraries.len();
    format!(
        "{text}maxmemory_policy:{policy}\r\nnumber_of_cached_scripts:{scripts}\r\n\
         number_of_functions:{functions}\r\nnumber_of_libraries:{libraries}\r\n"
    )
}

/// Formats a size in the way that Redis does for the `_human` fields of INFO.
fn readable(bytes: u64) -> String {
    const UNITS: [(u32, char); 4] = [(40, 'T'), (30, 'G'), (20, 'M'), (10, 'K')];
    let Some((shift, unit)) = UNITS.into_iter().find(|(shift, _)| bytes >> shift > 0) else {
        return format!("{bytes}B");
    };
    let hundredths = (u128::from(bytes) * 100 + (1 << (shift - 1))) >> shift;
    format!("{}.{:02}{unit}", hundredths / 100, hundredths % 100)
}

fn cpu() -> Option<String> {
    let stat = procfs::process::Process::myself().ok()?.stat().ok()?;
    let [user, system] =
        [stat.utime, stat.stime].map(|ticks| ticks as f64 / procfs::ticks_per_second() as f64);
    Some(format!("used_cpu_sys:{system:.6}\r\nused_cpu_user:{user:.6}\r\n"))
}
