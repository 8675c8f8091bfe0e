//! Remembers for the status which share groups have lost records that waited for a retry.

use crate::runtime::lock;
use chronik_core::ids::TopicId;
use chronik_core::metadata::Image;
use chronik_core::partition::retention::Retention;
use chronik_core::problems::queues::{DELETED_JOBS_REPORTED_FOR, DeletedJobs};
use chronik_core::share::partition::Limits;
use chronik_core::time::Monotonic;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The pairs of group and topic that are remembered. The status names only a few, and the metrics count all.
const PAIRS_MAX: usize = 100;

#[derive(Default)]
pub(super) struct Losses(Mutex<BTreeMap<(String, TopicId), Loss>>);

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

impl Losses {
    pub fn note(&self, image: &Image, group: &str, topic: TopicId, records: u64, now: Monotonic) {
        let Some(settings) = settings(image, group, topic) else { return };
        let key = (group.to_owned(), topic);
        let mut all = lock(&self.0);
        forget_ended(&mut all, image, now);
        let earlier = all.remove(&key).map_or(0, |loss| loss.records);
        if all.len() < PAIRS_MAX {
            all.insert(key, Loss { records: earlier + records, last: now, settings });
        }
    }

    pub fn recent(&self, image: &Image, now: Monotonic) -> Vec<DeletedJobs> {
        let mut all = lock(&self.0);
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
