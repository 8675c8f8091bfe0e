//! What a node knows about its disks and the replicas on them. Nothing here waits.

use super::Setup;
use super::list::ReplicaLocations;
use chronik_core::disks::fitness::Fitness;
use chronik_core::disks::identity::{Found, Known, Owner, Verdict};
use chronik_core::disks::placement::{Space, place};
use chronik_core::disks::{DATA_DIRECTORY, DiskState, Number};
use chronik_core::free_space::FreeSpace;
use chronik_core::ids::{LogId, NodeId, TopicId};
use chronik_core::metadata::cordons::ALL;
use chronik_core::throttle::Bucket;
use chronik_core::time::{Monotonic, Now};
use chronik_core::wal::{Usage, WalEngine};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Each disk is tested so often in `storage.disk_timeout_ms`.
pub(crate) const ROUNDS_PER_TIMEOUT: u32 = 4;
/// The node waits so many time-outs for the engine of a disk that accepts writes. It may read its journal. A later one still joins.
pub(super) const START_TIMEOUTS: u32 = 8;

/// A disk that the node has.
pub struct Disk {
    pub known: Known,
    /// `None` while it is offline.
    pub engine: Option<Arc<dyn WalEngine>>,
    /// The index of its directory while it is online.
    pub row: Option<usize>,
    /// From its last test.
    pub usage: Usage,
    pub file_system: Option<u64>,
    /// See [`super::Directory::volume`].
    pub(super) volume: Option<u64>,
    /// The folders of quarantined logs.
    pub set_aside: Vec<String>,
    pub space: FreeSpace,
    pub fitness: Fitness,
    /// When it last went online or offline.
    pub since: Now,
    /// Why it went offline, or has not returned.
    pub failure: Option<String>,
    /// The counter that it has last stored.
    pub(super) stored_counter: Option<u64>,
    /// The rounds in which its test has not ended, and its logs have made nothing durable.
    pub(super) late_rounds: u32,
    /// The sum of the durable ends of its logs in the last round.
    pub(super) progress: i64,
    /// Completes when its last engine has closed.
    pub(super) closing: Option<oneshot::Receiver<()>>,
    /// It is not taken into use for this time after its failure.
    pub(super) pause: Duration,
}

impl Disk {
    pub(super) fn new(known: Known, reserved_bytes: u64, since: Now) -> Self {
        Self {
            known,
            engine: None,
            row: None,
            usage: Usage::default(),
            file_system: None,
            volume: None,
            set_aside: Vec::new(),
            space: FreeSpace::new(reserved_bytes),
            fitness: Fitness::default(),
            since,
            failure: None,
            stored_counter: None,
            late_rounds: 0,
            progress: 0,
            closing: None,
            pause: Duration::ZERO,
        }
    }

    /// Whether it is offline only because its engine has not started yet, if its directory holds it.
    pub(super) fn is_starting(&self) -> bool {
        self.engine.is_none() && self.failure.is_none()
    }

    /// Whether it is full, and has not had space since. [`FreeSpace::is_full`] lasts longer.
    pub(super) fn lacks_space(&self) -> bool {
        self.space.is_full() && self.device().is_none_or(|device| !self.space.has_margin(device))
    }

    /// The total and the free bytes.
    pub fn device(&self) -> Option<(u64, u64)> {
        self.usage.device_total_bytes.zip(self.usage.device_free_bytes)
    }
}

/// A configured directory.
pub struct Row {
    pub path: String,
    pub found: Found,
    pub verdict: Verdict,
}

/// A replica's move to another disk.
#[derive(Clone, Debug, Default)]
pub struct Move {
    pub to: Number,
    /// The number of failed attempts, and the reason of the last one.
    pub failures: u32,
    pub failure: Option<String>,
}

#[derive(Default)]
pub struct State {
    /// `None` until the disks are started.
    pub(super) owner: Option<(String, NodeId)>,
    pub(super) round: Duration,
    /// `storage.segment.free_bytes_min`.
    pub(super) reserved_bytes: u64,
    is_data_dir_listed: bool,
    /// With the data directory.
    pub disks: BTreeMap<Number, Disk>,
    pub rows: Vec<Row>,
    pub(super) used_paths: BTreeSet<String>,
    pub(super) last_number: Number,
    pub locations: ReplicaLocations,
    /// The logs on online disks that [`Self::locations`] does not name. They are never served.
    pub former: BTreeSet<(LogId, Number)>,
    pub moves: BTreeMap<LogId, Move>,
    /// The rate of all moves together.
    pub rate: Bucket,
    /// The replicas that are being filled again, with their former sizes.
    pub refills: BTreeMap<LogId, u64>,
    /// The replicas whose logs have refused records since their disks are full.
    pub refusing: BTreeMap<LogId, Number>,
    /// Until when new logs wait for new disks.
    pub(super) awaits_new_until: Option<Monotonic>,
    /// Whether the list of the disks exists in the data directory.
    pub(super) has_list: bool,
    /// A disk may have lost unsynced records before this start, and the controller has not been told.
    pub(super) was_unclean: bool,
    /// A single broker has lost its list, so its metadata may be older than its logs. Until the start has dealt with that, the
    /// metadata proves no deletion.
    pub doubts_metadata: bool,
    /// A disk has failed since this start.
    pub(super) has_failed: bool,
    pub(super) is_closing: bool,
    pub(super) is_closed: bool,
}

impl State {
    pub(super) fn new(setup: &Setup, engine: Arc<dyn WalEngine>) -> Self {
        let known = Known { number: DATA_DIRECTORY, path: setup.data_dir.clone(), ..Known::default() };
        let data_dir =
            Disk { engine: Some(engine), file_system: setup.data_file_system, ..Disk::new(known, 0, Now::default()) };
        let row = |path: &str| Row {
            path: path.to_owned(),
            found: Found::Unreadable("it has not answered yet".into()),
            verdict: Verdict::Offline(DiskState::Failed, None),
        };
        Self {
            is_data_dir_listed: setup.is_data_dir_listed,
            disks: [(DATA_DIRECTORY, data_dir)].into(),
            rows: setup.directories.iter().map(|directory| row(directory.path())).collect(),
            ..Self::default()
        }
    }

    pub fn online(&self) -> impl Iterator<Item = &Disk> {
        self.disks.values().filter(|disk| disk.engine.is_some())
    }

    pub fn is_online(&self, number: Number) -> bool {
        self.disks.get(&number).is_some_and(|disk| disk.engine.is_some())
    }

    pub(super) fn online_at(&self, row: usize) -> Option<Number> {
        self.online().find(|disk| disk.row == Some(row)).map(|disk| disk.known.number)
    }

    pub(super) fn further(&self) -> Vec<Known> {
        self.disks.range(DATA_DIRECTORY + 1..).map(|(_, disk)| disk.known.clone()).collect()
    }

    /// Call it when a directory or the set of disks has changed.
    pub(super) fn judge(&mut self) {
        let Some((cluster, node)) = &self.owner else { return };
        let known = self.further();
        let owner = Owner { cluster: Some(cluster), node: *node, known: &known, used_paths: &self.used_paths };
        let verdicts = owner.judge(&Vec::from_iter(self.rows.iter().map(|row| (row.path.as_str(), &row.found))));
        self.rows.iter_mut().zip(verdicts).for_each(|(row, verdict)| row.verdict = verdict);
    }

    pub(crate) fn row_of(&self, number: Number) -> Option<&Row> {
        self.rows.iter().find(|row| row.verdict.number() == Some(number))
    }

    /// Where a disk is, or is expected.
    pub fn path(&self, number: Number) -> Option<&str> {
        let known = self.disks.get(&number)?;
        Some(self.row_of(number).map_or(&known.known.path, |row| &row.path))
    }

    /// The directory with this path, and the disk that is or is expected there. `None` if there is neither.
    pub fn find(&self, path: &str) -> Option<(Option<usize>, Option<Number>)> {
        let is_it = |other: &str| Path::new(other) == Path::new(path);
        let row = self.rows.iter().position(|row| is_it(&row.path));
        let number = self.disks.keys().copied().find(|number| self.path(*number).is_some_and(is_it));
        (row.is_some() || number.is_some()).then_some((row, number))
    }

    /// The state of a directory, and the reason if it is not online.
    pub(crate) fn state_of_row(&self, row: &Row) -> (DiskState, Option<String>) {
        let state = match row.verdict {
            Verdict::Own(number) if self.is_online(number) => return (DiskState::Online, None),
            Verdict::Own(_) => DiskState::Failed,
            Verdict::New => DiskState::New,
            Verdict::Offline(state, _) => state,
        };
        let cause = match (&row.found, row.verdict) {
            (Found::Unreadable(why), _) => Some(why.clone()),
            (_, Verdict::Own(number)) => self.disks.get(&number).and_then(|disk| disk.failure.clone()),
            _ => None,
        };
        (state, Some(cause.unwrap_or_else(|| state.meaning().to_owned())))
    }

    /// Why the logs on a disk cannot be opened.
    pub(crate) fn why_offline(&self, number: Number) -> String {
        let Some(path) = self.path(number) else { return "its disk was given up".into() };
        let why = self.row_of(number).and_then(|row| self.state_of_row(row).1);
        format!("its disk {path} is offline: {}", why.as_deref().unwrap_or(DiskState::Unlisted.meaning()))
    }

    /// Whether the configuration lets the disk take replicas. The data directory does while there is no other disk.
    pub fn is_listed(&self, number: Number) -> bool {
        match number {
            DATA_DIRECTORY => self.is_data_dir_listed || self.disks.len() == 1,
            _ => self.row_of(number).is_some(),
        }
    }

    pub fn is_draining(&self, number: Number) -> bool {
        let is_left_out = number == DATA_DIRECTORY && !self.is_listed(number);
        is_left_out || self.disks.get(&number).is_some_and(|disk| disk.known.is_draining)
    }

    /// `cordoned` is the value of `cordoned.log.dirs`.
    pub fn is_cordoned(&self, number: Number, cordoned: &[String]) -> bool {
        self.is_draining(number) || self.path(number).is_some_and(|path| is_among(path, cordoned))
    }

    /// Whether replicas may be put on the disk.
    pub fn accepts(&self, number: Number, cordoned: &[String]) -> bool {
        self.is_online(number) && !self.is_cordoned(number, cordoned) && self.is_fit(number)
    }

    fn is_fit(&self, number: Number) -> bool {
        self.disks.get(&number).is_some_and(|disk| !disk.space.is_full() && disk.fitness.lack().is_none())
    }

    pub fn is_full(&self, number: Number) -> bool {
        self.disks.get(&number).is_some_and(|disk| disk.space.is_full())
    }

    /// The online disks for which `holds`.
    pub fn spaces(&self, topic: TopicId, holds: impl Fn(Number) -> bool) -> Vec<Space> {
        let mut incoming = BTreeMap::<Number, u64>::new();
        for (id, running) in &self.moves {
            *incoming.entry(running.to).or_default() += self.locations.bytes(*id);
        }
        for (id, former_bytes) in &self.refills {
            for number in self.locations.disks(*id) {
                *incoming.entry(*number).or_default() += former_bytes.saturating_sub(self.locations.bytes(*id));
            }
        }
        let space = |disk: &Disk| {
            let number = disk.known.number;
            let (total_bytes, free_bytes) = disk.device().unwrap_or_default();
            let used_bytes = total_bytes.saturating_sub(free_bytes) + incoming.get(&number).copied().unwrap_or(0);
            let replicas = self.locations.count(number);
            Space { number, total_bytes, used_bytes, replicas, of_topic: self.locations.count_of_topic(number, topic) }
        };
        self.online().filter(|disk| holds(disk.known.number)).map(space).collect()
    }

    /// The disk for a replica that gets a copy of its records. It fills none beyond `percent`.
    pub(crate) fn disk_for_copy(&self, id: LogId, cordoned: &[String], percent: u64) -> Option<Number> {
        place(&self.spaces(id.topic, |number| self.accepts(number, cordoned)), self.locations.bytes(id), percent)
    }

    /// Whether the disk that an operator has chosen can take a copy of the replica now.
    pub(crate) fn takes_copy(&self, id: LogId, to: Number, cordoned: &[String]) -> bool {
        self.accepts(to, cordoned)
            && place(&self.spaces(id.topic, |it| it == to), self.locations.bytes(id), 100).is_some()
    }

    /// The disk for a new log. Any disk is better than none, and a cordoned one is better than one that may not hold the log.
    pub(super) fn disk_for_new_log(&self, id: LogId, cordoned: &[String]) -> Option<Number> {
        if let Some(ordered) = self.locations.ordered(id).filter(|number| self.accepts(*number, cordoned)) {
            return Some(ordered);
        }
        let drawbacks = |number: Number| {
            let disk = self.disks.get(&number).filter(|_| self.is_listed(number))?;
            let is_unfit = disk.space.is_full() || disk.fitness.lasting_lack().is_some();
            Some((is_unfit, disk.fitness.failures(), self.is_draining(number), self.is_cordoned(number, cordoned)))
        };
        let fewest = self.online().filter_map(|disk| drawbacks(disk.known.number)).min()?;
        place(&self.spaces(id.topic, |number| drawbacks(number) == Some(fewest)), 0, u64::MAX)
    }

    /// The disks with former logs of a replica.
    pub(crate) fn former_disks(&self, id: LogId) -> impl Iterator<Item = Number> {
        self.former.range((id, 0)..=(id, Number::MAX)).map(|(_, number)| *number)
    }

    /// Whether a disk of the replica is offline, and each such disk was given up or has been offline for so long.
    pub fn has_waited(&self, id: LogId, now: Monotonic, wait: Duration) -> bool {
        let mut offline = self.locations.disks(id).iter().filter(|number| !self.is_online(**number)).peekable();
        offline.peek().is_some()
            && offline.all(|number| self.disks.get(number).is_none_or(|disk| disk.since.monotonic + wait <= now))
    }

    /// Whether a disk is about to go online. Until then, it is unknown which former logs it has.
    pub fn awaits_disk(&self, now: Monotonic) -> bool {
        let limit = self.round * ROUNDS_PER_TIMEOUT * START_TIMEOUTS;
        self.rows.iter().any(|row| {
            let Verdict::Own(number) = row.verdict else { return false };
            self.disks.get(&number).is_some_and(|disk| disk.is_starting() && now < disk.since.monotonic + limit)
        })
    }

    /// Whether the operator has given up each offline disk of the replica.
    pub fn is_given_up(&self, id: LogId) -> bool {
        self.locations.disks(id).iter().all(|number| self.is_online(*number) || !self.disks.contains_key(number))
    }

    /// Removes a disk from the list. Its replicas count as given up. Its path does not become a new disk.
    pub fn remove(&mut self, number: Number) -> Option<Disk> {
        let path = self.row_of(number).map(|row| row.path.clone());
        self.used_paths.extend(path);
        self.former.retain(|(_, on)| *on != number);
        self.locations.record_change();
        let disk = self.disks.remove(&number);
        self.judge();
        disk
    }
}

/// Whether the value of `cordoned.log.dirs` includes this path.
pub(crate) fn is_among(path: &str, cordoned: &[String]) -> bool {
    cordoned.iter().any(|other| other == ALL || Path::new(other) == Path::new(path))
}
