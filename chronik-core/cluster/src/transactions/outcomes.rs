//! The outcomes of transactions that the controller has yet to store for deleted topics ([`chronik_core::partition::outcomes::Outcomes`]).

use chronik_core::ids::{ProducerId, TopicId};
use chronik_core::metadata::Topic;
use chronik_core::metadata::undo::Command;
use chronik_core::time::Timestamp;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// Outcomes in one request. Further ones are dropped.
const OUTCOMES_MAX: usize = 1_000;

/// The name and the id of a topic, and the time of its deletion.
type Deletion = (Arc<str>, TopicId, Timestamp);

/// An outcome may be lost here. Its transaction adds it again until the metadata has it.
#[derive(Default)]
pub struct UnstoredOutcomes {
    commits: Mutex<BTreeMap<(Deletion, ProducerId), bool>>,
    added: Notify,
}

impl UnstoredOutcomes {
    pub(super) fn add(&self, topic: &Topic, producer: ProducerId, commits: bool) {
        let mut all = lock(&self.commits);
        if let Some(deleted) = topic.undo.deleted.filter(|_| all.len() < OUTCOMES_MAX) {
            all.entry(((topic.name.clone(), topic.id, deleted), producer)).or_insert(commits);
            self.added.notify_one();
        }
    }

    /// Waits for outcomes, and returns the commands that store them.
    pub async fn take(&self) -> Vec<(String, Command)> {
        self.added.notified().await;
        let mut by_deletion = BTreeMap::<Deletion, Vec<_>>::new();
        for ((deletion, producer), commits) in std::mem::take(&mut *lock(&self.commits)) {
            by_deletion.entry(deletion).or_default().push((producer, commits));
        }
        let command =
            |((name, id, at), outcomes): (Deletion, _)| (name.to_string(), Command::StoreOutcomes(id, at, outcomes));
        by_deletion.into_iter().map(command).collect()
    }
}
