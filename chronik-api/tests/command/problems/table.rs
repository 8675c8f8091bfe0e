//! The test of each kind of problem. A kind without one fails here.

use chronik_core::problems::Kind;
use chronik_kit::manual::root;

/// The module of this program, and its test. The test calls `Nodes::shows` for another node, follows the remedy, and calls
/// `Nodes::ends`.
#[rustfmt::skip]
const TESTS: &[(Kind, &str, &str)] = &[
    (Kind::NoController, "problems/absent_nodes", "the_loss_of_the_majority_is_shown_by_each_node_that_is_left"),
    (Kind::NotReady, "problems/absent_nodes", "a_node_that_waits_at_its_start_is_named_by_the_others"),
    (Kind::NoLeader, "problems/absent_nodes", "a_node_that_is_down_is_named_with_all_its_effects"),
    (Kind::TooFewInSync, "problems/absent_nodes", "a_node_that_is_down_is_named_with_all_its_effects"),
    (Kind::NotInSync, "problems/absent_nodes", "the_replicas_of_a_removed_node_are_not_said_to_catch_up"),
    (Kind::NodeDown, "problems/absent_nodes", "a_node_that_is_down_is_named_with_all_its_effects"),
    (Kind::NodeSilent, "problems/absent_nodes", "a_node_that_hangs_is_named_by_the_others"),
    (Kind::NotConnected, "problems/absent_nodes", "closed_ports_for_replication_are_named_by_a_node_that_has_all_its_connections"),
    (Kind::OtherTransport, "problems/security", "a_link_that_cannot_change_its_transport_is_named_until_its_port_is_free"),
    (Kind::ReplicationCut, "problems/absent_nodes", "closed_ports_for_replication_are_named_by_a_node_that_has_all_its_connections"),
    (Kind::LogsFailed, "problems/storage", "a_missing_plugin_is_named_until_it_is_configured"),
    (Kind::StrayLogs, "problems/storage", "a_log_of_another_cluster_is_named_until_it_is_deleted"),
    (Kind::DiskFull, "problems/storage", "a_disk_that_fills_is_named_until_it_is_enlarged"),
    (Kind::DiskNearlyFull, "problems/storage", "a_disk_that_fills_is_named_until_it_is_enlarged"),
    (Kind::NoVoterToSpare, "problems/absent_nodes", "a_node_that_is_down_is_named_with_all_its_effects"),
    (Kind::NewDiskWithoutVote, "problems/absent_nodes", "a_new_disk_is_named_until_it_votes"),
    (Kind::GroupFallsBehind, "problems/lasting", "a_group_that_falls_behind_is_named_by_a_node_without_its_history"),
    (Kind::TransactionStaysOpen, "problems/clients", "a_transaction_that_stays_open_is_named_until_it_is_aborted"),
    (Kind::CompactionBlocked, "problems/storage", "a_batch_that_blocks_compaction_is_named_until_it_is_deleted"),
    (Kind::CompactionLate, "problems/lasting", "late_compaction_is_named_until_its_rate_is_raised"),
    (Kind::RemoteFails, "problems/lasting", "a_failing_object_store_is_named_until_it_is_repaired"),
    (Kind::UploadsLate, "problems/lasting", "late_uploads_are_named_until_their_rate_is_raised"),
    (Kind::FewDescriptorsLeft, "problems/lasting", "a_lack_of_descriptors_is_named_until_the_limit_is_raised"),
    (Kind::CertificateExpires, "problems/security", "a_certificate_that_expires_is_named_by_all_nodes_until_it_is_renewed"),
    (Kind::CertificateForOtherHost, "problems/security", "a_certificate_for_another_host_is_named_until_it_is_replaced"),
    (Kind::LoginsWait, "problems/security", "wrong_passwords_are_named_until_their_client_stops"),
    (Kind::NotFinalized, "problems/lasting", "an_upgrade_is_named_once_until_it_is_finalized"),
    (Kind::MirrorStopped, "problems/mirrors", "a_stopped_mirror_is_named_until_the_failover"),
    (Kind::MirrorBehind, "problems/mirrors", "a_missing_and_then_a_slow_copier_are_named"),
    (Kind::CopierSilent, "problems/mirrors", "a_missing_and_then_a_slow_copier_are_named"),
    (Kind::MirrorWritesPaused, "problems/mirrors", "a_switch_that_is_not_complete_is_named_until_it_is_cancelled"),
    (Kind::SourceWrittenAfterSwitch, "problems/mirrors", "records_at_the_source_after_a_switch_are_named_until_the_mirror_is_finished"),
    (Kind::GroupOnBothSides, "problems/mirrors", "a_group_on_both_sides_is_named_until_one_side_stops"),
    (Kind::MaintenanceFails, "problems/storage", "a_failing_move_is_named_until_its_cause_is_removed"),
    (Kind::TooManyProducers, "problems/clients", "refused_producers_are_named_until_the_former_ones_expire"),
    (Kind::SlowStorage, "impaired", "a_leader_whose_plugin_hangs_hands_over"),
    (Kind::SlowDisk, "impaired", "a_node_with_a_slow_disk_is_in_sync_only_while_it_is_needed"),
    (Kind::ClientPortUnreachable, "impaired", "a_node_with_a_wrong_advertised_port_hands_over"),
    (Kind::ReadErrors, "impaired", "a_leader_whose_reads_fail_hands_over"),
    (Kind::RecordsDamaged, "repairs", "records_without_an_intact_copy_are_named_until_they_are_given_up"),
    (Kind::MarkerNotWritten, "problems/clients", "a_refused_marker_is_named_until_the_transaction_is_completed"),
    (Kind::QueueAtLimit, "problems/clients", "a_queue_at_its_limit_is_named_until_the_limit_is_raised"),
    (Kind::FileDamaged, "problems/storage", "a_damaged_file_is_named_until_the_records_are_checked"),
    (Kind::RecordsLost, "problems/inventory", "records_that_a_returned_disk_lacks_are_named_until_a_scrub"),
    (Kind::RecordsRemoved, "repairs/removed", "every_node_names_the_removed_records_of_a_plugin_until_the_remedy_is_followed"),
    (Kind::LogQuarantined, "repairs/removed", "committed_records_are_named_if_only_a_damaged_log_had_them"),
    (Kind::TaskFails, "problems/tasks", "heartbeats_continue_after_panics_which_are_named_until_a_restart"),
    (Kind::InternalTopicMissing, "problems/internal_topics", "a_deleted_topic_is_named_until_there_is_room_to_create_it_again"),
    (Kind::TransactionHangs, "problems/internal_topics", "a_transaction_without_a_coordinator_is_named_until_it_is_aborted"),
    (Kind::QueueStateMissing, "problems/queues", "a_queue_without_its_progress_is_named_until_its_offsets_are_set"),
    (Kind::QueueJobsDeleted, "problems/queues", "jobs_that_retention_takes_are_counted_and_named_until_it_is_raised"),
    (Kind::DeadLettersWait, "problems/queues", "failed_jobs_wait_and_are_named_until_their_topic_takes_letters"),
    (Kind::DeadLettersLost, "problems/queues", "jobs_without_complete_letters_are_named_until_the_cause_is_removed"),
    (Kind::DiskOffline, "problems/disks", "an_absent_disk_is_named_until_it_is_replaced"),
    (Kind::DataDirectoryUnwritable, "problems/data_directory", "an_idle_data_directory_that_refuses_writes_is_named_until_it_is_repaired"),
    (Kind::DiskDrainWaits, "problems/disks", "a_drain_without_a_target_is_named_until_the_cordon_ends"),
    (Kind::DiskTakesNoReplicas, "problems/disks", "a_node_that_cannot_create_logs_is_named_and_avoided_until_it_can"),
    (Kind::TopicBeingRestored, "problems/mirrors", "an_interrupted_restore_of_a_topic_is_named_until_it_is_repeated"),
    (Kind::ReplicationStoreFails, "problems/racks", "a_store_that_fails_replication_is_named_until_it_is_repaired"),
    (Kind::LeaderRacksEmpty, "problems/racks", "a_misspelt_rack_is_named_until_it_is_corrected"),
    (Kind::SecurityFilesUnusable, "problems/security", "a_broken_list_of_clients_is_named_until_it_is_repaired"),
    (Kind::FilesNotPrivate, "problems/rights", "an_open_store_is_named_until_it_is_closed_and_new_files_are_private"),
    (Kind::MirrorAclsDiffer, "problems/rights", "a_mirror_of_a_protected_topic_is_refused_or_named_until_the_user_chooses"),
];

/// The faults of these kinds need the tools of the end-to-end tests. Each of these asks another node, and ends the fault.
const END_TO_END: &[(Kind, &str, &str)] = &[
    (Kind::WrongClock, "impaired", "a_clock_that_is_ahead_deletes_nothing"),
    (Kind::LargePacketsLost, "impaired", "a_node_that_loses_large_packets_hands_over"),
    (Kind::KeytabOutdated, "kerberos/nodes", "an_outdated_keytab_is_named_until_it_is_renewed_and_moves_no_leader"),
];

fn body(file: &str, test: &str) -> String {
    let source = std::fs::read_to_string(root().join(file)).unwrap_or_else(|why| panic!("{file}: {why}"));
    let (before, rest) = source.split_once(&format!("fn {test}() {{")).unwrap_or_else(|| panic!("{file} lacks {test}"));
    let attributes = before.rsplit("\n\n").next().unwrap_or_default();
    assert!(attributes.contains("#[test]") || attributes.contains("#[tokio::test"), "{test} is no test");
    rest.split("\n}\n").next().unwrap_or_default().to_owned()
}

#[test]
fn each_kind_has_a_test_that_sees_it_begin_and_end() {
    for (kind, module, test) in TESTS {
        let body = body(&format!("chronik-api/tests/command/{module}.rs"), test);
        let is_seen = body.split(';').any(|step| step.contains(".shows") && step.contains(&format!("Kind::{kind:?},")));
        assert!(is_seen, "{test} does not wait for {kind:?}");
        assert!(body.contains(&format!(".ends(Kind::{kind:?})")), "{test} does not wait for the end of {kind:?}");
    }
    for (kind, module, test) in END_TO_END {
        let body = body(&format!("tests/e2e/tests/e2e/{module}.rs"), test);
        assert!(body.contains(&format!("\"{}\"", kind.name())), "{test} does not name {kind:?}");
    }
    let is_tested = |kind: &Kind| TESTS.iter().any(|row| row.0 == *kind) || END_TO_END.iter().any(|row| row.0 == *kind);
    let untested = Vec::from_iter(Kind::ALL.into_iter().filter(|kind| !is_tested(kind)));
    assert!(untested.is_empty(), "these kinds need a test, and a row in this file: {untested:?}");
}
