//! Checks that no input makes a decoder panic or reserve much memory. The inputs are random bytes, valid
//! encodings that were truncated, changed, spliced or given huge lengths, and the fuzzing corpus
//! (`tests/fuzz/corpus`).
//!
//! For a long run, use `PROPTEST_CASES=1000000 tests/run --only decoders::`.

use flotilla_tests::decoders::{TARGETS, Target, corpus};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use std::panic::{catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::OnceLock;

/// The memory that a decoder may use for any input, in bytes.
const BYTES_FREE: u64 = 64 << 10;
/// The additional memory per byte of input. It covers decoding, encoding the result, and decoding that again.
const BYTES_PER_BYTE: u64 = 150;

/// Runs a decoder, and checks its memory use. Returns `true` if it accepted the bytes.
fn run(target: &Target, bytes: &[u8]) -> bool {
    let decode = target.run;
    let mut taken = Ok(false);
    // A panic that unwinds through the allocation counter would abort all tests of this binary.
    let memory = allocation_counter::measure(|| taken = catch_unwind(|| decode(bytes)));
    let taken = taken.unwrap_or_else(|panic| resume_unwind(panic));
    let most = BYTES_FREE + BYTES_PER_BYTE * bytes.len() as u64;
    assert!(
        !target.bounded || memory.bytes_max <= most,
        "{} took {} bytes of memory for an input of {}",
        target.name,
        memory.bytes_max,
        bytes.len()
    );
    taken
}

/// Returns the contents of a target's corpus files, in the order of their names.
fn files(target: &Target) -> Vec<Vec<u8>> {
    let folder = corpus(target);
    let entries = std::fs::read_dir(&folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    let mut paths: Vec<_> = entries
        .map(|entry| entry.expect("a readable folder").path())
        .collect();
    paths.sort();
    paths
        .iter()
        .map(|path| std::fs::read(path).expect("a readable file"))
        .collect()
}

/// Returns the corpus of each target, which is read only once.
fn corpora() -> &'static [Vec<Vec<u8>>] {
    static READ: OnceLock<Vec<Vec<Vec<u8>>>> = OnceLock::new();
    READ.get_or_init(|| TARGETS.iter().map(files).collect())
}

#[test]
fn every_encoding_is_taken_and_stands_in_the_corpus_as_it_always_was() {
    for target in TARGETS {
        for (number, seed) in (target.seeds)().iter().enumerate() {
            assert!(run(target, seed), "{}: seed {number} is refused", target.name);
            let path = corpus(target).join(format!("seed-{number:02}"));
            if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
                std::fs::create_dir_all(corpus(target)).unwrap();
                std::fs::write(&path, seed).unwrap();
            }
            assert_unchanged(&path, seed);
        }
    }
}

/// Fails if the sample encoding `seed` differs from its copy in the corpus. A difference means that a format
/// has changed, so old bytes must still be accepted, or be rejected by a new version number.
fn assert_unchanged(path: &Path, seed: &[u8]) {
    let stored = std::fs::read(path).unwrap_or_default();
    let why = "UPDATE_GOLDENFILES=1 writes it anew; then tell how older bytes are read";
    assert_eq!(stored, seed, "{} has changed: {why}", path.display());
}

#[test]
fn the_corpus_replays() {
    for (target, files) in TARGETS.iter().zip(corpora()) {
        let taken = files.iter().filter(|bytes| run(target, bytes)).count();
        println!("{}: {taken} of {} files taken", target.name, files.len());
        assert!(
            taken > 0,
            "INVALID: nothing in the corpus of {} is well-formed",
            target.name
        );
    }
}

/// One change to an encoding.
#[derive(Clone, Debug)]
enum Edit {
    Set(Index, u8),
    Truncate(Index),
    Insert(Index, Vec<u8>),
    Remove(Index, usize),
    /// Overwrites this many bytes with 0xff, which is the largest value of a length field of that width.
    Huge(Index, usize),
    /// Writes a varint of at least 2^63.
    HugeVarint(Index),
    /// Replaces the bytes from this position on with bytes from another corpus file.
    Splice(Index, Index),
}

fn edit() -> impl Strategy<Value = Edit> {
    let at = any::<Index>;
    let byte = any::<u8>;
    prop_oneof![
        4 => (at(), byte()).prop_map(|(at, byte)| Edit::Set(at, byte)),
        1 => at().prop_map(Edit::Truncate),
        1 => (at(), vec(byte(), 1..20)).prop_map(|(at, bytes)| Edit::Insert(at, bytes)),
        1 => (at(), 1..9usize).prop_map(|(at, count)| Edit::Remove(at, count)),
        1 => (at(), prop::sample::select(vec![1usize, 2, 4, 8])).prop_map(|(at, width)| Edit::Huge(at, width)),
        1 => at().prop_map(Edit::HugeVarint),
        1 => (at(), at()).prop_map(|(at, other)| Edit::Splice(at, other)),
    ]
}

fn overwrite(bytes: &mut Vec<u8>, at: usize, with: &[u8]) {
    let end = (at + with.len()).min(bytes.len());
    bytes.splice(at..end, with.iter().copied());
}

fn apply(bytes: &mut Vec<u8>, edit: &Edit, files: &[Vec<u8>]) {
    let place = |at: &Index| at.index(bytes.len() + 1);
    match edit {
        Edit::Set(at, byte) => overwrite(bytes, place(at), &[*byte]),
        Edit::Truncate(at) => bytes.truncate(place(at)),
        Edit::Insert(at, more) => {
            let at = place(at);
            bytes.splice(at..at, more.iter().copied());
        }
        Edit::Remove(at, count) => {
            let from = place(at);
            let to = (from + count).min(bytes.len());
            bytes.drain(from..to);
        }
        Edit::Huge(at, width) => overwrite(bytes, place(at), &[0xff; 8][..*width]),
        Edit::HugeVarint(at) => {
            let huge = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1];
            overwrite(bytes, place(at), &huge);
        }
        Edit::Splice(at, other) => {
            let other = &files[other.index(files.len())];
            let at = place(at);
            bytes.truncate(at);
            bytes.extend_from_slice(&other[at.min(other.len())..]);
        }
    }
}

/// Returns a configuration with more cases than usual, because each takes microseconds. If `PROPTEST_CASES`
/// is set, it gives the exact number.
fn many() -> ProptestConfig {
    let usual = ProptestConfig::default();
    let is_thorough = std::env::var_os("FLOTILLA_THOROUGH").is_some();
    ProptestConfig {
        cases: usual.cases * if is_thorough { 40 } else { 8 },
        failure_persistence: None, // failing inputs go into the corpus instead
        ..usual
    }
}

proptest! {
    #![proptest_config(many())]

    #[test]
    fn changed_encodings_never_panic(base in any::<Index>(), edits in vec(edit(), 1..6)) {
        for (target, files) in TARGETS.iter().zip(corpora()) {
            let mut bytes = files[base.index(files.len())].clone();
            edits.iter().for_each(|edit| apply(&mut bytes, edit, files));
            run(target, &bytes);
        }
    }

    #[test]
    fn cut_encodings_never_panic(base in any::<Index>(), at in any::<Index>()) {
        for (target, files) in TARGETS.iter().zip(corpora()) {
            let bytes = &files[base.index(files.len())];
            run(target, &bytes[..at.index(bytes.len() + 1)]);
        }
    }

    #[test]
    fn random_bytes_never_panic(bytes in vec(any::<u8>(), 0..400)) {
        for target in TARGETS {
            run(target, &bytes);
        }
    }
}
