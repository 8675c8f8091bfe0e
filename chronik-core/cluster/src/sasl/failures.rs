//! Limits wrong passwords.
//!
//! They are counted for each user at each address, and for each address, over all connections. Beyond a limit, further
//! passwords are checked as slowly as failures are forgotten; until then, they wait ([`super::login_throttle`]). The user can
//! authenticate at other addresses without waiting, and so can other users at the same address, unless far more attempts fail
//! there.

use chronik_core::time::Monotonic;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

/// Failures that one user at one address may have at once, and the time after which one is forgotten. So an attacker can
/// try about 86,000 passwords a day.
const OF_USER: Limit = Limit { burst: 50, forget_one: Duration::from_secs(1) };
/// The same for all users at one address.
const OF_ADDRESS: Limit = Limit { burst: 1_000, forget_one: Duration::from_millis(50) };
/// The maximum number of counters. When there are more, those are removed that would be forgotten first.
const COUNTERS_MAX: usize = 20_000;

#[derive(Clone, Copy)]
struct Limit {
    burst: u32,
    forget_one: Duration,
}

/// An address, and a user or `None` for all of them.
type Key = (IpAddr, Option<Box<str>>);

/// The counters of failed attempts.
#[derive(Debug, Default)]
pub struct Failures {
    /// When all failures of a counter are forgotten: each failure moves this time by [`Limit::forget_one`].
    forgotten_at: BTreeMap<Key, Monotonic>,
}

/// One customer usually has a whole IPv6 network of 64 bits.
pub fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
        address => address,
    }
}

/// The beginning of a user name. Longer names share a counter with those that begin alike.
pub(super) fn beginning(user: &str) -> &str {
    const NAME_BYTES_MAX: usize = 256;
    &user[..user.floor_char_boundary(NAME_BYTES_MAX)]
}

fn keys(address: IpAddr, user: &str) -> [(Key, Limit); 2] {
    let (address, user) = (network(address), beginning(user));
    [((address, Some(user.into())), OF_USER), ((address, None), OF_ADDRESS)]
}

impl Failures {
    /// When the next password of a user at an address may be checked: then, one more failure does not exceed a limit.
    pub fn next_check(&self, address: IpAddr, user: &str) -> Monotonic {
        let next = keys(address, user).into_iter().map(|(key, limit)| {
            let forgotten_at = self.forgotten_at.get(&key).copied().unwrap_or_default();
            Monotonic(forgotten_at.0.saturating_sub(limit.forget_one * (limit.burst - 1)))
        });
        next.max().unwrap_or_default()
    }

    /// Counts a failure.
    pub fn add(&mut self, now: Monotonic, address: IpAddr, user: &str) {
        if self.forgotten_at.len() >= COUNTERS_MAX {
            self.remove_oldest(now);
        }
        for (key, limit) in keys(address, user) {
            let forgotten_at = self.forgotten_at.entry(key).or_insert(now);
            *forgotten_at = (*forgotten_at).max(now) + limit.forget_one;
        }
    }

    /// Takes back a failure that was counted in advance.
    pub fn take_back(&mut self, address: IpAddr, user: &str) {
        for (key, limit) in keys(address, user) {
            if let Some(forgotten_at) = self.forgotten_at.get_mut(&key) {
                forgotten_at.0 = forgotten_at.0.saturating_sub(limit.forget_one);
            }
        }
    }

    /// The users and addresses with so many failures that logins wait, or did a moment ago. No user: all at the address.
    pub(crate) fn near_limit(&self, now: Monotonic) -> Vec<(IpAddr, Option<String>)> {
        let is_near = |(key, forgotten_at): &(&Key, &Monotonic)| {
            let limit = if key.1.is_some() { OF_USER } else { OF_ADDRESS };
            forgotten_at.0.saturating_sub(now.0) > limit.forget_one * (limit.burst / 2)
        };
        let near = self.forgotten_at.iter().filter(is_near);
        near.map(|((address, user), _)| (*address, user.as_deref().map(str::to_owned))).collect()
    }

    /// Removes all counters without failures, and at least half of them.
    fn remove_oldest(&mut self, now: Monotonic) {
        let mut times: Vec<Monotonic> = self.forgotten_at.values().copied().collect();
        let middle = times.len() / 2;
        let median = *times.select_nth_unstable(middle).1;
        self.forgotten_at.retain(|_, forgotten_at| *forgotten_at > median.max(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
    const THERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));

    #[test]
    fn failures_delay_a_user_at_an_address() {
        let mut failures = Failures::default();
        let now = Monotonic(Duration::from_secs(100));
        for _ in 0..OF_USER.burst {
            assert!(failures.next_check(HERE, "alice") <= now);
            failures.add(now, HERE, "alice");
        }
        let next = now + OF_USER.forget_one;
        assert_eq!(failures.next_check(HERE, "alice"), next);
        assert!(failures.next_check(HERE, "bob") <= now && failures.next_check(THERE, "alice") <= now);
        failures.add(next, HERE, "alice");
        assert_eq!(failures.next_check(HERE, "alice"), next + OF_USER.forget_one);
        failures.take_back(HERE, "alice");
        assert_eq!(failures.next_check(HERE, "alice"), next);
    }

    #[test]
    fn many_users_at_one_address_are_limited_together_and_memory_is_bounded() {
        let mut failures = Failures::default();
        let now = Monotonic(Duration::from_secs(100));
        for number in 0..OF_ADDRESS.burst {
            failures.add(now, HERE, &number.to_string());
        }
        assert_eq!(failures.next_check(HERE, "alice"), now + OF_ADDRESS.forget_one);
        assert!(failures.next_check(THERE, "alice") <= now);
        for number in 0..2 * COUNTERS_MAX as u32 {
            failures.add(now, IpAddr::from(number.to_be_bytes()), "alice");
        }
        assert!(failures.forgotten_at.len() <= COUNTERS_MAX + 1);
        assert!(failures.next_check(HERE, "alice") > now, "counters with many failures stay");
    }

    #[test]
    fn an_ipv6_network_counts_as_one_address() {
        let mut failures = Failures::default();
        let address = |last: u16| IpAddr::from([0x2001, 0xdb8, 0, 7, 1, 2, 3, last]);
        (0..OF_USER.burst).for_each(|number| failures.add(Monotonic::default(), address(number as u16), "alice"));
        assert!(failures.next_check(address(999), "alice") > Monotonic::default());
        let other = IpAddr::from([0x2001, 0xdb8, 0, 8, 0, 0, 0, 1]);
        assert_eq!(failures.next_check(other, "alice"), Monotonic::default());
    }
}
