//! The follower's part of the driver: appends the leader's records and reports progress.

use super::{Completion, Cut, HostEffect, PartitionDriver, Role};
use super::{Part, RoleChange};
use crate::batch::Batch;
use crate::ids::{NodeId, Offset};
use crate::partition::follower::{Effect, Offline, Phase};
use crate::pending::{Done, Started};
use crate::replication::Message;
use crate::replication::Progress;
use crate::time::Now;
use crate::wal::{Refused, Run, WalError};

impl<K> PartitionDriver<K> {
    /// Whether this is a follower that gets its leader's records, and has all that it knows to be committed.
    pub fn keeps_up(&self) -> bool {
        self.follower().is_some_and(|follower| follower.phase() == Phase::Streaming && !follower.lacks_committed())
    }

    /// The channel could not get records that this node has sent through the object store.
    pub fn missed_records(&mut self, from: NodeId, now: Now) {
        if let Role::Follower(follower, Some(leader)) = &mut self.role
            && *leader == from
        {
            follower.missed_records(now);
            self.run(now);
        }
    }

    pub(super) fn run_follower(&mut self, now: Now) -> bool {
        let mut busy = false;
        while let Role::Follower(follower, leader) = &mut self.role
            && let Some(effect) = follower.poll_effect()
        {
            busy = true;
            match effect {
                Effect::Send(mut message) => {
                    if let Message::Attach(attach) = &mut message {
                        attach.files_from.take_if(|_| !self.log.segmented().is_some_and(|log| log.receives_files()));
                    }
                    if let Some(to) = *leader {
                        self.outward.push(HostEffect::Send { to, message });
                    }
                }
                Effect::Append { at, batch } => self.append_sent(at, &batch, now),
                Effect::Sync { upto } => self.sync(upto, now),
                Effect::Truncate { from } => self.outward.push(HostEffect::Cut(Cut::From(from))),
                Effect::Reset { start, known } => self.outward.push(HostEffect::Cut(Cut::All { start, known })),
                Effect::File(step) => self.queue_file_step(step),
                Effect::Trim { upto } => self.outward.push(HostEffect::Trim { upto }),
                Effect::WatermarkAdvanced { to } => self.outward.push(HostEffect::WatermarkAdvanced { to }),
                Effect::Offline(why) => {
                    self.failed |= matches!(why, Offline::Stale { .. });
                    self.outward.push(HostEffect::Offline(why));
                }
            }
        }
        self.grant_credit(now) || busy
    }

    /// Tells the former leader that the stream has ended. It may not learn that from the metadata ([`crate::outlier::release`]).
    /// Earlier releases ignore a report with another epoch.
    pub(super) fn leave_leader(&mut self, next: &RoleChange) {
        let Role::Follower(_, Some(to)) = self.role else { return };
        let stays = matches!(next.part, Part::Follow { leader, .. } if leader == Some(to));
        if !stays && self.sessions.contains(&to) {
            let [log_start, written_end, durable_end] = [Offset::ZERO; 3];
            let progress = Progress { epoch: next.epoch, log_start, written_end, durable_end, credit_bytes: 0 };
            self.outward.push(HostEffect::Send { to, message: Message::Progress(progress) });
        }
    }

    /// A throttled follower gives its leader credit as the broker's throttle allows.
    fn grant_credit(&mut self, now: Now) -> bool {
        let Role::Follower(follower, _) = &mut self.role else { return false };
        let Some(wanted) = follower.credit_wanted(now.monotonic) else { return false };
        match self.throttles.follower.ask(now.monotonic, wanted) {
            Ok(bytes) => {
                follower.grant(bytes);
                // The granted credit counts as used. If the session ends, at most one window is lost.
                self.throttles.follower.settle(bytes, bytes);
            }
            Err(until) => follower.hold(until),
        }
        true
    }

    /// **Copies** the header (61 bytes); the records are shared with the frame that they were received in.
    fn append_sent(&mut self, at: Offset, batch: &Batch, now: Now) {
        self.assert_continues(at, &batch.header);
        let run = Run {
            base: at,
            next_offset: batch.header.next_offset(),
            epoch: batch.header.leader_epoch,
            max_timestamp: batch.header.max_timestamp,
            bytes: batch.to_verified_payload(),
        };
        match self.log.append(run, Done::new(self.inboxes.written.clone(), self.cuts)) {
            Ok(started) => {
                self.writes.begin(now.monotonic);
                if let Started::Now(outcome) = started {
                    self.handle_completion(Completion::Written(self.cuts, outcome), now);
                }
            }
            Err(rejected) => match rejected.why {
                Refused::Failed => {
                    let cause = crate::wal::Cause::new(Refused::Failed);
                    self.fail(WalError::Failed(cause));
                }
                why => {
                    if why == Refused::Full {
                        self.outward.push(HostEffect::NoSpace);
                    }
                    let end = self.log.state().end;
                    if let Role::Follower(follower, _) = &mut self.role {
                        follower.refused(now, end);
                    }
                }
            },
        }
    }
}
