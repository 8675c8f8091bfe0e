//! The names of the earlier states of a cluster in the store, and which of them are kept.

use super::keys::EARLIER;
use crate::time::Timestamp;
use std::fmt;
use std::str::FromStr;

/// The newest states, all of which are kept.
const RECENT: usize = 24;
/// The days of which the last state is kept.
const DAYS: usize = 30;
/// The generations of which the last state is kept.
const GENERATIONS: usize = 10;
const DAY_MS: i64 = 86_400_000;

/// A copy of the metadata, of the offsets of groups, and of the schemas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Earlier {
    /// That of the store ([`super::owner`]).
    pub generation: u32,
    /// When it was copied.
    pub time: Timestamp,
}

impl Earlier {
    pub fn key(&self) -> String {
        format!("{EARLIER}/{self}")
    }

    /// `None` if [`Earlier::key`] does not return such a key.
    pub fn parse(key: &str) -> Option<Self> {
        key.rsplit_once('/')?.1.parse().ok().filter(|state: &Self| state.key() == key)
    }
}

impl fmt::Display for Earlier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.generation, self.time.0)
    }
}

impl FromStr for Earlier {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = |(generation, time): (&str, &str)| {
            Some(Self { generation: generation.parse().ok()?, time: Timestamp(time.parse().ok()?) })
        };
        text.split_once('-').and_then(parse).ok_or("write the name of a state as `chronik remote states` shows it")
    }
}

/// The states that are deleted. `all` is in ascending order.
pub fn outdated(all: &[Earlier]) -> Vec<Earlier> {
    let last_of_each = |group: fn(&Earlier) -> i64, count| {
        all.chunk_by(move |one, next| group(one) == group(next)).rev().take(count).filter_map(<[_]>::last)
    };
    let daily = last_of_each(|state| state.time.0.div_euclid(DAY_MS), DAYS);
    let kept: Vec<_> = daily.chain(last_of_each(|state| state.generation.into(), GENERATIONS)).collect();
    all[..all.len().saturating_sub(RECENT)].iter().filter(|state| !kept.contains(state)).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_and_daily_states_stay_and_the_last_one_of_a_former_owner() {
        let state = |hour: i64| Earlier { generation: u32::from(hour > 5), time: Timestamp(hour * DAY_MS / 24) };
        let mut all = Vec::new();
        for hour in 0..24 * 50 {
            assert_eq!(Earlier::parse(&state(hour).key()), Some(state(hour)));
            all.push(state(hour));
            let outdated = outdated(&all);
            all.retain(|state| !outdated.contains(state));
        }
        let hours = [5].into_iter().chain((20..49).map(|day| day * 24 + 23)).chain(24 * 49..24 * 50);
        assert_eq!(all, hours.map(state).collect::<Vec<_>>());
    }
}
