//! Divides the process's file descriptors: each connection uses one, and so does each log with unsynced records.

use chronik_config::Config;
use rustix::process::{Resource, getrlimit};

/// For all other purposes: sessions with other brokers, the metadata log, the runtime.
const OTHERS: u64 = 1_000;
/// The minimum with which an engine starts.
const FOR_LOGS_MIN: u64 = 64;

/// The descriptors that are not available to logs.
pub fn besides_logs(config: &Config) -> u64 {
    let of_registry = config.registry.listen.as_ref().map_or(0, |_| config.registry.connections);
    let of_http = config.http.listen.as_ref().map_or(0, |_| config.http.connections);
    let of_console = config.console.listen.as_ref().map_or(0, |_| config.console.connections);
    [config.limits.connections, of_registry, of_http, of_console].map(u64::from).iter().sum::<u64>() + OTHERS
}

/// The descriptors for logs: the rest, but at least half of all.
pub(crate) fn for_logs(config: &Config) -> usize {
    share(getrlimit(Resource::Nofile).current, besides_logs(config))
}

fn share(limit: Option<u64>, others: u64) -> usize {
    // Without a limit for the process, the system's limit applies, which the engine detects.
    let share = limit.map_or(u64::MAX, |limit| limit.saturating_sub(others).max(limit / 2).max(FOR_LOGS_MIN));
    usize::try_from(share).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_get_the_remaining_descriptors_but_at_least_half() {
        assert_eq!(share(Some(1_024), 11_000), 512);
        assert_eq!(share(Some(100_000), 11_000), 89_000);
        assert_eq!(share(Some(16), 11_000), 64);
        assert_eq!(share(None, 11_000), usize::MAX);
    }
}
