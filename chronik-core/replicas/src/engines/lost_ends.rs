//! The only copies whose damaged ends are being given up.
//!
//! That takes two steps: the log is truncated, and then gets the batches of
//! [`chronik_core::repair::giving_up::lost_end`]. The state file [`LOST_ENDS`] lets the next start complete the second
//! step. It never permits a truncation.
//!
//! The state file is a list with `LOG` for each log, and after its truncation also `LOG@END`, which release 0.3.0
//! ignores.

use super::created::replicas_of;
use super::state_files::{LOST_ENDS, StateFiles};
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::Image;
use chronik_core::metadata::engines::BUILT_IN;
use chronik_runtime::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// How far the end of a log was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LostEnd {
    /// The state file is damaged, and may have named this log.
    Unknown,
    Ordered,
    /// The log was truncated at this offset.
    Truncated(Offset),
}

pub(crate) struct LostEnds {
    state_files: Arc<StateFiles>,
    /// Wakes the task that calls [`Self::write`].
    has_work: Arc<Notify>,
    logs: Mutex<BTreeMap<String, LostEnd>>,
    /// The content of the state file; `None` after a failed write. Held during a write.
    stored: tokio::sync::Mutex<Option<BTreeSet<String>>>,
}

impl LostEnds {
    pub(super) fn new(state_files: Arc<StateFiles>, has_work: Arc<Notify>) -> Self {
        Self { state_files, has_work, logs: Mutex::default(), stored: Default::default() }
    }

    pub(super) async fn read(&self) -> io::Result<()> {
        let stored: BTreeSet<String> = self.state_files.read(LOST_ENDS).await?;
        // `LOG` sorts before `LOG@END`.
        for text in &stored {
            let mut logs = lock(&self.logs);
            let Some((log, end)) = text.split_once('@') else {
                logs.insert(text.clone(), LostEnd::Ordered);
                continue;
            };
            if let Some((state, end)) = logs.get_mut(log).zip(end.parse().ok()) {
                *state = LostEnd::Truncated(Offset(end));
            }
        }
        *self.stored.lock().await = Some(stored);
        Ok(())
    }

    /// Forgets the logs that are no longer those of replicas. The image must be up to date.
    pub(super) fn forget_former(&self, node: NodeId, image: &Image) {
        let mut logs = lock(&self.logs);
        if !logs.is_empty() {
            let own: BTreeSet<_> = replicas_of(node, image).map(|(id, ..)| id.to_string()).collect();
            logs.retain(|log, _| own.contains(log));
        }
    }

    pub(crate) fn get(&self, id: LogId) -> Option<LostEnd> {
        lock(&self.logs).get(&id.to_string()).copied()
    }

    /// The state file is written in the background.
    pub(crate) fn forget(&self, id: LogId) {
        if lock(&self.logs).remove(&id.to_string()).is_some() {
            self.has_work.notify_one();
        }
    }

    /// Durable on return. After a failure, the log has its former state.
    pub(crate) async fn record(&self, id: LogId, state: Option<LostEnd>) -> io::Result<()> {
        let replace = |state| match state {
            Some(state) => lock(&self.logs).insert(id.to_string(), state),
            None => lock(&self.logs).remove(&id.to_string()),
        };
        let former = replace(state);
        let written = self.write().await;
        if written.is_err() {
            replace(former);
        }
        written
    }

    /// Writes the state file if it is outdated.
    pub(crate) async fn write(&self) -> io::Result<()> {
        if self.state_files.store().is_none() {
            return Ok(());
        }
        let mut stored = self.stored.lock().await;
        let mut content = BTreeSet::new();
        for (log, state) in &*lock(&self.logs) {
            match state {
                // The damaged state file stays, so that the next start doubts this log, too.
                LostEnd::Unknown => return Ok(()),
                LostEnd::Ordered => content.extend([log.clone()]),
                LostEnd::Truncated(end) => content.extend([log.clone(), format!("{log}@{end}")]),
            }
        }
        if stored.as_ref() != Some(&content) || self.state_files.is_damaged(LOST_ENDS) {
            *stored = None;
            self.state_files.write(LOST_ENDS, &content).await?;
            *stored = Some(content);
        }
        Ok(())
    }

    /// Call it before the logs are opened.
    pub(super) fn expect(&self, node: NodeId, image: &Image, is_open: impl Fn(LogId) -> bool) {
        if !self.state_files.is_damaged(LOST_ENDS) {
            return;
        }
        for (id, topic, state) in replicas_of(node, image) {
            if state.is_only_copy(node) && topic.config.storage == BUILT_IN && !is_open(id) {
                lock(&self.logs).entry(id.to_string()).or_insert(LostEnd::Unknown);
            }
        }
    }
}
