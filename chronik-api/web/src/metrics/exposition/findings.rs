//! The metrics of a node's checks of its records, its storage and its clock.

use super::Families;
use chronik_runtime::metrics::Snapshot;
use std::collections::BTreeSet;
use std::fmt;

pub(super) fn encode(Snapshot { findings, scrub, .. }: &Snapshot, out: &mut Families<'_>) -> fmt::Result {
    for (name, help, value) in [
        ("chronik_scrub_bytes", "Bytes of stored records that were checked", scrub.checked_bytes),
        ("chronik_damage_found", "Ranges of records that were found damaged or missing", scrub.found),
        ("chronik_damage_repairs", "Segments or logs that were replaced with intact copies", scrub.repaired),
    ] {
        out.counter(name, help, value)?;
    }
    for (name, help, value) in [
        ("chronik_damaged_files", "Small files of the data directory that were found damaged", findings.files.len()),
        (
            "chronik_data_directory_unwritable",
            "1 if test writes to the data directory fail or find no space",
            findings.data_directory.iter().len(),
        ),
        ("chronik_damaged_partitions", "Replicas with records that cannot be read", findings.damaged.len()),
        (
            "chronik_partitions_with_lost_records",
            "Only copies that have lost acknowledged records, and partitions with a transaction whose outcome was lost",
            findings.lost.len()
                + BTreeSet::from_iter(findings.aborted.iter().map(|it| (&it.topic, it.partition))).len(),
        ),
        ("chronik_transactions_stuck", "Transactions whose markers keep failing", findings.markers.len()),
        (
            "chronik_partitions_with_removed_records",
            "Replicas that have removed records which may have been acknowledged",
            findings.removed.len(),
        ),
        (
            "chronik_remains_kept",
            "Quarantined logs that may have the last copy of records",
            findings.quarantine.iter().filter(|quarantine| quarantine.stays.is_some()).count(),
        ),
        ("chronik_clock_in_doubt", "1 if the clock has jumped, or differs from others", findings.clock.iter().len()),
        ("chronik_tasks_failing", "Background tasks that have panicked", findings.tasks.len()),
        (
            "chronik_internal_topics_missing",
            "Internal topics that are needed and cannot be created",
            findings.missing_topics.len(),
        ),
        (
            "chronik_transactions_hanging",
            "Partitions with a transaction that no coordinator ends",
            findings.hanging.len(),
        ),
        (
            "chronik_share_states_missing",
            "Topics that a share group fetches without stored progress",
            findings.missing_states.len(),
        ),
    ] {
        out.gauge(name, help, value as u64)?;
    }
    let wait = findings.storage_wait.as_ref().map_or(0, |(_, wait)| wait.as_secs());
    out.gauge(
        "chronik_storage_wait_seconds",
        "Age of the oldest pending write or sync; 0 while that is a demotion reason",
        wait,
    )?;
    let help = "Time since the last complete check of all records; absent before the first one";
    out.known_gauge("chronik_scrub_age_seconds", help, scrub.age_seconds)
}
