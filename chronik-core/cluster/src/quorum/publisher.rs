//! Passes metadata changes from the Raft thread to their listeners.
//!
//! Listeners may take long, for example to open or truncate logs. So they run in a task of the runtime that serves
//! clients, one update after the other, while the Raft thread continues. **Bounded**: if the task falls behind, updates
//! are merged into one with the newest image.
//!
//! A new topic is published when its logs exist, and a deletion is answered when they are gone. Both waits end as soon as another kind
//! of change is queued, such as a new leader.

use chronik_core::ids::Offset;
use chronik_core::metadata::{Change, Delta, Image};
use chronik_replicas::metadata::MetadataListener;
use chronik_replicas::metadata::writer::{Outcome, Proposal};
use chronik_runtime::watch;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// Queued updates. Further ones are merged.
const UPDATES_MAX: usize = 256;

/// A metadata change with the proposals that are answered once its listeners have run.
pub struct Update {
    pub image: Arc<Image>,
    pub delta: Delta,
    pub answers: Vec<(Box<dyn Proposal>, Outcome)>,
}

enum Item {
    Update(Update),
    Listen(Arc<dyn MetadataListener>, oneshot::Sender<()>),
}

/// The sending half, used by the Raft thread.
pub struct Publisher {
    items: mpsc::Sender<Item>,
    pending: Option<Update>,
    images: watch::Receiver<Arc<Image>>,
    /// The position after the last change that must not wait for logs.
    urgent: watch::Sender<Offset>,
}

/// The task that calls the listeners.
pub struct PublisherTask {
    items: mpsc::Receiver<Item>,
    publish: watch::Sender<Arc<Image>>,
    urgent: watch::Receiver<Offset>,
}

/// Creates both halves, with an initial image.
pub fn channel(image: Arc<Image>) -> (Publisher, PublisherTask, watch::Receiver<Arc<Image>>) {
    let (sender, items) = mpsc::channel(UPDATES_MAX);
    let (publish, images) = watch::channel(image);
    let (urgent, last_urgent) = watch::channel(Offset::ZERO);
    let publisher = Publisher { items: sender, pending: None, images: images.clone(), urgent };
    (publisher, PublisherTask { items, publish, urgent: last_urgent }, images)
}

impl Publisher {
    pub fn push(&mut self, update: Update) {
        if !update.delta.changes.is_empty() && !may_wait_for_logs(&update.delta) {
            self.urgent.send_replace(update.image.position().next);
        }
        match &mut self.pending {
            Some(pending) => {
                pending.image = update.image;
                pending.delta.changes.extend(update.delta.changes);
                pending.answers.extend(update.answers);
            }
            None => self.pending = Some(update),
        }
        self.flush();
    }

    /// Sends the pending update if the queue is not full.
    pub fn flush(&mut self) {
        let Some(update) = self.pending.take() else { return };
        match self.items.try_send(Item::Update(update)) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(Item::Update(update))) => self.pending = Some(update),
            // The broker is stopping: the task has ended.
            Err(_) => {}
        }
    }

    /// Registers a listener. `reply` is sent when [`MetadataListener::begin`] has returned.
    pub fn listen(&self, listener: Arc<dyn MetadataListener>, reply: oneshot::Sender<()>) {
        // Listeners are registered at the start of the broker, when the queue is not full. If it were, `reply` would be
        // dropped, which the caller notices.
        let _ = self.items.try_send(Item::Listen(listener, reply));
    }

    /// The images for which all listeners have run.
    pub fn images(&self) -> watch::Receiver<Arc<Image>> {
        self.images.clone()
    }
}

/// Whether the change creates or deletes partitions, and changes no other one.
fn may_wait_for_logs(delta: &Delta) -> bool {
    let needs_disk =
        |it: &Change| matches!(it, Change::PartitionAdded { .. } | Change::TopicDeleted(_) | Change::TopicErased(_));
    delta.changes.iter().any(needs_disk)
        && !delta.changes.iter().any(|it| matches!(it, Change::PartitionChanged { .. }))
}

impl PublisherTask {
    async fn wait_for_logs(&mut self, listeners: &[Arc<dyn MetadataListener>], image: &Image, delta: &Delta) {
        if !may_wait_for_logs(delta) {
            return;
        }
        let position = image.position().next;
        for listener in listeners {
            tokio::select! {
                biased;
                () = listener.wait_for_logs() => {}
                () = async { drop(self.urgent.wait_for(|urgent| *urgent >= position).await) } => return,
            }
        }
    }

    /// Runs until the Raft thread has ended.
    pub fn run(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut listeners: Vec<Arc<dyn MetadataListener>> = Vec::new();
            while let Some(item) = self.items.recv().await {
                match item {
                    Item::Listen(listener, reply) => {
                        let image = self.publish.borrow().clone();
                        listener.begin(&image).await;
                        listeners.push(listener);
                        let _ = reply.send(());
                    }
                    Item::Update(Update { image, delta, answers }) => {
                        if !delta.changes.is_empty() {
                            for listener in &listeners {
                                listener.applied(&image, &delta).await;
                            }
                        }
                        self.wait_for_logs(&listeners, &image, &delta).await;
                        self.publish.send_replace(image.clone());
                        if !delta.changes.is_empty() {
                            for listener in &listeners {
                                listener.published(&image, &delta).await;
                            }
                        }
                        self.wait_for_logs(&listeners, &image, &delta).await;
                        answers.into_iter().for_each(|(proposal, outcome)| proposal.answer(outcome));
                    }
                }
            }
        })
    }
}

/// The changes between two images that are not consecutive, as after the installation of a snapshot.
pub fn difference(before: &Image, after: &Image) -> Delta {
    let mut changes = Vec::new();
    let topics = |image: &Image| image.topics().map(|topic| (topic.id, topic.clone())).collect::<BTreeMap<_, _>>();
    let (old, new) = (topics(before), topics(after));
    for (id, topic) in &old {
        if !new.contains_key(id) {
            changes.push(Change::TopicDeleted(topic.clone()));
        }
    }
    let erased = before.soft_deleted_topics().filter(|topic| after.existing_or_soft_deleted(topic.id).is_none());
    changes.extend(erased.map(|topic| Change::TopicErased(topic.clone())));
    for (id, topic) in &new {
        let known = old.get(id).map_or(0, |known| known.partitions.len());
        if known == 0 {
            changes.push(Change::TopicCreated(*id));
        }
        for partition in 0..i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX) {
            let topic = *id;
            changes.push(if (partition as usize) < known {
                Change::PartitionChanged { topic, partition }
            } else {
                Change::PartitionAdded { topic, partition }
            });
        }
        changes.push(Change::TopicConfig(*id));
    }
    changes.extend(after.brokers().keys().map(|node| Change::BrokerRegistered(*node)));
    let gone = before.brokers().iter().filter(|(node, _)| after.broker(**node).is_none());
    changes.extend(gone.map(|(_, broker)| Change::BrokerUnregistered(broker.clone())));
    let others = [
        Change::Cluster,
        Change::Features,
        Change::BrokerConfig,
        Change::GroupConfig,
        Change::ClientQuotas,
        Change::ProducerIds,
    ];
    changes.extend(others);
    Delta { changes }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::ids::{LeaderEpoch, TopicId};
    use chronik_core::metadata::Position;

    struct HungDisk;

    #[async_trait::async_trait]
    impl MetadataListener for HungDisk {
        async fn begin(&self, _: &Arc<Image>) {}
        async fn applied(&self, _: &Arc<Image>, _: &Delta) {}
        async fn wait_for_logs(&self) {
            std::future::pending().await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn new_topics_wait_for_their_logs_until_a_leader_changes() {
        let at = |next| {
            Arc::new(Image::empty(Default::default()).at(Position { next: Offset(next), epoch: LeaderEpoch(1) }))
        };
        let (mut publisher, task, images) = channel(at(1));
        tokio::spawn(task.run());
        publisher.listen(Arc::new(HungDisk), oneshot::channel().0);
        let (topic, partition) = (TopicId([7; 16]), 0);
        let added = || Change::PartitionAdded { topic, partition };
        for (next, change, published) in
            [(2, added(), 1), (3, added(), 1), (4, Change::PartitionChanged { topic, partition }, 4), (5, added(), 4)]
        {
            publisher.push(Update { image: at(next), delta: Delta { changes: vec![change] }, answers: Vec::new() });
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            assert_eq!(images.borrow().position().next, Offset(published));
        }
    }
}
