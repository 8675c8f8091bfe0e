//! The disks at the start and at the stop of the node.
//!
//! **A lost list.** If [`DISKS`] is damaged, missing or older than a disk, nothing says which replicas a missing disk has. It is
//! then written anew from the disks, and the node starts only if each configured directory has a disk of its own.
//!
//! **Logs in other locations.** If a replica's log is only on another disk than the recorded one, someone has moved its
//! folder, or it is a former log. The node uses it, and reports to the controller that the replica may lack records. It
//! counts as promoted, so it never follows another leader: it may have missed the deletion of keys. The node does not
//! use it if another engine may have a log of the replica, because that log may be newer and have a lower number in its
//! copy role.
//!
//! **Several logs and a lost list.** The copy roles then choose among the logs, and can choose a former one. So the
//! node reports to the controller that the replica may lack records, unless it is the only copy. The other logs are
//! quarantined.

use super::list::{Entry, StoredCounters, StoredList};
use super::replicas::is_of_replica;
use super::state::{Disk, Move, ROUNDS_PER_TIMEOUT, START_TIMEOUTS, State};
use super::watch::{log_of, look, no_write_for};
use super::{Directory, DiskSet};
use crate::engines::Engines;
use crate::engines::copies::Copies;
use crate::engines::disks::DiskManager;
use crate::engines::state_files::{self, Content, DISK_COUNTERS, DISKS, StateFileStore};
use chronik_config::Storage;
use chronik_core::copies::LogLocation;
use chronik_core::disks::identity::{Found, Known, Owner, Verdict};
use chronik_core::disks::{DATA_DIRECTORY, DiskState, Number};
use chronik_core::free_space::FreeSpace;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::Image;
use chronik_core::metadata::engines::BUILT_IN;
use chronik_core::problems::Refused;
use chronik_core::wal::{Cause, EngineError, WalEngine};
use chronik_runtime::{Runtime, lock};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The two state files, as they were read.
pub(super) struct Recorded {
    pub list: Option<StoredList>,
    counters: Option<StoredCounters>,
    /// A state file shows that there was a list.
    pub had_list: bool,
}

/// The disks with which a node starts.
pub(super) struct Decided {
    list: StoredList,
    known: Vec<Known>,
    is_rebuilt: bool,
}

impl Recorded {
    pub fn read(state_files: &dyn StateFileStore) -> io::Result<Self> {
        state_files::check_format(state_files, DISKS)?;
        // The counters first: a running node may raise them, and they must not be newer than the disks.
        let counters = state_files::read(state_files, DISK_COUNTERS)?;
        let list = state_files::read(state_files, DISKS)?;
        let had_list = !matches!((&list, &counters), (Content::Missing, Content::Missing));
        Ok(Self { list: list.intact(), counters: counters.intact(), had_list })
    }

    /// The further disks of the list.
    pub fn known(&self) -> Vec<Known> {
        let none = StoredCounters::default();
        self.list.iter().flat_map(|list| list.known(self.counters.as_ref().unwrap_or(&none))).collect()
    }

    /// The error says why the node must not start.
    pub fn decide(
        self,
        cluster: Option<&str>,
        node: NodeId,
        directories: &[(&str, &Found)],
    ) -> Result<Decided, String> {
        let counters = self.counters.unwrap_or_default();
        let identities = || directories.iter().filter_map(|(path, found)| Some((*path, found.identity()?)));
        if let Some(list) = self.list {
            let known = list.known(&counters);
            if !known.iter().any(|disk| identities().any(|(_, found)| disk.is_outdated_by(found))) {
                return Ok(Decided { list, known, is_rebuilt: false });
            }
        }
        let no_paths = BTreeSet::new();
        let owner = Owner { cluster, node, known: &[], used_paths: &no_paths };
        let has_own_logs =
            |found: &Found| matches!(found, Found::Disk { identity, has_logs: true } if owner.owns(identity));
        if !self.had_list && !directories.iter().any(|(_, found)| has_own_logs(found)) {
            return Ok(Decided { list: StoredList::default(), known: Vec::new(), is_rebuilt: false });
        }
        let mut known: Vec<Known> = Vec::new();
        for (number, (path, found)) in (1..).zip(identities()) {
            let counter = counters.counters.get(&found.id).copied();
            if (owner.owns(found) || counter.is_some()) && known.iter().all(|disk| disk.id != found.id) {
                let counter = counter.map(|recorded| recorded.max(found.counter));
                known.push(Known { number, id: found.id.clone(), path: path.to_owned(), counter, is_draining: false });
            }
        }
        let verdicts = Owner { known: &known, ..owner }.judge(directories);
        if let Some(((path, _), _)) = directories.iter().zip(verdicts).find(|(_, it)| !matches!(it, Verdict::Own(_))) {
            return Err(format!(
                "{DISKS} in the data directory is damaged, missing or older than the disks, and {path} has no current disk of \
                 this node. So it is unknown which replicas are there. Mount that disk. If it is lost or new, leave it out of \
                 storage.disks for one start, which gives it up. If the node is to start anew, move its data directory and the \
                 folder `logs` of each disk away"
            ));
        }
        let last_number = known.last().map_or(DATA_DIRECTORY, |disk| disk.number);
        Ok(Decided { list: StoredList { last_number, ..StoredList::default() }, known, is_rebuilt: true })
    }
}

/// A directory of a node that need not run: a configured one, or an unlisted one with replicas.
pub struct Examined {
    pub path: PathBuf,
    pub state: DiskState,
    /// It becomes a new disk.
    pub is_new: bool,
    pub why: String,
    /// The logs of replicas, if it is online.
    pub logs: BTreeSet<LogId>,
}

/// What a start would find in these directories. It blocks, and writes nothing. The error says why the start would be refused.
pub fn examine(
    state_files: &dyn StateFileStore,
    node: NodeId,
    directories: &[Arc<dyn Directory>],
) -> Result<Vec<Examined>, String> {
    let recorded = Recorded::read(state_files).map_err(|why| why.to_string())?;
    let found = Vec::from_iter(directories.iter().map(|directory| look(&**directory)));
    let rows = Vec::from_iter(directories.iter().map(|directory| directory.path()).zip(&found));
    let Decided { list, known, is_rebuilt } = recorded.decide(None, node, &rows)?;
    let verdicts = Owner { cluster: None, node, known: &known, used_paths: &list.used_paths }.judge(&rows);
    let entries: BTreeMap<LogId, Entry> = list.entries().collect();
    let is_online = |number: &Number| *number == DATA_DIRECTORY || verdicts.contains(&Verdict::Own(*number));
    let examined = |((directory, found), verdict): ((&Arc<dyn Directory>, &Found), Verdict)| {
        let mut logs = BTreeSet::new();
        let state = match verdict {
            Verdict::Own(number) => {
                // During a move, the log on another disk may be the only complete one.
                let has_all = |entry: &Entry| entry.disks.contains(&number) && entry.disks.iter().all(is_online);
                let is_named = |id: &LogId| is_rebuilt || entries.get(id).is_some_and(has_all);
                logs.extend(
                    directory.folders().unwrap_or_default().iter().filter_map(|it| log_of(it)).filter(is_named),
                );
                DiskState::Online
            }
            Verdict::New => DiskState::New,
            Verdict::Offline(state, _) => state,
        };
        let why = match found {
            Found::Unreadable(why) => why.clone(),
            // The id of the cluster is in the metadata, which was not read.
            Found::Disk { .. } if state == DiskState::Unused => {
                "it was forgotten, or belongs to another cluster".into()
            }
            _ => state.meaning().to_owned(),
        };
        Examined { path: directory.path().into(), state, is_new: verdict == Verdict::New, why, logs }
    };
    let mut all = Vec::from_iter(directories.iter().zip(&found).zip(verdicts.iter().copied()).map(examined));
    for disk in known {
        let is_listed = verdicts.iter().any(|verdict| verdict.number() == Some(disk.number));
        if !is_listed && entries.values().any(|entry| entry.disks.contains(&disk.number)) {
            let state = DiskState::Unlisted;
            let why = state.meaning().to_owned();
            all.push(Examined { path: disk.path.into(), state, is_new: false, why, logs: BTreeSet::new() });
        }
    }
    Ok(all)
}

/// Whether the controller must know that this replica may lack records. It then relies on another replica, or the schema
/// registry skips ids. Any other only copy would just stay offline.
pub fn is_loss_reported(image: &Image, node: NodeId, id: LogId) -> bool {
    image.replica_of(node, id).is_some_and(|state| !state.is_only_copy(node) || image.schemas_log() == Some(id))
}

impl State {
    /// Compares the entries with the logs that were found. `unread` are the disks whose logs are unknown. Returns the disks of each
    /// replica that have or may have a log. With `reports_loss`, a log on a disk that was given up counts as missing.
    /// `in_other_engines` are the replicas that may have a log in another engine.
    fn reconcile(
        &mut self,
        found: &BTreeMap<LogId, Vec<Number>>,
        unread: &[Number],
        in_other_engines: &BTreeSet<LogId>,
        is_rebuilt: bool,
        reports_loss: impl Fn(LogId) -> bool,
    ) -> Vec<(LogId, Vec<Number>)> {
        let ids = BTreeSet::from_iter(self.locations.iter().map(|(id, _)| id).chain(found.keys().copied()));
        let mut kept_by = Vec::new();
        for id in ids {
            let found = found.get(&id).cloned().unwrap_or_default();
            let mut disks = self.locations.disks(id).to_vec();
            // Without an entry, a log in the data directory is from the time before the node had other disks.
            let is_expected = disks.is_empty() && (is_rebuilt || found == [DATA_DIRECTORY]);
            let stays_given_up = |number: &Number| !self.disks.contains_key(number) && !reports_loss(id);
            disks.retain(|number| found.contains(number) || unread.contains(number) || stays_given_up(number));
            let is_in_other_engine = in_other_engines.contains(&id);
            let may_be_replaced = !is_expected && is_in_other_engine;
            let is_adopted = disks.is_empty() && !found.is_empty() && !may_be_replaced;
            if is_adopted {
                disks = found;
            } else if disks.is_empty() && !found.is_empty() {
                // The log is used again if the operator moves its folder back.
                disks.extend(self.locations.disks(id).iter().find(|number| self.disks.contains_key(number)));
            } else if let [_, .., to] = disks[..] {
                self.moves.insert(id, Move { to, ..Move::default() });
            }
            let has_several_logs = disks.len() > 1 || is_rebuilt && is_in_other_engine;
            let is_doubted = is_adopted && (!is_expected || has_several_logs);
            for number in &disks {
                self.former.remove(&(id, *number));
            }
            let is_reported = is_adopted && reports_loss(id);
            if is_adopted && !is_expected {
                tracing::warn!(
                    log = %id,
                    "a log is used that is on another disk than the recorded one: it may lack records, and have keys that were deleted"
                );
            }
            self.locations.change(id, |entry| {
                if is_reported && !is_expected {
                    let from = entry.disks.iter().copied().filter(|number| !disks.contains(number));
                    entry.promoted_from = Some(from.collect());
                }
                entry.disks.clone_from(&disks);
                entry.is_doubted |= is_doubted;
            });
            kept_by.push((id, disks));
        }
        kept_by
    }
}

impl DiskSet {
    /// Waits for the disks that have completed their test writes in the first `timeout` of the start. The other late ones hang.
    async fn await_engines(&self, timeout: Duration) {
        let mut starting = Vec::new();
        for (row, visit_lock) in
            self.visit_locks.iter().enumerate().filter(|(_, visit_lock)| visit_lock.try_lock().is_err())
        {
            let mut state = lock(&self.state);
            if self.jobs[row].is_starting_engine.load(Ordering::Relaxed) {
                starting.push(visit_lock.lock());
            } else if state.online_at(row).is_none() {
                match state.rows[row].verdict {
                    Verdict::Own(number) => {
                        state.disks.entry(number).and_modify(|disk| disk.failure = Some(no_write_for(timeout)));
                    }
                    Verdict::New => state.rows[row].found = Found::Unreadable(no_write_for(timeout)),
                    Verdict::Offline(..) => {}
                }
                state.judge();
            }
        }
        join_all(starting).await;
    }
}

impl DiskManager {
    /// Whether no disk has lost unsynced records before this start. One may have, although the node has stopped in order.
    pub fn were_clean(&self) -> bool {
        self.state().is_none_or(|state| !state.was_unclean)
    }

    /// The replicas whose logs were found on other disks than the recorded ones.
    pub fn doubted(&self) -> Vec<LogId> {
        let Some(state) = self.state() else { return Vec::new() };
        state.locations.iter().filter(|(_, entry)| entry.is_doubted).map(|(id, _)| id).collect()
    }

    /// The registration has reported [`Self::were_clean`] and [`Self::doubted`].
    pub fn doubts_are_reported(&self) {
        let doubted = self.doubted();
        let Some(mut state) = self.state() else { return };
        state.was_unclean = false;
        doubted.into_iter().for_each(|id| state.locations.change(id, |entry| entry.is_doubted = false));
    }
}

impl Engines {
    /// Takes the disks into use, unless that was done. Call it before the logs are opened, with metadata that names the cluster.
    pub async fn start_disks(
        self: &Arc<Self>,
        node: NodeId,
        is_alone: bool,
        storage: &Storage,
        image: &Image,
        runtime: &Runtime,
    ) -> Result<(), Refused> {
        let (Some(disks), Some(state_files)) = (&self.disks.set, self.state_files.store().cloned()) else {
            return Ok(());
        };
        if lock(&disks.state).owner.is_some() {
            return Ok(());
        }
        let timeout = storage.disk_timeout_ms.duration();
        let recorded = runtime.blocking(move || Recorded::read(&*state_files)).await;
        let recorded = recorded.map_err(|why| Refused::of(&why))?;
        let _others_are_offline = runtime.timeout(timeout, self.in_each_directory(false, runtime)).await;
        let is_rebuilt = self.take_over(recorded, (node, image), is_alone, storage, runtime)?;
        if runtime.timeout(timeout, self.in_each_directory(true, runtime)).await.is_err() {
            let _others_join_later =
                runtime.timeout(timeout * (START_TIMEOUTS - 1), disks.await_engines(timeout)).await;
        }

        let engines: Vec<(Number, Option<Arc<dyn WalEngine>>)> =
            lock(&disks.state).disks.iter().map(|(number, disk)| (*number, disk.engine.clone())).collect();
        let mut unread = Vec::new();
        let mut found = BTreeMap::<LogId, Vec<Number>>::new();
        for (number, engine) in engines {
            let Some(engine) = engine else {
                unread.push(number);
                continue;
            };
            let logs = engine.list().await.map_err(|why| format!("the logs of a disk cannot be listed: {why}"))?;
            logs.into_iter().filter(|id| is_of_replica(*id)).for_each(|id| found.entry(id).or_default().push(number));
        }
        let may_be_in_other_engine = |id: &LogId| {
            let may_be_absent = image.topic_by_id(id.topic).is_some_and(|topic| self.may_be_absent(image, topic));
            may_be_absent || Copies::of(self, *id).is_in_other_engine()
        };
        let in_other_engines = BTreeSet::from_iter(found.keys().copied().filter(may_be_in_other_engine));
        let missing = self.missing_only_copies(node, image, &found);
        let kept_by = {
            let mut state = lock(&disks.state);
            if let Some(number) = unread.first().filter(|_| is_rebuilt) {
                let why = state.why_offline(*number);
                return Err(format!(
                    "{DISKS} must be written anew, and the logs of a replica may be unknown, because {why}"
                )
                .into());
            }
            for row in &state.rows {
                if let (_, Some(why)) = state.state_of_row(row) {
                    tracing::warn!(path = row.path, "the node starts without this disk: {why}");
                }
            }
            let in_data_dir = found.iter().filter(|(_, numbers)| numbers.contains(&DATA_DIRECTORY));
            state.former.extend(in_data_dir.map(|(id, _)| (*id, DATA_DIRECTORY)));
            state.reconcile(&found, &unread, &in_other_engines, is_rebuilt, |id| is_loss_reported(image, node, id))
        };
        for (id, number) in missing {
            lock(&disks.state).locations.change(id, |entry| entry.disks = vec![number]);
        }
        for (id, numbers) in kept_by {
            let replica = self.replica(id);
            let mut kept_by = lock(&replica.kept_by);
            kept_by.remove(&LogLocation::Disk(DATA_DIRECTORY));
            kept_by.extend(numbers.into_iter().map(LogLocation::Disk));
        }
        self.measure(&[], runtime);
        let _is_repeated = self.disks.record(None).await;
        let _is_repeated = self.disks.record_counters().await;
        let (engines, own_runtime) = (self.clone(), runtime.clone());
        // It also runs while the logs are closed, and then ends by itself.
        runtime.spawn_restarting("disks", move || engines.clone().watch_disks(own_runtime.clone()));
        Ok(())
    }

    /// The only copies whose logs are gone from their online disks. The list keeps naming these, so that no drain takes them for
    /// empty while the files may still be put back.
    fn missing_only_copies(
        &self,
        node: NodeId,
        image: &Image,
        found: &BTreeMap<LogId, Vec<Number>>,
    ) -> Vec<(LogId, Number)> {
        let mut missing = Vec::new();
        if let Some(state) = self.disks.state() {
            for (id, entry) in state.locations.iter().filter(|(id, _)| !found.contains_key(id)) {
                let [number] = entry.disks[..] else { continue };
                missing.extend((number != DATA_DIRECTORY && state.is_online(number)).then_some((id, number)));
            }
        }
        missing.retain(|(id, _)| {
            let Some(topic) = image.topic_by_id(id.topic) else { return false };
            topic.config.storage == BUILT_IN
                && !self.may_be_absent(image, topic)
                && image.replica_of(node, *id).is_some()
                && !is_loss_reported(image, node, *id)
                && !Copies::of(self, *id).is_in_other_engine()
                && self.created.contains(*id)
        });
        missing
    }

    /// Looks at all directories, or with `uses` takes them into use. That continues if the result is dropped.
    async fn in_each_directory(self: &Arc<Self>, uses: bool, runtime: &Runtime) {
        let Some(disks) = &self.disks.set else { return };
        let mut visits = Vec::new();
        for (row, visit_lock) in disks.visit_locks.iter().enumerate() {
            let Ok(visit_lock) = visit_lock.clone().try_lock_owned() else { continue };
            let (engines, own_runtime) = (self.clone(), runtime.clone());
            visits.push(runtime.spawn_with_result(async move {
                match &engines.disks.set {
                    Some(disks) if !uses => _ = disks.look(row).await,
                    _ => engines.take_into_use(row, &own_runtime).await,
                }
                drop(visit_lock);
            }));
        }
        join_all(visits).await;
    }

    /// Sets the state from the state files and from what the directories have. Returns whether the list is written
    /// anew.
    fn take_over(
        &self,
        recorded: Recorded,
        (node, image): (NodeId, &Image),
        is_alone: bool,
        storage: &Storage,
        runtime: &Runtime,
    ) -> Result<bool, Refused> {
        let Some(mut guard) = self.disks.state() else { return Ok(false) };
        let state = &mut *guard;
        let has_list = recorded.list.is_some();
        let damaged_counters = has_list && recorded.counters.is_none();
        let was_unclean = recorded.counters.as_ref().is_some_and(|stored| stored.is_unclean);
        let rows = Vec::from_iter(state.rows.iter().map(|row| (row.path.as_str(), &row.found)));
        let Decided { mut list, known, is_rebuilt } = recorded.decide(Some(image.cluster_id()), node, &rows)?;
        // The disk has answered too late for the check before the start.
        if is_alone && has_list && is_rebuilt {
            return Err(super::past::older_copy("a disk"));
        }
        state.doubts_metadata = is_alone && (is_rebuilt || list.doubts_metadata);
        state.owner = Some((image.cluster_id().to_owned(), node));
        state.round = storage.disk_timeout_ms.duration() / ROUNDS_PER_TIMEOUT;
        state.reserved_bytes = storage.segment.free_bytes_min.as_u64();
        let configured_rate = Some(storage.move_bytes_per_second.as_u64()).filter(|rate| *rate > 0);
        state.rate.set_rate(runtime.monotonic(), image.disk_move_rate(node).or(configured_rate));
        state.has_list = has_list;
        state.was_unclean = was_unclean || is_rebuilt || damaged_counters;
        state.last_number = list.last_number;
        state.used_paths = std::mem::take(&mut list.used_paths);
        state.used_paths.retain(|path| state.rows.iter().any(|row| row.path == *path));
        if let Some(data_dir) = state.disks.get_mut(&DATA_DIRECTORY) {
            data_dir.known.is_draining = list.is_data_dir_draining();
            data_dir.space = FreeSpace::new(state.reserved_bytes);
        }
        for known in known {
            state.disks.insert(known.number, Disk::new(known, state.reserved_bytes, runtime.now()));
        }
        list.entries().for_each(|(id, stored)| state.locations.change(id, |entry| *entry = stored));
        state.locations.record_change();
        state.judge();
        drop(guard);
        if is_rebuilt {
            self.state_files.report_damaged(DISKS);
            tracing::warn!(
                "without its list, the node cannot recognise a former log: such a log can bring back deleted keys"
            );
        }
        Ok(is_rebuilt)
    }

    /// Closes the engines of the further disks, and raises their counters. A disk that fails meanwhile only makes the next
    /// registration unclean.
    pub(in crate::engines) async fn close_disks(&self) -> Result<(), EngineError> {
        let (Some(disks), Some(runtime)) = (&self.disks.set, self.runtime.get()) else { return Ok(()) };
        let (round, online) = {
            let mut state = lock(&disks.state);
            if state.owner.is_none() || std::mem::replace(&mut state.is_closing, true) {
                return Ok(());
            }
            let online = state.online().filter_map(|disk| Some((disk.known.number, disk.row?, disk.engine.clone()?)));
            (state.round, Vec::from_iter(online))
        };
        self.measure(&[], runtime);
        let close = |(number, row, engine): (Number, usize, Arc<dyn WalEngine>)| async move {
            let mut closing = pin!(async {
                let closed = engine.close().await;
                let _guard = disks.visit_locks[row].lock().await;
                // The counter does not rise again before its last value is recorded.
                let _is_repeated = self.disks.record_counters().await;
                self.visit(row, runtime).await;
                closed.is_ok()
            });
            loop {
                match runtime.timeout(round, &mut closing).await {
                    Ok(is_clean) => return is_clean,
                    Err(_) if !lock(&disks.state).is_online(number) => return false,
                    Err(_) => {}
                }
            }
        };
        let are_clean = join_all(online.into_iter().map(close)).await;
        {
            let mut state = lock(&disks.state);
            state.has_failed |= are_clean.contains(&false);
            state.is_closed = true;
            // For the sizes of the replicas.
            state.locations.record_change();
        }
        let _only_lacks_what_can_wait = self.disks.record(None).await;
        let recorded = self.disks.record_counters().await;
        recorded.map_err(|why| EngineError::Io { doing: format!("writing {DISK_COUNTERS}"), source: Cause::new(why) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::ids::TopicId;

    const LOG: LogId = LogId { topic: TopicId([7; 16]), partition: 0 };

    /// The disks of a replica with these recorded disks, whose only log in the built-in engine is on the disk `found`.
    fn disks_after_a_start(recorded: &[Number], found: Number, is_in_other_engine: bool) -> Vec<Number> {
        let mut state = State::default();
        state.locations.change(LOG, |entry| entry.disks = recorded.to_vec());
        state.former.insert((LOG, found));
        let in_other_engines = BTreeSet::from_iter(is_in_other_engine.then_some(LOG));
        state.reconcile(&[(LOG, vec![found])].into(), &[], &in_other_engines, false, |_| true);
        let disks = state.locations.disks(LOG).to_vec();
        assert_eq!(state.former.is_empty(), disks == [found]);
        disks
    }

    #[test]
    fn a_former_log_is_not_used_if_another_engine_has_the_replica() {
        for recorded in [&[][..], &[1]] {
            assert_eq!(disks_after_a_start(recorded, 2, false), [2]);
            assert!(disks_after_a_start(recorded, 2, true).is_empty());
        }
        // These belong to a move between engines, so the copy roles decide.
        assert_eq!(disks_after_a_start(&[2], 2, true), [2]);
        assert_eq!(disks_after_a_start(&[], DATA_DIRECTORY, true), [DATA_DIRECTORY]);
    }

    #[test]
    fn without_the_list_a_replica_with_several_logs_may_lack_records() {
        let is_doubted = |found: &[Number], is_in_other_engine: bool| {
            let mut state = State::default();
            let in_other_engines = BTreeSet::from_iter(is_in_other_engine.then_some(LOG));
            state.reconcile(&[(LOG, found.to_vec())].into(), &[], &in_other_engines, true, |_| true);
            assert_eq!(state.locations.disks(LOG), found);
            state.locations.iter().any(|(_, entry)| entry.is_doubted)
        };
        assert!(!is_doubted(&[2], false));
        assert!(is_doubted(&[1, 2], false));
        assert!(is_doubted(&[2], true));
    }
}
