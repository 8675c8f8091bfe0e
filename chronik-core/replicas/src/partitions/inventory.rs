//! This node's part of an inventory: see [`chronik_core::copies::inventory`].

use super::PartitionTable;
use crate::engines::Engines;
use crate::engines::copies::Copies;
use crate::engines::quarantine::{Folder, folders};
use chronik_core::copies::choice::Facts;
use chronik_core::copies::inventory::{Examined, Extent, Holding, Inventory, Unexamined};
use chronik_core::copies::loss::{Loss, loss};
use chronik_core::copies::role::CopyRole;
use chronik_core::copies::{Copy, Kind, LogLocation};
use chronik_core::disks::identity::Found;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::forecast::Order;
use chronik_core::metadata::engines::BUILT_IN;
use chronik_core::wal::WalEngine;
use chronik_runtime::lock;
use futures_util::future::{join, join_all};
use futures_util::stream::{self, StreamExt};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The time for all replicas of one request. A disk that hangs must not keep an operator from giving it up.
const EXAMINE_WITHIN: Duration = Duration::from_secs(5);
/// Replicas that are examined at a time. Each may open a few files.
const EXAMINING_MAX: usize = 16;
/// The open transactions that are named for one replica, the oldest first. An answer has 1,000 replicas.
const TRANSACTIONS_MAX: usize = 20;

/// The result of [`folders`].
type QuarantineListing = (Vec<Folder>, Vec<(LogLocation, String)>);

async fn add_quarantined(
    holding: &mut Holding,
    (engines, id): (&Engines, LogId),
    (folders, failures): &QuarantineListing,
    name: impl Fn(&LogLocation) -> String,
) {
    for folder in folders {
        if folder.name.log == id {
            let extent = folder.describe(engines).await.ok().and_then(|it| Extent::of(&it.copy));
            let location = format!("{}, folder {}", name(&folder.location), folder.name);
            holding.copies.push(Examined::new(location, Kind::Quarantined, extent));
        }
    }
    for (_, why) in failures {
        holding.unexamined.push(Unexamined {
            location: Some("remains".into()),
            why: why.clone(),
            ..Unexamined::default()
        });
    }
}

impl PartitionTable {
    /// In the order of `logs`.
    pub async fn holdings(&self, logs: &[LogId]) -> Vec<Holding> {
        let until = self.runtime().monotonic() + EXAMINE_WITHIN;
        let (quarantined, unused) = join(
            self.runtime().timeout(EXAMINE_WITHIN / 2, folders(self.engines())),
            self.runtime().timeout(EXAMINE_WITHIN / 2, self.engines().disks.unused_logs()),
        )
        .await;
        let unused = &unused.unwrap_or_default();
        let late =
            || (Vec::new(), vec![(LogLocation::of_engine(BUILT_IN), "a disk has not answered in time".to_owned())]);
        let quarantined = &quarantined.unwrap_or_else(|_| late());
        let examine = |id| async move {
            let left = until.0.saturating_sub(self.runtime().monotonic().0);
            let holding = self.runtime().timeout(left, self.holding(id, quarantined)).await;
            let mut holding = holding.unwrap_or_else(|_| Holding::unknown("its storage has not answered in time"));
            for (path, _) in unused.iter().filter(|(_, logs)| logs.as_ref().is_none_or(|logs| logs.contains(&id))) {
                let command = format!("chronik disk replace {} {path}", self.node());
                let why =
                    format!("the disk is not in use, and has a log. To let that take part, first run `{command}`");
                holding.unexamined.push(Unexamined { location: Some(path.clone()), why, ..Unexamined::default() });
            }
            holding
        };
        stream::iter(logs.to_vec()).map(examine).buffered(EXAMINING_MAX).collect().await
    }

    async fn holding(&self, id: LogId, quarantined: &QuarantineListing) -> Holding {
        let Some(facts) = self.stale_copies.facts(id).await else { return Holding::default() };
        let mut holding = Holding::of(&facts, |location| self.name_of(location));
        add_quarantined(&mut holding, (self.engines(), id), quarantined, |location| self.name_of(location)).await;
        let replica = self.get(id.topic, id.partition);
        let high_watermark = replica.as_ref().map_or(0, |replica| replica.stored_status().high_watermark.0);
        if let Some(serving) = holding.copies.iter_mut().find(|copy| copy.kind == Kind::Serving) {
            serving.extent.iter_mut().for_each(|it| it.high_watermark = it.high_watermark.max(high_watermark));
            serving.transactions =
                replica.filter(|it| !it.has_failed()).map(|it| it.open_transactions(TRANSACTIONS_MAX));
            let damage = lock(&self.totals().damage.entries);
            let ranges = damage.get(&id).into_iter().flat_map(|entry| &entry.ranges);
            serving.damaged = ranges.map(|range| range.start.0..range.end.0).collect();
        }
        // A log that has failed with its disk still knows its offsets.
        let failed = self.engines().last_state(id).filter(|_| !facts.works);
        let had = |location: LogLocation| {
            let (_, state) = failed.as_ref().filter(|(own, _)| *own == location)?;
            let last_epoch = (state.start < state.end).then_some(state.last_epoch.0);
            Some(Extent { start: state.start.0, end: state.end.0, last_epoch, high_watermark })
        };
        let Some(state) = self.engines().disks.state() else { return holding };
        holding.is_doubted = state.locations.is_doubted(id);
        let own = state.locations.disks(id);
        holding.is_given_up = state.is_given_up(id) && own.iter().any(|number| !state.is_online(*number));
        for number in state.disks.keys().copied().filter(|number| !state.is_online(*number)) {
            let found = state.row_of(number).map(|row| &row.found);
            let has_logs = matches!(found, Some(Found::Unidentified | Found::Disk { has_logs: true, .. }));
            holding.unexamined.push(Unexamined {
                location: state.path(number).map(str::to_owned),
                why: if has_logs {
                    "the disk is offline, and what is mounted there has logs"
                } else {
                    "the disk is offline"
                }
                .into(),
                had: had(LogLocation::Disk(number)),
                has_logs,
                is_awaited: own.contains(&number),
            });
        }
        holding
    }

    pub(super) fn name_of(&self, location: &LogLocation) -> String {
        let Some(number) = location.disk() else { return format!("engine {location}") };
        let path = self.engines().disks.state().and_then(|state| state.path(number).map(str::to_owned));
        path.unwrap_or_else(|| "data directory".into())
    }

    /// Logs this node's part of the inventory for an option of `chronik serve`. Call it before the order takes effect.
    pub async fn log_loss(&self, node: NodeId, image: &Image, order: &Order) {
        let mut inventory = Inventory::without_nodes(image, order, "it is not asked during a start");
        let logs = Vec::from_iter(inventory.partitions.keys().copied());
        inventory.add(node, &logs, self.holdings(&logs).await);
        let loss = loss(&inventory);
        // A start looks at its logs again whenever the metadata has changed, also after the order has taken effect.
        let mut logged = lock(&self.totals().logged_loss);
        let is_harmless = loss.partitions.iter().all(|partition| partition.is_harmless());
        if logged.as_ref().is_none_or(|earlier| *earlier != loss && !is_harmless) {
            tracing::warn!("{}", loss.lines().join("\n"));
            *logged = Some(loss);
        }
    }

    /// The last inventory in the log of this start.
    pub fn logged_loss(&self) -> Option<Loss> {
        lock(&self.totals().logged_loss).clone()
    }
}

/// An online disk of a node that does not run.
pub struct StoppedDisk {
    pub path: String,
    /// It must keep its changes in memory.
    pub engine: Arc<dyn WalEngine>,
    /// The logs that are not former ones.
    pub listed: BTreeSet<LogId>,
}

/// What an order for a node that does not run loses. `offline` has the paths of the other disks, each with the reason.
pub async fn loss_of_stopped(
    image: &Image,
    (node, order): (NodeId, &Order),
    disks: Vec<StoppedDisk>,
    offline: &[(String, String)],
) -> Loss {
    let mut inventory = Inventory::without_nodes(image, order, "keep its disks, and run this command there");
    let disks = Vec::from_iter(disks.iter().map(|disk| (disk, Engines::only(BUILT_IN, disk.engine.clone()))));
    let quarantined = join_all(disks.iter().map(|(_, engines)| folders(engines))).await;
    for (id, holdings) in &mut inventory.partitions {
        let mut facts = Facts::default();
        let mut unexamined = offline.to_vec();
        for (number, (disk, engines)) in (0..).zip(&disks) {
            let listing = Copies::of(engines, *id).list().await;
            unexamined.extend(listing.unexamined.into_iter().map(|(_, why)| (disk.path.clone(), why)));
            let is_listed = disk.listed.contains(id);
            let on_disk = |copy| Copy { location: LogLocation::Disk(number), kind: Kind::StaleCopy, is_listed, ..copy };
            facts.copies.extend(listing.copies.into_iter().map(on_disk));
        }
        let listed = facts.copies.iter_mut().filter(|copy| copy.is_listed);
        let best = listed.max_by_key(|copy| (copy.role != CopyRole::Copy, copy.role.number()));
        // The source of a move may be on another disk.
        if let Some(serving) = best.filter(|copy| copy.role != CopyRole::Copy || unexamined.is_empty()) {
            serving.kind = Kind::Serving;
        }
        let path =
            |location: &LogLocation| (0..).zip(&disks).find(|(number, _)| LogLocation::Disk(*number) == *location);
        let mut holding =
            Holding::of(&facts, |location| path(location).map(|(_, it)| it.0.path.clone()).unwrap_or_default());
        let unexamined = unexamined.into_iter();
        holding.unexamined.extend(unexamined.map(|(path, why)| Unexamined {
            location: Some(path),
            why,
            is_awaited: holdings.contains_key(&node),
            ..Default::default()
        }));
        for ((disk, engines), quarantined) in disks.iter().zip(&quarantined) {
            add_quarantined(&mut holding, (engines, *id), quarantined, |_| disk.path.clone()).await;
        }
        let storage = image.existing_or_soft_deleted(id.topic).map(|topic| topic.config.storage.as_str());
        if holdings.contains_key(&node) && storage.is_some_and(|name| ![BUILT_IN, "memory"].contains(&name)) {
            holding = Holding::unknown("its log is in a storage plug-in");
        }
        holdings.insert(node, holding);
    }
    loss(&inventory)
}
