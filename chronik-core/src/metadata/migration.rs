//! Raises metadata of earlier releases to the [floor](super::features::Feature::floor) of each feature.
//!
//! A broker opens no log before that, so its code tests no lower level. The migration writes only the levels, in one
//! entry. Log identities and metadata positions, log format 2, large checkpoints and the claim of the object store
//! follow by themselves.

use super::apply::ApplyError;
use super::controller::feature_level;
use super::features::FEATURES;
use super::image::Image;
use super::records::Record;

/// The line in the log.
pub const MIGRATING: &str = "migrating the metadata: releases before 0.5.0 cannot open it again";

/// The records that raise the levels which are below the floor. No node of an earlier release may run when they are written.
pub fn migration(image: &Image) -> Vec<Record> {
    let low = FEATURES.iter().filter(|feature| image.feature_level(feature.name) < feature.floor);
    low.map(|feature| feature_level(feature.name, feature.floor)).collect()
}

impl Image {
    /// Whether all levels have reached the floor.
    pub fn is_migrated(&self) -> bool {
        FEATURES.iter().all(|feature| self.feature_level(feature.name) >= feature.floor)
    }

    /// This image after the migration, at the same position.
    pub fn migrated(&self) -> Result<Image, ApplyError> {
        let mut next = self.clone();
        next.apply_entry(self.position.next, self.position.epoch, &migration(self), &mut Default::default())?;
        next.position = self.position;
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{LeaderEpoch, Offset};
    use crate::metadata::ClusterDefaults;
    use crate::metadata::controller::{FirstStart, bootstrap_at};
    use crate::metadata::features::{Feature, RELEASE};

    fn image(level: fn(&Feature) -> i16) -> Image {
        let mut image = Image::empty(ClusterDefaults::default());
        let records = bootstrap_at(&image, FirstStart { cluster_id: [1; 16] }, level).records;
        image.apply_entry(Offset(0), LeaderEpoch(1), &records, &mut Default::default()).expect("consistent");
        image
    }

    #[test]
    fn low_levels_rise_to_those_of_release_0_5() {
        let old = image(|feature| feature.min);
        let new = old.migrated().expect("consistent");
        assert_eq!((old.is_migrated(), new.is_migrated(), new.position()), (false, true, old.position()));
        let levels = Vec::from_iter(new.features().iter().map(|(name, level)| format!("{name}={level}")));
        let expected = "chronik.checkpoints=1 chronik.log.format=2 chronik.marks=1 chronik.mirror=1 chronik.operations=1 \
                        chronik.release=2 chronik.remote=1 chronik.schemas=1 chronik.undo=1 metadata.version=34";
        assert_eq!(levels.join(" "), expected);
    }

    #[test]
    fn no_level_is_lowered() {
        assert_eq!(migration(&image(|feature| feature.latest)), []);
        let lacks_one = image(|feature| if feature.name == RELEASE { 1 } else { feature.latest });
        assert_eq!(migration(&lacks_one), [feature_level(RELEASE, 2)]);
    }
}
