//! Turns the results of periodic checks into a verdict that does not flap.
//!
//! It counts checks instead of measuring time, so that a pause of the process counts only once.

/// A verdict that changes only after several consecutive checks have contradicted it. It is raised by `RAISE`
/// checks that find the fault, and cleared by `CLEAR` checks that do not.
#[derive(Debug, Default)]
pub(super) struct Debounce<const RAISE: u32, const CLEAR: u32> {
    pub(super) is_raised: bool,
    /// The number of consecutive checks that contradicted `is_raised`.
    against: u32,
}

impl<const RAISE: u32, const CLEAR: u32> Debounce<RAISE, CLEAR> {
    /// Takes the result of one check, and returns the verdict.
    pub(super) fn check(&mut self, has_fault: bool) -> bool {
        self.against = if has_fault == self.is_raised {
            0
        } else {
            self.against + 1
        };
        let needed = if self.is_raised { CLEAR } else { RAISE };
        if self.against >= needed {
            self.is_raised = has_fault;
            self.against = 0;
        }
        self.is_raised
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_checks_change_the_verdict() {
        let mut verdict = Debounce::<2, 3>::default();
        let verdicts = b"x.xx..x...x".map(|check| if verdict.check(check == b'x') { b'x' } else { b'.' });
        assert_eq!(&verdicts, b"...xxxxxx..");
    }
}
