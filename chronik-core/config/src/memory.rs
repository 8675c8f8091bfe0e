//! Memory limits that adapt to the available memory if they are not configured. The built-in defaults suit machines
//! with 2 GiB or more. With them, a smaller container would be killed under load.

use super::{ByteSize, Config};
use crate::memory_limit::Memory;
use std::collections::BTreeMap;

/// A limit that is lowered to `1/part` of the available memory.
struct Limit {
    key: &'static str,
    part: i64,
    of: fn(&mut Config) -> &mut ByteSize,
}

/// No workload reaches all limits at once. Those of writes, reads and replication leave memory for connections,
/// partitions and the program itself.
const LIMITS: [Limit; 13] = [
    // Half of the memory for all requests, which is an eighth.
    Limit { key: "limits.request_bytes", part: 16, of: |config| &mut config.limits.request_bytes },
    Limit { key: "limits.fetch_bytes", part: 16, of: |config| &mut config.limits.fetch_bytes },
    // After the two keys above, which `minimum` reads.
    Limit { key: "limits.memory_bytes", part: 4, of: |config| &mut config.limits.memory_bytes },
    // One such buffer per processor can be in use.
    Limit { key: "limits.inflated_batch_bytes", part: 16, of: |config| &mut config.limits.inflated_batch_bytes },
    Limit { key: "limits.compaction_memory_bytes", part: 16, of: |config| &mut config.limits.compaction_memory_bytes },
    Limit { key: "limits.producers_memory_bytes", part: 8, of: |config| &mut config.limits.producers_memory_bytes },
    Limit { key: "storage.segment.unwritten_bytes", part: 8, of: |config| &mut config.storage.segment.unwritten_bytes },
    Limit {
        key: "storage.segment.tail_cache_bytes",
        part: 32,
        of: |config| &mut config.storage.segment.tail_cache_bytes,
    },
    Limit { key: "groups.share.memory_bytes", part: 16, of: |config| &mut config.groups.share.memory_bytes },
    Limit { key: "replication.memory_bytes", part: 16, of: |config| &mut config.replication.memory_bytes },
    Limit { key: "replication.store.memory_bytes", part: 5, of: |config| &mut config.replication.store.memory_bytes },
    Limit { key: "remote.memory_bytes", part: 8, of: |config| &mut config.remote.memory_bytes },
    Limit { key: "storage.memory.bytes", part: 4, of: |config| &mut config.storage.memory.bytes },
];

/// The minimum of a limit. It keeps the adapted limits consistent with each other and with configured keys, so that a
/// configuration is not invalid only in a small container.
fn minimum(config: &Config, key: &str) -> ByteSize {
    match key {
        "limits.request_bytes" => config.topics.max_message_bytes,
        "limits.memory_bytes" => config.limits.request_bytes.max(config.limits.fetch_bytes),
        _ => ByteSize(0),
    }
}

/// Lowers the limits that are not configured, and stores the reason as their origin.
pub(super) fn adapt(config: &mut Config, memory: Memory, origins: &mut BTreeMap<String, String>) {
    for Limit { key, part, of } in LIMITS {
        let share = (memory.bytes.0 / part / ByteSize::MIB).max(1) * ByteSize::MIB;
        let share = share.max(minimum(config, key).0);
        let limit = of(config);
        if !origins.contains_key(key) && share < limit.0 {
            *limit = ByteSize(share);
            let source = if memory.is_limit { "memory limit of the container" } else { "machine's memory" };
            origins.insert(key.to_owned(), format!("default: 1/{part} of the {source}, {}", whole_mib(memory.bytes)));
        }
    }
}

/// Rounds down to whole MiB, for messages.
fn whole_mib(bytes: ByteSize) -> ByteSize {
    ByteSize::mib(bytes.0 / ByteSize::MIB)
}

/// A warning if the limits together exceed the available memory.
pub fn warning(config: &Config, memory: Memory) -> Option<String> {
    let limits = &config.limits;
    let segment = &config.storage.segment;
    let counted = [
        ("limits.memory_bytes", limits.memory_bytes),
        ("storage.segment.unwritten_bytes", segment.unwritten_bytes),
        ("storage.segment.tail_cache_bytes", segment.tail_cache_bytes),
    ];
    let all = counted.iter().map(|(_, bytes)| bytes.0).fold(0, i64::saturating_add);
    (all > memory.bytes.0).then(|| {
        let named = counted.map(|(key, bytes)| format!("{key} = {bytes}")).join(", ");
        let source = if memory.is_limit { "the container's limit is" } else { "the machine has" };
        let available = whole_mib(memory.bytes);
        format!(
            "the broker may use more memory than is available, and be killed under load: {named}, and {source} \
             {available}. Lower these keys or raise the limit. Keys without a value adapt to the limit"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(mib: i64) -> Memory {
        Memory { bytes: ByteSize::mib(mib), is_limit: true }
    }

    #[test]
    fn limits_adapt_to_a_small_container_unless_they_are_configured() {
        let mut config = Config::default();
        let mut origins = BTreeMap::from([("limits.request_bytes".to_owned(), "--set".to_owned())]);
        adapt(&mut config, memory(192), &mut origins);
        assert_eq!(config.limits.memory_bytes, ByteSize::mib(100));
        assert_eq!(config.limits.request_bytes, ByteSize::mib(100));
        let (mut config, mut origins) = (Config::default(), BTreeMap::new());
        adapt(&mut config, memory(192), &mut origins);
        assert_eq!((config.limits.request_bytes, config.limits.memory_bytes), (ByteSize::mib(12), ByteSize::mib(48)));
        assert_eq!(origins["limits.memory_bytes"], "default: 1/4 of the memory limit of the container, 192MiB");
        assert_eq!(config.groups.share.memory_bytes, ByteSize::mib(12));
        assert_eq!(warning(&config, memory(192)), None);
        config.limits.memory_bytes = ByteSize::mib(256);
        let said = warning(&config, memory(192)).expect("it is too much");
        assert!(said.contains("limits.memory_bytes = 256MiB") && said.contains("limit is 192MiB"), "{said}");
    }

    #[test]
    fn adapted_limits_are_consistent_with_configured_keys() {
        let mut config = Config::default();
        config.topics.max_message_bytes = ByteSize::mib(64);
        adapt(&mut config, memory(192), &mut BTreeMap::new());
        assert_eq!((config.limits.request_bytes, config.limits.memory_bytes), (ByteSize::mib(64), ByteSize::mib(64)));
        assert!(config.validate().is_ok());
    }

    #[test]
    fn a_machine_with_enough_memory_has_the_defaults() {
        let (mut config, mut origins) = (Config::default(), BTreeMap::new());
        adapt(&mut config, memory(4096), &mut origins);
        assert_eq!((config, origins), (Config::default(), BTreeMap::new()));
    }
}
