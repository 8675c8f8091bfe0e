//! The nodes begin with a release that supports only the lowest feature levels. They are restarted with this release, some
//! go back, and UpdateFeatures finalizes the levels. Clients try to use all features from the start.
//!
//! A node of the earlier release differs only in the levels that it registers with.

use crate::check::violation;
use crate::clients::connection::Client;
use crate::simulation::Simulation;
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use chronik_core::metadata::features::{FEATURES, Feature, LOG_FORMAT, RELEASE, RELEASE_0_4};
use chronik_core::metadata::records::METADATA_VERSION_MIN;
use chronik_proto_kafka::api::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use std::rc::Rc;
use std::time::Duration;

const UPDATE_FEATURES: i16 = 2;
const PATIENCE: Duration = Duration::from_secs(3);
/// The level of [`LOG_FORMAT`] that allows logs which earlier releases cannot read.
const FORMAT_2: i16 = 2;

fn unfinalized(image: &Image) -> impl Iterator<Item = &'static Feature> {
    FEATURES.iter().filter(|feature| image.feature_level(feature.name) < feature.latest)
}

impl Simulation {
    pub(super) async fn upgrade(self: Rc<Self>) {
        let client = Client::new(self.clone());
        // A cluster without topics counts as new, and raises its levels by itself.
        let keeps_topics = !self.scenario.administers && self.image().is_some_and(|image| image.topics_count() > 0);
        let (is_impatient, mut has_asked) = (self.sim.roll(|rng| rng.once_in(2)), false);
        loop {
            self.wait_up_to(Duration::from_secs(2)).await;
            let Some(image) = self.image() else { continue };
            self.check_levels(&image, keeps_topics && !has_asked);
            let earlier = self.of_earlier_release();
            let may_go_back = !self.is_ending() && image.metadata_version() == METADATA_VERSION_MIN;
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
        self.note(if is_earlier { "earlier release installed" } else { "node upgraded" }, node);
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
            self.note(if response.error_code == 0 { "features finalized" } else { "finalization refused" }, node);
        }
    }

    /// Checks that the levels rise only after UpdateFeatures, and that no log has format 2 or is on a further disk before that.
    fn check_levels(&self, image: &Image, must_be_lowest: bool) {
        let mut checked = Ok(());
        if must_be_lowest && image.metadata_version() > METADATA_VERSION_MIN {
            checked = violation("only an operator finalizes features", format!("{:?}", image.features()));
        }
        for node in self.ids().into_iter().filter(|_| image.feature_level(LOG_FORMAT) < FORMAT_2) {
            self.with_disks(node, |disks| {
                if let Some(log) = disks.all().find_map(|disk| disk.log_in_format_2()) {
                    checked = violation(
                        "nothing is written above the finalized levels",
                        format!("n{node} has {log} in format 2"),
                    );
                }
            });
        }
        for node in self.ids().into_iter().filter(|_| image.feature_level(RELEASE) < RELEASE_0_4) {
            let mut disks = self.mount_points(node).into_iter().filter_map(|point| point.own_disk());
            if let Some(disk) = disks.find(|disk| !disk.files().is_empty()) {
                checked = violation("further disks wait for their feature level", format!("n{node} has {disk:?}"));
            }
        }
        self.rules.borrow_mut().report(&self.sim, checked);
    }
}
