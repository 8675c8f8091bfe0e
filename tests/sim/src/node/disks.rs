//! The disks of a node.

use super::mount_point::{DiskLanes, MountPoint, SimDirectory, path_of};
use super::{NodeSettings, ProcessContext};
use crate::disk::{Power, SimDisk};
use crate::own_engine::EngineDirectory;
use chronik_replicas::engines::disks::{Directory, Setup};
use chronik_replicas::engines::state_files::DISKS;
use std::path::Path;
use std::sync::Arc;

/// The disks of a node, for metadata and for records.
#[derive(Clone, Debug, Default)]
pub struct Disks {
    pub metadata: SimDisk,
    pub records: SimDisk,
    /// The records are here instead if another storage engine is tested.
    pub own: Option<EngineDirectory>,
    /// The disk of [`super::SECOND_ENGINE`], if topics move.
    pub second: Option<SimDisk>,
    /// The entries of `storage.disks` beside the data directory.
    pub further: Vec<MountPoint>,
}

impl Disks {
    /// The path of the data directory, if the node has further disks.
    pub const DATA_DIR: &str = "/data";

    /// The disks for records. Further ones count while they are mounted.
    pub fn of_records(&self) -> impl Iterator<Item = SimDisk> {
        let further = self.further.iter().filter_map(MountPoint::own_disk);
        std::iter::once(&self.records).chain(&self.second).cloned().chain(further)
    }

    pub fn all(&self) -> impl Iterator<Item = SimDisk> {
        self.of_records().chain([self.metadata.clone()])
    }

    /// All but the further disks.
    pub fn of_data_directory(&self) -> impl Iterator<Item = &SimDisk> {
        [&self.metadata, &self.records].into_iter().chain(&self.second)
    }

    pub fn set_power(&self, power: Option<Power>) {
        self.all().for_each(|disk| disk.set_power(power.clone()));
    }

    /// `left` gives what another process finds of each disk.
    pub fn for_next_process(&self, mut left: impl FnMut(&SimDisk) -> SimDisk) -> Self {
        Self {
            metadata: left(&self.metadata),
            records: left(&self.records),
            second: self.second.as_ref().map(&mut left),
            further: self.further.iter().map(|point| point.for_next_process(&mut left)).collect(),
            own: self.own.clone(),
        }
    }

    /// The jobs of a process that has ended must run, so that its logs are freed.
    pub fn end_hangs(&self) {
        self.further.iter().for_each(|point| point.set_hangs(false));
    }

    /// Ends all faults.
    pub fn mend(&self) {
        self.further.iter().for_each(MountPoint::mend);
        for disk in self.all() {
            disk.set_fails_syncs(false);
            disk.set_full(false);
            disk.set_failures(None);
        }
    }

    /// The further disks for a host. As in the broker, `None` if the node has never had any.
    pub(super) fn for_host(&self, context: &ProcessContext, settings: &NodeSettings) -> Option<Setup> {
        let mut directories: Vec<Arc<dyn Directory>> = Vec::new();
        for (index, point) in self.further.iter().enumerate().filter(|(_, point)| point.content().is_configured) {
            directories.push(Arc::new(SimDirectory {
                index,
                path: path_of(index),
                lanes: Arc::new(DiskLanes { point: point.clone(), lanes: context.sim.lanes(context.process) }),
                reporter: context.reporter.clone(),
                options: settings.engine.clone(),
                size: settings.several_disks.size_of(index + 1),
                single_fault: settings.single_fault.clone(),
            }));
        }
        if directories.is_empty() && self.records.file(Path::new(DISKS)).is_none() {
            return None;
        }
        Some(Setup {
            data_dir: Self::DATA_DIR.to_owned(),
            data_file_system: None,
            is_data_dir_listed: directories.is_empty() || settings.several_disks.layout(context.node).lists_data_dir,
            directories,
        })
    }
}
