//! The trait for fuzz targets, and the result of an execution.

use std::hash::{DefaultHasher, Hash, Hasher};

/// Default limit for the length of inputs: enough for a message with thousands of elements, and short enough for
/// hundreds of thousands of executions per second.
pub const INPUT_BYTES_MAX: usize = 8 * 1024;

/// The result of an execution without a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// Identifies the kind of outcome. An input with a new mark is kept and mutated further.
    pub fingerprint: u64,
    /// The position in the input where decoding stopped. Mutations prefer it.
    pub at: Option<usize>,
    /// Whether the input was accepted. The report shows the ratio, since a target that refuses everything tests
    /// nothing.
    pub is_taken: bool,
}

impl Seen {
    /// The input was accepted. `mark` describes the outcome without too many details.
    pub fn taken(fingerprint: impl Hash) -> Self {
        Self { fingerprint: hash((true, fingerprint)), at: None, is_taken: true }
    }

    /// The input was refused with this error, at this position if it is known.
    pub fn refused(fingerprint: impl Hash, at: Option<usize>) -> Self {
        Self { fingerprint: hash((false, fingerprint)), at, is_taken: false }
    }
}

fn hash(what: impl Hash) -> u64 {
    // With fixed keys, so that the same seed gives the same run.
    let mut hasher = DefaultHasher::new();
    what.hash(&mut hasher);
    hasher.finish()
}

/// The order of magnitude of a size, for marks that should not differ with every byte.
pub fn about(size: usize) -> u32 {
    size.checked_ilog2().map_or(0, |power| power + 1)
}

/// Code that parses bytes from outside.
///
/// **Invariant:** `feed` depends only on the input, works on the calling thread, and panics if and only if the tested
/// code has a fault.
pub trait Target: Sync {
    fn name(&self) -> &'static str;

    /// Valid inputs from our own encoders.
    fn seeds(&self) -> Vec<Vec<u8>>;

    fn feed(&self, input: &[u8]) -> Seen;

    /// Corrects checksums and lengths after a mutation, for formats where almost all inputs would otherwise be refused
    /// immediately. Applied to half of the inputs.
    fn mend(&self, _input: &mut Vec<u8>) {}

    /// Words of the format, which mutations sometimes insert.
    fn words(&self) -> &[&'static [u8]] {
        &[]
    }

    fn input_bytes_max(&self) -> usize {
        INPUT_BYTES_MAX
    }

    /// Additional memory for any input, beyond [`crate::memory::BASE_BYTES`]. Each target documents the reason.
    fn more_memory_bytes(&self) -> usize {
        0
    }
}
