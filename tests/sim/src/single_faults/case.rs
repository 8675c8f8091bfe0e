//! The cases, their names, and selections of them.

use super::files::{FileKind, JOURNALS, KINDS, Needs, Written};
use crate::keyed::hash;
use crate::rng::Rng;
use std::fmt;

/// A position in the content of a file. For a failed write, it is the position in the bytes of that write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilePosition {
    Beginning,
    Middle,
    End,
}

impl FilePosition {
    pub fn among(self, bytes: usize) -> usize {
        match self {
            Self::Beginning => 0,
            Self::Middle => bytes / 2,
            Self::End => bytes.saturating_sub(1),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFault {
    WrongBit,
    ZeroedBlock,
    Short,
    Missing,
    FailedRead,
    FailedWrite,
    FailedSync,
    /// This and the next two are faults of a whole disk.
    Failing,
    Hanging,
    Old,
}
use FileFault::*;

impl FileFault {
    pub fn is_of_writing(self) -> bool {
        matches!(self, FailedWrite | FailedSync)
    }

    fn has_positions(self) -> bool {
        !matches!(self, Missing | FailedSync | Failing | Hanging | Old)
    }
}

/// The role of the faulty node. For a file of the metadata, the leader is the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    Kill,
    PowerCut,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    Running,
    /// The faulty node has stopped in order.
    Stop,
    /// All nodes have crashed. The replicas return in this order; 1 was the leader.
    Crash(Crash, [usize; 3]),
    /// All nodes have crashed while replica 3 was behind. The intact one of the others returns after the election.
    Late(Crash),
}

const FAULTS: [FileFault; 10] =
    [WrongBit, ZeroedBlock, Short, Missing, FailedRead, FailedWrite, FailedSync, Failing, Hanging, Old];
const POSITIONS: [FilePosition; 3] = [FilePosition::Beginning, FilePosition::Middle, FilePosition::End];
const ORDERS: [[usize; 3]; 6] = [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Case {
    pub file: &'static FileKind,
    pub fault: FileFault,
    pub position: FilePosition,
    pub role: Role,
    pub moment: Moment,
}

impl Case {
    /// Depends only on the name, so that new cases change no others.
    pub fn seed(&self) -> u64 {
        hash(self.to_string().as_bytes())
    }

    /// Whether such a fault can occur in a run.
    fn exists(&self) -> bool {
        let FileKind { written, needs, .. } = *self.file;
        if !self.fault.has_positions() && self.position != FilePosition::Beginning {
            return false;
        }
        match self.fault {
            Failing | Hanging | Old => needs == Needs::WholeDisk,
            _ if needs == Needs::WholeDisk => self.fault == Missing,
            // A failed call leaves all acknowledged records intact.
            FailedWrite | FailedSync if matches!(self.moment, Moment::Late(_)) => false,
            FailedWrite if needs == Needs::Stop => self.moment == Moment::Stop,
            FailedWrite => written != Written::Never,
            FailedSync => written == Written::WithSync,
            // A start reads only the beginning of an empty journal.
            FailedRead if self.file.suffix == JOURNALS[0] && self.moment == Moment::Stop => {
                self.position == FilePosition::Beginning
            }
            // A complete replacement is a sealed segment, and a start deletes any other.
            _ => needs != Needs::Compaction,
        }
    }
}

impl fmt::Display for Crash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Kill { "kill" } else { "power-cut" })
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = match self.fault {
            WrongBit => "wrong-bit",
            ZeroedBlock => "zeroed-block",
            Short => "short",
            Missing => "missing",
            FailedRead => "failed-read",
            FailedWrite => "failed-write",
            FailedSync => "failed-sync",
            Failing => "failing",
            Hanging => "hanging",
            Old => "old",
        };
        let position = match self.position {
            _ if !self.fault.has_positions() => "whole",
            FilePosition::Beginning => "beginning",
            FilePosition::Middle => "middle",
            FilePosition::End => "end",
        };
        let role = if self.role == Role::Leader { "leader" } else { "follower" };
        write!(f, "{}/{fault}/{position}/{role}/", self.file.name)?;
        match self.moment {
            Moment::Running => f.write_str("running"),
            Moment::Stop => f.write_str("stop"),
            Moment::Crash(crash, [first, second, third]) => write!(f, "{crash}-{first}{second}{third}"),
            Moment::Late(crash) => write!(f, "late-{crash}"),
        }
    }
}

fn all() -> Vec<Case> {
    let mut moments = vec![Moment::Running, Moment::Stop];
    for crash in [Crash::Kill, Crash::PowerCut] {
        moments.extend(ORDERS.map(|order| Moment::Crash(crash, order)));
        moments.push(Moment::Late(crash));
    }
    let mut cases = Vec::new();
    for file in KINDS {
        for fault in FAULTS {
            for position in POSITIONS {
                for role in [Role::Leader, Role::Follower] {
                    cases.extend(moments.iter().map(|&moment| Case { file, fault, position, role, moment }));
                }
            }
        }
    }
    cases.retain(Case::exists);
    cases
}

/// One case of each group of cases with the same key. The choice is always the same.
fn one_of_each<K: PartialEq>(cases: &[Case], key: impl Fn(&Case) -> K) -> Vec<Case> {
    let groups = cases.chunk_by(|one, next| key(one) == key(next));
    groups.filter_map(|group| Rng::new(group[0].seed()).pick(group).copied()).collect()
}

/// Each kind of file with each kind of fault: while running, after a stop, after a kill, after a power cut, and with a late copy.
fn pairs(all: &[Case]) -> Vec<Case> {
    let mut cases = Vec::new();
    for moment in ["running", "stop", "kill-*", "power-cut-*", "late-*"] {
        cases.extend(one_of_each(&matching(all, &format!("*/*/*/*/{moment}")), |case| (case.file, case.fault)));
    }
    cases
}

/// Whether the name of a case begins with the parts of the pattern. A part may end in `*`.
pub(super) fn has_name(case: &impl fmt::Display, pattern: &str) -> bool {
    let name = case.to_string();
    let mut parts = name.split('/');
    pattern.split('/').all(|wanted| match wanted.strip_suffix('*') {
        Some(beginning) => parts.next().is_some_and(|part| part.starts_with(beginning)),
        None => parts.next() == Some(wanted),
    })
}

fn matching(cases: &[Case], pattern: &str) -> Vec<Case> {
    cases.iter().copied().filter(|case| has_name(case, pattern)).collect()
}

/// The cases of a list with commas. Each element is `all`, `pairs`, `sample`, or the first parts of a name, which may end in `*`.
pub fn select(list: &str) -> Result<Vec<Case>, String> {
    let all = all();
    let mut selected = Vec::new();
    for element in list.split(',').map(str::trim) {
        let cases = match element {
            "all" => all.clone(),
            "pairs" => pairs(&all),
            "sample" => one_of_each(&all, |case| case.file),
            pattern => matching(&all, pattern),
        };
        if cases.is_empty() {
            return Err(format!("no case matches `{element}`: `--single-faults all --list` prints the names"));
        }
        selected.extend(cases);
    }
    Ok(selected)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_name_selects_one_case() {
        let names: BTreeSet<_> = all().iter().map(Case::to_string).collect();
        assert_eq!(names.len(), all().len());
        let count = |list| select(list).map(|cases| cases.len()).ok();
        assert_eq!(count("journal/short/end/leader/power-cut-231"), Some(1));
        assert_eq!(count("control/missing/*/*/kill-*,clock/short/end/follower"), Some(12 + 16));
        assert_eq!(count("control,control/lost"), None);
    }

    #[test]
    fn the_pairs_have_each_kind_of_file_with_each_of_its_faults() {
        let of = |cases: Vec<Case>| BTreeSet::from_iter(cases.iter().map(|it| (it.file.name, it.fault as u8)));
        assert_eq!(of(pairs(&all())), of(all()));
    }
}
