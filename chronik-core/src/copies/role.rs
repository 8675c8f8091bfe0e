//! Which log of a replica has its records, if several locations have one. Each log stores a [`CopyRole`] among its values.
//!
//! A handover writes the copy roles in this order. From step 2 until the new log serves, both logs hold every
//! acknowledged record.
//!
//! | Step | Former log | New log |
//! |---|---|---|
//! | before | `serves N` | `copy` |
//! | 1 | `hands-over N` | |
//! | 2 | | `hands-over N+1` |
//! | 3 | | `serves N+1` |
//! | 4 | `copy` | |
//! | instead of 3, if the new log fails | `serves N+2` | |
//!
//! A log that leaves a full disk gets none of these roles. The list of the disks decides then.

/// The number of a log that replaces an absent one is the position of the metadata, shifted by this. Handovers count in the
/// lower bits.
pub const POSITION_SHIFT: u32 = 24;

/// The role of a log among those of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CopyRole {
    /// The log has never had a future log, or is a copy that was just created.
    None,
    /// The log may lack records.
    Copy,
    Serves(u64),
    /// The log has all records unless another one has a higher number.
    HandsOver(u64),
}

impl CopyRole {
    /// Whether this log has replaced an absent one since the other log served, so that it may lack records.
    pub fn has_replaced(self, other: Self) -> bool {
        other
            .number()
            .is_some_and(|other| self.number().is_some_and(|own| own >> POSITION_SHIFT > other >> POSITION_SHIFT))
    }

    /// `None` for a copy.
    pub fn number(self) -> Option<u64> {
        match self {
            Self::None => Some(0),
            Self::Copy => None,
            Self::Serves(number) | Self::HandsOver(number) => Some(number),
        }
    }
}

/// A log that could be opened.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    pub role: CopyRole,
    pub is_empty: bool,
}

/// The index of the log that has the replica's records; `None` if none is known to have them. `all_known` is false if another
/// log may exist that could not be opened. Of logs with the same number, the first one is chosen.
pub fn choose(logs: &[Candidate], all_known: bool) -> Option<usize> {
    let (index, best) = logs.iter().enumerate().rev().max_by_key(|(_, log)| log.role.number())?;
    let has_records = match best.role {
        CopyRole::Serves(_) => true,
        CopyRole::None => all_known || !best.is_empty,
        CopyRole::HandsOver(_) => all_known && logs.len() > 1,
        CopyRole::Copy => false,
    };
    has_records.then_some(index)
}

#[cfg(test)]
mod tests {
    use super::CopyRole::{Copy, HandsOver, Serves};
    use super::*;

    #[test]
    fn a_log_that_may_lack_records_is_never_chosen() {
        let chosen = |roles: &[CopyRole], all_known| {
            let logs: Vec<_> = roles.iter().map(|role| Candidate { role: *role, is_empty: true }).collect();
            choose(&logs, all_known)
        };
        for (roles, of_both, if_second_is_lost, if_first_is_lost) in [
            ([Serves(1), CopyRole::None], 0, true, None),
            ([Serves(1), Copy], 0, true, Some(false)),
            ([HandsOver(1), Copy], 0, false, Some(false)),
            ([HandsOver(1), HandsOver(2)], 1, false, Some(false)),
            ([HandsOver(1), Serves(2)], 1, false, Some(true)),
            ([Copy, Serves(2)], 1, false, Some(true)),
            ([Serves(3), HandsOver(2)], 0, true, Some(false)),
        ] {
            assert_eq!(chosen(&roles, true), Some(of_both), "{roles:?}");
            for all_known in [true, false] {
                assert_eq!(chosen(&roles[..1], all_known).is_some(), if_second_is_lost, "{roles:?}");
                let second = if_first_is_lost.unwrap_or(all_known);
                assert_eq!(chosen(&roles[1..], all_known).is_some(), second, "{roles:?}");
            }
        }
        assert_eq!(chosen(&[CopyRole::None, CopyRole::None], true), Some(0));
        assert_eq!(choose(&[Candidate { role: CopyRole::None, is_empty: false }], false), Some(0));
    }
}
