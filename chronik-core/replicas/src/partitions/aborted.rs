//! The transactions that this node has aborted because a loss had made their outcome unknown. The status names them until an
//! operator has run a scrub.

use crate::engines::Engines;
use crate::engines::state_files::ABORTED_TRANSACTIONS;
use chronik_core::problems::coordinators::AbortedTransaction;
use chronik_runtime::lock;
use std::sync::Mutex;

/// The node's log has further ones.
const NAMED_MAX: usize = 1_000;

#[derive(Default)]
pub struct Aborted {
    all: Mutex<Vec<AbortedTransaction>>,
    /// The content of the state file, once it was read. Held during a change.
    stored: tokio::sync::Mutex<Option<Vec<AbortedTransaction>>>,
}

impl Aborted {
    pub fn all(&self) -> Vec<AbortedTransaction> {
        lock(&self.all).clone()
    }

    pub async fn add(&self, engines: &Engines, aborted: Vec<AbortedTransaction>) {
        let add = |all: &mut Vec<_>| {
            let new = aborted.into_iter().filter(|it| !all.contains(it)).take(NAMED_MAX.saturating_sub(all.len()));
            all.append(&mut new.collect());
        };
        self.change(engines, add).await;
    }

    /// If the disk refuses the state file, the change lasts only until a restart.
    pub async fn change(&self, engines: &Engines, change: impl FnOnce(&mut Vec<AbortedTransaction>)) {
        let mut stored = self.stored.lock().await;
        if stored.is_none() {
            let read: Vec<_> = engines.state_files.read(ABORTED_TRANSACTIONS).await.unwrap_or_default();
            lock(&self.all).clone_from(&read);
            *stored = Some(read);
        }
        change(&mut lock(&self.all));
        let all = self.all();
        let is_due = Some(&all) != stored.as_ref() || engines.state_files.is_damaged(ABORTED_TRANSACTIONS);
        if is_due && engines.state_files.write(ABORTED_TRANSACTIONS, &all).await.is_ok() {
            *stored = Some(all);
        }
    }
}
