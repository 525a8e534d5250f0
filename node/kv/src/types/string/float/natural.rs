//! The exact integer arithmetic on which floating-point sums are built.
//!
//! Every replica runs it without interruption, so each operation works on whole words.

use std::cmp::Ordering;
use std::fmt::Write;

/// An arbitrary-precision natural number. It has 64-bit words, least significant first, and no leading zero words.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Natural(Vec<u64>);

impl From<u64> for Natural {
    fn from(value: u64) -> Natural {
        Natural(vec![value]).trimmed()
    }
}

impl Natural {
    fn wide(value: u128) -> Natural {
        Natural(vec![value as u64, (value >> 64) as u64]).trimmed()
    }

    fn trimmed(mut self) -> Natural {
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
        self
    }

    fn word(&self, index: usize) -> u64 {
        self.0.get(index).copied().unwrap_or(0)
    }

    pub(super) fn is_zero(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn bits(&self) -> usize {
        self.0
            .last()
            .map_or(0, |top| self.0.len() * 64 - top.leading_zeros() as usize)
    }

    pub(super) fn bit(&self, at: usize) -> bool {
        self.word(at / 64) >> (at % 64) & 1 == 1
    }

    pub(super) fn has_bits_below(&self, end: usize) -> bool {
        self.0.iter().take(end / 64).any(|word| *word != 0)
            || self.word(end / 64) & ((1 << (end % 64)) - 1) != 0
    }

    /// Returns the 64 bits that start at bit `at`.
    pub(super) fn word_at(&self, at: usize) -> u64 {
        (joined(self.word(at / 64 + 1), self.word(at / 64)) >> (at % 64)) as u64
    }

    /// Multiplies by `factor`, which must not be 0, and adds `addend`.
    pub(super) fn multiply_add(&mut self, factor: u64, addend: u64) {
        let mut carry = u128::from(addend);
        for word in &mut self.0 {
            carry += u128::from(*word) * u128::from(factor);
            *word = carry as u64;
            carry >>= 64;
        }
        if carry > 0 {
            self.0.push(carry as u64);
        }
    }

    pub(super) fn times(&self, other: &Natural) -> Natural {
        let mut product = vec![0; self.0.len() + other.0.len()];
        for (shift, factor) in other.0.iter().enumerate() {
            let mut carry = 0;
            for (sum, word) in product[shift..].iter_mut().zip(&self.0) {
                carry += u128::from(*word) * u128::from(*factor) + u128::from(*sum);
                *sum = carry as u64;
                carry >>= 64;
            }
            product[shift + self.0.len()] = carry as u64;
        }
        Natural(product).trimmed()
    }

    /// Multiplies by `2^bits`.
    pub(super) fn shifted(&self, bits: usize) -> Natural {
        let mut shifted = Natural(Vec::with_capacity(bits / 64 + self.0.len() + 1));
        shifted.0.resize(bits / 64, 0);
        shifted.0.extend_from_slice(&self.0);
        shifted.multiply_add(1 << (bits % 64), 0);
        shifted.trimmed()
    }

    /// Divides by `2^bits`, and rounds to the nearest integer with ties to even.
    pub(super) fn rounded_down_by(&self, bits: usize) -> Natural {
        let words = (bits..self.bits()).step_by(64).map(|at| self.word_at(at));
        let mut quotient = Natural(words.collect());
        let up = bits > 0 && self.bit(bits - 1) && (self.has_bits_below(bits - 1) || self.bit(bits));
        quotient.multiply_add(1, up.into());
        quotient
    }

    pub(super) fn plus(&self, other: &Natural) -> Natural {
        let mut carry = 0;
        let sum = (0..=self.0.len().max(other.0.len())).map(|at| {
            carry = (carry >> 64) + u128::from(self.word(at)) + u128::from(other.word(at));
            carry as u64
        });
        Natural(sum.collect()).trimmed()
    }

    /// Returns `self - other`. Panics if `other` is larger.
    pub(super) fn minus(mut self, other: &Natural) -> Natural {
        let mut borrow = false;
        for (at, word) in self.0.iter_mut().enumerate() {
            let (value, first) = word.overflowing_sub(other.word(at));
            let (value, second) = value.overflowing_sub(borrow.into());
            *word = value;
            borrow = first || second;
        }
        assert!(!borrow, "subtracted a larger number");
        self.trimmed()
    }

    pub(super) fn compare(&self, other: &Natural) -> Ordering {
        self.0
            .len()
            .cmp(&other.0.len())
            .then_with(|| self.0.iter().rev().cmp(other.0.iter().rev()))
    }

    /// Returns the quotient, which must have at most 67 bits, and whether the division is exact.
    ///
    /// Each round estimates the rest of the quotient from the divisor's leading 60 bits. The estimate is never too
    /// high, and has more than 50 correct bits, so a few rounds are enough.
    pub(super) fn divided(mut self, divisor: &Natural) -> (Natural, bool) {
        let dropped = divisor.bits().saturating_sub(60);
        let leading = u128::from(divisor.word_at(dropped)) + u128::from(dropped > 0);
        let mut quotient = 0;
        while self.compare(divisor) != Ordering::Less {
            let estimate = (joined(self.word_at(dropped + 64), self.word_at(dropped)) / leading).max(1);
            self = self.minus(&divisor.times(&Natural::wide(estimate)));
            quotient += estimate;
        }
        (Natural::wide(quotient), self.is_zero())
    }

    pub(super) fn decimal(&self) -> String {
        const CHUNK: u128 = 10_000_000_000_000_000_000;
        let mut rest = self.clone();
        let mut chunks = Vec::new();
        while !rest.is_zero() {
            let mut remainder = 0;
            for word in rest.0.iter_mut().rev() {
                let value = joined(remainder, *word);
                *word = (value / CHUNK) as u64;
                remainder = (value - u128::from(*word) * CHUNK) as u64;
            }
            chunks.push(remainder);
            rest = rest.trimmed();
        }
        let mut text = chunks.pop().unwrap_or(0).to_string();
        for chunk in chunks.iter().rev() {
            write!(text, "{chunk:019}").expect("a string has room for any text");
        }
        text
    }
}

fn joined(high: u64, low: u64) -> u128 {
    u128::from(high) << 64 | u128::from(low)
}
