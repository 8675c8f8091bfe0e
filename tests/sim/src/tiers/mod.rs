//! Tiered storage in a run: its settings, what an operator does with it, and the rules about the objects in its [`store`].

pub mod owners;
pub mod store;
pub mod stream;
#[cfg(test)]
mod tests;

use crate::check::cluster_state::ClusterState;
use crate::check::{Violation, violation};
use crate::keyed::{KeyedRecord, keyed_records};
use crate::node::observed::logged_batches;
use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use bytes::Bytes;
use chronik_core::ids::{LogId, Offset, TopicId};
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{self, AlterOp, AlterResource, ResourceAlteration, SuperUsers, TopicRef};
use chronik_core::metadata::remote::Pointer;
use chronik_core::metadata::topic_config::REMOTE_ENABLE;
use chronik_core::record_fields::Field;
use chronik_core::remote::keys::{CHECK, Kind, Name};
use chronik_core::remote::manifest::{Entry, Manifest, from_offset};
use chronik_core::remote::unseal;
use chronik_core::time::Timestamp;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use store::Model;

const TICK: Duration = Duration::from_millis(100);
/// The time in which the objects of all topics must be deleted at the end.
const PURGED_WITHIN: Duration = Duration::from_secs(120);

/// With the time between two looks at the store, less than the two time-outs for which brokers expect late writes.
const LAST_WRITE_AFTER: Duration = Duration::from_millis(1_200);

/// The object store of a run, and how nodes use it.
#[derive(Clone, Debug)]
pub struct Tiers {
    pub is_on: bool,
    pub model: Arc<Mutex<Model>>,
    /// `remote.memory_bytes`, which also decides the sizes of objects and chunks.
    pub memory_bytes: i64,
    pub delete_delay: Duration,
    pub accidents: owners::Accidents,
    pub stream: stream::Stream,
}

impl Tiers {
    /// `erases`: topics are erased during the faults. Their objects are only all deleted if no node stalls for longer than the delay.
    pub fn of(rng: &mut Rng, erases: bool) -> Self {
        let faults = rng.pick(&[0, 20, 100]).copied().unwrap_or(0);
        Self {
            is_on: rng.once_in(3),
            model: Arc::new(Mutex::new(Model::new(faults, rng.fork()))),
            memory_bytes: 1 << rng.between(15, 18),
            delete_delay: Duration::from_millis(if erases { 12_000 } else { rng.between(500, 3_000) }),
            accidents: owners::Accidents::of(rng.fork()),
            stream: stream::Stream::of(rng.fork()),
        }
    }

    /// Whether the nodes have the store, for remote tiers or for replication.
    pub fn has_store(&self) -> bool {
        self.is_on || self.stream.is_on
    }
}

/// The objects of records that a pointer names, without their footers.
fn named(model: &Model, image: &Image, log: LogId, pointer: &Pointer) -> Result<Vec<Bytes>, Violation> {
    fn open<T: Field>(bytes: &Bytes) -> Result<T, Violation> {
        unseal(bytes).map_err(|why| Violation { rule: "objects can be read", what: why.to_string() })
    }
    let get = |name: Name| {
        let key = format!("{}/{}", image.cluster_id(), name.key(log));
        model.objects.get(&key).ok_or(Violation { rule: "no object is deleted that a manifest names", what: key })
    };
    let Some(name) = pointer.head.manifest() else { return Ok(Vec::new()) };
    let (manifest, mut entries) = (open::<Manifest>(get(name)?)?, Vec::new());
    for page in &manifest.pages {
        entries.extend(open::<Vec<Entry>>(get(page.name(Kind::Page))?)?);
    }
    entries.extend(manifest.objects);
    let records = |entry: &Entry| Ok(get(entry.name(Kind::Records))?.slice(..entry.bytes as usize));
    from_offset(&entries, manifest.start).iter().map(records).collect()
}

/// The pointers of topics that exist or can be restored.
fn live_pointers(image: &Image) -> impl Iterator<Item = (LogId, Pointer)> {
    image.pointers().filter(|(log, _)| image.existing_or_soft_deleted(log.topic).is_some())
}

impl Simulation {
    /// Random settings of a topic with a remote tier. Empty if the cluster cannot have one.
    pub(crate) fn any_tiering(&self, may_expire: bool) -> Vec<(String, Option<String>)> {
        if !self.scenario.node.tiers.is_on || self.image().is_none_or(|image| !image.is_migrated()) {
            return Vec::new();
        }
        let (local, total) = self.sim.roll(|rng| (rng.below(4) << 10, rng.between(4, 40) << 10));
        let total = if may_expire && self.scenario.trims { total.to_string() } else { "-1".into() };
        let configs =
            [(REMOTE_ENABLE, "true".into()), ("local.retention.bytes", local.to_string()), ("retention.bytes", total)];
        configs.map(|(name, value)| (name.to_owned(), Some(value))).into()
    }

    /// Gives a topic its first remote tier, or takes it away.
    pub(crate) fn switch_tier(&self, name: String) {
        let Some(node) = self.controller() else { return };
        let on = self.any_tiering(true);
        let switch = move |image: &Image| {
            let off = [(REMOTE_ENABLE, "false"), ("remote.log.delete.on.disable", "true")];
            let configs = match image.topic(&name).is_some_and(|topic| image.is_remote(topic)) {
                true => off.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into(),
                false => on,
            };
            let configs = configs.into_iter().map(|(name, value)| (name, AlterOp::Set(value))).collect();
            let alteration = ResourceAlteration { resource: AlterResource { kind: 2, name }, configs };
            controller::alter_configs(image, &[alteration], SuperUsers::Any)
        };
        self.rules.borrow_mut().count("remote tier switched");
        self.decide(&node, switch, |_| {});
    }

    /// Lets a consumer begin late, so that it reads uploaded records.
    pub(crate) async fn begin_late(&self) {
        if self.scenario.node.tiers.is_on && !self.sim.roll(|rng| rng.once_in(3)) {
            self.sim.sleep(SIMULATION, self.sim.roll(|rng| rng.span(Duration::ZERO, self.scenario.span))).await;
        }
    }

    /// Runs the store. Checks the named objects after each commit and each deletion.
    pub async fn run_store(self: Rc<Self>) {
        self.sim.spawn(SIMULATION, self.clone().run_store_accidents());
        let stream = &self.scenario.node.tiers.stream;
        if stream.is_on {
            self.sim.spawn(SIMULATION, self.clone().switch_ways());
        }
        if stream.is_on && stream.has_faults {
            self.sim.spawn(SIMULATION, self.clone().disturb_stream());
        }
        let mut checked = BTreeMap::new();
        loop {
            self.sim.sleep(SIMULATION, TICK).await;
            let (mut model, image) = (lock(&self.scenario.node.tiers.model), self.image());
            model.faults *= u64::from(!self.is_ending());
            model.tick(self.sim.elapsed());
            let mut rules = self.rules.borrow_mut();
            model.happened.drain(..).for_each(|event| rules.count(event));
            let Some(image) = image else { continue };
            for (log, pointer) in live_pointers(&image) {
                let state = (pointer.head, model.deletions);
                if checked.insert(log, state) != Some(state) {
                    rules.report(&self.sim, named(&model, &image, log, &pointer).map(drop));
                }
            }
        }
    }

    /// Describes a sealed segment that is not uploaded.
    pub(crate) fn uploads_lack(&self) -> Option<String> {
        let samples = self.running().into_iter().filter_map(|node| Some(node.broker()?.replicas.remote.sample()));
        samples
            .flat_map(|sample| sample.partitions)
            .find(|it| it.lag_segments > 0)
            .map(|it| format!("uploads lag: {it:?}"))
    }

    /// The records in the objects of a partition. Other rules report objects that cannot be read.
    pub(crate) fn uploaded_records(&self, log: LogId) -> Option<Vec<KeyedRecord>> {
        let image = self.image()?;
        let objects = named(&lock(&self.scenario.node.tiers.model), &image, log, &image.pointer(log)?).ok()?;
        keyed_records(&objects.into_iter().collect())
    }

    /// Checks that the objects have exactly the committed batches.
    fn check_objects(&self, image: &Image) -> Result<(), Violation> {
        let (model, rules) = (lock(&self.scenario.node.tiers.model), self.rules.borrow());
        for (log, pointer) in live_pointers(image).filter(|(_, pointer)| pointer.has_records()) {
            let Some(history) = rules.cluster.histories.get(&log) else { continue };
            let objects = named(&model, image, log, &pointer)?;
            let bytes: u64 = objects.iter().map(|object| object.len() as u64).sum();
            let batches = logged_batches(&objects.into_iter().collect()).unwrap_or_default();
            let (mut next, is_compacted) = (pointer.start, rules.cluster.forms.is_compacted(log));
            for batch in batches.iter().filter(|batch| batch.next > pointer.start) {
                let committed = history.batches.get(batch.base);
                if batch.base > next || !is_compacted && !committed.is_some_and(|it| ClusterState::is_same(it, batch)) {
                    let what = format!("{log} has {batch:?} after offset {next}; committed: {committed:?}");
                    return violation("objects have the committed records", what);
                }
                next = batch.next;
            }
            if (next, bytes) != (pointer.head.end, pointer.head.bytes) {
                return violation(
                    "a pointer describes its objects",
                    format!("{log}: {pointer:?}: {next}, {bytes} bytes"),
                );
            }
            if pointer.start > Offset::ZERO && !self.scenario.trims {
                return violation("records are deleted only on request", format!("{log}: {pointer:?}"));
            }
        }
        Ok(())
    }

    /// Checks the objects, erases all topics with a remote tier, and waits until the store is empty.
    pub async fn empty_store(&self) -> Result<(), Violation> {
        self.image().map_or(Ok(()), |image| self.check_objects(&image))?;
        let delete = |image: &Image| {
            let remote = image.topics().filter(|topic| image.is_remote(topic));
            controller::delete_topics(
                image,
                &remote.map(|topic| TopicRef { name: None, id: topic.id }).collect::<Vec<_>>(),
            )
        };
        let until = self.sim.elapsed() + PURGED_WITHIN;
        let model = || lock(&self.scenario.node.tiers.model);
        model().stream_fault = None;
        // A repeated write of one object arrives after its deletion.
        let mut late = model().objects.keys().rfind(|key| key.contains("/records/")).cloned();
        loop {
            if let Some(key) = late.take_if(|key| !model().objects.contains_key(key)) {
                self.sim.sleep(SIMULATION, LAST_WRITE_AFTER).await;
                model().change(key, Some(Bytes::new()));
            }
            // The check of a node that was removed meanwhile belongs to no topic.
            let left = model().objects.keys().find(|key| !key.contains(CHECK)).cloned();
            let topic: Option<TopicId> = self.image().and_then(|image| Some(image.pointers().next()?.0.topic));
            if left.is_none() && topic.is_none() {
                match self.stream_in_memory() {
                    None => return Ok(()),
                    Some(what) if self.sim.elapsed() > until => {
                        return violation("an idle node keeps no records for the store", what);
                    }
                    Some(_) => {}
                }
            }
            if self.sim.elapsed() > until {
                return violation(
                    "no object is left after all topics are deleted",
                    format!("{left:?}, pointers of {topic:?}"),
                );
            }
            if let Some(node) = self.controller() {
                self.decide(&node, delete, |_| {});
                self.decide(&node, |image| controller::erase_expired(image, Timestamp(i64::MAX)), |_| {});
            }
            self.sim.sleep(SIMULATION, TICK * 5).await;
        }
    }
}
