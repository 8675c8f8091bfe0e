//! What operators ask of the disks.

use super::Disks;
use crate::engines::copies::Copies;
use crate::engines::disks::state::{State, is_among};
use crate::engines::state_files::DISKS;
use chronik_core::copies::LogLocation;
use chronik_core::disks::{DATA_DIRECTORY, Number};
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::Image;
use chronik_core::metadata::engines::BUILT_IN;
use std::path::Path;

/// An error names at most so many partitions.
const NAMED_MAX: usize = 10;

/// Why a replica does not move to a disk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the node has no disk with this path")]
    UnknownDisk,
    #[error("the disk, or that of the replica, is offline")]
    Offline,
    #[error("the disk is cordoned")]
    Cordoned,
    /// If the node gets the replica later, it is put on that disk.
    #[error("the node does not have the replica")]
    NotHere,
    #[error("the replica is in another storage engine, or has a second one")]
    OtherEngine,
}

fn named(all: &[String]) -> String {
    let more = all.len().saturating_sub(NAMED_MAX);
    let first = all[..all.len() - more].join(", ");
    if more == 0 { first } else { format!("{first} and {more} more") }
}

impl Disks {
    fn is_data_dir(&self, path: &str) -> bool {
        Path::new(path) == Path::new(&self.data_dir)
    }

    /// The directory with this path, and the disk that is or is expected there.
    fn find(&self, path: &str) -> Result<(Option<usize>, Option<Number>), String> {
        if self.is_data_dir(path) {
            return Ok((None, Some(DATA_DIRECTORY)));
        }
        self.with_state(|state| state.find(path)).ok_or_else(|| {
            let paths = Vec::from_iter(self.report().into_iter().map(|disk| disk.path));
            format!("node {} has no disk {path}. It has {}", self.node, paths.join(", "))
        })
    }

    /// Returns when the orders so far are durable.
    pub async fn record(&self) -> Result<(), String> {
        self.has_order.notify_one();
        let recorded = self.engines().disks.record(None).await;
        recorded.map_err(|why| {
            format!("{DISKS} in the data directory cannot be written, so a restart may undo this: {why}")
        })
    }

    /// Moves a replica to a disk, and keeps it there unless that is drained. Its present disk cancels a move. Call
    /// [`Self::record`] after the last such order.
    pub fn move_to(&self, id: LogId, path: &str) -> Result<(), Refusal> {
        let (_, number) = self.find(path).map_err(|_| Refusal::UnknownDisk)?;
        let number = number.ok_or(Refusal::Offline)?;
        let Some((_, image)) = self.engines().owner.metadata() else { return Err(Refusal::NotHere) };
        let topic = image.topic_by_id(id.topic).filter(|topic| topic.partition(id.partition).is_some());
        let Some(topic) = topic else { return Err(Refusal::NotHere) };
        let is_here = self.table.assignments.contains(id);
        let is_there = is_here && Path::new(&self.path_of(id)) == Path::new(path);
        let cordoned = self.engines().owner.cordoned();
        let (is_online, is_cordoned) = match self.engines().disks.state() {
            Some(state) => (state.is_online(number), state.is_cordoned(number, &cordoned)),
            None => (true, is_among(path, &cordoned)),
        };
        if !is_online || self.engines().waits_for_disk(id) {
            return Err(Refusal::Offline);
        }
        if is_cordoned && !is_there {
            return Err(Refusal::Cordoned);
        }
        if topic.config.storage == BUILT_IN && topic.config.second_engine.is_none() {
            self.with_state(|state| state.locations.change(id, |entry| entry.ordered = Some(number)));
        } else if self.are_several() && !is_there {
            return Err(Refusal::OtherEngine);
        }
        if is_here { Ok(()) } else { Err(Refusal::NotHere) }
    }

    /// Begins or ends the drain of a disk. It gets no new replicas meanwhile.
    pub async fn drain(&self, path: &str, is_draining: bool) -> Result<(), String> {
        let number = self.find(path)?.1.ok_or_else(|| format!("{path} is not in use, so it has no replicas"))?;
        if is_draining && self.with_state(|state| state.disks.len()) < 2 {
            return Err(format!(
                "{path} is the only disk of node {}. Add one to storage.disks, or empty the node with `chronik cluster drain`",
                self.node
            ));
        }
        self.with_state(|state| {
            state.disks.entry(number).and_modify(|disk| disk.known.is_draining = is_draining);
            state.locations.record_change();
            if !state.is_draining(number) {
                let State { moves, locations, .. } = state;
                moves.retain(|id, _| locations.disks(*id).first() != Some(&number) || locations.ordered(*id).is_some());
            }
        });
        self.record().await
    }

    /// The partitions of which only this disk is known to have all committed records.
    pub fn only_copies(&self, path: &str) -> Result<Vec<String>, String> {
        let (Some(number), Some((_, image))) = (self.find(path)?.1, self.engines().owner.metadata()) else {
            return Ok(Vec::new());
        };
        let on_disk = self.with_state(|state| Vec::from_iter(state.locations.on(number)));
        Ok(on_disk.into_iter().filter_map(|id| self.as_only_copy(&image, id, number)).collect())
    }

    fn as_only_copy(&self, image: &Image, id: LogId, number: Number) -> Option<String> {
        let state = image.replica_of(self.node, id)?;
        let serving = Copies::of(self.engines(), id).serving();
        let is_served_elsewhere = serving.is_some_and(|log| log.location.disk() != Some(number));
        let may_be_ahead = state.comparison.awaited.contains(&self.node);
        // A replica stays eligible while its disk is offline.
        let lacks_log = |node: NodeId| image.broker(node).is_some_and(|it| it.offline.binary_search(&id).is_ok());
        let is_other = |node: &NodeId| *node != self.node && !lacks_log(*node);
        let has_other = !may_be_ahead && state.isr.iter().chain(&state.elr).any(is_other);
        let topic = image.existing_or_soft_deleted(id.topic).filter(|_| !is_served_elsewhere && !has_other)?;
        let deleted = if image.soft_deleted_topic(id.topic).is_some() { " (deleted)" } else { "" };
        Some(format!("{}-{}{deleted}", topic.name, id.partition))
    }

    fn check_loss(&self, path: &str, gives_up: bool) -> Result<(), String> {
        let lost = self.only_copies(path)?;
        if lost.is_empty() {
            return Ok(());
        }
        if !gives_up {
            return Err(format!(
                "no other node has all records of {}. Put the disk {path} back, or give up these records with --give-up",
                named(&lost)
            ));
        }
        tracing::warn!(path, "the records on a disk are given up, and no other node has all of them: {}", named(&lost));
        Ok(())
    }

    /// The refusals of [`Self::replace`] that no new mount ends. Returns the directory, and the disk that is expected there.
    pub fn check_replace(&self, path: &str) -> Result<(usize, Option<Number>), String> {
        let (row, number) = self.find(path)?;
        if number.is_some_and(|number| number == DATA_DIRECTORY || self.with_state(|state| state.is_online(number))) {
            return Err(format!(
                "{path} is online. To exchange a working disk, run `chronik disk drain` and `chronik disk forget`, and then mount the new one"
            ));
        }
        let row = row.ok_or_else(|| format!("storage.disks does not name {path}. Run `chronik disk forget` for it"))?;
        Ok((row, number))
    }

    /// Gives up the offline disk at this path, and makes what is mounted there a new disk.
    pub async fn replace(&self, path: &str, gives_up: bool) -> Result<(), String> {
        self.replace_after(path, gives_up, async { Ok(()) }).await
    }

    /// Like [`Self::replace`]. `prepare` runs only if the order is not refused.
    pub async fn replace_after(
        &self,
        path: &str,
        gives_up: bool,
        prepare: impl Future<Output = Result<(), String>>,
    ) -> Result<(), String> {
        let (row, number) = self.check_replace(path)?;
        self.check_loss(path, gives_up)?;
        let replaced = self.engines().replace_disk(row, number, self.table.runtime(), prepare).await;
        replaced.map_err(|why| format!("{path} cannot become a new disk: {why}"))?;
        self.record().await
    }

    /// The refusals of [`Self::forget`] that `--give-up` does not end.
    pub fn check_forget(&self, path: &str) -> Result<(), String> {
        match self.find(path)?.1 {
            None => Ok(()),
            Some(DATA_DIRECTORY) => {
                Err(format!("{path} is the data directory, which has the metadata. It can only be drained"))
            }
            Some(number) => self.engines().disks.state().map_or(Ok(()), |state| check_unused(&state, path, number)),
        }
    }

    /// Gives up an offline disk, or stops using a drained one. Nothing on it is deleted.
    pub async fn forget(&self, path: &str, gives_up: bool) -> Result<(), String> {
        let Some(number) = self.find(path)?.1 else { return Ok(()) };
        self.check_forget(path)?;
        let set_aside = self.set_aside(number);
        if !set_aside.is_empty() && !gives_up {
            return Err(format!(
                "{path} has logs that no replica uses, and that were kept for you: {}. Move them away, or add --give-up",
                named(&set_aside)
            ));
        }
        if !self.with_state(|state| state.is_online(number)) {
            self.check_loss(path, gives_up)?;
        }
        let engine = {
            let Some(mut state) = self.engines().disks.state() else { return Ok(()) };
            check_unused(&state, path, number)?;
            state.remove(number).and_then(|disk| disk.engine)
        };
        tracing::warn!(path, "a disk was forgotten");
        self.engines().forget_strays_in(&LogLocation::Disk(number));
        if let Some(engine) = engine {
            self.table.runtime().spawn(async move { drop(engine.close().await) });
        }
        self.record().await
    }
}

/// An online disk may be forgotten only without logs.
fn check_unused(state: &State, path: &str, number: Number) -> Result<(), String> {
    let logs = state.locations.count(number) + state.former.iter().filter(|(_, on)| *on == number).count();
    if state.is_online(number) && (logs > 0 || state.moves.values().any(|running| running.to == number)) {
        return Err(format!("{path} is online, and has {logs} logs. Run `chronik disk drain` first"));
    }
    Ok(())
}
