//! Parses sizes, rates and durations.
//!
//! The parsers accept the usual spellings of other tools, and ignore case and blanks. They reject a text that
//! those tools read in different ways, and the error then says what to write instead.

use std::time::Duration;

const SECOND: u64 = 1_000_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
const YEAR: u64 = 365 * DAY;

/// The length of each unit of time in microseconds, and its names.
const TIME_UNITS: [(u64, &str); 8] = [
    (1, "us µs μs usec microsecond microseconds"),
    (1_000, "ms msec millisecond milliseconds"),
    (SECOND, "s sec secs second seconds"),
    (MINUTE, "m min mins minute minutes"),
    (HOUR, "h hr hrs hour hours"),
    (DAY, "d day days"),
    (7 * DAY, "w wk wks week weeks"),
    (YEAR, "y yr yrs year years"),
];
const MONTH_NAMES: &str = "mo mon mos month months";

/// The bytes of each unit of size, and its names. A single letter is a power of 1024, as in systemd units, Java
/// flags and most other tools.
const SIZE_UNITS: [(u64, &str); 9] = [
    (1, "B byte bytes"),
    (1 << 10, "K Ki KiB kibibyte kibibytes"),
    (1 << 20, "M Mi MiB mebibyte mebibytes"),
    (1 << 30, "G Gi GiB gibibyte gibibytes"),
    (1 << 40, "T Ti TiB tebibyte tebibytes"),
    (1_000, "KB kilobyte kilobytes"),
    (1_000_000, "MB megabyte megabytes"),
    (1_000_000_000, "GB gigabyte gigabytes"),
    (1_000_000_000_000, "TB terabyte terabytes"),
];

/// The advice for a text that has no particular problem, but is not a size or a duration at all.
const SIZE_FORM: &str = "write it like 64MiB or 4096";
const TIME_FORM: &str = "write it like 250ms, 10s or 5m, or like 1h30m, 1.5d or 2w";
const NOT_BITS: &str = "the unit means bits, so divide by 8 and write bytes, as in 12.5MB for 100Mbit";

/// The most digits after a decimal point that count. Further ones are worth less than a byte or a microsecond.
const FRACTION_DIGITS_MAX: usize = 18;

/// Parses a size in bytes, such as `64MiB`, `512M`, `1.5 GB` or `4096`. Rounds down to a whole byte.
pub fn size(text: &str) -> Result<u64, String> {
    bytes(text.trim()).map_err(|why| format!("`{text}` is not a size: {why}"))
}

/// Parses a rate in bytes a second, which is a size with or without `/s`. Like a size, it ignores case,
/// so `100Mb/s` means bytes. Scheduled backups that were set up for 0.1.2 may rely on that.
pub fn rate(text: &str) -> Result<u64, String> {
    let amount = match text.split_once('/') {
        None => bytes(text.trim()),
        Some((_, period)) if factor(&TIME_UNITS, period.trim()) != Some(SECOND) => {
            Err("write the bytes for each second, like 50MB/s".to_owned())
        }
        Some((amount, _)) => bytes(amount.trim()),
    };
    amount.map_err(|why| format!("`{text}` is not a rate: {why}"))
}

/// Parses a duration, such as `250ms`, `1.5h`, `1h30m` or `2 weeks`. Only zero needs no unit. A year has 365 days.
pub fn duration(text: &str) -> Result<Duration, String> {
    let micros = microseconds(text.trim()).map_err(|why| format!("`{text}` is not a duration: {why}"))?;
    Ok(Duration::from_micros(micros))
}

fn bytes(text: &str) -> Result<u64, String> {
    let (term, rest) = Term::split(text, SIZE_FORM)?;
    let lower_case = term.unit.to_lowercase();
    if ["bit", "bits", "bps"].iter().any(|end| lower_case.ends_with(end)) {
        return Err(NOT_BITS.to_owned());
    }
    let unit = if term.unit.is_empty() { "B" } else { term.unit };
    match factor(&SIZE_UNITS, unit).filter(|_| rest.is_empty()) {
        None => Err(SIZE_FORM.to_owned()),
        Some(1) if term.number.contains('.') => Err(format!(
            "a fraction needs a unit above bytes, as in {}MiB",
            term.number
        )),
        Some(factor) => term.times(factor),
    }
}

fn microseconds(mut text: &str) -> Result<u64, String> {
    if text == "0" {
        return Ok(0);
    }
    if text.contains(':') {
        return Err("a colon can separate hours or minutes, so write units, as in 1h30m or 1m30s".to_owned());
    }
    let mut sum = 0u64;
    let mut previous = None;
    loop {
        let (term, rest) = Term::split(text, TIME_FORM)?;
        let unit = time_unit(&term, previous)?;
        if previous.is_some_and(|previous| unit >= previous) {
            return Err("write each unit once, and the largest first, as in 1d12h30m".to_owned());
        }
        sum = sum.checked_add(term.times(unit)?).ok_or("it is too large")?;
        if rest.is_empty() {
            return Ok(sum);
        }
        text = rest;
        previous = Some(unit);
    }
}

/// Returns the length of the unit of `term`, which follows a term whose unit has the length `previous`.
fn time_unit(term: &Term<'_>, previous: Option<u64>) -> Result<u64, String> {
    let Term { number, unit } = *term;
    let days = || {
        let days = term.times(30).unwrap_or(30);
        format!("{days}d for months of 30 days")
    };
    // systemd reads `1M` as a month, and restic reads `1y6m` as a year and six months.
    let may_be_months = (unit == "M" && previous != Some(HOUR)) || (unit == "m" && previous == Some(YEAR));
    match factor(&TIME_UNITS, unit) {
        _ if may_be_months => Err(format!(
            "`{unit}` is ambiguous, because it can mean minutes or months; write {number}min for minutes, or {}",
            days()
        )),
        Some(length) => Ok(length),
        None if is_among(MONTH_NAMES, unit) => Err(format!("months differ in length, so write {}", days())),
        None if unit.is_empty() => Err(format!("{TIME_FORM}, with a unit after {number}")),
        None => Err(TIME_FORM.to_owned()),
    }
}

fn factor(units: &[(u64, &str)], name: &str) -> Option<u64> {
    let unit = units.iter().find(|(_, names)| is_among(names, name));
    unit.map(|(factor, _)| *factor)
}

fn is_among(names: &str, name: &str) -> bool {
    names.split(' ').any(|known| known.eq_ignore_ascii_case(name))
}

/// A decimal number with the letters that follow it.
struct Term<'a> {
    number: &'a str,
    unit: &'a str,
}

impl<'a> Term<'a> {
    /// Returns the term at the start of `text`, and the text after it. Fails with `form` if there is no number.
    fn split(text: &'a str, form: &str) -> Result<(Term<'a>, &'a str), String> {
        let take = |text: &'a str, is_part: fn(char) -> bool| {
            let (taken, rest) = text.split_at(text.find(|c| !is_part(c)).unwrap_or(text.len()));
            (taken, rest.trim_start())
        };
        let (number, rest) = take(text, |c| c.is_ascii_digit() || "._,".contains(c));
        let (unit, rest) = take(rest, char::is_alphabetic);
        if !number.ends_with(|c: char| c.is_ascii_digit()) || number.matches('.').count() > 1 {
            return Err(form.to_owned());
        }
        if number.contains(',') {
            let why = "a comma can separate a fraction or thousands, so write the number like 1.5 or 1500";
            return Err(why.to_owned());
        }
        Ok((Term { number, unit }, rest))
    }

    /// Returns the number times `factor`, rounded down. Does not round to zero, which often disables a feature.
    fn times(&self, factor: u64) -> Result<u64, String> {
        let number = self.number.replace('_', "");
        let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
        let fraction = &fraction[..fraction.len().min(FRACTION_DIGITS_MAX)];
        let product = || {
            let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
            u64::try_from(digits.checked_mul(factor.into())? / 10u128.pow(fraction.len() as u32)).ok()
        };
        match product() {
            None => Err("it is too large".to_owned()),
            Some(0) if number.contains(|c| ('1'..='9').contains(&c)) => Err("it is too small".to_owned()),
            Some(product) => Ok(product),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_rejected<T: std::fmt::Debug>(parse: fn(&str) -> Result<T, String>, cases: &[(&str, &str)]) {
        for (text, why) in cases {
            let error = parse(text).expect_err(text);
            assert!(error.contains(why) && error.contains(text), "{error}");
        }
    }

    #[test]
    fn sizes_take_fractions_and_units_of_both_kinds() {
        for (texts, bytes) in [
            (&["4096", "4096B", "4096 bytes", "4k", "4_096"][..], 4096),
            (&["64MiB", "64 mib", "64M", "64m", " 64Mi\r"], 64 << 20),
            (&["1GB", "1gb", "1Gb", "1 gigabyte", "0.001TB"], 1_000_000_000),
            (&["1.5GiB", "1.50 G", "1536MiB"], 3 << 29),
            (
                &[".5Ti", "0.5000000000000000000000000000000000000000001T"],
                1 << 39,
            ),
            (&["0.1KiB"], 102),
            (&["0", "0.0M"], 0),
            (&["18446744073709551615"], u64::MAX),
        ] {
            for text in texts {
                assert_eq!(size(text), Ok(bytes), "{text}");
            }
        }
    }

    #[test]
    fn a_rejected_size_is_explained() {
        for text in [
            "", "MiB", "-1", "64MB/s", "1.2.3M", "1.M", "1G512M", "4 096", "1e9", "5%",
        ] {
            assert_rejected(size, &[(text, SIZE_FORM)]);
        }
        let cases = [
            ("1,5GiB", "a comma"),
            ("1,024", "a comma"),
            ("1.5", "needs a unit"),
            ("100Mbit", "means bits"),
            ("0.0001K", "too small"),
            ("18446744073709551616", "too large"),
            ("99999999999GiB", "too large"),
        ];
        assert_rejected(size, &cases);
    }

    #[test]
    fn a_rate_is_in_bytes_a_second() {
        for text in ["1.5MB", "1.5MB/s", "1.5mb/s", "1500Kb/s", "1500 kB / sec"] {
            assert_eq!(rate(text), Ok(1_500_000), "{text}");
        }
        let cases = [
            ("1Gbps", "means bits"),
            ("100mbit/s", "means bits"),
            ("1GB/min", "each second"),
        ];
        assert_rejected(rate, &cases);
    }

    #[test]
    fn durations_take_fractions_words_and_several_units() {
        for (texts, micros) in [
            (&["250us", "250µs", "0.25ms"][..], 250),
            (&["250ms", "250MS", ".25s"], 250_000),
            (&["5m", "5 min", "5MIN", "300S"], 5 * MINUTE),
            (&["1 h", "1H", " 1 hour\r", "59m60s"], HOUR),
            (
                &["1h30m", "1h 30m", "1H30M", "1.5h", "1 hour 30 minutes"],
                90 * MINUTE,
            ),
            (&["2w", "14d", "14D", "2 weeks", "1w6d24h"], 14 * DAY),
            (&["1y", "365 days"], YEAR),
            (&["0", "0s", "0h0m"], 0),
        ] {
            for text in texts {
                assert_eq!(duration(text), Ok(Duration::from_micros(micros)), "{text}");
            }
        }
    }

    #[test]
    fn a_rejected_duration_is_explained() {
        for text in ["", "s", "-1s", "1h-5m", "1 fortnight", "P1M", "1h,", "1..5s"] {
            assert_rejected(duration, &[(text, TIME_FORM)]);
        }
        let cases = [
            ("1M", "write 1min for minutes, or 30d for months"),
            ("6 M", "180d"),
            ("1M15d", "ambiguous"),
            ("1y6m", "ambiguous"),
            ("3 months", "write 90d"),
            ("1mo", "write 30d"),
            ("1m15d", "the largest first"),
            ("1h1h", "each unit once"),
            ("10", "a unit after 10"),
            ("1h30", "a unit after 30"),
            ("1:30", "a colon"),
            ("1,5h", "a comma"),
            ("0.1us", "too small"),
            ("600000y", "too large"),
            ("500000y9000000w", "too large"),
        ];
        assert_rejected(duration, &cases);
    }
}
