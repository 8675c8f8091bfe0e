//! Changes of a group that belong together.

use super::records::{self, Key};
use super::{GroupMembers, Protocol};
use crate::coordinator::journal::{Applied, COMMAND_BYTES_MAX, Change as _};
use crate::group::coordinator::{Coordinator, GroupError, Reply};
use crate::group::records::Change;
use crate::group::state::Group;
use crate::group::writes::OnCommit;

/// Applies changes of a group one after the other, so that each decision is based on the previous one. They are written as one
/// batch, or undone together. Only more than [`COMMAND_BYTES_MAX`] are written as several batches.
pub struct Edit<'a, K> {
    pub id: &'a str,
    pub group: &'a mut Group<K>,
    pub applied: Vec<Applied<Change>>,
}

impl<'a, K> Edit<'a, K> {
    pub fn new(id: &'a str, group: &'a mut Group<K>) -> Self {
        Self { id, group, applied: Vec::new() }
    }

    pub fn group_members<P: Protocol>(&self) -> &GroupMembers<P> {
        P::group_members(self.group)
    }

    pub fn group_members_mut<P: Protocol>(&mut self) -> &mut GroupMembers<P> {
        P::group_members_mut(self.group)
    }

    pub fn set<P: Protocol>(&mut self, change: records::Change<P>) {
        self.apply(Change::GroupMembers { group: self.id.to_owned(), change: P::any(change) });
    }

    pub fn apply(&mut self, change: Change) {
        let undo = self.group.apply(change.clone());
        self.applied.push(Applied { change, undo });
    }

    /// The approximate size of the changes in the log.
    pub fn weight_bytes(&self) -> u64 {
        self.applied.iter().map(|applied| applied.change.weight_bytes()).sum()
    }

    /// Deletes the records of a member.
    pub fn delete_member<P: Protocol>(&mut self, id: &str) {
        for key in [Key::Current(id.to_owned()), Key::Target(id.to_owned()), Key::Member(id.to_owned())] {
            if self.group_members::<P>().record(&key).is_some() {
                self.set(records::Change::<P>::deletion(key));
            }
        }
    }

    /// Deletes all records of the group members. The offsets stay.
    pub fn delete_group_members(&mut self) {
        let deletions: Vec<_> = self.group.member_records().map(|change| change.deletion()).collect();
        for change in deletions {
            self.apply(Change::GroupMembers { group: self.id.to_owned(), change });
        }
        self.group.consumers.sessions.clear();
    }

    pub fn undo(self) {
        for Applied { undo, .. } in self.applied.into_iter().rev() {
            self.group.apply(undo);
        }
        self.group.forget_comparisons();
    }
}

impl<K> Coordinator<K> {
    /// Decides a request, and answers it when the records are committed on which the answer is based. Nothing changes if the
    /// decision is an error.
    pub(in crate::group) fn decide<T>(
        &mut self,
        id: &str,
        may_create: bool,
        key: K,
        reply: impl FnOnce(Result<T, GroupError>) -> Reply,
        decide: impl FnOnce(&mut Self, &mut Edit<'_, K>) -> Result<T, GroupError>,
    ) {
        let refused = match self.groups.get(id) {
            _ if self.in_doubt.contains(id) => Some(GroupError::NotAvailable),
            Some(_) => None,
            None if !may_create => Some(GroupError::NotFound),
            None if self.groups.len() >= self.settings.groups_max => Some(GroupError::NotAvailable),
            None => {
                self.groups.insert(id.to_owned(), Box::default());
                None
            }
        };
        if let Some(error) = refused {
            return self.reply(key, reply(Err(error)));
        }
        self.with_group(id, |this, id, group| {
            let mut edit = Edit::new(id, group);
            match decide(this, &mut edit) {
                Ok(answer) => this.write_edit(edit, OnCommit::Reply(key, reply(Ok(answer)))),
                Err(error) => {
                    edit.undo();
                    this.reply(key, reply(Err(error)));
                }
            }
        });
        self.remove_if_unused(id);
    }

    /// Writes the changes, if there are any. Otherwise an answer waits only for earlier changes of the group.
    pub(in crate::group) fn write_edit(&mut self, edit: Edit<'_, K>, on_commit: OnCommit<K>) {
        if !edit.applied.is_empty() {
            let last = self.write_first_batches(edit.id, edit.weight_bytes(), edit.applied);
            self.effects.push_back(self.journal.write_applied(edit.id, last, on_commit));
        } else if let OnCommit::Reply(key, reply) = on_commit {
            self.reply_after_pending_writes(edit.id, key, reply);
        }
    }

    /// Writes changes until the rest fits into one batch, and returns the rest.
    ///
    /// The later batches can get lost. So the group epoch comes first. The epoch of the target assignment follows the targets, and
    /// is then behind it: the next heartbeat calculates the assignment again.
    fn write_first_batches(&mut self, id: &str, bytes: u64, mut applied: Vec<Applied<Change>>) -> Vec<Applied<Change>> {
        if bytes <= COMMAND_BYTES_MAX {
            return applied;
        }
        applied.sort_by_key(
            |it| !matches!(&it.change, Change::GroupMembers { change, .. } if change.key().1 == Key::Epoch),
        );
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for one in applied {
            let weight = one.change.weight_bytes();
            if bytes + weight > COMMAND_BYTES_MAX && !batch.is_empty() {
                self.effects.push_back(self.journal.write_applied(id, std::mem::take(&mut batch), OnCommit::Nothing));
                bytes = 0;
            }
            bytes += weight;
            batch.push(one);
        }
        batch
    }
}
