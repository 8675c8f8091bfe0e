//! A model of one partition: two nodes with two disks each, a store, and three offsets.

use crate::copies::choice::{Facts, Leader, Lost, Moving, Replica, Test};
use crate::copies::redundancy::{Content, NotRedundant, RedundancyCheck, Redundant, Side, Span};
use crate::copies::role::CopyRole;
use crate::copies::{Copy, Kind, LogLocation};
use crate::ids::{LeaderEpoch, NodeId, Offset};

pub const OFFSETS: usize = 3;
pub const BOTH: [usize; 2] = [0, 1];

/// One offset of a log, with its leader epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cell {
    #[default]
    Absent,
    Intact(u8),
    Damaged(u8),
    Filler(u8),
}

impl Cell {
    pub fn epoch(self) -> Option<u8> {
        match self {
            Self::Absent => None,
            Self::Intact(epoch) | Self::Damaged(epoch) | Self::Filler(epoch) => Some(epoch),
        }
    }

    fn content(self) -> Content {
        match self {
            Self::Absent => Content::Absent,
            Self::Intact(epoch) => Content::Records(LeaderEpoch(epoch.into())),
            Self::Damaged(_) => Content::Damaged,
            Self::Filler(epoch) => Content::Filler(LeaderEpoch(epoch.into())),
        }
    }
}

/// Its checkpoint has no high watermark, which is the worst case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Log(pub [Cell; OFFSETS]);

impl Log {
    pub fn end(&self) -> usize {
        self.0.iter().rposition(|cell| *cell != Cell::Absent).map_or(0, |last| last + 1)
    }

    /// The greater value is the better log.
    pub fn rank(&self) -> (Option<u8>, usize) {
        (self.0[self.end().max(1) - 1].epoch(), self.end())
    }

    /// The first offset at which this log has something else than the other one.
    pub fn differs_from(&self, other: &Self) -> Option<usize> {
        (0..self.end()).find(|at| self.0[*at] != other.0[*at])
    }

    pub fn truncate(&mut self, from: usize) {
        self.0[from..].fill(Cell::Absent);
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Disk {
    #[default]
    Online,
    Offline,
    /// It is mounted with an older state or without its identity. Its logs can be read after it is given up.
    Refused,
    GivenUp,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node {
    pub disks: [Disk; 2],
    pub logs: [Option<Log>; 2],
    /// The disk of the serving log, and whether the list names the other one, too.
    pub serving: usize,
    pub lists_other: bool,
    /// The serving log is on a disk that was given up, although another one may be in its place.
    pub is_given_up: bool,
    pub moves: bool,
    /// The values of `serving` and `is_given_up` before a promotion.
    pub promoted_from: Option<(usize, bool)>,
    pub lossy_epoch: Option<u8>,
    pub knows_damage: bool,
    pub is_in_sync: bool,
    pub is_eligible: bool,
    /// It is a candidate if no replica is eligible.
    pub is_fallback: bool,
}

impl Node {
    pub fn works(&self) -> bool {
        self.disks[self.serving] == Disk::Online && !self.is_given_up
    }

    pub fn lacks_disk(&self) -> bool {
        !self.disks.contains(&Disk::Online)
    }

    pub fn log(&self) -> Option<Log> {
        self.logs[self.serving].filter(|_| self.works())
    }

    pub fn readable(&self) -> impl Iterator<Item = (usize, Log)> {
        BOTH.into_iter().filter(|disk| self.disks[*disk] == Disk::Online).filter_map(|it| Some((it, self.logs[it]?)))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct World {
    pub nodes: [Node; 2],
    /// One or two. The only copy is on the first node.
    pub replicas: usize,
    pub leader: Option<usize>,
    pub epoch: u8,
    pub unclean_epoch: Option<u8>,
    /// The first record, if only the store has it for the serving logs.
    pub store: Option<Cell>,
    pub quarantined: Vec<Log>,
    /// The offsets and epochs of the records that were acknowledged, and not deleted.
    pub acknowledged: Vec<(usize, u8)>,
    /// The record at offset 0 whose key was deleted and compacted.
    pub deleted: Option<u8>,
    /// An operator has accepted a loss.
    pub was_warned: bool,
    /// The log that must continue after the last event, which has accepted a loss.
    pub promised: Option<Log>,
    pub has_lost_end_unnoticed: bool,
    pub has_given_up: bool,
}

fn epoch(number: u8) -> LeaderEpoch {
    LeaderEpoch(number.into())
}

pub fn disk_of(location: &LogLocation) -> usize {
    location.disk().expect("a disk") as usize
}

fn location_of_disk(disk: usize) -> LogLocation {
    LogLocation::Disk(disk as _)
}

impl World {
    /// As the host collects them. `for_move`: for the task of moves.
    pub fn facts(&self, index: usize, for_move: bool) -> Facts {
        let node = &self.nodes[index];
        let other = 1 - node.serving;
        let copy = |(disk, log): (usize, Log)| {
            let serves = disk == node.serving && node.works();
            Copy {
                is_listed: serves || disk == other && node.lists_other,
                is_readable: true,
                role: if serves { CopyRole::Serves(2) } else { CopyRole::Copy },
                end: Offset(log.end() as i64),
                last_epoch: log.rank().0.map(epoch),
                ..Copy::unreadable(location_of_disk(disk), if serves { Kind::Serving } else { Kind::StaleCopy })
            }
        };
        let is_online = |disk: &usize| node.disks[*disk] == Disk::Online;
        let target = BOTH.into_iter().filter(is_online).min_by_key(|disk| node.logs[*disk].is_some());
        let lost = Lost { is_given_up: node.is_given_up, needs_disk: true, target: target.map(|disk| disk as _) };
        let to = node.moves.then(|| location_of_disk(other));
        let copied = node.logs[other].filter(|_| node.moves && node.lists_other);
        let differs_from = copied.zip(node.log()).and_then(|(copy, log)| copy.differs_from(&log));
        Facts {
            replica: Replica {
                leader: match self.leader {
                    None => Leader::None,
                    Some(leader) if leader == index => Leader::This,
                    Some(leader) => Leader::Other(NodeId(leader as i32)),
                },
                leader_epoch: epoch(self.epoch),
                lossy_epoch: self.unclean_epoch.max(node.lossy_epoch).map(epoch),
                is_only_copy: self.replicas == 1,
                is_in_sync: node.is_in_sync,
                is_eligible: node.is_eligible,
                is_counted_on: node.is_in_sync || node.is_eligible || node.is_fallback,
                is_among_all: node.is_fallback && self.nodes.iter().all(|it| it.is_fallback || it.is_eligible),
                are_all_given_up: self.nodes.iter().all(|it| !it.works() && !it.is_eligible && !it.is_fallback),
                compacts: self.deleted.is_some(),
                has_uploads: self.store.is_some(),
                ..Replica::default()
            },
            copies: node.readable().map(copy).collect(),
            gone: Vec::from_iter((node.lists_other && !is_online(&other)).then(|| location_of_disk(other))),
            works: node.works(),
            has_damage: node.knows_damage,
            lost: (!node.works()).then_some(lost),
            moving: for_move.then(|| Moving { to, differs_from: differs_from.map(|at| Offset(at as i64)) }),
            is_promoted: node.promoted_from.is_some(),
            ..Facts::default()
        }
    }

    /// Reads as the host does.
    pub fn test(&mut self, index: usize, facts: &Facts, test: &Test) -> Result<Redundant, NotRedundant> {
        let copy = facts.copies.iter().find(|copy| copy.location == test.location).expect("it was listed");
        let own = self.nodes[index].logs[disk_of(&test.location)].expect("it exists");
        let witness = test.peer.map_or(index, |peer| peer.0 as usize);
        let mut other = self.nodes[witness].log().expect("it works");
        other.0[0] = self.store.unwrap_or(other.0[0]);
        let mut check = RedundancyCheck::new(copy, test.from, test.basis);
        while let Some((side, from)) = check.next() {
            let at = from.0 as usize;
            let cell = if side == Side::Copy { own.0[at] } else { other.0[at] };
            if side == Side::Replica && matches!(cell, Cell::Damaged(_)) {
                self.nodes[witness].knows_damage = true;
            }
            check.add(side, [Span { end: from + 1, content: cell.content() }]);
        }
        check.finish()
    }

    /// Whether a disk that is online, a quarantined log or the store has this record intact.
    pub fn has(&self, (at, epoch): (usize, u8)) -> bool {
        let on_disks = self.nodes.iter().flat_map(Node::readable).map(|(_, log)| log);
        let is_in_logs = on_disks.chain(self.quarantined.iter().copied()).any(|log| log.0[at] == Cell::Intact(epoch));
        is_in_logs || at == 0 && self.store == Some(Cell::Intact(epoch))
    }

    pub fn keep(&mut self, log: Log) {
        if let Err(index) = self.quarantined.binary_search(&log) {
            self.quarantined.insert(index, log);
        }
    }

    /// A replica goes offline. With one replica, the metadata does not change.
    pub fn stop(&mut self, index: usize) {
        let [node, other] = self.nodes.get_disjoint_mut([index, 1 - index]).expect("two nodes");
        node.knows_damage = false;
        node.is_eligible |= std::mem::take(&mut node.is_in_sync) && !other.is_in_sync;
        if self.leader == Some(index) {
            self.leader = other.is_in_sync.then_some(1 - index);
            self.epoch += 1;
        }
    }

    /// The controller stops counting on a replica's records. With `stays`, the replica is still a candidate.
    pub fn count_as_lost(&mut self, index: usize, stays: bool) {
        let [node, other] = self.nodes.get_disjoint_mut([index, 1 - index]).expect("two nodes");
        let was_eligible = std::mem::take(&mut node.is_eligible);
        if self.leader.is_none() {
            node.is_fallback = stays;
            other.is_fallback |= !other.is_eligible && (stays || was_eligible);
        }
    }

    /// Elects an eligible replica, or else the best fallback. That election waits for a stale copy that was offered.
    pub fn elect(&mut self) {
        let has_eligible = self.nodes.iter().any(|node| node.is_eligible);
        let is_offered = |node: &Node| node.is_fallback && node.is_given_up && node.readable().next().is_some();
        if self.leader.is_some() || !has_eligible && self.nodes.iter().any(is_offered) {
            return;
        }
        let has_fallback = self.nodes.iter().any(|node| node.is_fallback);
        let may_lead = |node: &Node| {
            node.works() && node.is_eligible == has_eligible && (has_eligible || node.is_fallback == has_fallback)
        };
        let candidates = BOTH.into_iter().filter(|index| may_lead(&self.nodes[*index]));
        let Some(index) = candidates.max_by_key(|index| self.nodes[*index].log().map(|it| it.rank())) else { return };
        self.leader = Some(index);
        self.epoch += 1;
        // The start that has found this log has warned of it.
        self.was_warned |= self.nodes[index].promoted_from.is_some();
        self.nodes[index] = Node { is_in_sync: true, is_eligible: false, promoted_from: None, ..self.nodes[index] };
        self.nodes.iter_mut().for_each(|node| node.is_fallback = false);
        if !has_eligible {
            self.unclean_epoch = Some(self.epoch);
        }
    }

    /// The follower truncates its log, or copies one record, or joins the in-sync set.
    pub fn fetch(&mut self) {
        let Some(leader) = self.leader.filter(|_| self.replicas == 2) else { return };
        let (index, right) = (1 - leader, self.nodes[leader].log().expect("it leads"));
        let node = self.nodes[index];
        let Some(mut log) = node.log().filter(|_| node.promoted_from.is_none()) else { return };
        if let Some(from) = (0..log.end()).find(|at| log.0[*at].epoch() != right.0[*at].epoch()) {
            if log.rank().0 < self.unclean_epoch {
                self.keep(log);
            }
            log.truncate(from);
        } else if log.end() == right.end() {
            self.nodes[index].is_in_sync = true;
        } else if let Cell::Damaged(_) = right.0[log.end()] {
            self.nodes[leader].knows_damage = true;
        } else {
            log.0[log.end()] = right.0[log.end()];
        }
        self.nodes[index].logs[node.serving] = Some(log);
    }
}
