//! Finds the longest common subsequence of two strings.
//!
//! The usual table holds the length of that subsequence for each pair of prefixes. Along a row it rises by at most
//! one, so one bit for each cell is enough, and an addition computes 64 cells at once (Hyyrö, "Bit-Parallel LCS-length
//! Computation Revisited", 2004). A bit is 0 where the row rises.

const WORD_BITS: usize = u64::BITS as usize;
/// The number of different bytes, each of which has a row that marks its positions in the second string.
const SYMBOLS: usize = 256;

/// Bytes of the subsequence that are contiguous in both strings.
pub(super) struct Run {
    /// The index of the first byte in each string.
    pub(super) starts: [usize; 2],
    pub(super) length: usize,
}

/// Returns the memory that [`runs`] needs for strings of these lengths. Its time is proportional to that.
pub(super) fn table_bytes(first: usize, second: usize) -> usize {
    (first + 1 + SYMBOLS).saturating_mul(second.div_ceil(WORD_BITS) * size_of::<u64>())
}

/// Returns the runs of a longest common subsequence, from the last to the first. It is the one that Redis chooses.
pub(super) fn runs(first: &[u8], second: &[u8]) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    if second.is_empty() {
        return runs;
    }
    let width = second.len().div_ceil(WORD_BITS);
    let table = table(first, second, width);
    let mut row = first.len();
    let mut column = second.len();
    while row > 0 && column > 0 {
        let bit = column - 1;
        if first[row - 1] == second[column - 1] {
            let starts = [row - 1, column - 1];
            match runs.last_mut().filter(|run| run.starts == [row, column]) {
                Some(run) => {
                    run.starts = starts;
                    run.length += 1;
                }
                None => runs.push(Run { starts, length: 1 }),
            }
            row -= 1;
            column -= 1;
        } else if table[row * width + bit / WORD_BITS] >> (bit % WORD_BITS) & 1 == 0 {
            // The subsequence needs this byte of the second string.
            row -= 1;
        } else {
            column -= 1;
        }
    }
    runs
}

/// Returns a row of `width` words for each prefix of `first`, beginning with the empty one.
fn table(first: &[u8], second: &[u8], width: usize) -> Vec<u64> {
    let mut positions = vec![0_u64; SYMBOLS * width];
    for (at, byte) in second.iter().enumerate() {
        positions[usize::from(*byte) * width + at / WORD_BITS] |= 1 << (at % WORD_BITS);
    }
    let mut table = Vec::with_capacity((first.len() + 1) * width);
    table.resize(width, u64::MAX);
    for byte in first {
        let mut carry = false;
        for matches in &positions[usize::from(*byte) * width..][..width] {
            let above = table[table.len() - width];
            let (sum, next_carry) = above.carrying_add(above & matches, carry);
            carry = next_carry;
            table.push(sum | (above & !matches));
        }
    }
    table
}
