//! Warnings about records that a group will not get. None of them makes a command fail.

use super::letters;
use chronik_admin::configs::Owner;
use chronik_admin::failure::note;
use chronik_admin::group::losses::value;
use chronik_client::offsets::Offsets;
use chronik_client::{Client, EARLIEST, To, Topic, groups};
use chronik_config::Millis;
use chronik_core::metadata::dead_letters::LETTERS;
use std::collections::BTreeSet;

const DELAY: &str = "chronik.delivery.delay.ms";
const BACKOFF: &str = "chronik.retry.backoff.ms";
const BACKOFF_MAX: &str = "chronik.retry.backoff.max.ms";
const DELIVERIES: &str = "share.delivery.count.limit";

/// Names the part of a lag that was deleted. `committed` has the topic, the partition and the offset, sorted by topic.
pub(super) fn warn_of_deleted_unread<'a>(client: &mut Client, committed: impl Iterator<Item = (&'a str, i32, i64)>) {
    let mut deleted = 0;
    for of_topic in Vec::from_iter(committed).chunk_by(|one, other| one.0 == other.0) {
        let Ok(described) = client.describe_topic(of_topic[0].0, false) else { continue };
        let starts = client.known_offsets(&Topic::new(of_topic[0].0, &described), EARLIEST);
        let before_start = |&(_, partition, offset): &(&str, i32, i64)| Some((starts.get(&partition)? - offset).max(0));
        deleted += of_topic.iter().filter_map(before_start).sum::<i64>();
    }
    if deleted > 0 {
        note(&format!("Of this lag, {deleted} offsets were deleted before the group read them."));
    }
}

/// Warns of settings that drop records. What the user may not read is not checked.
pub(crate) fn check_settings(client: &mut Client, to: To, group: &str) {
    let names = [DELAY, BACKOFF, BACKOFF_MAX, DELIVERIES, LETTERS];
    let Ok(configs) = Owner::Group(group).describe(client, to, &names) else { return };
    let number = |name| value(&configs, name).parse::<i64>().unwrap_or(0);
    let backoffs_ms = all_backoffs_ms(number(BACKOFF), number(BACKOFF_MAX), number(DELIVERIES));
    if number(DELAY) > 0 || backoffs_ms > 0 {
        check_waits(client, to, group, number(DELAY), backoffs_ms);
    }
    let topic = value(&configs, LETTERS);
    if topic.is_empty() {
        return;
    }
    for blocker in letters::blockers(client, to, topic) {
        note(&format!("chronik: warning: the dead-letter topic {topic} of group {group} {}.", blocker.text(topic)));
    }
}

/// The waits between all deliveries of a record, without jitter.
fn all_backoffs_ms(first_ms: i64, max_ms: i64, deliveries: i64) -> i64 {
    let mut wait_ms = first_ms;
    let mut sum_ms: i64 = 0;
    for _ in 1..deliveries.min(i16::MAX.into()) {
        sum_ms = sum_ms.saturating_add(wait_ms);
        wait_ms = wait_ms.saturating_mul(2).min(max_ms.max(first_ms));
    }
    sum_ms
}

fn check_waits(client: &mut Client, to: To, group: &str, delay_ms: i64, backoffs_ms: i64) {
    let (mut topics, delay) = (BTreeSet::<String>::new(), Millis(delay_ms));
    if let Ok(found) = groups::find(client, group) {
        topics.extend(found.members.iter().flat_map(|it| it.partitions.iter()).map(|(topic, _)| topic.clone()));
        topics.extend(Offsets::Start.read(client, group).unwrap_or_default().into_keys().map(|(topic, _)| topic));
    }
    if topics.is_empty() && delay_ms > 0 {
        note(&format!(
            "No topics of group {group} are known yet. Their retention must be longer than its delay of {delay}."
        ));
    }
    for topic in &topics {
        let configs = Owner::Topic(topic).describe(client, to, &["retention.ms", "cleanup.policy"]).unwrap_or_default();
        let Ok(retention_ms @ 0..) = value(&configs, "retention.ms").parse::<i64>() else { continue };
        if !value(&configs, "cleanup.policy").contains("delete") {
            continue;
        }
        let retention = Millis(retention_ms);
        let all_ms = delay_ms.saturating_add(backoffs_ms);
        if delay_ms > 0 && retention_ms <= delay_ms {
            note(&format!(
                "chronik: warning: group {group} has a delay of {delay}, but topic {topic} keeps records for only {retention}. \
                 They can be deleted before they are due. Raise the topic's retention.ms, or lower {DELAY}."
            ));
        } else if retention_ms <= all_ms {
            note(&format!(
                "chronik: warning: a job of group {group} can wait for {} until its last delivery, but topic {topic} keeps \
                 records for only {retention}. Jobs that wait for a retry can be deleted without a dead letter. Raise the \
                 topic's retention.ms, or lower {BACKOFF}.",
                Millis(all_ms)
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn back_offs_double_up_to_their_limit_between_all_deliveries() {
        assert_eq!(all_backoffs_ms(10, 1_000, 5), 10 + 20 + 40 + 80);
        assert_eq!(all_backoffs_ms(10, 25, 5), 10 + 20 + 25 + 25);
        assert_eq!(all_backoffs_ms(100, 25, 3), 100 + 100);
        assert_eq!(all_backoffs_ms(0, 25, 5), 0);
    }
}
