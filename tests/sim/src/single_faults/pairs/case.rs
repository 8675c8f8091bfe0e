//! The pairs, their names, and selections of them.

use crate::keyed::hash;
use crate::single_faults::case::has_name;
use std::fmt;

/// The cases of `sample`: each fault twice as the first one.
const SAMPLE_PER_FAULT: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    PowerCut,
    /// The node stays down until the operator starts it.
    Down,
    /// The operator can mount the further disk again.
    DiskPulled,
    DiskLost,
    /// An older copy takes the place of the further disk, whose latest state is lost.
    DiskOld,
    DiskIdentity,
    /// A wrong bit in a sealed segment of a running node.
    Rot,
    LastSegment,
    LostEnd,
    LostSegment,
    Control,
    LostLog,
    /// The data directory is lost. The further disk stays.
    Directory,
    Metadata,
    /// The power fails while the replicas move to the node's other disk.
    Move,
}
use Fault::*;

const FAULTS: [(Fault, &str); 15] = [
    (PowerCut, "power-cut"),
    (Down, "down"),
    (DiskPulled, "disk-pulled"),
    (DiskLost, "disk-lost"),
    (DiskOld, "disk-old"),
    (DiskIdentity, "disk-identity"),
    (Rot, "rot"),
    (LastSegment, "last-segment"),
    (LostEnd, "lost-end"),
    (LostSegment, "lost-segment"),
    (Control, "control"),
    (LostLog, "lost-log"),
    (Directory, "directory"),
    (Metadata, "metadata"),
    (Move, "move"),
];

impl Fault {
    fn loses_vote(self) -> bool {
        matches!(self, Directory | Metadata)
    }

    pub fn damages_files(self) -> bool {
        matches!(self, Rot | LastSegment | LostEnd | LostSegment | Control | LostLog | Directory | Metadata)
    }

    pub fn can_leave_stale_copies(self) -> bool {
        matches!(self, DiskPulled | DiskLost | DiskOld | DiskIdentity | Move)
    }

    fn concerns_node_without_replica(self) -> bool {
        matches!(self, PowerCut | Down | Directory | Metadata)
    }
}

/// When the second fault comes, in relation to the repair of the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    Before,
    During,
    After,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Case {
    pub faults: [Fault; 2],
    pub is_on_one_node: bool,
    pub timing: Timing,
    pub replicas: usize,
}

impl Case {
    pub fn seed(&self) -> u64 {
        hash(self.to_string().as_bytes())
    }

    fn choice(&self, what: &str) -> bool {
        hash(format!("{what} {self}").as_bytes()) >> 40 & 1 == 1
    }

    /// Lost disks return just before a loss is accepted.
    pub fn disks_return(&self) -> bool {
        self.choice("returns")
    }

    pub fn begins_at_leader(&self) -> bool {
        self.replicas == 1 || self.choice("leader")
    }

    pub fn in_sync_min(&self) -> usize {
        if self.replicas == 2 && self.choice("one in sync") { 1 } else { self.replicas.min(2) }
    }

    fn exists(&self) -> bool {
        // `chronik cluster recover` is a command of the executable, which `sequences` tests.
        let loses_majority = self.faults.iter().all(|it| it.loses_vote()) && self.timing != Timing::After;
        self.is_on_one_node || !loses_majority && (self.replicas > 1 || self.faults[1].concerns_node_without_replica())
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second] = self.faults.map(|fault| FAULTS[fault as usize].1);
        let nodes = if self.is_on_one_node { "one-node" } else { "two-nodes" };
        let timing = ["before", "during", "after"][self.timing as usize];
        write!(f, "{first}/{second}/{nodes}/{timing}/{}", self.replicas)
    }
}

fn all() -> Vec<Case> {
    let mut cases = Vec::new();
    for (first, _) in FAULTS {
        for (second, _) in FAULTS {
            for is_on_one_node in [true, false] {
                for timing in [Timing::Before, Timing::During, Timing::After] {
                    cases.extend((1..=3).map(|replicas| Case {
                        faults: [first, second],
                        is_on_one_node,
                        timing,
                        replicas,
                    }));
                }
            }
        }
    }
    cases.retain(Case::exists);
    cases
}

/// So many cases for each first fault. The choice is always the same.
fn sample(all: &[Case], per_fault: u64) -> Vec<Case> {
    let mut cases = Vec::new();
    for group in all.chunk_by(|one, next| one.faults[0] == next.faults[0]) {
        let mut group = group.to_vec();
        group.sort_by_cached_key(|case| crate::rng::Rng::new(case.seed()).draw());
        cases.extend(group.into_iter().take(per_fault as usize));
    }
    cases
}

/// The cases of a list with commas. Each element is `all`, `sample`, `sample-N` for N cases of each first fault, or the first
/// parts of a name, which may end in `*`.
pub fn select(list: &str) -> Result<Vec<Case>, String> {
    let all = all();
    let mut selected = Vec::new();
    for element in list.split(',').map(str::trim) {
        let cases = match (element, element.strip_prefix("sample-").and_then(|count| count.parse().ok())) {
            ("all", _) => all.clone(),
            ("sample", _) => sample(&all, SAMPLE_PER_FAULT),
            (_, Some(per_fault)) => sample(&all, per_fault),
            (pattern, None) => all.iter().copied().filter(|case| has_name(case, pattern)).collect(),
        };
        if cases.is_empty() {
            return Err(format!("no case matches `{element}`: `--fault-pairs all --list` prints the names"));
        }
        selected.extend(cases);
    }
    Ok(selected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_selects_one_case() {
        assert!(FAULTS.iter().enumerate().all(|(index, (fault, _))| *fault as usize == index));
        let count = |list| select(list).map(|cases| cases.len()).ok();
        assert_eq!(
            [count("rot/disk-lost/two-nodes/after/2"), count("sample"), count("rot/x")],
            [Some(1), Some(30), None]
        );
        let returning = all().iter().filter(|case| case.disks_return()).count();
        assert!((45..=55).contains(&(100 * returning / all().len())), "{returning}");
    }
}
