//! The cluster begins at the lowest feature levels, which the controller migrates. Its nodes have the previous release. They are
//! restarted with this one, some go back, and UpdateFeatures finalizes the levels. Clients try to use all features from the start.
//!
//! A node of the earlier release differs only in the levels that it registers with.

use crate::check::violation;
use crate::clients::connection::Client;
use crate::simulation::Simulation;
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use chronik_core::metadata::features::{FEATURES, Feature, GROUP_VERSION, RELEASE, RELEASE_0_5};
use chronik_proto_kafka::api::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use std::rc::Rc;
use std::time::Duration;

const UPDATE_FEATURES: i16 = 2;
const PATIENCE: Duration = Duration::from_secs(3);

fn unfinalized(image: &Image) -> impl Iterator<Item = &'static Feature> {
    FEATURES.iter().filter(|feature| image.feature_level(feature.name) < feature.latest)
}

impl Simulation {
    pub(super) async fn upgrade(self: Rc<Self>) {
        let client = Client::new(self.clone());
        let (is_impatient, mut has_asked) = (self.sim.roll(|rng| rng.once_in(2)), false);
        loop {
            self.wait_up_to(Duration::from_secs(2)).await;
            let Some(image) = self.image() else { continue };
            let is_asked = |name| has_asked || (name == GROUP_VERSION && self.enables_groups.get());
            if FEATURES
                .iter()
                .any(|feature| image.feature_level(feature.name) > feature.floor && !is_asked(feature.name))
            {
                let raised = violation("only an operator finalizes features", format!("{:?}", image.features()));
                self.rules.borrow_mut().report(&self.sim, raised);
            }
            let earlier = self.of_earlier_release();
            let may_go_back = !self.is_ending() && image.feature_level(RELEASE) == RELEASE_0_5;
            if may_go_back && self.sim.roll(|rng| rng.once_in(6)) {
                let node = self.sim.roll(|rng| rng.pick(&self.present()).copied());
                node.into_iter().for_each(|node| self.install(node, true));
            } else if let Some(node) = self.sim.roll(|rng| rng.pick(&earlier).copied()) {
                self.install(node, false);
            }
            if (is_impatient || earlier.is_empty()) && unfinalized(&image).next().is_some() {
                has_asked = true;
                self.finalize(&client, &image).await;
            }
        }
    }

    pub(super) fn upgrade_lacks(&self, image: &Image) -> Option<String> {
        let (earlier, features) = (self.of_earlier_release(), unfinalized(image).map(|it| it.name).collect::<Vec<_>>());
        (!earlier.is_empty() || !features.is_empty())
            .then(|| format!("{earlier:?} run the earlier release, and {features:?} are not finalized"))
    }

    fn of_earlier_release(&self) -> Vec<NodeId> {
        let mut earlier = Vec::new();
        for node in self.present() {
            self.with_slot(node, |slot| earlier.extend(slot.has_earlier_release.then_some(node)));
        }
        earlier
    }

    fn install(&self, node: NodeId, is_earlier: bool) {
        self.record(if is_earlier { "earlier release installed" } else { "node upgraded" }, node);
        self.with_slot(node, |slot| slot.has_earlier_release = is_earlier);
        self.end(node, false, false, false);
        if !self.is_held(node) {
            self.start(node);
        }
    }

    /// Asks any node to finalize all features, or the first few.
    async fn finalize(&self, client: &Client, image: &Image) {
        let Some(node) = self.sim.roll(|rng| rng.pick(&self.present()).copied()) else { return };
        let count = self.sim.roll(|rng| rng.between(1, FEATURES.len() as u64 + 1)) as usize;
        let update = |feature: &Feature| FeatureUpdateKey {
            feature: feature.name.into(),
            max_version_level: feature.latest,
            ..Default::default()
        };
        let feature_updates = unfinalized(image).take(count).map(update).collect();
        let request = UpdateFeaturesRequest { feature_updates, ..Default::default() };
        if let Some(response) = client.call(node, UPDATE_FEATURES, &request, PATIENCE).await {
            self.record(if response.error_code == 0 { "features finalized" } else { "finalization refused" }, node);
        }
    }
}
