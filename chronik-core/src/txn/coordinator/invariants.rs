//! The changes that a transactional id may go through, checked in debug builds. This holds for any state that the log contains.

use super::Coordinator;
use crate::ids::ProducerId;
use crate::txn::state::{State, Transaction};

impl<K> Coordinator<K> {
    /// `next` may follow the latest state of the id. `None` deletes it.
    pub(super) fn assert_may_write(&self, id: &str, next: Option<&Transaction>) {
        if !cfg!(debug_assertions) {
            return;
        }
        let to = next.map(|next| next.state);
        debug_assert!(
            !self.journal.is_busy(id) || to == Some(State::Ongoing),
            "{id:?} changes to {to:?} while its previous change is pending"
        );
        let Some(entry) = self.entries.get(id) else { return };
        let Some(was) = &entry.decided else { return };
        let is_allowed = match was.state {
            State::Empty | State::CompleteCommit | State::CompleteAbort => {
                matches!(to, None | Some(State::Empty | State::Ongoing | State::PrepareAbort))
            }
            State::Ongoing => matches!(to, Some(State::Ongoing | State::PrepareCommit | State::PrepareAbort)),
            State::PrepareCommit => to == Some(State::CompleteCommit),
            State::PrepareAbort => to == Some(State::CompleteAbort),
        };
        debug_assert!(is_allowed, "{id:?} changes from {:?} to {to:?}", was.state);
        if was.state.prepares().is_some() {
            let unmarked = entry.unmarked.as_ref().map(|(_, partitions)| partitions.len());
            debug_assert_eq!(unmarked, Some(0), "{id:?} completes its transaction before all markers are written");
        }

        let Some(next) = next else { return };
        if was.state == State::Ongoing {
            let (before, after) = (was.partitions.len(), next.partitions.len());
            debug_assert!(before <= after, "the transaction of {id:?} keeps {after} of its {before} partitions");
            debug_assert_eq!(next.producer, was.producer, "the transaction of {id:?} changes its producer id");
        }
        let gets_new_id = next.epoch == 0 && (was.needs_producer_id() || was.next_producer != ProducerId::NONE);
        debug_assert!(
            gets_new_id || (next.producer == was.producer && next.epoch >= was.epoch),
            "{id:?} changes from producer {} in epoch {} to producer {} in epoch {}",
            was.producer,
            was.epoch,
            next.producer,
            next.epoch
        );
    }
}
