//! The problems of single disks, on a node that has several.

use super::words::quoted;
use super::{FREE_SHARE_MIN, Kind, Problem};
use crate::disks::DiskState;
use crate::ids::NodeId;

const MAKE_ROOM: &str = "Make room: enlarge the disk, or add one to storage.disks. The node moves replicas to its other disks \
    if they have room, unless cluster.rebalance is off. The manual's page on troubleshooting has further ways.";

/// One disk of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskFacts {
    pub path: String,
    pub state: DiskState,
    /// Why it is not online.
    pub why: Option<String>,
    pub replicas: usize,
    pub is_full: bool,
    /// The total and the free bytes.
    pub device: Option<(u64, u64)>,
    /// Why its drain does not advance.
    pub drain_waits: Option<String>,
}

impl DiskFacts {
    /// Whether the node should use the disk, and cannot.
    pub fn is_offline(&self) -> bool {
        !matches!(self.state, DiskState::Online | DiskState::Unused)
    }

    pub(super) fn problems(&self, node: NodeId) -> Vec<Problem> {
        let disk = format!("disk {} of node {node}", self.path);
        let mut found = Vec::new();
        if self.is_offline() {
            let why = self.why.as_deref().unwrap_or(self.state.word()).trim_end_matches('.');
            let what = format!("The {disk} is offline: {why}. Replicas on it: {}.", self.replicas);
            found.push(Problem::new(Kind::DiskOffline, self.replicas > 0, what, self.remedy(node)));
        } else if self.is_full {
            let what = format!("The {disk} is full: its replicas accept no records.");
            found.push(Problem::new(Kind::DiskFull, true, what, MAKE_ROOM));
        } else if self.device.is_some_and(|(total, free)| (free as f64) < total as f64 * FREE_SHARE_MIN) {
            let what = format!("Less than a tenth of the {disk} is free.");
            found.push(Problem::new(Kind::DiskNearlyFull, false, what, MAKE_ROOM));
        }
        if let Some(why) = &self.drain_waits {
            let what = format!("The drain of the {disk} waits: {}.", why.trim_end_matches('.'));
            found.push(Problem::of(Kind::DiskDrainWaits, false, what));
        }
        found.into_iter().map(|problem| problem.with_command(format!("chronik disk list {node}"))).collect()
    }

    fn remedy(&self, node: NodeId) -> String {
        let disk = format!("{node} {}", quoted(&self.path));
        match self.state {
            DiskState::NotFinalized => "Upgrade all nodes, and run `chronik cluster upgrade --finalize`.".to_owned(),
            DiskState::Unlisted => format!(
                "Add it to storage.disks again, and restart the node. To continue without it, run `chronik disk forget {disk}`."
            ),
            DiskState::OlderCopy => format!(
                "Mount the latest state of the disk there. If that is lost, `chronik disk replace {disk}` continues with this \
                 copy."
            ),
            _ => format!(
                "Mount or repair the node's own disk there: it returns without a restart. If it is lost, mount an empty one and \
                 run `chronik disk replace {disk}`, or run `chronik disk forget {disk}` and remove it from \
                 storage.disks."
            ),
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
            is_full: false,
            device: Some((100, 10)),
            drain_waits: None,
        }
    }

    #[test]
    fn each_problem_names_its_disk_and_is_urgent_only_if_replicas_are_affected() {
        let absent = DiskFacts { state: DiskState::Absent, ..online() };
        assert!(absent.problems(NodeId(3))[0].todo.contains("`chronik disk replace 3 '/mnt/a b'`"));
        for (disk, expected) in [
            (online(), None),
            (DiskFacts { state: DiskState::Unused, device: None, ..online() }, None),
            (absent.clone(), Some((Kind::DiskOffline, true))),
            (DiskFacts { replicas: 0, ..absent }, Some((Kind::DiskOffline, false))),
            (DiskFacts { is_full: true, device: Some((100, 0)), ..online() }, Some((Kind::DiskFull, true))),
            (DiskFacts { device: Some((100, 9)), ..online() }, Some((Kind::DiskNearlyFull, false))),
            (DiskFacts { drain_waits: Some("no room".into()), ..online() }, Some((Kind::DiskDrainWaits, false))),
        ] {
            let found = disk.problems(NodeId(3));
            assert_eq!(Vec::from_iter(found.iter().map(|it| (it.kind, it.urgent))), Vec::from_iter(expected));
            assert!(found.iter().all(|it| it.what.contains("disk /mnt/a b of node 3")), "{found:?}");
        }
    }
}
