//! The return of one partition: where the source stands, and what to do next.
//!
//! **Invariant:** a write is sent only to the leader that was last looked at, and only if the outcome of all earlier writes is
//! known. So a batch that is where it belongs proves that all before it are, too: a foreign record would have moved it.
//!
//! Markers are not idempotent. After one that has no answer, and after another command, the source's end must stand still for
//! [`QUIET`]. A marker that arrives even later is refused, as soon as anything follows it. Otherwise it takes an offset too many,
//! and the partition is [`Diverged`]. Nothing is lost then: the records stay here.

use super::writes::{Backlog, Write, run_of};
use crate::batch::Header;
use crate::ids::{LeaderEpoch, Offset};
use crate::metadata::mirror::SourceEpoch;
use crate::time::Monotonic;
use std::time::Duration;

/// How long a leader must answer, with the same end, before earlier requests count as handled or lost.
pub const QUIET: Duration = Duration::from_secs(4);

/// The offsets of the log here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Local {
    pub start: Offset,
    pub stable: Offset,
    pub end: Offset,
}

/// What was seen of both logs. The fields are read in this order.
#[derive(Clone, Copy, Debug)]
pub struct Look {
    /// Of the source's leader that has answered.
    pub leader_epoch: LeaderEpoch,
    /// The end of its log, not its high watermark.
    pub source_end: Offset,
    pub local_end: Offset,
    /// What that leader returns for the offset before the lower of both ends.
    pub last: Last,
}

#[derive(Clone, Copy, Debug)]
pub enum Last {
    Batch(Header),
    /// The offset is below the start of the log.
    Deleted,
    /// The response was empty, for example because the batch is not committed yet.
    Unread,
}

/// The outcome of a [`Write`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// With the base offset of records. Markers have none.
    Written(Option<Offset>),
    /// The leader has answered with an error, perhaps after the append. Or the request was not sent.
    Failed,
    /// There is no answer, so the request may still arrive.
    Lost,
}

/// Why a partition cannot be returned with equal offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Diverged {
    #[error("the source ends at offset {end}, below the switch offset {switch_offset}: it has lost records")]
    Truncated { end: Offset, switch_offset: Offset },
    #[error("something else has written to the source: it differs from this cluster between offsets {from} and {to}")]
    Foreign { from: Offset, to: Offset },
    #[error("the source has stored the records of offset {wanted} at {found}: something else has written to it")]
    Misplaced { wanted: Offset, found: Offset },
    #[error("the source needs offset {wanted}, but the log here begins at {start}")]
    Deleted { wanted: Offset, start: Offset },
}

/// What the caller does next for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Call [`Partition::looked`].
    Look,
    /// Read the committed records here, and call [`Partition::fetched`].
    Fetch {
        from: Offset,
        to: Offset,
    },
    /// Send what [`super::Return::write`] gives, and call [`Partition::answered`].
    Write,
    Nothing,
}

/// Both logs are equal below `next`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub next: Offset,
    /// The run of the last batch, if that has records of a return.
    run: Option<Offset>,
    /// The source has more, which this cluster lacks.
    pub is_ahead: bool,
    /// Nothing was written since the last look.
    is_proven: bool,
    /// Of the last batch, at the last look. It begins at `next` for the copier, which has copied nothing of it.
    pub epoch: Option<SourceEpoch>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Standing {
    Unknown,
    /// A marker may be on its way. With the end that was last seen, and since when it has not moved.
    InDoubt(Option<(Offset, Monotonic)>),
    At(Position),
    Diverged(Diverged),
}

#[derive(Clone, Debug)]
pub struct Partition {
    pub(super) switch_offset: Offset,
    pub(super) standing: Standing,
    /// As it was last read. Records are written up to its stable offset.
    pub(super) local: Local,
    /// A return has begun, so a deleted last batch counts as its own: the source's retention removes old records at once.
    pub(super) has_begun: bool,
    /// The last write must be followed by a look.
    pub(super) wants_proof: bool,
    /// The highest one that was seen. A leader with a lower one may lack what was written.
    leader_epoch: LeaderEpoch,
    backlog: Backlog,
}

impl Partition {
    pub(super) fn new(switch_offset: Offset, has_begun: bool) -> Self {
        let (standing, local, backlog) = (Standing::Unknown, Local::default(), Backlog::default());
        Self { switch_offset, standing, local, has_begun, wants_proof: false, leader_epoch: LeaderEpoch(-1), backlog }
    }

    pub(super) fn position(&self) -> Option<Position> {
        if let Standing::At(position) = self.standing { Some(position) } else { None }
    }

    pub fn diverged(&self) -> Option<Diverged> {
        match self.standing {
            Standing::Diverged(why) => Some(why),
            Standing::At(Position { next, is_ahead: true, .. }) if next < self.local.end => {
                Some(Diverged::Foreign { from: next, to: next + 1 })
            }
            Standing::At(Position { next, .. }) if next < self.local.start => {
                Some(Diverged::Deleted { wanted: next, start: self.local.start })
            }
            _ => None,
        }
    }

    /// The offset below which both logs are known to be equal.
    pub fn equal_below(&self) -> Option<Offset> {
        self.position().map(|position| position.next)
    }

    /// Whether it waits for requests that may be on their way. [`Look::last`] is not used then.
    pub fn is_in_doubt(&self) -> bool {
        matches!(self.standing, Standing::InDoubt(_))
    }

    /// Whether the source is known to end where both logs are equal.
    pub fn is_level(&self) -> bool {
        self.position().is_some_and(|position| !position.is_ahead)
    }

    pub fn local(&self) -> Local {
        self.local
    }

    /// The memory of the records that were fetched and not written.
    pub fn backlog_bytes(&self) -> usize {
        self.backlog.bytes()
    }

    pub(super) fn need(&self, may_write: bool) -> Need {
        let Some(Position { next, is_proven, .. }) = self.position() else {
            return if self.diverged().is_some() { Need::Nothing } else { Need::Look };
        };
        if !may_write || self.diverged().is_some() {
            Need::Nothing
        } else if next >= self.local.stable {
            if self.wants_proof && !is_proven { Need::Look } else { Need::Nothing }
        } else if self.backlog.next() == Some(next) {
            Need::Write
        } else {
            Need::Fetch { from: next, to: self.local.stable }
        }
    }

    pub(super) fn write(&self) -> Option<Write> {
        self.position().map(|position| self.backlog.write(position.run))
    }

    /// The next write needs a look first.
    pub(super) fn look_again(&mut self) {
        if let Standing::At(_) = self.standing {
            self.standing = Standing::Unknown;
        }
    }

    /// Returns whether the look counts. If so, writes go to the leader that has answered it.
    pub fn looked(&mut self, now: Monotonic, look: &Look) -> bool {
        if look.leader_epoch < self.leader_epoch {
            return false;
        }
        self.leader_epoch = look.leader_epoch;
        let next = look.source_end.min(look.local_end);
        if let Standing::InDoubt(seen) = &mut self.standing {
            let (_, since) = *seen.insert(seen.filter(|(end, _)| *end == next).unwrap_or((next, now)));
            if now >= since + QUIET {
                self.standing = Standing::Unknown;
            }
            return false;
        }
        let Some(standing) = self.judge(next, look) else { return false };
        self.standing = standing;
        true
    }

    /// `None` if the look shows too little.
    fn judge(&self, next: Offset, look: &Look) -> Option<Standing> {
        let switch_offset = self.switch_offset;
        if look.source_end < switch_offset {
            return Some(Standing::Diverged(Diverged::Truncated { end: look.source_end, switch_offset }));
        }
        let last = match look.last {
            Last::Unread if next > switch_offset => return None,
            // Compaction leaves a gap, or an empty batch.
            Last::Batch(header) if header.base_offset < next && header.records_count > 0 => Some(header),
            _ => None,
        };
        let run = last.filter(|header| header.next_offset() == next).and_then(|header| run_of(&header));
        let is_own = run.is_some() || (last.is_none() && self.has_begun && look.source_end == next);
        if next > switch_offset && !is_own {
            return Some(Standing::Diverged(Diverged::Foreign { from: switch_offset, to: next }));
        }
        let run = run.filter(|_| last.is_some_and(|header| !header.attributes.is_control()));
        let epoch = last.map(|header| SourceEpoch { epoch: header.leader_epoch, first: next });
        Some(Standing::At(Position { next, run, is_ahead: look.source_end > next, is_proven: true, epoch }))
    }

    pub fn fetched(&mut self, backlog: Backlog) {
        self.backlog = backlog;
    }

    pub fn answered(&mut self, answer: Answer) {
        let Some(position) = self.position() else { return };
        self.standing = match answer {
            Answer::Written(Some(found)) if found != position.next => {
                Standing::Diverged(Diverged::Misplaced { wanted: position.next, found })
            }
            Answer::Written(_) => {
                let (next, run) = self.backlog.pop(position.run);
                Standing::At(Position { next, run, is_proven: false, ..position })
            }
            Answer::Lost if self.backlog.begins_with_marker() => Standing::InDoubt(None),
            Answer::Failed | Answer::Lost => Standing::Unknown,
        };
    }
}
