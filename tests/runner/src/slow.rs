//! The slow tests that the quick run and CI leave to the full run. They stay in their parts, so `./tests/run PART` runs them.
//!
//! Each area keeps its unit tests, and at least one test with real parts.

use crate::part::{matches, split};

/// A pattern, and the tests that are not slow although they match it. Their names continue the pattern.
#[rustfmt::skip]
pub const SLOW: &[(&str, &[&str])] = &[
    ("chronik accidents::backups::buckets::", &["backups_of_format_3", "of_two_runs_at_once"]),
    ("chronik accidents::lost_objects::", &[]),
    ("chronik accidents::sequences::fixed", &[]),
    ("chronik amplified::repeated_elements", &[]),
    ("chronik each_node::each_command", &[]),
    ("chronik hidden_topics::", &[]),
    ("chronik http_writing::limits::an_unread_answer", &[]),
    ("chronik impaired::", &["a_leader_whose_reads_fail"]),
    ("chronik isolation::conformance::in_c::", &[]),
    ("chronik isolation::kills::", &["a_single_broker"]),
    ("chronik large_groups::groups_of_ten_times", &[]),
    ("chronik leaving_engines::groups_", &[]),
    ("chronik many_commits::many_commits_are_loaded", &[]),
    ("chronik mirrors::copying::", &["records_and_starts", "transactions_keep"]),
    ("chronik mirrors::differences::", &[]),
    ("chronik mirrors::extras::", &["groups_of_all_types"]),
    ("chronik mirrors::features::", &[]),
    ("chronik mirrors::returning::", &["verify_accepts"]),
    ("chronik mirrors::switching::", &["a_switch_locks"]),
    ("chronik mistakes::a_dry_run_names", &[]),
    ("chronik problems::absent_nodes::", &["a_node_that_is_down"]),
    ("chronik problems::data_directory::a_hanging", &[]),
    ("chronik problems::data_directory::an_idle_broker_stops", &[]),
    ("chronik problems::inventory::each_command", &[]),
    ("chronik problems::lasting::", &["an_upgrade_is_named"]),
    ("chronik problems::mirrors::", &["a_stopped_mirror"]),
    ("chronik problems::racks::a_store_that_fails", &[]),
    ("chronik problems::security::wrong_passwords", &[]),
    ("chronik repairs::", &[
        "cursors::a_cursor_after", "cursors::a_reader_begins",
        "elections::a_damaged_last_batch", "giving_up_the_end", "missing_segments_are_copied", "rebuilding::an_only_copy",
        "removed::a_replica_keeps", "replicas_are_removed_only", "small_files::", "the_background_check",
    ]),
    ("chronik replicas_by_command::a_node_gets_replicas", &[]),
    ("chronik schema_commands::copies::", &["a_repeated_import"]),
    ("chronik shadows::each_faulty_plugin_ends", &[]),
    ("chronik stores::", &["a_missing_object", "an_earlier_state"]),
    ("chronik-bench comparisons::", &["a_signal", "a_stopped", "a_sweep", "invalid_arguments"]),
    ("chronik-e2e broken_disk::", &[]),
    ("chronik-e2e clients_groups::a_static_member_of_java", &[]),
    ("chronik-e2e clients_groups::committed_offsets", &[]),
    ("chronik-e2e clients_groups::members_of_java", &[]),
    ("chronik-e2e clients_sasl::", &["every_client_logs_in"]),
    ("chronik-e2e http::proxy::each_transport", &[]),
    ("chronik-e2e http::readers::readers_that", &[]),
    ("chronik-e2e cluster::", &["all_nodes_measure", "three_blank_nodes"]),
    ("chronik-e2e grpc::proxies::a_cluster_", &[]),
    ("chronik-e2e handing_over::", &["a_replica_rejoins"]),
    ("chronik-e2e restarts::", &[]),
    ("chronik-e2e transactions::", &["a_transaction_that_takes_too_long"]),
    ("chronik-link-grpc mixed_", &[]),
    ("chronik-sim lost_transactions_tests::partitions_and_coordinators", &[]),
    ("chronik-sim restore::an_interrupted_restore", &[]),
    ("chronik-sim runs::a_share_group", &[]),
    ("chronik-sim runs::mirrored_topics", &[]),
    ("chronik-sim runs::nodes_return", &[]),
    ("chronik-sim runs::one_impaired", &[]),
    ("chronik-storage-segment faults::a_power_failure_at_any_operation", &[]),
    ("chronik-storage-segment journal::many_logs::a_thousand_logs", &[]),
];

pub fn is_slow(package: &str, test: &str) -> bool {
    SLOW.iter().any(|(pattern, others)| {
        if !matches(pattern, package, test) {
            return false;
        }
        let rest = &test[split(pattern).1.len()..];
        !others.iter().any(|other| rest.starts_with(other))
    })
}

/// The patterns of the table and of its exceptions. Each must match a test.
pub fn patterns() -> Vec<String> {
    let mut patterns = Vec::new();
    for (pattern, others) in SLOW {
        patterns.push(pattern.to_string());
        patterns.extend(others.iter().map(|other| format!("{pattern}{other}")));
    }
    patterns
}
