//! Two accidents with the object store, one after the other, and the rules that hold during them.
//!
//! - **A wrong store:** processes that start meanwhile reach an empty store or an older copy.
//! - **A second owner:** a restore beside the cluster takes the store and uploads objects. Later an operator adopts the store again.

use super::store::{LATE_MAX, Model};
use super::{TICK, live_pointers};
use crate::check::violation;
use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use bytes::Bytes;
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::Image;
use chronik_core::metadata::ownership::{Claim, OWNERS, first_version};
use chronik_core::metadata::remote::Stamp;
use chronik_core::remote::keys::{Kind, Name};
use chronik_core::remote::owner::next_generation;
use chronik_runtime::lock;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

const LASTS_MAX: Duration = Duration::from_secs(10);
/// The pause between two attempts to adopt the store.
const ADOPT_EVERY: Duration = Duration::from_secs(1);

/// Which accidents a run has.
#[derive(Clone, Debug)]
pub struct Accidents {
    pub wrong_store: bool,
    pub second_owner: bool,
    rng: Rng,
}

impl Accidents {
    pub fn of(mut rng: Rng) -> Self {
        Self { wrong_store: rng.once_in(2), second_owner: rng.once_in(2), rng }
    }
}

/// An accident. It concerns the processes that start while it lasts, none of which may change a store.
#[derive(Debug)]
pub struct Accident {
    /// The store that they reach instead of the right one.
    pub wrong: Option<Arc<Mutex<Model>>>,
    /// The first key that one of them has written or deleted.
    pub changed: Mutex<Option<String>>,
}

fn key(image: &Image, key: &str) -> String {
    format!("{}/{key}", image.cluster_id())
}

fn claims(model: &Model, image: &Image) -> Vec<Claim> {
    let prefix = key(image, "");
    let keys = model.objects.keys().filter_map(|key| key.strip_prefix(&prefix));
    keys.filter(|key| key.starts_with(OWNERS)).filter_map(Claim::parse).collect()
}

impl Simulation {
    fn store_model(&self) -> MutexGuard<'_, Model> {
        lock(&self.scenario.node.tiers.model)
    }

    /// The metadata, while the cluster has claimed the store for its topics.
    fn owner(&self) -> Option<Arc<Image>> {
        self.image().filter(|image| image.has_remote_topics() && image.ownership().written.is_some())
    }

    fn breaks(&self, rule: &'static str, what: Option<String>) {
        self.rules.borrow_mut().report(&self.sim, what.map_or(Ok(()), |what| violation(rule, what)));
    }

    pub async fn run_store_accidents(self: Rc<Self>) {
        let Accidents { wrong_store, second_owner, rng } = self.scenario.node.tiers.accidents.clone();
        let (mut of_wrong, mut of_second) = (rng.clone(), rng.clone().fork());
        if wrong_store && let Some(image) = self.until_accident(&mut of_wrong).await {
            self.wrong_store(&image, &mut of_wrong).await;
        }
        if second_owner && let Some(image) = self.until_accident(&mut of_second).await {
            self.second_owner(&image, &mut of_second).await;
        }
    }

    /// `None` if the faults end before.
    async fn until_accident(&self, rng: &mut Rng) -> Option<Arc<Image>> {
        let pause = rng.span(Duration::ZERO, self.scenario.span / 3);
        self.sim.sleep(SIMULATION, pause.max(self.scenario.quiet_until.saturating_sub(self.sim.elapsed()))).await;
        while !self.is_ending() {
            if let Some(image) = self.owner() {
                return Some(image);
            }
            self.sim.sleep(SIMULATION, TICK).await;
        }
        None
    }

    /// Lets an accident last, and calls `continues` at each tick.
    async fn last(&self, wrong: Option<Model>, rng: &mut Rng, continues: impl Fn(&Image) -> bool) {
        let wrong = wrong.map(|model| Arc::new(Mutex::new(model)));
        let accident = Arc::new(Accident { wrong, changed: Mutex::default() });
        self.store_model().accident = Some(accident.clone());
        let until = self.sim.elapsed() + rng.span(LASTS_MAX / 3, LASTS_MAX);
        while let Some(image) = self.image().filter(|_| self.sim.elapsed() < until && !self.is_ending()) {
            if !image.has_remote_topics() || !continues(&image) {
                break;
            }
            self.breaks("only the owner changes a store", lock(&accident.changed).take());
            self.sim.sleep(SIMULATION, TICK).await;
        }
        self.store_model().accident = None;
    }

    async fn wrong_store(&self, image: &Image, rng: &mut Rng) {
        let mut wrong = Model::new(0, rng.fork());
        if rng.once_in(2) {
            let objects = self.store_model().objects.clone();
            objects.into_iter().for_each(|(key, content)| wrong.change(key, Some(content)));
            // The copy is older once the cluster has written another claim.
            let last = claims(&wrong, image).into_iter().max();
            while self.owner().is_none_or(|image| image.ownership().written <= last) {
                if self.is_ending() {
                    return;
                }
                self.sim.sleep(SIMULATION, TICK).await;
            }
        }
        self.count_fault("wrong store");
        self.last(Some(wrong), rng, |_| true).await;
    }

    async fn second_owner(&self, image: &Image, rng: &mut Rng) {
        self.count_fault("second owner of the store");
        let known = claims(&self.store_model(), image).into_iter().chain(image.ownership().planned);
        // A restore knows only the histories that have claimed the store.
        let after_history = image.history().generation + u32::from(!image.has_unclaimed_history());
        let generation = next_generation(known, image.history()).max(after_history);
        let claim = Claim::of_restore(generation, [2; 16]);
        let grant = key(image, &claim.key());
        let stamp = Stamp { version: first_version(generation), ..Stamp::default() };
        let upload = Name { kind: Kind::Records, end: Offset(i64::MAX), stamp };
        let uploads: Vec<(LogId, _)> =
            live_pointers(image).map(|(log, _)| (log, key(image, &upload.key(log)))).collect();
        for key in uploads.iter().map(|(_, key)| key).chain([&grant]) {
            self.store_model().change(key.clone(), Some(Bytes::new()));
        }
        // All listings have the grant then.
        self.sim.sleep(SIMULATION, LATE_MAX + TICK * 2).await;
        let found: BTreeSet<_> = self.store_model().objects.keys().cloned().collect();
        // A cluster that is recovered before listings show the grant takes the generation after it, and owns the store.
        let has_lost = || {
            claims(&self.store_model(), image)
                .iter()
                .any(|it| it.generation == generation.max(it.history.generation) + 1)
        };
        let check = |image: &Image| {
            if has_lost() {
                return false;
            }
            let manifests =
                live_pointers(image).filter_map(|(log, it)| Some(key(image, &it.head.manifest()?.key(log))));
            let later = manifests.into_iter().find(|manifest| !found.contains(manifest));
            self.breaks("a former owner commits no manifest that the new one has not found", later);
            true
        };
        self.last(None, rng, check).await;
        if has_lost() {
            self.rules.borrow_mut().count("restore lost the store to a recovery");
        }
        self.adopt(generation, grant).await;
        while let Some(image) = self.image().filter(|image| image.has_remote_topics()) {
            let is_deleted = |(log, key): &&(LogId, String)| {
                image.existing_or_soft_deleted(log.topic).is_some() && !self.store_model().objects.contains_key(key)
            };
            let deleted = uploads.iter().find(is_deleted).map(|(_, key)| key.clone());
            self.breaks("objects of another owner stay", deleted);
            self.sim.sleep(SIMULATION, ADOPT_EVERY).await;
        }
    }

    /// Does what `chronik remote adopt` does, until the cluster has a later generation than `other`, whose grant has this key.
    async fn adopt(&self, other: u32, grant: String) {
        let mut written = vec![grant];
        loop {
            if let Some(image) = self.image() {
                let (planned, mut store) = (image.ownership().planned, self.store_model());
                if image.ownership().generation() > other {
                    return self.rules.borrow_mut().count("store adopted");
                }
                if !image.uses_store() {
                    return written.into_iter().for_each(|key| store.change(key, None));
                }
                let claims = claims(&store, &image);
                let grant = |generation| Claim::grant(generation, image.history(), planned);
                if claims.iter().max().is_none_or(|last| *last != grant(last.generation)) {
                    let key = key(&image, &grant(next_generation(claims, image.history())).key());
                    store.change(key.clone(), Some(Bytes::new()));
                    written.push(key);
                }
            }
            self.sim.sleep(SIMULATION, ADOPT_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::connection::Client;
    use crate::scenario::Scenario;
    use crate::script;

    #[test]
    fn a_cluster_that_loses_the_store_during_an_upload_does_not_commit_it() {
        let with_store = |scenario: &mut Scenario| {
            scenario.node.tiers.is_on = true;
            lock(&scenario.node.tiers.model).faults = 0;
        };
        let is_committed = script::run_with(with_store, async |simulation| {
            while simulation.any_tiering(false).is_empty() {
                simulation.sim.sleep(SIMULATION, TICK).await;
            }
            let log = simulation.create_for_script().await;
            let image = simulation.image().expect("the topic exists");
            let leader = image.partition(log.topic, log.partition).and_then(|it| it.leader).expect("all nodes run");
            let writer = simulation.clone();
            simulation.sim.spawn(SIMULATION, async move {
                let client = Client::new(writer.clone());
                for number in 0..200 {
                    writer.store_one(&client, leader, log, number, -1).await;
                }
            });
            // The store has the manifest, and the leader still waits for the response.
            let manifests = key(&image, &Kind::Manifest.folder(log));
            while !simulation.store_model().objects.keys().any(|key| key.starts_with(&manifests)) {
                simulation.sim.sleep(SIMULATION, Duration::from_millis(1)).await;
            }
            let grant = Claim::of_restore(image.history().generation + 1, [2; 16]);
            simulation.store_model().change(key(&image, &grant.key()), Some(Bytes::new()));
            simulation.sim.sleep(SIMULATION, LASTS_MAX).await;
            let pointer = simulation.image().and_then(|image| image.pointer(log));
            pointer.is_some_and(|pointer| pointer.has_records())
        });
        assert!(!is_committed);
    }
}
