//! The broker configurations for the disks of a node: cordoned directories (KIP-1066), and the rate of moves between disks.
//!
//! The metadata does not know the disks of a node. So the paths in a change are compared with those that the node reports
//! then. These are stored in `chronik.cordon.disks`, from which the controller tells whether the node has a disk that is not cordoned.

use super::controller::{AlterConfigError, ConfigChange};
use super::dynamic_broker_config;
use super::image::{ConfigResource, Image};
use super::records::Record;
use super::snapshot::config_record;
use super::topic_config::{InvalidConfig, split_list};

use crate::ids::NodeId;
use std::collections::BTreeMap;

pub const CORDONED: &str = "cordoned.log.dirs";
pub const DISK_MOVE_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
/// The value of [`CORDONED`] that stands for all disks.
pub const ALL: &str = "*";
/// The disks that a node had when one of them was last cordoned. Only the controller sets it.
pub(super) const KNOWN_DISKS: &str = "chronik.cordon.disks";

impl Image {
    /// The paths of the node's disks that get no new replicas, or [`ALL`].
    pub fn cordoned_dirs(&self, node: NodeId) -> Vec<String> {
        self.overrides(&ConfigResource::Broker(node)).get(CORDONED).map_or_else(Vec::new, |text| split_list(text))
    }

    /// Whether all disks of the node are cordoned.
    pub(crate) fn is_cordoned(&self, node: NodeId) -> bool {
        let cordoned = self.cordoned_dirs(node);
        let has_all = |disks: &String| split_list(disks).iter().all(|disk| cordoned.contains(disk));
        cordoned == [ALL] || self.overrides(&ConfigResource::Broker(node)).get(KNOWN_DISKS).is_some_and(has_all)
    }

    /// The bytes a second for moves between the node's disks, at least 1. `None` if the configuration file decides.
    pub fn disk_move_rate(&self, node: NodeId) -> Option<u64> {
        let def = dynamic_broker_config::definition(DISK_MOVE_RATE)?;
        let rate = def.parse(self.broker_config_text(node, def)?).ok()?.as_i64();
        u64::try_from(rate.max(1)).ok()
    }
}

/// Checks what the controller can tell of the new configurations of brokers.
pub(super) fn check_change(
    resource: &ConfigResource,
    after: &BTreeMap<String, String>,
) -> Result<(), AlterConfigError> {
    let Some(text) = after.get(CORDONED) else { return Ok(()) };
    let paths = split_list(text);
    let why = if *resource == ConfigResource::AllBrokers {
        "it can only be set for one broker".to_owned()
    } else if paths.len() > 1 && paths.iter().any(|path| path == ALL) {
        format!("{ALL} stands for all disks, so the list can have nothing else")
    } else {
        return Ok(());
    };
    Err(AlterConfigError::InvalidForBroker(bad_value(&paths, why)))
}

fn bad_value(paths: &[String], why: String) -> InvalidConfig {
    InvalidConfig::BadValue { name: CORDONED.into(), value: paths.join(","), why }
}

/// A change that cordons further paths of a node.
#[derive(Debug, PartialEq, Eq)]
pub struct NewCordons {
    pub node: NodeId,
    added: Vec<String>,
    all: Vec<String>,
}

impl NewCordons {
    /// `None` if the change adds no path. So a cordon can be removed while its node is down, or after its disk is gone.
    pub fn of(change: &ConfigChange) -> Option<Self> {
        let ConfigResource::Broker(node) = change.resource else { return None };
        let all = split_list(change.after.as_deref().filter(|_| change.name == CORDONED)?);
        let before = split_list(change.before.as_deref().unwrap_or_default());
        let added = Vec::from_iter(all.iter().filter(|path| *path != ALL && !before.contains(path)).cloned());
        (!added.is_empty()).then_some(Self { node, added, all })
    }

    /// `disks`: the paths of the node's disks that take replicas, or `None` if it does not answer. Returns the record that is
    /// stored with the change.
    pub fn check(&self, disks: Option<&[String]>) -> Result<Record, AlterConfigError> {
        let node = self.node;
        let refusal = |why| AlterConfigError::InvalidForBroker(bad_value(&self.all, why));
        let disks =
            disks.ok_or_else(|| refusal(format!("node {node} does not answer which disks it has. Start it")))?;
        let known = disks.join(",");
        if let Some(unknown) = self.added.iter().find(|path| !disks.contains(path)) {
            return Err(refusal(format!("{unknown} is not in log.dirs of node {node}, which has {known}")));
        }
        Ok(config_record(&ConfigResource::Broker(node), KNOWN_DISKS, Some(known)))
    }
}
