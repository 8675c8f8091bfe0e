//! What changes while the broker runs: engines are added or upgraded, and the processes of engines end and start again.

use super::{Configured, Engines};
use chronik_core::copies::LogLocation;
use chronik_core::ids::LogId;
use chronik_core::wal::WalEngine;
use chronik_runtime::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

/// What has changed since [`Engines::take_changes`].
#[derive(Default)]
pub struct Changes {
    /// The engines whose processes have ended or started.
    pub restarted: BTreeSet<String>,
    /// An engine can be used that could not be used before.
    pub has_new_engine: bool,
}

/// The states of the engines that run in processes of their own.
#[derive(Default)]
pub struct Processes {
    /// The engines without a process, with the reasons.
    ended: Mutex<BTreeMap<String, String>>,
    pub(super) changes: Mutex<Changes>,
}

impl Processes {
    /// The process of this engine has ended for this reason, and its logs have failed. With `None` it runs again.
    pub fn report(&self, engine: &str, ended: Option<String>) {
        match ended {
            Some(why) => lock(&self.ended).insert(engine.to_owned(), why),
            None => lock(&self.ended).remove(engine),
        };
        lock(&self.changes).restarted.insert(engine.to_owned());
    }

    /// Why the engine has no process now.
    pub fn ended(&self, engine: &str) -> Option<String> {
        lock(&self.ended).get(engine).cloned()
    }
}

impl Engines {
    /// Adds an engine with these logs, or describes one anew after its upgrade.
    pub fn add_later(&self, name: &str, label: String, engine: Arc<dyn WalEngine>, logs: &[LogId]) {
        let (is_new, mut configured) = (self.stored(name).is_none(), Configured::new(label, engine));
        configured.refused = self.get(name).map(|former| former.refused.clone()).unwrap_or_default();
        // If another engine serves a replica already, the next start compares the two logs.
        for log in logs.iter().filter(|log| self.paired_log(**log).is_none()) {
            lock(&self.replica(*log).kept_by).insert(LogLocation::of_engine(name));
        }
        self.replace(name, configured);
        if is_new {
            let mut absent = lock(&self.absent.engines);
            if absent.remove(name) && absent.is_empty() {
                lock(&self.absent.doubtful).clear();
            }
            lock(&self.processes.changes).has_new_engine = true;
        }
    }

    /// Like [`Self::add_unusable`], while the broker runs.
    pub fn add_unusable_later(&self, name: &str, why: String) {
        self.replace(name, Configured::unusable(name, why));
    }

    /// The controller learns of the engine last, so that it creates no topic before the engine is there.
    fn replace(&self, name: &str, configured: Configured) {
        let traits = configured.traits();
        self.added.push(name, configured);
        self.added_traits.push(name, traits);
    }

    pub fn take_changes(&self) -> Changes {
        std::mem::take(&mut *lock(&self.processes.changes))
    }

    /// Whether the engine is not configured, or has not started.
    pub fn is_missing(&self, name: &str) -> bool {
        self.stored(name).is_none()
    }
}
