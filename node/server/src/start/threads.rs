//! Chooses the numbers of threads that are set to `auto`, from the cores that the process may use.
//!
//! The shares follow the CPU time that each kind of thread needs for a request (see
//! docs/reference/performance.md). Together they take about all cores, and a few more on a small machine. Redis clients load the gateway threads and
//! native clients the network threads, so one kind usually leaves time for the log, checkpoints and the kernel.

use super::disk;
use flotilla_config::options::{AUTO, NodeOptions, THREADS_MAX};
use flotilla_telemetry::memory;
use multiraft::parts::PAYLOAD_BYTES_MAX;
use std::num::NonZero;

/// The size of the log ring that each worker needs. The workers share the ring's free space equally, two
/// checkpoints are only guaranteed to free half of the ring, and each share must hold the largest entry.
const RING_BYTES_PER_WORKER: u64 = 2 * PAYLOAD_BYTES_MAX as u64;
/// The largest automatic number of threads that merge runs. More would only wait for redb's single writer.
const MERGE_THREADS_MAX: usize = 4;

/// The resources that one node may use.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resources {
    cores: usize,
    /// The memory in bytes, or `None` if it is unknown.
    memory: Option<u64>,
    /// The size of the existing log, if any. The node keeps that size if it cannot enlarge the log.
    log_bytes: Option<u64>,
}

impl Resources {
    /// Returns the resources of a node with `options`, which shares this process equally with `nodes - 1` others.
    /// The number of cores respects the process's CPU affinity and the CPU quota of its control group.
    pub(super) fn of(options: &NodeOptions, nodes: usize) -> Resources {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let log = disk::files(&options.data_dir, options.storage.log_dir.as_deref()).log;
        Resources {
            cores: (cores / nodes).max(1),
            memory: Some(memory::allowed() / nodes as u64).filter(|bytes| *bytes > 0),
            log_bytes: std::fs::metadata(log).ok().map(|log| log.len()),
        }
    }
}

/// Replaces each `auto` in `options` with a number, and logs the result.
pub(super) fn choose(options: &mut NodeOptions, resources: Resources) {
    let cores = resources.cores;
    let settle = |count: &mut usize, automatic: usize| {
        if *count == AUTO {
            *count = automatic.clamp(1, THREADS_MAX);
        }
    };
    // The sockets of many clients saturate one thread while a second core has time left.
    settle(&mut options.threads.gateway, (cores / 3).max(cores.min(2)));
    settle(&mut options.threads.network, cores / 4);
    settle(&mut options.threads.merge, (cores / 8).min(MERGE_THREADS_MAX));
    let wanted = (cores * 3 / 8..).find(|count| spreads_leaders(*count));
    let most = wanted.unwrap_or(1).min(workers_max(options, resources));
    let workers = (1..=most.min(THREADS_MAX)).rfind(|count| spreads_leaders(*count));
    settle(&mut options.workers, workers.unwrap_or(1));
    tracing::info!(
        node = options.node_id.0,
        cores,
        workers = options.workers,
        gateway = options.threads.gateway,
        network = options.threads.network,
        merge = options.threads.merge,
        "numbers of threads"
    );
}

/// Returns `true` if the ranges that a node leads would spread over this many workers.
///
/// A range's ID modulo the number of workers selects its worker, and the ID modulo the number of replicas selects its
/// first leader. With three workers and three replicas, one worker would lead all of a node's ranges.
fn spreads_leaders(workers: usize) -> bool {
    !workers.is_multiple_of(3) && !workers.is_multiple_of(5)
}

/// Returns the most workers that the log ring and the memory have room for. A container often limits memory but
/// not cores, so additional workers may take only half of the memory that one worker would leave free.
fn workers_max(options: &NodeOptions, resources: Resources) -> usize {
    let alone = NodeOptions {
        workers: 1,
        ..options.clone()
    };
    let spare = resources
        .memory
        .map_or(u64::MAX, |bytes| bytes.saturating_sub(memory::needed(&alone)));
    // The read threads take their memory only while the disk is slow, so it usually counts as free.
    let for_reads = memory::read_threads_max(&options.storage) * memory::PER_READ_THREAD;
    let for_workers = (spare.saturating_add(for_reads) / 2).min(spare);
    let by_memory = 1 + for_workers / memory::PER_WORKER;
    let ring_bytes = options
        .storage
        .ring_bytes
        .min(resources.log_bytes.unwrap_or(u64::MAX));
    let by_ring = ring_bytes / RING_BYTES_PER_WORKER;
    usize::try_from(by_memory.min(by_ring)).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_config::options::{Layers, resolve_shared};

    /// Returns the numbers of workers, and of gateway, network and merge threads.
    fn chosen(file: &str, cores: usize, memory_mib: Option<u64>) -> [usize; 4] {
        let memory = memory_mib.map(|mib| mib << 20);
        let log_bytes = None;
        chosen_with(
            file,
            Resources {
                cores,
                memory,
                log_bytes,
            },
        )
    }

    fn chosen_with(file: &str, resources: Resources) -> [usize; 4] {
        let layers = Layers {
            file: Some(("f.toml", file)),
            env: &|_| None,
            flags: &[],
        };
        let mut options = resolve_shared(layers).unwrap();
        memory::choose_sizes(&mut options.storage, resources.memory.unwrap_or(0));
        choose(&mut options, resources);
        let threads = options.threads;
        [options.workers, threads.gateway, threads.network, threads.merge]
    }

    #[test]
    fn the_numbers_follow_the_cores() {
        assert_eq!(chosen("", 1, None), [1, 1, 1, 1]);
        for cores in 2..=5 {
            assert_eq!(chosen("", cores, None), [1, 2, 1, 1]);
        }
        assert_eq!(chosen("", 8, None), [4, 2, 2, 1]);
        assert_eq!(chosen("", 16, None), [7, 5, 4, 2]);
        assert_eq!(chosen("", 32, None), [13, 10, 8, 4]);
        assert_eq!(chosen("", 1024, None), [32, 64, 64, 4]);
    }

    #[test]
    fn the_automatic_sizes_leave_memory_for_all_read_threads_of_the_store() {
        for limit_mib in (384..4096).step_by(8) {
            let layers = Layers {
                file: Some(("f.toml", "workers = 1")),
                env: &|_| None,
                flags: &[],
            };
            let mut options = resolve_shared(layers).unwrap();
            memory::choose_sizes(&mut options.storage, limit_mib << 20);
            let store = crate::start::store_options(&options.storage, 1, 1 << 20);
            assert_eq!(
                memory::read_threads_max(&options.storage),
                store.read_threads_max() as u64
            );
            assert!(memory::needed(&options) <= limit_mib << 20, "{limit_mib} MiB");
        }
    }

    #[test]
    fn explicit_numbers_are_kept() {
        let file = "workers = 5\n[threads]\ngateway = 1\nnetwork = \"auto\"\nmerge = 6\n";
        assert_eq!(chosen(file, 32, Some(100)), [5, 1, 8, 6]);
    }

    #[test]
    fn workers_must_fit_into_the_memory_and_the_log() {
        assert_eq!(chosen("", 32, Some(384))[0], 1);
        assert_eq!(chosen("", 32, Some(512))[0], 1);
        assert_eq!(chosen("", 32, Some(1536))[0], 4);
        let ring = |size| format!("storage.ring_bytes = \"{size}\"\nstorage.memtable_bytes = \"1MiB\"\n");
        assert_eq!(chosen(&ring("16MiB"), 32, None)[0], 1);
        assert_eq!(chosen(&ring("128MiB"), 32, None)[0], 4);
        assert_eq!(chosen(&ring("96MiB"), 32, None)[0], 2);
        let cores = 32;
        let memory = None;
        let log_bytes = Some(128 << 20);
        assert_eq!(
            chosen_with(
                "",
                Resources {
                    cores,
                    memory,
                    log_bytes
                }
            )[0],
            4
        );
    }
}
