//! This node's part of an inventory: see [`chronik_core::copies::inventory`].

use super::PartitionTable;
use crate::engines::Engines;
use crate::engines::copies::Copies;
use crate::engines::remains::{Folder, folders};
use chronik_core::copies::choice::Facts;
use chronik_core::copies::inventory::{Examined, Extent, Holding, Inventory, Unexamined};
use chronik_core::copies::loss::{Loss, loss};
use chronik_core::copies::mark::Mark;
use chronik_core::copies::{Copy, Kind, Place};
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
type AllRemains = (Vec<Folder>, Vec<(Place, String)>);

async fn add_remains(
    holding: &mut Holding,
    (engines, id): (&Engines, LogId),
    (folders, failures): &AllRemains,
    name: impl Fn(&Place) -> String,
) {
    for folder in folders {
        if folder.name.log == id {
            let extent = folder.describe(engines).await.ok().and_then(|it| Extent::of(&it.copy));
            let place = format!("{}, folder {}", name(&folder.place), folder.name);
            holding.copies.push(Examined::new(place, Kind::Remains, extent));
        }
    }
    for (_, why) in failures {
        holding.unexamined.push(Unexamined {
            place: Some("remains".into()),
            why: why.clone(),
            ..Unexamined::default()
        });
    }
}

impl PartitionTable {
    /// In the order of `logs`.
    pub async fn holdings(&self, logs: &[LogId]) -> Vec<Holding> {
        let until = self.runtime().monotonic() + EXAMINE_WITHIN;
        let (remains, unused) = join(
            self.runtime().timeout(EXAMINE_WITHIN / 2, folders(self.engines())),
            self.runtime().timeout(EXAMINE_WITHIN / 2, self.engines().unused_logs()),
        )
        .await;
        let unused = &unused.unwrap_or_default();
        let late = || (Vec::new(), vec![(Place::of_engine(BUILT_IN), "a disk has not answered in time".to_owned())]);
        let remains = &remains.unwrap_or_else(|_| late());
        let examine = |id| async move {
            let left = until.0.saturating_sub(self.runtime().monotonic().0);
            let holding = self.runtime().timeout(left, self.holding(id, remains)).await;
            let mut holding = holding.unwrap_or_else(|_| Holding::unknown("its storage has not answered in time"));
            for (path, _) in unused.iter().filter(|(_, logs)| logs.as_ref().is_none_or(|logs| logs.contains(&id))) {
                let command = format!("chronik disk replace {} {path}", self.node());
                let why =
                    format!("the disk is not in use, and has a log. To let that take part, first run `{command}`");
                holding.unexamined.push(Unexamined { place: Some(path.clone()), why, ..Unexamined::default() });
            }
            holding
        };
        stream::iter(logs.to_vec()).map(examine).buffered(EXAMINING_MAX).collect().await
    }

    async fn holding(&self, id: LogId, remains: &AllRemains) -> Holding {
        let Some(facts) = self.spares.facts(id).await else { return Holding::default() };
        let mut holding = Holding::of(&facts, |place| self.name_of(place));
        add_remains(&mut holding, (self.engines(), id), remains, |place| self.name_of(place)).await;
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
        let had = |place: Place| {
            let (_, state) = failed.as_ref().filter(|(own, _)| *own == place)?;
            let last_epoch = (state.start < state.end).then_some(state.last_epoch.0);
            Some(Extent { start: state.start.0, end: state.end.0, last_epoch, high_watermark })
        };
        let Some(state) = self.engines().disk_state() else { return holding };
        holding.is_doubted = state.places.is_doubted(id);
        let own = state.places.disks(id);
        holding.is_given_up = state.is_given_up(id) && own.iter().any(|number| !state.is_online(*number));
        for number in state.disks.keys().copied().filter(|number| !state.is_online(*number)) {
            let found = state.row_of(number).map(|row| &row.found);
            let has_logs = matches!(found, Some(Found::Unidentified | Found::Disk { has_logs: true, .. }));
            holding.unexamined.push(Unexamined {
                place: state.path(number).map(str::to_owned),
                why: if has_logs {
                    "the disk is offline, and what is mounted there has logs"
                } else {
                    "the disk is offline"
                }
                .into(),
                had: had(Place::Disk(number)),
                has_logs,
                is_awaited: own.contains(&number),
            });
        }
        holding
    }

    pub(super) fn name_of(&self, place: &Place) -> String {
        let Some(number) = place.disk() else { return format!("engine {place}") };
        let path = self.engines().disk_state().and_then(|state| state.path(number).map(str::to_owned));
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
    let remains = join_all(disks.iter().map(|(_, engines)| folders(engines))).await;
    for (id, holdings) in &mut inventory.partitions {
        let mut facts = Facts::default();
        let mut unexamined = offline.to_vec();
        for (number, (disk, engines)) in (0..).zip(&disks) {
            let listing = Copies::of(engines, *id).list().await;
            unexamined.extend(listing.unexamined.into_iter().map(|(_, why)| (disk.path.clone(), why)));
            let is_listed = disk.listed.contains(id);
            let on_disk = |copy| Copy { place: Place::Disk(number), kind: Kind::Spare, is_listed, ..copy };
            facts.copies.extend(listing.copies.into_iter().map(on_disk));
        }
        let listed = facts.copies.iter_mut().filter(|copy| copy.is_listed);
        let best = listed.max_by_key(|copy| (copy.mark != Mark::Copy, copy.mark.number()));
        // The source of a move may be on another disk.
        if let Some(serving) = best.filter(|copy| copy.mark != Mark::Copy || unexamined.is_empty()) {
            serving.kind = Kind::Serving;
        }
        let path = |place: &Place| (0..).zip(&disks).find(|(number, _)| Place::Disk(*number) == *place);
        let mut holding = Holding::of(&facts, |place| path(place).map(|(_, it)| it.0.path.clone()).unwrap_or_default());
        let unexamined = unexamined.into_iter();
        holding.unexamined.extend(unexamined.map(|(path, why)| Unexamined {
            place: Some(path),
            why,
            is_awaited: holdings.contains_key(&node),
            ..Default::default()
        }));
        for ((disk, engines), remains) in disks.iter().zip(&remains) {
            add_remains(&mut holding, (engines, *id), remains, |_| disk.path.clone()).await;
        }
        let storage = image.existing_or_kept(id.topic).map(|topic| topic.config.storage.as_str());
        if holdings.contains_key(&node) && storage.is_some_and(|name| ![BUILT_IN, "memory"].contains(&name)) {
            holding = Holding::unknown("its log is in a storage plug-in");
        }
        holdings.insert(node, holding);
    }
    loss(&inventory)
}
