//! Measures the log size and the recovery time of a coordinator with many groups and commits.
//!
//! Five million commits need optimised code:
//!
//! ```text
//! cargo test --release -p chronik-core --test core many_commits -- --ignored --nocapture
//! ```

use chronik_core::coordinator::RawRecord;
use chronik_core::coordinator::{StateMachine, snapshot};
use chronik_core::group::offsets::{Commit, OffsetToCommit};
use chronik_core::group::records::{CommittedOffset, StoredGroup};
use chronik_core::group::{Coordinator, Effect, Reply, Settings, consumer};
use chronik_core::ids::{Offset, TopicId};
use chronik_core::time::{Monotonic, Now, Timestamp};
use std::collections::VecDeque;
use std::time::Duration;

const GROUPS: i64 = 10_000;
const TOPIC_ID: TopicId = TopicId([7; 16]);

fn settings() -> Settings {
    Settings {
        session_timeout_ms_min: 6_000,
        session_timeout_ms_max: 1_800_000,
        initial_rebalance_delay: Duration::from_secs(3),
        group_members_max: 3,
        groups_max: 100_000,
        offset_metadata_bytes_max: 8,
        offsets_retention_ms: 1_000_000,
        consumer: consumer::Settings::default(),
        share_members_max: usize::MAX,
        streams_members_max: usize::MAX,
        snapshot: snapshot::Settings::default(),
    }
}

/// A committed offset with its group, topic and partition.
type OffsetEntry<'a> = (&'a str, &'a str, i32, &'a CommittedOffset);

fn offsets(coordinator: &Coordinator<u64>) -> impl Iterator<Item = OffsetEntry<'_>> {
    coordinator.groups().flat_map(|(id, group)| {
        group.offsets.iter().map(move |(topic, partition, committed)| (id, topic, partition, committed))
    })
}

fn generations(coordinator: &Coordinator<u64>) -> impl Iterator<Item = (&str, &StoredGroup)> {
    coordinator.groups().filter_map(|(id, group)| Some((id, group.stored.as_ref()?)))
}

/// Creates a coordinator from the records of a log.
fn rebuild(records: &[RawRecord]) -> Coordinator<u64> {
    let mut coordinator = Coordinator::new(settings());
    for (key, value) in records {
        coordinator.replay(key.clone(), value.clone()).expect("a valid record");
    }
    coordinator.loaded(Now::default(), |_, _| false);
    coordinator
}

/// Commits offsets of many groups in turn, with a hundred pending writes at a time, and trims the log when the
/// coordinator requests it. Returns the records of the log and the coordinator.
fn commits(count: i64) -> (Vec<RawRecord>, Coordinator<u64>) {
    let mut coordinator: Coordinator<u64> = Coordinator::new(settings());
    let mut log: VecDeque<RawRecord> = VecDeque::new();
    let mut start = 0;
    let mut pending: VecDeque<(u64, i64)> = VecDeque::new();
    let mut answered = 0;
    for nth in 0..count {
        let now = Now { monotonic: Monotonic(Duration::from_micros(nth as u64)), wall: Timestamp(nth / 1_000) };
        let offset = OffsetToCommit {
            topic: "events".into(),
            topic_id: TOPIC_ID,
            partition: (nth / GROUPS % 8) as i32,
            offset: nth,
            ..OffsetToCommit::default()
        };
        let group = format!("group-{}", nth % GROUPS);
        let commit = Commit { group, generation: -1, offsets: vec![offset], ..Commit::default() };
        assert!(coordinator.commit(now, commit, nth as u64).is_ok());
        let last = nth + 1 == count;
        loop {
            while let Some(effect) = coordinator.poll_effect() {
                match effect {
                    Effect::Reply { reply, .. } => answered += i64::from(reply == Reply::Stored(Ok(()))),
                    Effect::Write { ticket, records } => {
                        pending.push_back((ticket, start + log.len() as i64));
                        log.extend(records);
                    }
                    Effect::Trim { upto } => {
                        log.drain(..(upto.0 - start) as usize);
                        start = upto.0;
                        coordinator.trimmed(true);
                    }
                    Effect::WriteInTransaction { .. } | Effect::WriteMarker { .. } => {
                        panic!("there are no transactions")
                    }
                }
            }
            if pending.is_empty() || pending.len() < 100 && !last {
                break;
            }
            let (ticket, at) = pending.pop_front().expect("there is one");
            coordinator.committed(ticket, Offset(at), now);
        }
    }
    assert_eq!(answered, count);
    (log.into(), coordinator)
}

fn check(count: i64) {
    let began = std::time::Instant::now();
    let (log, coordinator) = commits(count);
    let decided = began.elapsed();
    let live = coordinator.live_records();
    assert_eq!(live as i64, count.min(GROUPS * 8));
    // A snapshot is made when the log has four times the size of the live records, and is itself as large as these.
    assert!(log.len() <= 6 * live + 60_000, "{} records in the log for {live} live ones", log.len());
    let began = std::time::Instant::now();
    let rebuilt = rebuild(&log);
    println!(
        "{count} commits in {decided:?}; {} records in the log, {live} live; read back in {:?}",
        log.len(),
        began.elapsed()
    );
    assert!(offsets(&rebuilt).eq(offsets(&coordinator)), "the recovered state differs");
    assert!(generations(&rebuilt).eq(generations(&coordinator)), "the recovered state differs");
}

#[test]
fn a_hundred_thousand_commits_leave_a_short_log() {
    check(100_000);
}

#[test]
#[ignore = "needs optimised code: cargo test --release -p chronik-core --test core many_commits -- --ignored --nocapture"]
fn five_million_commits_leave_a_short_log() {
    check(5_000_000);
}
