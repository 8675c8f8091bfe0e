//! Where reading a partition begins and ends.

use super::super::offsets::Place;
use chronik_client::leaders::{Led, OfPartition};
use chronik_client::{Client, Isolation, LATEST};
use std::ops::Range;

#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub begin: Place,
    pub isolation: Isolation,
}

impl Span {
    /// The offsets in each partition, up to its current end.
    pub fn look_up(self, client: &mut Client, partitions: &[Led]) -> Vec<OfPartition<Range<i64>>> {
        let [found, ends] =
            [self.begin.timestamp(), LATEST].map(|at| client.offsets_of(partitions, at, self.isolation));
        found
            .into_iter()
            .zip(ends)
            .map(|(found, end)| end.and_then(|end| Ok(self.begin.resolve(found?, end)..end)))
            .collect()
    }
}
