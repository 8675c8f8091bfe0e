//! What follows from the test writes to the data directory.
//!
//! Only lasting errors stop the node. Shared storage can be late or full on all nodes at once, and then recover.

use crate::time::Monotonic;
use std::time::Duration;

/// Shorter faults are not reported.
pub const REPORTED_AFTER: Duration = Duration::from_secs(3);
/// The node stops after errors for this time, as it does after errors of its metadata log.
pub const STOPS_AFTER: Duration = Duration::from_secs(30);

/// Why a test write was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It lacks space or inodes.
    Full,
    /// With the error.
    Failing(String),
}

/// The tests so far.
#[derive(Debug, Default)]
pub struct Tests {
    has_passed: bool,
    /// The last fault, and the end of the first test since which all had one.
    fault: Option<(Fault, Monotonic)>,
    failing_since: Option<Monotonic>,
    ended_at: Monotonic,
}

impl Tests {
    pub fn ended(&mut self, now: Monotonic, fault: Option<Fault>) {
        self.ended_at = now;
        self.has_passed |= fault.is_none();
        self.failing_since = self.failing_since.or(Some(now)).filter(|_| matches!(fault, Some(Fault::Failing(_))));
        let since = self.fault.take().map_or(now, |(_, since)| since);
        self.fault = fault.map(|fault| (fault, since));
    }

    /// Whether the last test had a fault. The next one should follow soon.
    pub fn is_in_doubt(&self) -> bool {
        self.fault.is_some()
    }

    /// The fault that the node reports, and for which it hands over.
    pub fn fault(&self) -> Option<&Fault> {
        self.fault.as_ref().filter(|(_, since)| *since + REPORTED_AFTER <= self.ended_at).map(|(fault, _)| fault)
    }

    /// The error for which the node stops. A directory that has never passed may only forbid new files, while its logs work.
    pub fn fatal(&self) -> Option<&str> {
        let Some(Fault::Failing(why)) = self.fault() else { return None };
        (self.has_passed && self.failing_since? + STOPS_AFTER <= self.ended_at).then_some(why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a fault is reported, and whether the node stops. Each test has its second, and `.` (passed), `F` (full) or `E` (error).
    fn after(outcomes: &[(u64, char)]) -> (bool, bool) {
        let mut tests = Tests::default();
        for (second, outcome) in outcomes {
            let fault = match outcome {
                'F' => Some(Fault::Full),
                'E' => Some(Fault::Failing("EIO".into())),
                _ => None,
            };
            tests.ended(Monotonic(Duration::from_secs(*second)), fault);
        }
        (tests.fault().is_some(), tests.fatal().is_some())
    }

    #[test]
    fn only_lasting_errors_of_a_directory_that_has_worked_stop_the_node() {
        assert_eq!(after(&[(0, '.'), (100, 'E')]), (false, false), "one test, however late");
        assert_eq!(after(&[(0, '.'), (8, 'E'), (11, 'E')]), (true, false));
        assert_eq!(after(&[(0, '.'), (8, 'E'), (38, 'E')]), (true, true));
        assert_eq!(after(&[(0, '.'), (8, 'E'), (20, '.'), (38, 'E')]), (false, false));
        assert_eq!(after(&[(0, '.'), (8, 'F'), (900, 'F')]), (true, false));
        assert_eq!(after(&[(0, '.'), (8, 'F'), (900, 'E')]), (true, false));
        assert_eq!(after(&[(0, 'E'), (900, 'E')]), (true, false));
    }
}
