//! Injects the faults of a pair, and keeps the disks that are lost.

use super::case::Fault;
use super::records::markers;
use super::{NODES, Pair};
use crate::check::Violation;
use crate::disk::SimDisk;
use crate::node::Disks;
use crate::node::mount_point::path_of;
use crate::several_disks::is_outdated;
use crate::single_faults::PREPARED;
use crate::single_faults::case::{Crash, FileFault};
use crate::single_faults::injection::damage;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::raft::store::ENTRIES_LOG;
use chronik_replicas::engines::disks::IDENTITY_FILE;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The index of the only mount point.
pub const FURTHER: usize = 0;
/// A move of the logs of a run takes about so long.
const MOVE_TAKES: Duration = Duration::from_millis(120);

const START_TAKES: Duration = Duration::from_secs(6);

/// What the operator knows about a node, and what is not in it.
#[derive(Default)]
pub struct Machine {
    /// A fault has damaged or removed files of its logs or of its data directory.
    pub has_damaged_files: bool,
    pub has_lost_disk: bool,
    /// It has had a fault after which a log can be a stale copy.
    pub may_have_stale_copies: bool,
    /// The node cannot start until it gets a data directory.
    pub lacks_directory: bool,
    /// The lost disks, which may return.
    pub lost_directory: Option<Disks>,
    pub lost_disk: Option<SimDisk>,
    older_copy: Option<SimDisk>,
}

fn spoil(disk: &SimDisk, path: &Path, at: Option<usize>, fault: FileFault) -> bool {
    let Some(bytes) = disk.file(path).filter(|bytes| !bytes.is_empty()) else { return false };
    damage(disk, path, &bytes, at.unwrap_or(bytes.len().min(40) / 2), fault).is_ok()
}

/// The segments of a log that have markers, each with a position in its first marker.
fn segments(disk: &SimDisk, log: LogId) -> Vec<(PathBuf, usize)> {
    let is_segment =
        |path: &PathBuf| path.starts_with(log.to_string()) && path.extension().is_some_and(|it| it == "log");
    let with_marker = |path: PathBuf| Some((path.clone(), markers(&disk.file(&path)?).first()?.0 + 2));
    disk.files().into_iter().filter(is_segment).filter_map(with_marker).collect()
}

/// Returns whether the log has such a file.
fn spoil_log(disk: &SimDisk, log: LogId, fault: Fault) -> bool {
    let segments = segments(disk, log);
    let sealed = segments.get(segments.len().saturating_sub(1) / 2);
    let (segment, how) = match fault {
        Fault::Control => return spoil(disk, &Path::new(&log.to_string()).join("control"), None, FileFault::WrongBit),
        Fault::LostLog => {
            disk.throw_away(&log.to_string());
            return !segments.is_empty();
        }
        Fault::Rot => (sealed, FileFault::WrongBit),
        Fault::LostSegment => (sealed, FileFault::Missing),
        Fault::LostEnd => (segments.last(), FileFault::Short),
        _ => (segments.last(), FileFault::WrongBit),
    };
    segment.is_some_and(|(path, at)| spoil(disk, path, Some(*at), how))
}

impl Pair {
    pub(super) fn machine<T>(&self, node: NodeId, act: impl FnOnce(&mut Machine) -> T) -> T {
        act(self.machines.borrow_mut().entry(node).or_default())
    }

    /// Takes the older copies, and waits until the nodes could recognise them.
    pub(super) async fn copy_disks(&self) -> Result<(), Violation> {
        let copies = NODES.map(|node| (node, self.run.disk_with_file(node).if_killed()));
        let are_outdated = || copies.iter().all(|(node, copy)| is_outdated(copy, &self.run.disks(*node).records));
        self.run.until(PREPARED, are_outdated).await?;
        copies.into_iter().for_each(|(node, copy)| self.machine(node, |it| it.older_copy = Some(copy)));
        Ok(())
    }

    /// Unmounts the further disk, and returns it.
    pub(super) fn take_disk(&self, node: NodeId) -> Option<SimDisk> {
        self.run.simulation.pull_disk(node, FURTHER);
        let mut taken = None;
        self.run.simulation.mount_point(node, FURTHER).change(|content| taken = content.pulled.take());
        taken
    }

    pub(super) fn mount(&self, node: NodeId, disk: SimDisk) {
        let point = self.run.simulation.mount_point(node, FURTHER);
        point.change(|content| content.pulled = Some(disk));
        point.put_back();
    }

    /// Starts a node that has a data directory.
    pub(super) fn start(&self, node: NodeId) {
        if !self.machine(node, |it| it.lacks_directory) {
            self.run.simulation.start(node);
        }
    }

    /// Whether the further disk has the log that serves.
    fn is_on_further_disk(&self, node: NodeId, log: LogId) -> bool {
        match self.run.broker(node) {
            Some(broker) => broker.replicas.disks.path_of(log) == path_of(FURTHER),
            None => segments(&self.run.disks(node).records, log).is_empty(),
        }
    }

    pub(super) async fn inject(&self, fault: Fault, node: NodeId) -> Result<(), Violation> {
        let was_running = self.run.simulation.node(node).is_some();
        // A node whose start has failed moves nothing.
        let is_refused_move = fault == Fault::Move && self.run.broker(node).is_none();
        let is_unnoticed = matches!(fault, Fault::LastSegment | Fault::LostEnd) && self.has_torn_only_copy(node);
        let are_further = Vec::from_iter(self.logs.iter().map(|log| self.is_on_further_disk(node, *log)));
        match fault {
            Fault::PowerCut | Fault::DiskPulled | Fault::DiskLost | Fault::Rot | Fault::Directory => {}
            Fault::Move => self.begin_moves(node, &are_further).await,
            _ => self.stop_in_order(node).await?,
        }
        self.check_copies()?;
        self.record(|| format!("{fault:?}: n{node}"));
        let before = self.batches_on_disks();
        if !self.take_effect(fault, node, &are_further) {
            self.count("remedy not needed: the first fault has left nothing for the second");
        }
        if is_unnoticed {
            self.name_without_inventory(before.difference(&self.batches_on_disks()).copied().collect());
        }
        self.record_copies();
        self.machine(node, |it| {
            it.has_damaged_files |= fault.damages_files();
            it.has_lost_disk |= matches!(fault, Fault::DiskLost | Fault::DiskOld);
            it.may_have_stale_copies |= fault.can_leave_stale_copies() && !is_refused_move;
        });
        if was_running && fault != Fault::Down {
            self.start(node);
        }
        self.followed.borrow_mut().clear();
        // The next order may return to another log.
        self.ledger.borrow_mut().declared_lost.clear();
        self.rounds_due.set(2);
        Ok(())
    }

    /// Whether the first fault has kept an only copy from being closed, and it is not open again. Damage at its end then looks like
    /// a torn write.
    fn has_torn_only_copy(&self, node: NodeId) -> bool {
        let is_pulled = self.run.simulation.mount_point(node, FURTHER).content().pulled.is_some();
        let is_offline = self.run.broker(node).is_none_or(|broker| !broker.replicas.partitions.offline().is_empty());
        let is_unclosed = matches!(self.case.faults[0], Fault::DiskPulled | Fault::DiskLost | Fault::Directory);
        self.case.replicas == 1 && is_unclosed && (is_pulled || is_offline)
    }

    /// Lets a node complete its start first. After a crash, a damaged end would look like a torn write.
    async fn stop_in_order(&self, node: NodeId) -> Result<(), Violation> {
        let began = self.run.now();
        let is_starting = || {
            self.run.simulation.node(node).is_some()
                && self.run.broker(node).is_none()
                && self.run.exit_error(node).is_none()
        };
        while is_starting() && self.run.now() < began + START_TAKES {
            self.run.back_off(began).await;
        }
        self.run.stop(node).await
    }

    async fn begin_moves(&self, node: NodeId, are_further: &[bool]) {
        for (log, is_further) in self.logs.iter().zip(are_further) {
            let to = if *is_further { Disks::DATA_DIR.to_owned() } else { path_of(FURTHER) };
            self.run.simulation.move_replica(node, *log, &to).await;
        }
        self.run.sleep(self.run.simulation.sim.roll(|rng| rng.span(Duration::ZERO, MOVE_TAKES))).await;
    }

    /// Returns whether the node had what the fault concerns.
    fn take_effect(&self, fault: Fault, node: NodeId, are_further: &[bool]) -> bool {
        let disks = self.run.disks(node);
        let content = disks.further[FURTHER].content();
        let further = content.mounted.or(content.pulled);
        match fault {
            Fault::Down => {}
            Fault::PowerCut | Fault::Move => self.run.crash(node, Crash::PowerCut),
            Fault::DiskPulled | Fault::DiskLost | Fault::DiskOld if further.is_none() => return false,
            Fault::DiskPulled => self.run.simulation.pull_disk(node, FURTHER),
            Fault::DiskLost | Fault::DiskOld => {
                let taken = self.take_disk(node);
                self.machine(node, |it| it.lost_disk = it.lost_disk.take().or(taken));
                if fault == Fault::DiskOld {
                    let copy = self.machine(node, |it| it.older_copy.as_ref().map(SimDisk::if_killed));
                    self.mount(node, copy.expect("it was taken"));
                }
            }
            Fault::DiskIdentity => {
                return further
                    .is_some_and(|disk| spoil(&disk, Path::new(IDENTITY_FILE), None, FileFault::ZeroedBlock));
            }
            Fault::Metadata => {
                let control = Path::new(&ENTRIES_LOG.to_string()).join("control");
                return spoil(&disks.metadata, &control, None, FileFault::ZeroedBlock);
            }
            Fault::Directory => {
                self.run.crash(node, Crash::Kill);
                let former = self.run.disks(node);
                self.run.simulation.end(node, false, true, true);
                self.machine(node, |it| {
                    it.lacks_directory = true;
                    it.lost_directory.get_or_insert(former);
                });
            }
            _ => {
                let mut has_effect = false;
                for (log, is_further) in self.logs.iter().zip(are_further) {
                    let disk = if *is_further { further.as_ref() } else { Some(&disks.records) };
                    has_effect |= disk.is_some_and(|disk| spoil_log(disk, *log, fault));
                }
                return has_effect;
            }
        }
        true
    }

    /// Whether a lost disk of the node will still return.
    pub(super) fn awaits_disk(&self, node: NodeId) -> bool {
        self.case.disks_return() && self.machine(node, |it| it.lost_disk.is_some())
    }

    /// Puts the lost disks back that no other disk has replaced. Returns whether there were any.
    pub(super) async fn return_lost_disks(&self) -> Result<bool, Violation> {
        let mut has_returned = false;
        for node in NODES.into_iter().filter(|_| self.case.disks_return()) {
            let has_joined = self.run.broker(node).is_some();
            let (disk, directory) = self.machine(node, |it| (it.lost_disk.take(), it.lost_directory.take()));
            if let Some(disk) = disk {
                self.record(|| format!("the lost further disk of n{node} returns"));
                self.move_disk_away(node);
                self.mount(node, disk);
                has_returned = true;
            }
            if let Some(former) = directory.filter(|_| !has_joined) {
                self.record(|| format!("the lost data directory of n{node} returns"));
                self.run.stop(node).await?;
                self.run.simulation.with_slot(node, |slot| {
                    (slot.disks.metadata, slot.disks.records) = (former.metadata, former.records);
                });
                self.machine(node, |it| it.lacks_directory = false);
                self.start(node);
                has_returned = true;
            }
        }
        if has_returned {
            self.check_copies()?;
            self.record_copies();
            self.count("remedy delayed: a lost disk has returned");
        }
        Ok(has_returned)
    }
}
