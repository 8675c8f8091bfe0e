//! The state of an upgrade: the releases of the nodes, and which features are not finalized since when.
//!
//! The metadata has no times. So each node records when it first ran with levels that were not finalized, in a file
//! that exists only until they are.

use crate::assemble::state_files;
use crate::cluster::links::ClusterLinks;
use crate::cluster::status::numbers;
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{Unfinalized, unfinalized};
use chronik_core::problems::upgrade_summary;
use chronik_core::time::Timestamp;
use chronik_kafka::broker::Broker;
use chronik_link::handshake::{PROTOCOL_REVISION, RELEASE};
use chronik_replicas::engines::state_files::UNFINALIZED as FILE;
use chronik_runtime::{Runtime, lock, watch};
use chronik_wire::status::{self, Feature, Release};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

/// When levels were first found not to be finalized.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
struct UnfinalizedState {
    since_ms: i64,
    levels: BTreeMap<String, i64>,
}

impl UnfinalizedState {
    /// The content of the state file for this image. The former one holds while one of its levels is not finalized.
    fn next(former: Option<Self>, image: &Image, now: Timestamp) -> Option<Self> {
        let left = unfinalized(image);
        let is_left = |(name, level): (&String, &i64)| {
            left.iter().any(|it| it.feature.name == name && i64::from(it.level) < *level)
        };
        let levels = left.iter().map(|it| (it.feature.name.to_owned(), it.feature.latest.into())).collect();
        former
            .filter(|state| state.levels.iter().any(is_left))
            .or((!left.is_empty()).then_some(Self { since_ms: now.0, levels }))
    }

    /// `None` if the file is missing or damaged. The time then begins again.
    fn read(file: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(file).ok()?).ok()
    }

    fn store(state: Option<&Self>, file: &Path) -> io::Result<()> {
        match state {
            Some(state) => state_files::replace(file, json!(state).to_string().as_bytes()),
            None => state_files::remove(file),
        }
    }
}

/// Knows since when features are not finalized.
#[derive(Default)]
pub struct Upgrade {
    state: Mutex<Option<UnfinalizedState>>,
}

impl Upgrade {
    /// Reads the state file, and keeps it up to date until the metadata stops.
    pub async fn follow(self: Arc<Self>, broker: &Broker) {
        let (config, runtime) = (&broker.config, broker.runtime.clone());
        let file = config.has_data_dir().then(|| config.node.data_dir.join(FILE));
        if let Some(file) = file.clone() {
            let stored = runtime.blocking(move || UnfinalizedState::read(&file)).await;
            *lock(&self.state) = stored;
        }
        let mut images = broker.metadata.subscribe();
        let image = images.borrow_and_update().clone();
        self.update(&runtime, image, file.clone()).await;
        let follow = move || self.clone().follow_changes(runtime.clone(), images.clone(), file.clone());
        broker.runtime.spawn_restarting("age of the upgrade", follow);
    }

    async fn follow_changes(
        self: Arc<Self>,
        runtime: Runtime,
        mut images: watch::Receiver<Arc<Image>>,
        file: Option<PathBuf>,
    ) {
        while images.changed().await.is_ok() {
            let image = images.borrow_and_update().clone();
            self.update(&runtime, image, file.clone()).await;
        }
    }

    async fn update(&self, runtime: &Runtime, image: Arc<Image>, file: Option<PathBuf>) {
        let former = lock(&self.state).clone();
        let state = UnfinalizedState::next(former.clone(), &image, runtime.wall());
        lock(&self.state).clone_from(&state);
        if let Some(file) = file.filter(|_| state != former)
            && let Err(why) = runtime.blocking(move || UnfinalizedState::store(state.as_ref(), &file)).await
        {
            tracing::warn!(
                "{FILE} in the data directory cannot be changed, so a restart may misjudge the age of the upgrade: {why}"
            );
        }
    }

    fn since_ms(&self) -> Option<i64> {
        lock(&self.state).as_ref().map(|state| state.since_ms)
    }

    /// How long features have not been finalized; zero if all are.
    pub fn unfinalized_for(&self, now: Timestamp) -> Duration {
        let millis = self.since_ms().map_or(0, |since| now.0.saturating_sub(since));
        Duration::from_millis(u64::try_from(millis).unwrap_or(0))
    }

    /// The part `upgrade` of `/cluster` and of the page.
    pub fn status(&self, broker: &Broker, links: Option<&ClusterLinks>) -> Value {
        json!(self.report(broker, links))
    }

    pub fn report(&self, broker: &Broker, links: Option<&ClusterLinks>) -> status::Upgrade {
        let (image, now) = (broker.metadata.image(), broker.runtime.wall());
        let peers = links.map(|links| links.raft.status()).unwrap_or_default();
        let node = |id: &NodeId| {
            let (release, commit, revision) = match peers.iter().find(|peer| peer.node == *id) {
                _ if *id == broker.node => (RELEASE, chronik_link::commit::own(), Some(PROTOCOL_REVISION)),
                Some(peer) => (&*peer.release, &*peer.commit, peer.protocol_revision),
                None => ("", "", None),
            };
            let [release, commit] = [release, commit].map(|text| (!text.is_empty()).then(|| text.to_owned()));
            Release { node: id.0, release, commit, protocol_revision: revision }
        };
        let feature = |Unfinalized { feature, level, lacking }: &Unfinalized| Feature {
            feature: feature.name.into(),
            level: *level,
            latest: feature.latest,
            enables: feature.enables.into(),
            permanent: feature.is_permanent(),
            lacking: numbers(lacking),
        };
        let left = unfinalized(&image);
        let (summary, todo) = upgrade_summary(&left, self.unfinalized_for(now));
        // The state file is updated shortly after the image.
        let since_ms = (!left.is_empty()).then(|| self.since_ms().unwrap_or(now.0));
        let (nodes, unfinalized) = (image.brokers().keys().map(node).collect(), left.iter().map(feature).collect());
        status::Upgrade { nodes, unfinalized, since_ms, summary, todo }
    }
}
