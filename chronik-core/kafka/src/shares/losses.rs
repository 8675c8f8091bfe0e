//! Remembers for the status which share groups have lost records that waited for a retry, or dead letters.

use chronik_core::ids::TopicId;
use chronik_core::metadata::Image;
use chronik_core::metadata::topic_config::CleanupPolicy;
use chronik_core::partition::retention::Retention;
use chronik_core::problems::queues::{
    DELETED_JOBS_REPORTED_FOR, DeletedJobs, LOST_LETTERS_REPORTED_FOR, LetterLoss, LostLetters,
};
use chronik_core::share::coordinator::ShareKey;
use chronik_core::share::partition::Limits;
use chronik_core::time::Monotonic;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The pairs of group and topic that are remembered. The status names only a few, and the metrics count all.
const PAIRS_MAX: usize = 100;

#[derive(Default)]
pub(super) struct Losses {
    jobs: Mutex<BTreeMap<(String, TopicId), Loss>>,
    letters: Mutex<BTreeMap<(String, TopicId, LetterLoss), Letters>>,
}

struct Loss {
    records: u64,
    last: Monotonic,
    /// Other settings end the report, since they are the remedy.
    settings: (Retention, Limits),
}

fn settings(image: &Image, group: &str, topic: TopicId) -> Option<(Retention, Limits)> {
    Some((image.topic_by_id(topic)?.config.retention(), image.share_group_config(group).limits))
}

fn forget_ended(all: &mut BTreeMap<(String, TopicId), Loss>, image: &Image, now: Monotonic) {
    all.retain(|(group, topic), loss| {
        now < loss.last + DELETED_JOBS_REPORTED_FOR && settings(image, group, *topic) == Some(loss.settings)
    });
}

struct Letters {
    lost: LostLetters,
    last: Monotonic,
    settings: LetterSettings,
}

/// The settings that can cause a loss of letters. Other ones end the report, since they are the remedy.
#[derive(PartialEq)]
struct LetterSettings {
    of_jobs: (Retention, CleanupPolicy),
    copies_records: bool,
    /// The id, the policy and the limits of the dead-letter topic.
    of_letters: Option<(TopicId, CleanupPolicy, usize, usize)>,
}

impl LetterSettings {
    fn of(image: &Image, group: &str, topic: TopicId) -> Option<Self> {
        let (jobs, group) = (&image.topic_by_id(topic)?.config, image.share_group_config(group));
        let of_letters = image.topic(&group.dead_letter_topic).map(|it| {
            (it.id, it.config.cleanup_policy, it.config.max_message_bytes, it.config.max_decompressed_message_bytes)
        });
        Some(Self {
            of_jobs: (jobs.retention(), jobs.cleanup_policy),
            copies_records: group.copies_records,
            of_letters,
        })
    }
}

fn forget_ended_letters(all: &mut BTreeMap<(String, TopicId, LetterLoss), Letters>, image: &Image, now: Monotonic) {
    all.retain(|(group, topic, _), it| {
        now < it.last + LOST_LETTERS_REPORTED_FOR
            && LetterSettings::of(image, group, *topic).as_ref() == Some(&it.settings)
    });
}

impl Losses {
    /// Records the offsets of a share partition that have no complete letters.
    pub(crate) fn record_letters(&self, image: &Image, key: &ShareKey, lost: &[(i64, LetterLoss)], now: Monotonic) {
        let (group, log) = (&key.group, key.log);
        let Some(topic) = image.topic_by_id(log.topic) else { return };
        let mut all = lock(&self.letters);
        forget_ended_letters(&mut all, image, now);
        for (offset, loss) in lost {
            let key = (group.clone(), log.topic, *loss);
            if !all.contains_key(&key)
                && all.len() < PAIRS_MAX
                && let Some(settings) = LetterSettings::of(image, group, log.topic)
            {
                let lost = LostLetters::new(group, &topic.name, *loss);
                all.insert(key.clone(), Letters { lost, last: now, settings });
            }
            if let Some(letters) = all.get_mut(&key) {
                letters.lost.add(log.partition, *offset);
                letters.last = now;
            }
        }
    }

    pub fn letters(&self, image: &Image, now: Monotonic) -> Vec<LostLetters> {
        let mut all = lock(&self.letters);
        forget_ended_letters(&mut all, image, now);
        all.values().map(|it| it.lost.clone()).collect()
    }

    pub fn record(&self, image: &Image, group: &str, topic: TopicId, records: u64, now: Monotonic) {
        let Some(settings) = settings(image, group, topic) else { return };
        let key = (group.to_owned(), topic);
        let mut all = lock(&self.jobs);
        forget_ended(&mut all, image, now);
        let earlier = all.remove(&key).map_or(0, |loss| loss.records);
        if all.len() < PAIRS_MAX {
            all.insert(key, Loss { records: earlier + records, last: now, settings });
        }
    }

    pub fn recent(&self, image: &Image, now: Monotonic) -> Vec<DeletedJobs> {
        let mut all = lock(&self.jobs);
        forget_ended(&mut all, image, now);
        let mut recent = Vec::new();
        for ((group, id), loss) in all.iter() {
            if let Some(topic) = image.topic_by_id(*id) {
                recent.push(DeletedJobs { group: group.clone(), topic: topic.name.to_string(), records: loss.records });
            }
        }
        recent
    }
}
