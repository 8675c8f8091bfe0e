//! The committed records, and their indexes.
//!
//! Each index follows from one kind of records alone. So records can be applied in any order, and equal records give an equal state.

use super::records::{self, Change, Config, Content, Hash, Ids, Key, Value, Version};
use super::{Mode, subject};
use crate::coordinator::journal::Change as _;
use crate::coordinator::snapshot::LiveRecords;
use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;

/// The versions of a subject, by their numbers.
pub type Versions = BTreeMap<i32, Version>;

/// What the registry holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// With those that are soft-deleted.
    pub subjects: usize,
    pub versions: usize,
    /// What counts for [`super::Limits::bytes_max`].
    pub bytes: u64,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Context {
    pub ids: Option<Ids>,
    pub schemas: BTreeMap<i32, Arc<Content>>,
    /// The digest and the id of each schema that is not erased.
    pub digests: BTreeSet<(Hash, i32)>,
    /// The id, the subject and the number of each version.
    pub uses: BTreeSet<(i32, Arc<str>, i32)>,
}

/// See the module's documentation.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct State {
    pub(super) contexts: BTreeMap<Arc<str>, Context>,
    /// A reader may keep the versions of a subject. They are then copied when they change.
    pub(super) subjects: BTreeMap<Arc<str>, Arc<Versions>>,
    pub(super) configs: BTreeMap<String, Arc<Config>>,
    pub(super) modes: BTreeMap<String, Mode>,
    /// The guid, the context and the id of each schema that is not erased.
    pub(super) guids: BTreeSet<(Hash, Arc<str>, i32)>,
    /// A subject and a version, and the context and the id of a schema that refers to it.
    pub(super) referrers: BTreeSet<(String, i32, Arc<str>, i32)>,
    versions: usize,
    bytes: u64,
}

fn put<T: Ord>(set: &mut BTreeSet<T>, item: T, is_member: bool) {
    if is_member {
        set.insert(item);
    } else {
        set.remove(&item);
    }
}

fn replace<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}

/// The map's own copy of a name, so that all indexes share it.
fn shared<V>(map: &BTreeMap<Arc<str>, V>, name: &str) -> Arc<str> {
    map.get_key_value(name).map_or_else(|| name.into(), |(name, _)| name.clone())
}

impl State {
    pub fn size(&self) -> Size {
        Size { subjects: self.subjects.len(), versions: self.versions, bytes: self.bytes }
    }

    /// Returns the change that undoes it.
    pub(super) fn apply(&mut self, change: Change) -> Change {
        let weight = |change: &Change| if change.is_deletion() { 0 } else { change.weight_bytes() };
        self.bytes += weight(&change);
        let Change { key, value } = change;
        let (name, number) = (&key.name, key.number);
        let before = match (key.kind, value) {
            (_, Some(Value::Ids(ids))) => self.set_ids(name, Some(ids)),
            (records::IDS, None) => self.set_ids(name, None),
            (_, Some(Value::Schema(content))) => self.set_schema(name, number, Some(content)),
            (records::SCHEMA, None) => self.set_schema(name, number, None),
            (_, Some(Value::Version(version))) => self.set_version(name, number, Some(version)),
            (records::VERSION, None) => self.set_version(name, number, None),
            (_, Some(Value::Config(config))) => self.configs.insert(name.clone(), config).map(Value::Config),
            (records::CONFIG, None) => self.configs.remove(name).map(Value::Config),
            (_, Some(Value::Mode(mode))) => self.modes.insert(name.clone(), mode).map(Value::Mode),
            (records::MODE, None) => self.modes.remove(name).map(Value::Mode),
            (_, None) => None,
        };
        let undo = Change { key, value: before };
        self.bytes -= weight(&undo);
        undo
    }

    fn set_ids(&mut self, context: &str, ids: Option<Ids>) -> Option<Value> {
        let name = shared(&self.contexts, context);
        let before = std::mem::replace(&mut self.contexts.entry(name).or_default().ids, ids);
        self.forget_if_empty(context);
        before.map(Value::Ids)
    }

    fn set_schema(&mut self, context: &str, id: i32, content: Option<Arc<Content>>) -> Option<Value> {
        let name = shared(&self.contexts, context);
        let own = self.contexts.entry(name.clone()).or_default();
        let before = replace(&mut own.schemas, id, content.clone());
        for (content, is_added) in [(&before, false), (&content, true)] {
            let Some(content) = content.as_ref().filter(|content| !content.is_erased()) else { continue };
            put(&mut own.digests, (content.digest, id), is_added);
            put(&mut self.guids, (content.guid, name.clone(), id), is_added);
            for reference in &content.references {
                let target = subject::referenced(context, &reference.subject);
                put(&mut self.referrers, (target, reference.version, name.clone(), id), is_added);
            }
        }
        self.forget_if_empty(context);
        before.map(Value::Schema)
    }

    fn set_version(&mut self, subject: &str, number: i32, version: Option<Version>) -> Option<Value> {
        let name = shared(&self.subjects, subject);
        let versions = Arc::make_mut(self.subjects.entry(name.clone()).or_default());
        let before = replace(versions, number, version);
        if versions.is_empty() {
            self.subjects.remove(subject);
        }
        self.versions = self.versions + usize::from(version.is_some()) - usize::from(before.is_some());
        let (context, _) = subject::split(subject);
        let context_name = shared(&self.contexts, context);
        let uses = &mut self.contexts.entry(context_name).or_default().uses;
        for (version, is_added) in [(before, false), (version, true)] {
            if let Some(version) = version {
                put(uses, (version.id, name.clone(), number), is_added);
            }
        }
        self.forget_if_empty(context);
        before.map(Value::Version)
    }

    fn forget_if_empty(&mut self, context: &str) {
        if self.contexts.get(context).is_some_and(|it| *it == Context::default()) {
            self.contexts.remove(context);
        }
    }
}

/// The entries of a map that may have records of this kind after a key, each with the bound of their numbers.
fn entries_after<'a, N: Borrow<str> + Ord, V>(
    map: &'a BTreeMap<N, V>,
    kind: u32,
    after: Option<&Key>,
) -> impl Iterator<Item = (&'a str, &'a V, Bound<i32>)> {
    let same = after.filter(|key| key.kind == kind);
    let entries = map.range::<str, _>((Included(same.map_or("", |key| key.name.as_str())), Unbounded));
    entries.take_while(move |_| after.is_none_or(|key| key.kind <= kind)).map(move |(name, value)| {
        let name: &str = name.borrow();
        (name, value, same.filter(|key| key.name == name).map_or(Unbounded, |key| Excluded(key.number)))
    })
}

impl LiveRecords<Change> for State {
    fn after(&self, key: Option<&Key>) -> impl Iterator<Item = Change> {
        let single = |name: &str, value: Option<Value>, first: Bound<i32>| {
            Some(Change::set(name, 0, value.filter(|_| first == Unbounded)?))
        };
        let ids = entries_after(&self.contexts, records::IDS, key)
            .filter_map(move |(name, context, first)| single(name, context.ids.map(Value::Ids), first));
        let schemas = entries_after(&self.contexts, records::SCHEMA, key).flat_map(|(name, context, first)| {
            let schemas = context.schemas.range((first, Unbounded));
            schemas.map(move |(id, content)| Change::set(name, *id, Value::Schema(content.clone())))
        });
        let versions = entries_after(&self.subjects, records::VERSION, key).flat_map(|(name, versions, first)| {
            versions.range((first, Unbounded)).map(move |(number, it)| Change::set(name, *number, Value::Version(*it)))
        });
        let configs = entries_after(&self.configs, records::CONFIG, key)
            .filter_map(move |(name, config, first)| single(name, Some(Value::Config(config.clone())), first));
        let modes = entries_after(&self.modes, records::MODE, key)
            .filter_map(move |(name, mode, first)| single(name, Some(Value::Mode(*mode)), first));
        ids.chain(schemas).chain(versions).chain(configs).chain(modes)
    }

    fn get(&self, key: &Key) -> Option<Change> {
        let (name, context) = (key.name.as_str(), self.contexts.get(key.name.as_str()));
        let value = match key.kind {
            records::IDS => Value::Ids(context?.ids?),
            records::CONFIG => Value::Config(self.configs.get(name)?.clone()),
            records::MODE => Value::Mode(*self.modes.get(name)?),
            records::SCHEMA => Value::Schema(context?.schemas.get(&key.number)?.clone()),
            _ => Value::Version(*self.subjects.get(name)?.get(&key.number)?),
        };
        Some(Change { key: key.clone(), value: Some(value) })
    }
}
