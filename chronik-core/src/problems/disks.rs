//! The problems of single disks. A node with only one has most of them as problems of the node.

use super::{FREE_SHARE_MIN, Kind, Problem, Remedy};
use crate::disks::DiskState;
use crate::disks::fitness::Lack;
use crate::ids::NodeId;

const MAKE_ROOM: &str = "Free up space: enlarge the disk, or add one to storage.disks. The node moves replicas to its other disks \
    if they have space, unless cluster.rebalance is off. The manual's page on troubleshooting has further ways.";
const MAKE_ROOM_BESIDE_ORDERS: &str = "Or enlarge the disk. The manual's page on troubleshooting has further ways.";

/// One disk of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskFacts {
    pub path: String,
    pub state: DiskState,
    /// Why it is not online.
    pub why: Option<String>,
    pub replicas: usize,
    /// It is offline, and has the only complete copy of a partition.
    pub has_only_copies: bool,
    /// It was forgotten and has logs, while replicas of this node have neither a log nor a leader.
    pub has_needed_logs: bool,
    pub is_full: bool,
    /// Why it takes no new replicas, although it is online.
    pub lack: Option<Lack>,
    /// The replicas that balancing does not move, because an operator has put them there.
    pub ordered: usize,
    /// The total and the free bytes.
    pub device: Option<(u64, u64)>,
    /// Why its drain does not advance.
    pub drain_waits: Option<String>,
}

impl DiskFacts {
    /// Whether the node should use the disk, and cannot.
    pub fn is_offline(&self) -> bool {
        match self.state {
            DiskState::Online => false,
            // A former disk is mounted where the present one belongs.
            DiskState::Unused => self.replicas > 0,
            _ => true,
        }
    }

    /// Why it takes no new replicas. A lack of space is another problem.
    pub fn lack_besides_space(&self) -> Option<&Lack> {
        self.lack.as_ref().filter(|lack| **lack != Lack::Space)
    }

    /// Whether its replicas refuse records, or would.
    pub fn lacks_space(&self) -> bool {
        self.is_full || self.lack == Some(Lack::Space)
    }

    /// A problem with the free space on the disk.
    fn needs_space(&self, node: NodeId, kind: Kind, mut what: String) -> Problem {
        let mut remedies = Vec::new();
        if self.ordered > 0 {
            what += &format!(
                " Replicas that stay there because of an earlier order, as by kafka-reassign-partitions.sh: {}.",
                self.ordered
            );
            remedies.push(Remedy::DrainDisk { node, path: self.path.clone() });
        }
        let advice = if self.ordered > 0 { MAKE_ROOM_BESIDE_ORDERS } else { MAKE_ROOM };
        remedies.push(Remedy::MakeRoom { node, advice: advice.to_owned() });
        Problem::with_remedies(kind, kind == Kind::DiskFull && self.replicas > 0, what, remedies)
    }

    pub(super) fn problems(&self, node: NodeId) -> Vec<Problem> {
        let disk = format!("disk {} of node {node}", self.path);
        let mut found = Vec::new();
        if self.is_offline() {
            let why = self.why.as_deref().unwrap_or(self.state.word()).trim_end_matches('.');
            let what = format!("The {disk} is offline: {why}. Replicas on it: {}.", self.replicas);
            found.push(Problem::with_remedies(Kind::DiskOffline, self.replicas > 0, what, self.remedies(node)));
        } else if self.has_needed_logs {
            let what = format!("The {disk} was forgotten, and may have records of partitions without a leader.");
            let remedy = Remedy::ReplaceDisk { node, path: self.path.clone(), gives_up: false, keeps_logs: true };
            found.push(Problem::with_remedies(Kind::DiskOffline, true, what, [remedy]));
        } else if self.lacks_space() {
            let effect = if self.replicas > 0 { "its replicas accept no records" } else { "it takes no replicas" };
            let what = format!("The {disk} is full: {effect}.");
            found.push(self.needs_space(node, Kind::DiskFull, what));
        } else if self.device.is_some_and(|(total, free)| (free as f64) < total as f64 * FREE_SHARE_MIN) {
            let what = format!("Less than a tenth of the {disk} is free.");
            found.push(self.needs_space(node, Kind::DiskNearlyFull, what));
        }
        if let Some(lack) = self.lack_besides_space() {
            let what = format!("The {disk} takes no new replicas: {}.", lack.to_string().trim_end_matches('.'));
            let remedy = Remedy::MakeDiskUsable { node };
            found.push(Problem::with_remedies(Kind::DiskTakesNoReplicas, false, what, [remedy]));
        }
        if let Some(why) = &self.drain_waits {
            let what = format!("The drain of the {disk} waits: {}.", why.trim_end_matches('.'));
            let remedy = Remedy::inspect(Kind::DiskDrainWaits.remedy());
            found.push(Problem::with_remedies(Kind::DiskDrainWaits, false, what, [remedy]));
        }
        found.into_iter().map(|problem| problem.with_command(format!("chronik disk list {node}"))).collect()
    }

    fn remedies(&self, node: NodeId) -> Vec<Remedy> {
        let (path, gives_up) = (|| self.path.clone(), self.has_only_copies);
        let mount = Remedy::Mount { node, path: path() };
        let replace = |keeps_logs| Remedy::ReplaceDisk { node, path: path(), gives_up, keeps_logs };
        let forget = Remedy::ForgetDisk { node, path: path(), gives_up };
        match self.state {
            DiskState::New => vec![Remedy::inspect("Wait. If it stays so, look at the disk.")],
            DiskState::Unlisted => vec![Remedy::ListDisk { node, path: path() }, forget],
            DiskState::OlderCopy | DiskState::Unidentified => vec![mount, replace(true)],
            _ => vec![mount, replace(false), forget],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn online() -> DiskFacts {
        DiskFacts {
            path: "/mnt/a b".into(),
            state: DiskState::Online,
            why: None,
            replicas: 2,
            has_only_copies: false,
            has_needed_logs: false,
            is_full: false,
            lack: None,
            ordered: 0,
            device: Some((100, 10)),
            drain_waits: None,
        }
    }

    #[test]
    fn an_only_copy_is_given_up_last_and_with_a_warning() {
        let disk = DiskFacts { state: DiskState::Absent, has_only_copies: true, ..online() };
        let Problem { remedies, todo, .. } = disk.problems(NodeId(3)).remove(0);
        assert_eq!(Vec::from_iter(remedies.iter().map(Remedy::accepts_loss)), [false, true, true]);
        assert!(todo.contains("replace 3 '/mnt/a b' --give-up`. That gives up records"), "{todo}");
    }

    #[test]
    fn a_disk_without_space_names_the_orders_that_hold_its_replicas() {
        let drain = Remedy::DrainDisk { node: NodeId(3), path: online().path };
        for disk in [DiskFacts { is_full: true, ..online() }, DiskFacts { device: Some((100, 9)), ..online() }] {
            assert!(!disk.problems(NodeId(3))[0].remedies.contains(&drain));
            let Problem { what, todo, remedies, .. } = DiskFacts { ordered: 2, ..disk }.problems(NodeId(3)).remove(0);
            assert!(what.contains("earlier order") && what.ends_with(": 2."), "{what}");
            assert!(todo.contains("`chronik disk drain 3 '/mnt/a b'`") && !todo.contains("node moves"), "{todo}");
            assert_eq!(remedies[0], drain);
        }
    }

    #[test]
    fn each_problem_names_its_disk_and_is_urgent_only_if_replicas_are_affected() {
        let absent = DiskFacts { state: DiskState::Absent, ..online() };
        assert!(absent.problems(NodeId(3))[0].todo.contains("`chronik disk replace 3 '/mnt/a b'`"));
        for (disk, expected) in [
            (online(), None),
            (DiskFacts { state: DiskState::Unused, replicas: 0, device: None, ..online() }, None),
            (DiskFacts { state: DiskState::Unused, ..online() }, Some((Kind::DiskOffline, true))),
            (absent.clone(), Some((Kind::DiskOffline, true))),
            (DiskFacts { replicas: 0, ..absent }, Some((Kind::DiskOffline, false))),
            (DiskFacts { is_full: true, device: Some((100, 0)), ..online() }, Some((Kind::DiskFull, true))),
            (DiskFacts { lack: Some(Lack::Space), ..online() }, Some((Kind::DiskFull, true))),
            (DiskFacts { lack: Some(Lack::Space), replicas: 0, ..online() }, Some((Kind::DiskFull, false))),
            (DiskFacts { lack: Some(Lack::Inodes), ..online() }, Some((Kind::DiskTakesNoReplicas, false))),
            (DiskFacts { device: Some((100, 9)), ..online() }, Some((Kind::DiskNearlyFull, false))),
            (DiskFacts { drain_waits: Some("no room".into()), ..online() }, Some((Kind::DiskDrainWaits, false))),
        ] {
            let found = disk.problems(NodeId(3));
            assert_eq!(Vec::from_iter(found.iter().map(|it| (it.kind, it.urgent))), Vec::from_iter(expected));
            assert!(found.iter().all(|it| it.what.contains("disk /mnt/a b of node 3")), "{found:?}");
        }
    }
}
