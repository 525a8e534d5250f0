//! Tests floating-point sums against Redis, against a simple division, and against an earlier release.

use super::*;

#[test]
fn sums_print_as_redis_prints_them() {
    let cases = [
        ("10.50", "0.1", "10.6"),
        ("5.0e3", "200", "5200"),
        ("0", "0.1", "0.1"),
        ("3.0e3", "0.0e-3", "3000"),
        ("0.1", "0.2", "0.3"),
        ("1", "-1.00000000000000001", "-0.00000000000000001"),
        ("-1", "1", "0"),
        ("1e18", "0.5", "1000000000000000000.5"),
        ("1e20", "1", "100000000000000000000"),
        (
            "123456789.123456789",
            "0.000000001",
            "123456789.12345678999554366",
        ),
        ("0x10", "0x1p-1", "16.5"),
        ("1e-4000", "1", "1"),
        (".5", "5.", "5.5"),
        ("-0", "0", "0"),
    ];
    for (first, second, sum) in cases {
        assert_eq!(
            add(first.as_bytes(), second.as_bytes()).as_deref(),
            Ok(sum),
            "{first} + {second}"
        );
    }
}

#[test]
fn malformed_and_infinite_floats_are_rejected() {
    for text in [
        "",
        " 1",
        "1 ",
        "1e",
        "1e+",
        ".",
        "abc",
        "nan",
        "0x",
        "1.2.3",
        "--1",
        "1e99999",
        "1e-99999",
        "0x1p-99999",
        "+",
    ] {
        assert_eq!(add(text.as_bytes(), b"1"), Err(Error::NotFloat), "{text:?}");
    }
    assert_eq!(add(b"inf", b"1"), Err(Error::NotFinite));
    assert_eq!(add(b"1", b"-Infinity"), Err(Error::NotFinite));
}

/// A generator of numbers of all lengths and magnitudes, which always produces the same sequence.
struct Texts(u64);

impl Texts {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) % end
    }

    /// Returns digits. Long runs of one digit cause carries and ties.
    fn digits(&mut self, base: u64) -> String {
        let length =
            [1 + self.below(4), 1 + self.below(40), 1 + self.below(500), 500][self.below(4) as usize];
        let run = [1, 30][self.below(2) as usize];
        let mut digit = 1;
        let next = |_| {
            if self.below(run) == 0 {
                digit = [0, base / 2, base - 1, self.below(base)][self.below(4) as usize];
            }
            char::from_digit(digit as u32, 16).unwrap()
        };
        (0..length).map(next).collect()
    }

    fn number(&mut self) -> String {
        let (prefix, base, mark, limit) = match self.below(4) {
            0 => ("0x", 16, 'p', 8192),
            _ => ("", 10, 'e', 1200),
        };
        let mut digits = self.digits(base);
        if self.below(2) == 0 {
            digits.insert(self.below(digits.len() as u64) as usize, '.');
        }
        let exponent =
            [0, self.below(40), self.below(limit), limit - 1 + self.below(3)][self.below(4) as usize];
        let [sign, exponent_sign] = [(); 2].map(|()| ["", "-"][self.below(2) as usize]);
        format!("{sign}{prefix}{digits}{mark}{exponent_sign}{exponent}")
    }
}

/// Replicas of different releases must compute the same sums.
#[test]
fn sums_equal_those_of_release_0_1_2() {
    let mut texts = Texts(1);
    let mut digest = 0u64;
    for _ in 0..10_000 {
        let sum = add(texts.number().as_bytes(), texts.number().as_bytes());
        for byte in format!("{sum:?}").bytes() {
            digest = (digest ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        }
    }
    assert_eq!(digest, 0x67ed_b0a6_963b_70a4, "{digest:#x}");
}

/// Returns the rounded quotient as a long division finds it, one bit at a time.
fn simple_quotient(number: &Natural, divisor: &Natural) -> Float {
    let shift = divisor.bits() + 100;
    let number = number.shifted(shift);
    let mut quotient = Natural::default();
    let mut rest = Natural::default();
    for at in (0..number.bits()).rev() {
        rest.multiply_add(2, number.bit(at).into());
        let fits = rest.compare(divisor) != Ordering::Less;
        if fits {
            rest = rest.minus(divisor);
        }
        quotient.multiply_add(2, fits.into());
    }
    Float::round(&quotient, -(shift as i64), !rest.is_zero())
}

#[test]
fn quotients_equal_those_of_a_division_by_single_bits() {
    let mut texts = Texts(2);
    let mut power = Natural::from(1);
    for exponent in 1..=EXPONENT_MAX {
        power.multiply_add(10, 0);
        let digits = format!("1{}", texts.digits(10));
        let (number, _) = read_digits(digits.as_bytes(), 10).unwrap();
        assert_eq!(number.decimal(), digits);
        let text = format!("{digits}e-{exponent}");
        assert_eq!(
            parse_decimal(text.as_bytes()),
            Some(simple_quotient(&number, &power)),
            "{text}"
        );
    }
}
