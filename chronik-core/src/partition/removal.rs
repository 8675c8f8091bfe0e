//! What a partition must store before a compaction removes tombstones and markers.

use crate::ids::Offset;

/// The tombstones and transaction markers that the replacement of some segments removes. The partition must store this first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Removal {
    /// The offset after the last one.
    pub end: Offset,
    /// The offsets of the markers of aborted transactions. If consumers got such a transaction without its marker, they would
    /// skip later records of its producer.
    pub aborts: Vec<Offset>,
}
