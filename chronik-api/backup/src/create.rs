//! Creates a backup, or brings it up to date.
//!
//! A run first copies up to the current ends, which may take hours. Then it chooses a consistent [`Cut`] and copies the little
//! that was written meanwhile. If anything interferes, it repeats both steps, and keeps what it has copied.
//!
//! A first run also stores its progress now and then, as an unfinished manifest. The next run continues from there.

use crate::copying::{Copy, Files, Taken};
use crate::cut::Cut;
use crate::location::Location;
use crate::manifest::{LogCopy, Manifest, Missing};
use crate::source::{self, View};
use crate::store::{Folder, Store};
use crate::topic::selection;
use crate::{BackupError, Progress, Report, merging, origin, states};
use chronik_client::fetcher::{Position, not_now};
use chronik_client::leaders::{Led, by_leader};
use chronik_client::{Client, ClientError, To};
use chronik_core::ids::LogId;
use chronik_core::metadata::backup::is_backed_up;
use chronik_core::metadata::history::History;
use chronik_proto_kafka::ErrorCode;
use chronik_runtime::clock::Clock;
use chronik_wire::operations::{DescribeRemote, Operation, RecordBackup};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The pause after a failure. Delayed commits get through meanwhile.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The bounds of the time after which a first run stores its progress again. Between them it is a tenth of the run's age.
const SAVE_PAUSE_MIN: Duration = Duration::from_secs(1);
const SAVE_PAUSE_MAX: Duration = Duration::from_mins(5);

/// What a run changes for itself and for the later ones.
pub struct Settings {
    /// The number of earlier states.
    pub keep: Option<usize>,
    /// How long a bucket keeps unused objects.
    pub delete_after: Option<Duration>,
    /// The names and patterns of a partial backup. Without any, the backup keeps its selection.
    pub topics: Vec<String>,
}

/// The result of a run.
pub struct Created {
    pub manifest: Manifest,
    pub written_bytes: u64,
    /// The previous state, if this run has kept it.
    pub kept: Option<states::Earlier>,
    /// The topics that are left out because their restore is not complete.
    pub being_restored: Vec<String>,
    /// The files of this state that the run could not read.
    pub damage: Vec<BackupError>,
}

/// The selected topics that clients see, but that the metadata for backups omits. Only for a warning, so failures are ignored.
fn being_restored(client: &mut Client, selection: &[String], view: &View) -> Vec<String> {
    let listed = client.metadata(None, false).map(|answer| answer.topics).unwrap_or_default();
    let names = listed.iter().filter_map(|topic| topic.name.as_ref()).map(ToString::to_string);
    names.filter(|name| view.image.topic(name).is_none() && selection::has(selection, name)).collect()
}

/// Refuses the folders that a cluster empties in its object store. A node that does not name its store prevents no backup.
fn check_outside_of_tier(client: &mut Client, location: &Location) -> Result<(), BackupError> {
    let report = client.operate_at(To::Any, &DescribeRemote {}, "asking for the object store");
    let Some(url) = report.ok().and_then(|report| report.node.url) else { return Ok(()) };
    match location.folder_in_tier(&url) {
        None => Ok(()),
        Some(folder) => Err(BackupError::Refused(format!(
            "{location} is in the folder `{folder}` of tiered storage ({url}), where the cluster deletes objects: name another \
             location"
        ))),
    }
}

/// Creates the backup at this location, or adds what is new to it.
pub fn create(
    client: &mut Client,
    location: &Location,
    settings: Settings,
    report: Report<'_>,
) -> Result<Created, BackupError> {
    // A client without the right creates no directory.
    let mut retries = Retries::within(client.timeout());
    let view = loop {
        match View::read(client, &[]) {
            Ok(view) => break view,
            Err(why) => retries.after(why, 0, report)?,
        }
    };
    check_outside_of_tier(client, location)?;
    // The previous state, or what an unfinished first run has stored.
    let (store, known) = Store::for_writing(location)?;
    let selection = selection::chosen(&settings.topics, known.as_ref(), &view.image)?;
    origin::check_never_older(&store)?;
    store.remove_unused()?;
    let being_restored = being_restored(client, &selection, &view);
    let is_first = known.as_ref().is_none_or(|known| known.is_unfinished);
    let is_compacted = |id: LogId| view.image.topic_by_id(id.topic).is_some_and(|it| it.config.cleanup_policy.compact);
    let copy_of = |log: &LogCopy| {
        if is_first {
            Copy::resumed(log.clone(), &store)
        } else {
            Copy::continued(log.clone(), &store, is_compacted(log.id()))
        }
    };
    let logs = || known.iter().flat_map(|known| &known.logs);
    let copies = logs().map(|log| (log.id(), copy_of(log))).collect();
    let to_retry = logs().filter(|log| !log.missing.is_empty()).map(LogCopy::id).collect();
    let first_new = known.as_ref().map_or(0, |known| known.next_file);
    let delete_after_ms = settings.delete_after.map(|delay| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX));
    let header = Manifest {
        cluster_id: view.image.cluster_id().to_owned(),
        metadata_position: view.metadata_position.clone().or_else(|| known.as_ref()?.metadata_position.clone()),
        keep: settings.keep.or_else(|| known.as_ref()?.keep),
        delete_after_ms: delete_after_ms.or_else(|| known.as_ref()?.delete_after_ms),
        selection,
        ..Manifest::default()
    };
    let run = Run {
        client,
        header,
        history: view.history(),
        known,
        saving: is_first.then(|| Saving { began: Instant::now(), due: Instant::now(), written_bytes: 0 }),
        copies,
        to_retry,
        files: Files { store: &store, first_new, next: first_new, written_bytes: 0 },
        completed: BTreeSet::new(),
        advance: 0,
        report,
    };
    let created = run.finish(being_restored);
    // This also frees the space of a failed run.
    let removed = store.remove_unused();
    let mut created = created?;
    let mut named = BTreeSet::new();
    created.damage.retain(|why| why.is_first_of_path(&mut named));
    removed.map(|()| created)
}

/// Tells the cluster that this backup is complete, for its metric. Controllers of earlier releases do not keep that.
pub fn record(client: &mut Client, manifest: &Manifest) -> Result<(), ClientError> {
    let recorded = client.retry_at(RecordBackup::ROUTE, |client, to| {
        let age_ms = Clock::start().wall().0.saturating_sub(manifest.taken_ms).max(0);
        let request = RecordBackup { age_ms: u32::try_from(age_ms).unwrap_or(u32::MAX) };
        client.operate_at(to, &request, "storing the time of the backup in the cluster")
    });
    recorded.or_else(|why| if why.code() == Some(ErrorCode::UNSUPPORTED_VERSION) { Ok(()) } else { Err(why) })
}

/// Decides whether a failure ends the run. It counts failures instead of time, since an attempt may copy for hours.
struct Retries {
    failures_max: u32,
    failures: u32,
    /// The run's advance at the last failure.
    advance: u64,
}

impl Retries {
    fn within(timeout: Duration) -> Self {
        Self { failures_max: timeout.div_duration_f32(RETRY_PAUSE) as u32, failures: 0, advance: 0 }
    }

    /// Pauses after a transient failure. Returns the failure if it is final.
    fn after(&mut self, why: BackupError, advance: u64, report: Report<'_>) -> Result<(), BackupError> {
        self.failures = if advance == self.advance { self.failures + 1 } else { 1 };
        self.advance = advance;
        if !matches!(&why, BackupError::Client(why) if why.is_transient()) || self.failures > self.failures_max {
            return Err(why);
        }
        report(Progress::Retrying(&why));
        std::thread::sleep(RETRY_PAUSE);
        Ok(())
    }
}

/// When a first run stores its progress.
struct Saving {
    began: Instant,
    due: Instant,
    /// What the run had written at the last time.
    written_bytes: u64,
}

struct Run<'a> {
    client: &'a mut Client,
    /// The fields of the next manifest that do not name files. The id of the cluster is that at the beginning of the run.
    header: Manifest,
    history: History,
    known: Option<Manifest>,
    /// `None` if the backup has a complete state.
    saving: Option<Saving>,
    copies: BTreeMap<LogId, Copy>,
    /// The partitions in which the previous run has missed records that may be readable now.
    to_retry: BTreeSet<LogId>,
    files: Files<'a>,
    /// The partitions that have reached their leader's end in this run.
    completed: BTreeSet<LogId>,
    /// The bytes copied from the other partitions. New records of complete ones do not count, or a busy cluster with one
    /// unreadable partition would keep the run going for ever.
    advance: u64,
    report: Report<'a>,
}

impl Run<'_> {
    fn finish(mut self, mut being_restored: Vec<String>) -> Result<Created, BackupError> {
        if self.known.is_none() {
            // From now on the location has its cluster and its settings.
            self.publish_unfinished()?;
        }
        let mut retries = Retries::within(self.client.timeout());
        let (cut, taken_ms) = loop {
            let why = match self.attempt() {
                Ok(done) => break done,
                Err(why) => why,
            };
            // After other failures, the copies may not match their files.
            if matches!(why, BackupError::Client(_)) {
                self.save()?;
            }
            retries.after(why, self.advance, self.report)?;
        };
        let Self { files, mut copies, known, header, .. } = self;
        let store = files.store;
        // Deleted topics are left out.
        let logs = cut.view.partitions.iter().filter_map(|partition| copies.remove(&partition.id)).map(Copy::finish);
        let mut manifest = Manifest { taken_ms, next_file: files.next, logs: logs.collect(), ..header };
        manifest.metadata = store.add(&mut manifest, Folder::Metadata, &cut.view.metadata)?;
        states::succeed(store, known.filter(|known| !known.is_unfinished), &mut manifest)?;
        let damage = merging::merge(store, &mut manifest, files.written_bytes)?;
        store.publish(&mut manifest)?;
        let kept = manifest.earlier.last().filter(|earlier| earlier.file.number >= files.first_new).cloned();
        being_restored.retain(|name| cut.view.image.topic(name).is_none());
        Ok(Created { manifest, written_bytes: files.written_bytes, kept, being_restored, damage })
    }

    fn publish_unfinished(&self) -> Result<(), BackupError> {
        let logs = self.copies.values().map(|copy| copy.log.clone()).collect();
        let mut manifest = Manifest { is_unfinished: true, next_file: self.files.next, logs, ..self.header.clone() };
        self.files.store.publish(&mut manifest)
    }

    /// Stores the progress of a first run, if there is any.
    fn save(&mut self) -> Result<(), BackupError> {
        let written_bytes = self.files.written_bytes;
        let Some(Saving { began, .. }) = self.saving.take_if(|saving| saving.written_bytes < written_bytes) else {
            return Ok(());
        };
        let saved_at = Instant::now();
        self.publish_unfinished()?;
        // Saving may be slow, and must leave most of the time for copying.
        let pause = (began.elapsed() / 10).max(saved_at.elapsed() * 5).clamp(SAVE_PAUSE_MIN, SAVE_PAUSE_MAX);
        self.saving = Some(Saving { began, due: Instant::now() + pause, written_bytes });
        Ok(())
    }

    /// Returns the cut up to which all partitions are copied, and its time.
    fn attempt(&mut self) -> Result<(Cut, i64), BackupError> {
        let view = self.view()?;
        let cut = Cut::anywhere(self.client, view)?;
        self.retry_missing(&cut)?;
        self.copy(&cut)?;
        self.find_outcomes(&cut)?;
        let view = self.view()?;
        let cut = Cut::consistent(self.client, &view)?;
        self.check(&cut.view)?;
        let taken_ms = Clock::start().wall().0;
        match self.copy(&cut)? {
            None => self.find_outcomes(&cut).map(|()| (cut, taken_ms)),
            Some(partition) => {
                let why = "its last records were compacted or replaced before they were copied";
                Err(not_now(format!("reading {partition}"), why).into())
            }
        }
    }

    fn view(&mut self) -> Result<View, BackupError> {
        let view = View::take(self.client, &self.header.selection)?;
        self.check(&view).map(|()| view)
    }

    fn check(&self, view: &View) -> Result<(), BackupError> {
        if view.image.cluster_id() != self.header.cluster_id || view.history() != self.history {
            return Err(BackupError::Refused("another cluster answers now: check the addresses in --bootstrap".into()));
        }
        self.known.as_ref().map_or(Ok(()), |known| origin::check(self.files.store, known, view))
    }

    /// Lets each copy end before its first missing records that can be read again.
    fn retry_missing(&mut self, cut: &Cut) -> Result<(), BackupError> {
        for partition in &cut.view.partitions {
            let is_due = self.to_retry.contains(&partition.id);
            let Some(copy) = self.copies.get_mut(&partition.id).filter(|_| is_due) else { continue };
            for Missing { base, end, .. } in copy.log.missing.clone() {
                let mut from = base.max(cut.starts[&partition.id]);
                while from < end
                    && let Some(missing) = source::missing(self.client, partition, from)?
                {
                    from = missing.end;
                }
                if from < end {
                    copy.retry_from(from);
                    break;
                }
            }
            self.to_retry.remove(&partition.id);
        }
        Ok(())
    }

    /// Brings the [`crate::outcomes`] of the partitions with a remote tier up to date.
    fn find_outcomes(&mut self, cut: &Cut) -> Result<(), BackupError> {
        for partition in &cut.view.partitions {
            let Some(Copy { log, .. }) = self.copies.get_mut(&partition.id) else { continue };
            let Some(mut outcomes) = log.outcomes.take() else { continue };
            outcomes.catch_up(log, self.files.store)?;
            let outcomes = log.outcomes.insert(outcomes);
            for stretch in outcomes.questions(cut.stable.get(&partition.id).copied().unwrap_or(0)) {
                if let Some(commits) = source::is_committed(self.client, partition, stretch.producer, stretch.last)? {
                    outcomes.answer(stretch, commits);
                }
            }
        }
        Ok(())
    }

    /// Copies all partitions up to the cut. Returns one whose copy may not have the state of the cut, if there is one.
    fn copy(&mut self, cut: &Cut) -> Result<Option<Led>, BackupError> {
        self.header.metadata_position = cut.view.metadata_position.clone().or(self.header.metadata_position.take());
        self.header.has_marks = cut.view.image.has_marks();
        let config_of = |partition: &Led| cut.view.image.topic_by_id(partition.id.topic).map(|topic| &topic.config);
        let partitions = cut.view.of(is_backed_up);
        for partition in &partitions {
            let copy = self.copies.entry(partition.id).or_insert_with(|| Copy::new(partition));
            copy.set_start(cut.starts[&partition.id]);
            if config_of(partition).is_some_and(|config| config.tiering.is_some()) {
                copy.log.outcomes.get_or_insert_default();
            }
        }
        let (mut partitions_left, mut disturbed) = (partitions.len(), None);
        for mut left in by_leader(partitions).into_values() {
            // Each partition is fetched at least once, which shows whether the leader still has the same records.
            while let Some(first) = left.first().copied() {
                let positions = left.iter().map(|partition| {
                    let copy = &self.copies[&partition.id];
                    Position { partition, offset: copy.log.end(), last_epoch: copy.last_epoch() }
                });
                let asked_ms = Clock::start().wall().0;
                let fetched = source::fetch(self.client, positions)?;
                let answered_ms = Clock::start().wall().0;
                let (mut complete, mut has_changed) = (BTreeSet::new(), fetched.is_empty());
                for (partition, data) in fetched {
                    let Some(copy) = self.copies.get_mut(&partition.id) else { continue };
                    copy.record_fetch_time(
                        asked_ms..answered_ms,
                        config_of(partition).map_or(0, |it| it.delete_retention_ms),
                    );
                    let (end, written_bytes) = (cut.ends[&partition.id], self.files.written_bytes);
                    let missing = match ErrorCode(data.error_code) {
                        ErrorCode::KAFKA_STORAGE_ERROR => source::missing(self.client, partition, copy.log.end())?,
                        _ => None,
                    };
                    let taken = match missing {
                        Some(missing) => {
                            copy.skip(missing, &mut self.files)?;
                            Taken { has_changed: true, ..Taken::default() }
                        }
                        None => copy.take(partition, data, end, &mut self.files)?,
                    };
                    if !self.completed.contains(&partition.id) {
                        self.advance += self.files.written_bytes - written_bytes;
                    }
                    // The coordinators delete records that they have written again, perhaps after the cut. What retention
                    // deletes is not missed.
                    let lacks_state = taken.met_compaction || (taken.met_deletion && copy.log.is_internal());
                    if lacks_state || (!copy.log.parts.is_empty() && copy.log.end() > end) {
                        disturbed = Some(partition.clone());
                    }
                    has_changed |= taken.has_changed || taken.is_complete;
                    complete.extend(taken.is_complete.then_some(partition.id));
                }
                if !has_changed {
                    return Err(not_now(format!("reading {first}"), "the broker sends no records").into());
                }
                partitions_left -= complete.len();
                left.retain(|partition| !complete.contains(&partition.id));
                self.completed.append(&mut complete);
                (self.report)(Progress::Working { bytes: self.files.written_bytes, partitions_left });
                if self.saving.as_ref().is_some_and(|saving| saving.due <= Instant::now()) {
                    self.save()?;
                }
            }
        }
        Ok(disturbed)
    }
}
