//! The list of all decoders in the workspace that read bytes from the network or a disk. The fuzz targets in
//! `tests/fuzz`, the replay of their corpus and the property tests use it. No decoder may panic on any input,
//! or reserve more memory than its input justifies.

use flotilla_backup::format::fuzzing as backup;
use flotilla_backup::lines::fuzzing as lines;
use flotilla_backup::repository::fuzzing as repository;
use flotilla_backup::share::fuzzing as share;
use flotilla_cli::fuzzing::UserFiles;
use flotilla_client::fuzzing as client;
use flotilla_recovery::fuzzing as recovery;
use flotilla_script::fuzzing as script;
use multiraft::custom::{network_fuzzing, storage_fuzzing};
use multiraft::node::fuzzing as node;
use std::path::PathBuf;
use store_redb::fuzzing as store;
use transport_quic::fuzzing as transport;

/// One decoder.
pub struct Target {
    /// The decoder's name, which is also that of its fuzz target and its corpus folder.
    pub name: &'static str,
    /// Runs the decoder. Returns `true` if the input was valid, and panics if the decoder breaks a guarantee.
    pub run: fn(&[u8]) -> bool,
    /// Returns sample encodings that the decoder must accept. The list is empty if valid samples exist only
    /// as files in the fuzzing corpus.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Whether the decoder's memory use is bounded by its input. It is not if a short command may ask for a
    /// long value.
    pub bounded: bool,
}

const fn target(name: &'static str, run: fn(&[u8]) -> bool, seeds: fn() -> Vec<Vec<u8>>) -> Target {
    Target {
        name,
        run,
        seeds,
        bounded: true,
    }
}

/// All decoders.
pub const TARGETS: &[Target] = &[
    target("transport_frames", transport::frames, transport::frames_seeds),
    target("transport_hello", transport::hello, transport::hello_seeds),
    target("transport_certificate", transport::certificate, Vec::new),
    target(
        "raft_frame",
        multiraft::fuzzing::frame,
        multiraft::fuzzing::frame_seeds,
    ),
    target(
        "snapshot_resume",
        multiraft::fuzzing::snapshot_resume,
        multiraft::fuzzing::snapshot_resume_seeds,
    ),
    // The next two decode a roster. For a list in it, serde reserves the length that the input claims, up to
    // 1 MiB.
    Target {
        bounded: false,
        ..target("node_call", node::call, node::call_seeds)
    },
    Target {
        bounded: false,
        ..target("node_roster", node::roster, node::roster_seeds)
    },
    target("node_stored", node::stored, node::stored_seeds),
    target("node_entries", node::entries, node::entries_seeds),
    target(
        "custom_record",
        storage_fuzzing::record,
        storage_fuzzing::record_seeds,
    ),
    target(
        "custom_snapshot",
        storage_fuzzing::snapshot,
        storage_fuzzing::snapshot_seeds,
    ),
    target(
        "custom_message",
        network_fuzzing::message,
        network_fuzzing::message_seeds,
    ),
    target(
        "custom_stream",
        network_fuzzing::stream,
        network_fuzzing::stream_seeds,
    ),
    target("client_call", client::call, client::call_seeds),
    target("client_response", client::response, client::response_seeds),
    target("client_envelope", client::envelope, client::envelope_seeds),
    target("client_transacted", client::transacted, client::transacted_seeds),
    target(
        "client_span_response",
        client::span_response,
        client::span_response_seeds,
    ),
    target("client_reply", client::reply, client::reply_seeds),
    target("client_cursor", client::cursor, client::cursor_seeds),
    target("client_frames", client::frames, client::frames_seeds),
    target(
        "acl_rules",
        flotilla_gateway::fuzzing::acl_rules,
        flotilla_gateway::fuzzing::acl_rules_seeds,
    ),
    target(
        "pubsub_call",
        flotilla_gateway::fuzzing::pubsub_call,
        flotilla_gateway::fuzzing::pubsub_call_seeds,
    ),
    target(
        "common_name",
        flotilla_config::tls::fuzzing::common_name,
        flotilla_config::tls::fuzzing::common_name_seeds,
    ),
    target(
        "resp",
        flotilla_gateway::fuzzing::resp,
        flotilla_gateway::fuzzing::resp_seeds,
    ),
    target(
        "kv_command",
        flotilla_kv::fuzzing::command,
        flotilla_kv::fuzzing::command_seeds,
    ),
    Target {
        bounded: false,
        ..target(
            "kv_apply",
            flotilla_kv::fuzzing::apply,
            flotilla_kv::fuzzing::command_seeds,
        )
    },
    target(
        "kv_query",
        flotilla_kv::fuzzing::query,
        flotilla_kv::fuzzing::query_seeds,
    ),
    target(
        "kv_answer",
        flotilla_kv::fuzzing::answer,
        flotilla_kv::fuzzing::answer_seeds,
    ),
    // A short operation may ask for a long value, or for many repetitions of a member.
    Target {
        bounded: false,
        ..target(
            "kv_collection",
            flotilla_kv::fuzzing::collection,
            flotilla_kv::fuzzing::collection_seeds,
        )
    },
    target(
        "descriptor",
        flotilla_meta::fuzzing::descriptor,
        flotilla_meta::fuzzing::descriptor_seeds,
    ),
    target(
        "clock_repair",
        flotilla_kv::fuzzing::clock_repair,
        flotilla_kv::fuzzing::clock_repair_seeds,
    ),
    target(
        "transaction",
        flotilla_kv::fuzzing::transaction,
        flotilla_kv::fuzzing::transaction_seeds,
    ),
    // For a list, serde reserves the length that the input claims, up to 1 MiB.
    Target {
        bounded: false,
        ..target(
            "heartbeat",
            flotilla_server::fuzzing::heartbeat,
            flotilla_server::fuzzing::heartbeat_seeds,
        )
    },
    target(
        "catch_up",
        flotilla_server::fuzzing::catch_up,
        flotilla_server::fuzzing::catch_up_seeds,
    ),
    target(
        "access_exchange",
        flotilla_server::fuzzing::access_exchange,
        flotilla_server::fuzzing::access_exchange_seeds,
    ),
    target(
        "access_request",
        flotilla_server::fuzzing::access_request,
        flotilla_server::fuzzing::access_request_seeds,
    ),
    target(
        "hidden_border",
        flotilla_server::fuzzing::hidden_border,
        flotilla_server::fuzzing::hidden_border_seeds,
    ),
    target(
        "span",
        flotilla_server::fuzzing::span,
        flotilla_server::fuzzing::span_seeds,
    ),
    target(
        "split",
        flotilla_range::split::fuzzing::split,
        flotilla_range::split::fuzzing::split_seeds,
    ),
    target(
        "audit",
        flotilla_range::audit::fuzzing::audit,
        flotilla_range::audit::fuzzing::audit_seeds,
    ),
    target(
        "health_facts",
        flotilla_placement::health::fuzzing::health_facts,
        flotilla_placement::health::fuzzing::health_facts_seeds,
    ),
    target(
        "usage",
        flotilla_placement::usage::fuzzing::usage,
        flotilla_placement::usage::fuzzing::usage_seeds,
    ),
    target("user_acl_file", UserFiles::acl, UserFiles::acl_seeds),
    target("recovery_info", recovery::info, recovery::info_seeds),
    Target {
        // Memory use is not bounded by the input, because a short recovery plan may ask for many log entries,
        // up to a fixed limit.
        bounded: false,
        ..target("recovery_plan", recovery::plan, recovery::plan_seeds)
    },
    target(
        "forwarded",
        flotilla_router::requests::fuzzing::forwarded,
        flotilla_router::requests::fuzzing::forwarded_seeds,
    ),
    target(
        "meta_command",
        flotilla_meta::fuzzing::command,
        flotilla_meta::fuzzing::command_seeds,
    ),
    Target {
        bounded: false,
        ..target(
            "meta_apply",
            flotilla_meta::fuzzing::apply,
            flotilla_meta::fuzzing::command_seeds,
        )
    },
    target(
        "meta_query",
        flotilla_meta::fuzzing::query,
        flotilla_meta::fuzzing::query_seeds,
    ),
    target(
        "meta_answer",
        flotilla_meta::fuzzing::answer,
        flotilla_meta::fuzzing::answer_seeds,
    ),
    target(
        "config",
        flotilla_config::options::fuzzing::config,
        flotilla_config::options::fuzzing::config_seeds,
    ),
    target(
        "http_login",
        flotilla_server::fuzzing::http_login,
        flotilla_server::fuzzing::http_login_seeds,
    ),
    target(
        "page_key",
        flotilla_server::fuzzing::page_key,
        flotilla_server::fuzzing::page_key_seeds,
    ),
    // A document is much larger than the numbers from which it is built.
    Target {
        bounded: false,
        ..target(
            "documents",
            flotilla_server::fuzzing::documents,
            flotilla_server::fuzzing::documents_seeds,
        )
    },
    target("json_lines", lines::lines, lines::lines_seeds),
    target(
        "gateway_call",
        flotilla_gateway::fuzzing::gateway_call,
        flotilla_gateway::fuzzing::gateway_call_seeds,
    ),
    target(
        "sentinel_report",
        flotilla_gateway::fuzzing::sentinel_report,
        flotilla_gateway::fuzzing::sentinel_report_seeds,
    ),
    target(
        "import_spool",
        flotilla_migrate::follower::fuzzing::spool,
        flotilla_migrate::follower::fuzzing::spool_seeds,
    ),
    target(
        "rdb",
        flotilla_rdb::fuzzing::rdb,
        flotilla_rdb::fuzzing::rdb_seeds,
    ),
    // A short frame may hold a block of up to 17 MiB.
    Target {
        bounded: false,
        ..target("backup_part", backup::part, backup::part_seeds)
    },
    target("backup_records", backup::records, backup::records_seeds),
    target("backup_manifest", backup::manifest, backup::manifest_seeds),
    target("backup_index", backup::index, backup::index_seeds),
    // The first input of a thread creates a Lua state.
    Target {
        bounded: false,
        ..target(
            "script_decoders",
            script::script_decoders,
            script::script_decoders_seeds,
        )
    },
    target("store_record", store::record, store::record_seeds),
    target("store_entry", store::entry, store::entry_seeds),
    target("store_header", store::header, store::header_seeds),
    target(
        "backup_coordination",
        share::coordination,
        share::coordination_seeds,
    ),
    target("s3_listing", repository::listing, repository::listing_seeds),
    target("aws_profiles", repository::profiles, repository::profiles_seeds),
    target("store_identity", store::identity, store::identity_seeds),
    target("store_group_row", store::group_row, store::group_row_seeds),
    target("store_data_row", store::data_row, store::data_row_seeds),
    target("store_free_pages", store::free_pages, store::free_pages_seeds),
    target("store_bookmark", store::bookmark, store::bookmark_seeds),
    target("store_runs", store::runs, store::runs_seeds),
];

/// Returns the folder of a target's corpus.
pub fn corpus(target: &Target) -> PathBuf {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus");
    PathBuf::from(folder).join(target.name)
}
