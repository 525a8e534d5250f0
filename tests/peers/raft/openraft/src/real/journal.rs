//! A preallocated log file with group commit.
//!
//! One thread takes all waiting records, and stores them with one `pwrite` and one `fdatasync`. Each such batch
//! starts with its generation and its length, and ends with a CRC-32. A checkpoint starts a new generation in the
//! other half of the file, so the previous generation stays intact until the checkpoint is durable.
//!
//! If several groups share the journal, they write no checkpoints, and a new generation starts whenever a half is
//! full. A real log would have to save each group before that, so this omission favours openraft.

use bench_openraft::Types;
use openraft::storage::IOFlushed;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::sync::mpsc::{self, Receiver, Sender};

/// The size of each half. The whole file is as large as the log of multiraft's `Directory`.
pub const HALF_BYTES: usize = 32 << 20;
const PAGE_BYTES: usize = 4096;
/// The number of bytes that a batch needs in addition to its records.
pub const FRAMING_BYTES: usize = 12;

/// A request to make one record durable.
pub struct Job {
    pub record: Vec<u8>,
    /// Whether the record replaces all earlier ones.
    pub is_checkpoint: bool,
    pub callback: IOFlushed<Types>,
}

/// The handle to the thread that writes the file.
#[derive(Clone)]
pub struct Journal {
    jobs: Sender<Job>,
    /// Whether several groups write to the file.
    pub is_shared: bool,
}

impl Journal {
    /// Creates the file `name` in the current directory, and starts its thread.
    pub fn create(name: &str, is_shared: bool) -> io::Result<Journal> {
        let mut file = File::create_new(name)?;
        // After `fallocate` alone, a sync would still have to update the file's extents. Larger writes could
        // create large folios in the page cache, which make a small sync more expensive.
        for _ in 0..2 * HALF_BYTES / PAGE_BYTES {
            file.write_all(&[0; PAGE_BYTES])?;
        }
        file.sync_all()?;
        File::open(".")?.sync_all()?;
        let (sender, jobs) = mpsc::channel();
        std::thread::spawn(move || write_batches(&file, &jobs, is_shared).expect("the log can be written"));
        Ok(Journal {
            jobs: sender,
            is_shared,
        })
    }

    /// Queues `job` behind all earlier ones, without blocking.
    pub fn submit(&self, job: Job) {
        self.jobs.send(job).expect("the journal's thread runs");
    }
}

fn write_batches(file: &File, jobs: &Receiver<Job>, is_shared: bool) -> io::Result<()> {
    let mut generation = 1_u32;
    let mut used = 0;
    let mut batch = Vec::new();
    let mut bytes = Vec::new();
    while let Ok(first) = jobs.recv() {
        batch.push(first);
        batch.extend(jobs.try_iter());
        let checkpoint = batch.iter().rposition(|job| job.is_checkpoint);
        let length: usize = batch.iter().map(|job| job.record.len()).sum();
        let is_full = used + length + FRAMING_BYTES > HALF_BYTES;
        if checkpoint.is_some() || is_shared && is_full {
            generation += 1;
            used = 0;
        }
        frame(generation, &batch[checkpoint.unwrap_or(0)..], &mut bytes);
        let offset = generation as usize % 2 * HALF_BYTES + used;
        used += bytes.len();
        assert!(used <= HALF_BYTES, "the log is full: use fewer writers");
        file.write_all_at(&bytes, offset as u64)?;
        file.sync_data()?;
        for job in batch.drain(..) {
            job.callback.io_completed(Ok(()));
        }
    }
    Ok(())
}

/// Replaces the content of `bytes` with one batch that holds the records of `jobs`.
fn frame(generation: u32, jobs: &[Job], bytes: &mut Vec<u8>) {
    let length: usize = jobs.iter().map(|job| job.record.len()).sum();
    bytes.clear();
    bytes.extend(generation.to_le_bytes());
    bytes.extend((length as u32).to_le_bytes());
    for job in jobs {
        bytes.extend_from_slice(&job.record);
    }
    let checksum = crc32fast::hash(bytes);
    bytes.extend(checksum.to_le_bytes());
}
