//! What the copiers have written of one kind of settings. [`chronik_core::mirror::settings`] has the rules.

use super::source::{at_source, cluster_id};
use chronik_admin::failure::Failure;
use chronik_client::Client;
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::metadata::mirror::settings::{MirroredSettingRecord, SettingKind};
use chronik_core::mirror::settings::Setting;
use chronik_core::partition::mirrored::State;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// An entry has at most 200 KB, and a request 4 MiB.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Entries that the controller stores in one change.
const ENTRIES_PER_REQUEST_MAX: usize = 500;
/// The time between the two answers that a removal needs. A broker of the source may be a little behind the others.
const CONFIRMATION_PAUSE: Duration = Duration::from_secs(2);

/// The entries of one source.
pub struct Written {
    kind: SettingKind,
    source_id: String,
    /// False until the upgrade of this cluster is finalized. Settings are then only added.
    is_stored: bool,
    own: BTreeMap<String, Vec<String>>,
    /// The keys of other sources that still have a topic here.
    of_others: BTreeSet<String>,
    changed: BTreeMap<String, Vec<String>>,
    /// The topics of this source that have left it.
    pub switched: Vec<String>,
    /// `--adopt`: a setting that is equal in both clusters follows from now on.
    pub adopts: bool,
    /// Changed settings stay as they are, since a topic has switched.
    pub is_frozen: bool,
    /// How long [`Self::confirm`] has slept.
    pub paused: Cell<Duration>,
}

impl Written {
    pub fn read(source: &mut Client, target: &mut Client, kind: SettingKind) -> Result<Self, Failure> {
        let source_id = cluster_id(source).map_err(at_source)?;
        let all = target.mirrored_settings(kind)?;
        let is_stored = all.is_some();
        let (own, others): (Vec<_>, Vec<_>) = all.into_iter().flatten().partition(|it| it.source == source_id);
        let topics = target.describe_mirrors()?;
        let sources = BTreeSet::from_iter(topics.iter().map(|topic| &topic.mirror.source.cluster_id));
        let switched = switched(&topics, &source_id);
        Ok(Self {
            kind,
            source_id,
            is_stored,
            own: own.into_iter().map(|it| (it.key, it.values)).collect(),
            of_others: others.into_iter().filter(|it| sources.contains(&it.source)).map(|it| it.key).collect(),
            changed: BTreeMap::new(),
            is_frozen: !switched.is_empty(),
            switched,
            adopts: false,
            paused: Cell::default(),
        })
    }

    /// A line for a copier that has added settings which this cluster cannot remember.
    pub fn unremembered(&self) -> Option<String> {
        let note = "these copies will not follow the source. Run `chronik cluster upgrade --finalize`, and then \
                    `chronik mirror run --once --adopt`";
        (!self.is_stored).then(|| note.to_owned())
    }

    pub fn keys(&self) -> impl Iterator<Item = &String> {
        self.own.keys()
    }

    pub fn is_of_other_source(&self, key: &str) -> bool {
        self.of_others.contains(key)
    }

    /// The setting with this key.
    pub fn setting<'a>(&'a self, key: &str, at_source: Option<&'a str>, here: Option<&'a str>) -> Setting<'a> {
        let written = self.own.get(key).map_or(&[][..], Vec::as_slice);
        Setting { at_source, here, written, is_frozen: self.is_frozen }
    }

    /// What must be stored before the step of this setting.
    pub fn to_store(&self, setting: &Setting<'_>) -> Vec<String> {
        // Another copier may have written the value after the entry was read.
        let is_own = self.adopts || !setting.written.is_empty();
        let adopted = setting.here.filter(|_| is_own && setting.here == setting.at_source);
        adopted.map_or_else(|| setting.to_store(), |value| vec![value.to_owned()])
    }

    /// Sets the values of an entry, for [`Self::store`]. None removes it.
    pub fn set(&mut self, key: &str, values: Vec<String>) {
        if *self.own.get(key).unwrap_or(&Vec::new()) != values {
            self.changed.insert(key.to_owned(), values);
        }
    }

    /// Replaces the reports for which `is_own` holds.
    pub fn report(&mut self, keys: &BTreeSet<String>, is_own: impl Fn(&str) -> bool) {
        let ended = Vec::from_iter(self.keys().filter(|key| is_own(key) && !keys.contains(*key)).cloned());
        ended.iter().for_each(|key| self.set(key, Vec::new()));
        keys.iter().for_each(|key| self.set(key, vec![String::new()]));
    }

    pub fn store(&mut self, target: &mut Client) -> Result<(), Failure> {
        let mut changed = std::mem::take(&mut self.changed).into_iter().filter(|_| self.is_stored).peekable();
        while changed.peek().is_some() {
            let (mut entries, mut bytes) = (Vec::new(), 0);
            while let Some((key, values)) =
                changed.next_if(|_| bytes < REQUEST_BYTES_MAX && entries.len() < ENTRIES_PER_REQUEST_MAX)
            {
                bytes += key.len() + values.iter().map(String::len).sum::<usize>();
                self.own.insert(key.clone(), values.clone());
                entries.push(MirroredSettingRecord {
                    kind: self.kind as i32,
                    source: self.source_id.clone(),
                    key,
                    values,
                });
            }
            target.store_mirrored_settings(entries)?;
        }
        Ok(())
    }

    /// Asks the source a second time, before a removal. `None` if another cluster answers, or a topic has switched meanwhile.
    pub fn confirm<T>(
        &self,
        source: &mut Client,
        target: &mut Client,
        ask: impl FnOnce(&mut Client) -> Result<T, Failure>,
    ) -> Result<Option<T>, Failure> {
        std::thread::sleep(CONFIRMATION_PAUSE);
        self.paused.update(|paused| paused + CONFIRMATION_PAUSE);
        let answer = ask(source)?;
        let is_same = cluster_id(source).map_err(at_source)? == self.source_id;
        Ok((is_same && switched(&target.describe_mirrors()?, &self.source_id) == self.switched).then_some(answer))
    }
}

/// The topics of a source that have left it. A topic that was deleted and restored here has not taken its clients.
fn switched(topics: &[Mirrored], source_id: &str) -> Vec<String> {
    let has_left = |state: State| !state.is_before_switch() && state != State::Restored;
    let left = topics.iter().filter(|it| it.mirror.source.cluster_id == source_id && has_left(it.mirror.state));
    left.map(|topic| topic.name.clone()).collect()
}
