//! Generates the values of a workload, and checks them when they are read.
//!
//! A value is a random salt, followed by bytes that depend on the salt and on the key. It does not compress, and
//! any process can check it without a record of the writes. The check does not detect an outdated value.

use super::distribution::{Random, scramble};

const SALT_BYTES: usize = 8;
/// The size of the smallest value that can be checked.
pub const VERIFIABLE_BYTES_MIN: u64 = 16;

/// Overwrites `value` with the value for `key` and `salt`.
pub(crate) fn generate(key: &[u8], salt: u64, value: &mut [u8]) {
    let (head, rest) = value.split_at_mut(value.len().min(SALT_BYTES));
    head.copy_from_slice(&salt.to_le_bytes()[..head.len()]);
    let mix = |seed: u64, word: &[u8]| {
        let word = word.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
        scramble(seed ^ word)
    };
    Random(key.chunks(8).fold(salt, mix)).fill(rest);
}

/// Checks that `value` has `size` bytes and was generated for `key`. The error describes the difference.
pub(crate) fn verify(key: &[u8], value: &[u8], size: usize) -> Result<(), String> {
    let name = key.escape_ascii();
    let found = value.len();
    let Some(salt) = value.first_chunk::<SALT_BYTES>().filter(|_| found == size) else {
        return Err(format!(
            "key {name} has a value of {found} bytes instead of {size}"
        ));
    };
    let mut expected = vec![0; size];
    generate(key, u64::from_le_bytes(*salt), &mut expected);
    if value == expected {
        Ok(())
    } else {
        Err(format!(
            "key {name} has a value that no workload has written to it"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_changed_bit_another_key_and_another_size_are_detected() {
        for size in [VERIFIABLE_BYTES_MIN as usize, 21, 100] {
            let key = b"ycsb:e220a8397b1dcdaf";
            let mut value = vec![0; size];
            generate(key, 7, &mut value);
            assert_eq!(verify(key, &value, size), Ok(()));
            assert!(verify(b"ycsb:e220a8397b1dcdae", &value, size).is_err());
            assert!(verify(key, &value[..size - 1], size).is_err());
            for bit in 0..8 * size {
                let mut changed = value.clone();
                changed[bit / 8] ^= 1 << (bit % 8);
                assert!(verify(key, &changed, size).is_err(), "bit {bit} of {size} bytes");
            }
        }
    }
}
