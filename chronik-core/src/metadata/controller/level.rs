//! Changes whose records need a higher `metadata.version` than the lowest one.

use crate::metadata::image::Image;
use crate::metadata::records::{METADATA_VERSION, METADATA_VERSION_LATEST};

/// The cluster's `metadata.version` is too low for a change. Nodes of earlier releases could not read its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "This needs {METADATA_VERSION} {needs}, and the cluster has {level}. Raise it when no node will return to an earlier release, \
     with `chronik cluster upgrade --finalize` or: kafka-features.sh --bootstrap-server HOST:PORT upgrade --feature {METADATA_VERSION}={METADATA_VERSION_LATEST}"
)]
pub struct LevelTooLow {
    pub needs: i16,
    pub level: i16,
}

/// Checks that records of this level ([`crate::metadata::Record::since`]) may be written.
pub fn require_level(image: &Image, needs: i16) -> Result<(), LevelTooLow> {
    let level = image.metadata_version();
    if level < needs { Err(LevelTooLow { needs, level }) } else { Ok(()) }
}
