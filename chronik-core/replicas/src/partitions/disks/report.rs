//! The state of the disks for operators. Nothing here waits for a further disk.

use super::Disks;
use crate::engines::copies::Copies;
use crate::engines::disks::state::{State, is_among};
use chronik_core::copies::LogLocation;
use chronik_core::disks::fitness::Lack;
use chronik_core::disks::{DATA_DIRECTORY, DiskState, Number};
use chronik_core::ids::LogId;
use chronik_core::partition::removed;
use chronik_core::time::Timestamp;
use chronik_runtime::lock;

/// A disk, or a configured directory without one.
#[derive(Clone, Debug)]
pub struct DiskReport {
    pub path: String,
    pub number: Option<Number>,
    pub id: Option<String>,
    pub state: DiskState,
    /// Why it is not online, and since when.
    pub why: Option<String>,
    pub since: Option<Timestamp>,
    pub is_data_dir: bool,
    /// The configuration lets it take replicas.
    pub is_listed: bool,
    /// By `cordoned.log.dirs`, or by a drain.
    pub is_cordoned: bool,
    pub is_draining: bool,
    /// Its logs refuse records.
    pub is_full: bool,
    /// Why it takes no new replicas, although it is online.
    pub lack: Option<Lack>,
    /// The replicas that an operator has put there, and that no drain moves.
    pub ordered: usize,
    pub total_bytes: Option<u64>,
    pub free_bytes: Option<u64>,
    pub file_system: Option<u64>,
    /// Online and offline ones. Those in other engines count for the data directory.
    pub replicas: Vec<LogId>,
    /// How many of them belong to deleted topics that can be restored.
    pub soft_deleted: usize,
    pub log_bytes: u64,
    /// The copies of moves, and the former logs of replicas.
    pub copies: usize,
    /// The folders of logs that no replica uses, and that are kept for the operator.
    pub set_aside: Vec<String>,
    /// Why its drain, or the refill of its replicas, does not advance.
    pub stuck: Option<String>,
    /// The logs that a drain must still move or delete.
    pub left_to_drain: usize,
}

/// A replica that moves to another disk, or waits for that.
#[derive(Clone, Debug)]
pub struct MoveReport {
    pub log: LogId,
    pub from: String,
    pub to: String,
    pub is_running: bool,
    pub bytes: u64,
    pub copied_bytes: u64,
    /// The offsets that the copy lacks.
    pub offset_lag: i64,
    pub failure: Option<String>,
}

impl DiskReport {
    fn new(path: &str, state: DiskState, why: Option<String>, cordoned: &[String]) -> Self {
        Self {
            path: path.to_owned(),
            number: None,
            id: None,
            state,
            why,
            since: None,
            is_data_dir: false,
            is_listed: true,
            is_cordoned: is_among(path, cordoned),
            is_draining: false,
            is_full: false,
            lack: None,
            ordered: 0,
            total_bytes: None,
            free_bytes: None,
            file_system: None,
            replicas: Vec::new(),
            soft_deleted: 0,
            log_bytes: 0,
            copies: 0,
            set_aside: Vec::new(),
            stuck: None,
            left_to_drain: 0,
        }
    }

    /// Adds what the node knows of the disk that is or is expected here.
    fn with_disk(mut self, state: &State, number: Option<Number>) -> Self {
        let Some((number, disk)) = number.and_then(|number| Some((number, state.disks.get(&number)?))) else {
            return self;
        };
        self.number = Some(number);
        self.is_data_dir = number == DATA_DIRECTORY;
        self.id = (!self.is_data_dir).then(|| disk.known.id.clone());
        self.is_listed = state.is_listed(number);
        self.is_draining = state.is_draining(number);
        self.is_cordoned |= self.is_draining;
        self.left_to_drain =
            state.locations.count(number) + state.former.iter().filter(|(_, on)| *on == number).count();
        if state.is_online(number) {
            self.is_full = disk.space.is_full();
            self.lack = disk.fitness.lack();
            let is_ordered = |id: &LogId| !self.is_draining && state.locations.ordered(*id) == Some(number);
            self.ordered = state.locations.on(number).filter(is_ordered).count();
            self.total_bytes = disk.usage.device_total_bytes;
            self.free_bytes = disk.usage.device_free_bytes;
            self.file_system = disk.file_system;
        } else {
            self.since = Some(disk.since.wall);
        }
        self
    }
}

impl State {
    /// The target of a replica's move, and a report without its source and its progress.
    fn move_for_report(&self, log: LogId, cordoned: &[String]) -> Option<(Number, MoveReport)> {
        let running = self.moves.get(&log);
        let to =
            self.locations.ordered(log).or(running.map(|it| it.to)).filter(|to| self.locations.disks(log) != [*to])?;
        let running = running.filter(|it| it.to == to);
        let failure = match running {
            Some(running) => running.failure.clone(),
            None if self.takes_copy(log, to, cordoned) => None,
            None => Some("its target is offline or cordoned, or cannot take the replica".to_owned()),
        };
        let report = MoveReport {
            log,
            from: String::new(),
            to: self.path(to)?.to_owned(),
            is_running: running.is_some(),
            bytes: self.locations.bytes(log),
            copied_bytes: 0,
            offset_lag: 0,
            failure,
        };
        Some((to, report))
    }

    fn rows_for_report(&self, data_dir: &str, cordoned: &[String]) -> Vec<DiskReport> {
        let first = DiskReport::new(data_dir, DiskState::Online, None, cordoned);
        let mut all = vec![first.with_disk(self, Some(DATA_DIRECTORY))];
        for row in &self.rows {
            let (state, why) = self.state_of_row(row);
            all.push(DiskReport::new(&row.path, state, why, cordoned).with_disk(self, row.verdict.number()));
        }
        for (number, disk) in self.disks.range(DATA_DIRECTORY + 1..).filter(|(it, _)| self.row_of(**it).is_none()) {
            let why = Some(DiskState::Unlisted.meaning().to_owned());
            all.push(
                DiskReport::new(&disk.known.path, DiskState::Unlisted, why, cordoned).with_disk(self, Some(*number)),
            );
        }
        all
    }
}

impl Disks {
    /// The data directory comes first.
    pub fn report(&self) -> Vec<DiskReport> {
        let cordoned = self.engines().owner.cordoned();
        let assigned = self.table.assignments.logs();
        let mut soft_deleted = self.table.soft_deleted.logs();
        // The log of a restored topic stays among them until it is open.
        soft_deleted.retain(|id| assigned.binary_search(id).is_err());
        let replicas = assigned.into_iter().chain(soft_deleted.iter().copied());
        let Some(mut all) = self.engines().disks.state().map(|state| state.rows_for_report(&self.data_dir, &cordoned))
        else {
            let usage = self.engines().usage();
            let replicas = Vec::from_iter(replicas);
            return vec![DiskReport {
                number: Some(DATA_DIRECTORY),
                is_data_dir: true,
                lack: self.engines().fitness_of_only_disk().and_then(|fitness| fitness.lack()),
                total_bytes: usage.device_total_bytes,
                free_bytes: usage.device_free_bytes,
                left_to_drain: replicas.len(),
                replicas,
                soft_deleted: soft_deleted.len(),
                log_bytes: usage.bytes,
                ..DiskReport::new(&self.data_dir, DiskState::Online, None, &cordoned)
            }];
        };
        for disk in &mut all {
            disk.copies = disk.left_to_drain;
            disk.stuck = disk.number.and_then(|number| lock(&self.stuck).get(&number).cloned());
            disk.set_aside = disk.number.map(|number| self.set_aside(number)).unwrap_or_default();
        }
        for id in replicas {
            let number = self.disk_of(id);
            let Some(disk) = all.iter_mut().find(|disk| disk.number == Some(number.unwrap_or(DATA_DIRECTORY))) else {
                continue;
            };
            disk.replicas.push(id);
            disk.soft_deleted += usize::from(soft_deleted.contains(&id));
            if number.is_some() {
                disk.copies = disk.copies.saturating_sub(1);
                disk.log_bytes += self.with_state(|state| state.locations.bytes(id));
            }
        }
        all
    }

    /// `None` if the replica has no log yet, or has it in another engine.
    fn disk_of(&self, id: LogId) -> Option<Number> {
        match self.engines().paired_log(id).filter(|log| !log.is_retired()) {
            Some(log) => log.serving().location.disk(),
            None => self.with_state(|state| state.locations.disks(id).first().copied()),
        }
    }

    /// The folders on a disk that are kept for the operator.
    pub(super) fn set_aside(&self, number: Number) -> Vec<String> {
        let mut folders = self.with_state(|state| {
            state
                .online()
                .find(|disk| disk.known.number == number)
                .map(|disk| disk.set_aside.clone())
                .unwrap_or_default()
        });
        let strays = self.engines().owner.strays().into_iter().map(|(id, _)| id);
        let here = strays.filter(|id| Copies::of(self.engines(), *id).listed().contains(&LogLocation::Disk(number)));
        folders.extend(here.map(|id| id.to_string()));
        folders.extend(self.table.totals().removed.has_files_on(number).then(|| removed::DIRECTORY.to_owned()));
        folders
    }

    /// The path of a replica's disk. That of the data directory if it has none.
    pub fn path_of(&self, id: LogId) -> String {
        let path = self.disk_of(id).and_then(|number| self.with_state(|state| state.path(number).map(str::to_owned)));
        path.unwrap_or_else(|| self.data_dir.clone())
    }

    /// The running moves that have not handed over, and the ordered ones that wait.
    pub fn moves(&self) -> Vec<MoveReport> {
        let cordoned = self.engines().owner.cordoned();
        let wanted = self.with_state(|state| {
            Vec::from_iter(state.locations.iter().filter_map(|(id, _)| state.move_for_report(id, &cordoned)))
        });
        let mut moves = Vec::new();
        for (to, report) in wanted {
            let log = report.log;
            if self.disk_of(log).is_none_or(|from| from == to) {
                continue;
            }
            let offsets = self.table.get(log.topic, log.partition).map_or(0, |it| it.log_state().end.0);
            let progress = self.table.future_logs.copied(log).filter(|_| report.is_running);
            let (copied_bytes, offset_lag) = progress.unwrap_or((0, offsets));
            moves.push(MoveReport { from: self.path_of(log), copied_bytes, offset_lag, ..report });
        }
        moves
    }

    /// Why one of [`Self::awaiting_refill`] waits.
    pub fn why_refill_waits(&self) -> Option<String> {
        let mut stuck = lock(&self.stuck).clone();
        self.with_state(|state| stuck.retain(|number, _| !state.disks.contains_key(number)));
        stuck.into_values().next()
    }

    /// The replicas whose disks were given up, and that have no other one yet.
    pub fn awaiting_refill(&self) -> Vec<LogId> {
        let mut waiting = self.with_state(|state| {
            let is_lost = |numbers: &[Number]| numbers.iter().any(|number| !state.disks.contains_key(number));
            Vec::from_iter(state.locations.iter().filter(|(_, entry)| is_lost(&entry.disks)).map(|(id, _)| id))
        });
        waiting.retain(|id| self.table.is_out_of_service(*id));
        waiting
    }
}
