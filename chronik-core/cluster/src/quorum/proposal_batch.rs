//! The proposals that the controller writes as one Raft entry.

use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::metadata::{Delta, Entry, Image, Position, Record};
use chronik_replicas::metadata::ProposeError;
use chronik_replicas::metadata::writer::{BATCH_BYTES, Outcome, Proposal, measure};

/// The decided proposals of one entry.
pub struct ProposalBatch {
    /// The image after all decisions so far.
    pub image: Image,
    pub records: Vec<Record>,
    pub decided: Vec<(Box<dyn Proposal>, Outcome)>,
    at: (Offset, LeaderEpoch),
    bytes: usize,
    bytes_max: usize,
}

impl ProposalBatch {
    /// Starts a batch for the entry at this index and term, which may have `bytes_max`.
    pub fn new(image: &Image, at: (Offset, LeaderEpoch), bytes_max: usize) -> Self {
        Self { image: image.clone(), records: Vec::new(), decided: Vec::new(), at, bytes: 0, bytes_max }
    }

    pub fn len(&self) -> usize {
        self.decided.len()
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= BATCH_BYTES
    }

    /// Decides one proposal. It is refused if its records are too large or inconsistent with the image.
    pub fn take(&mut self, mut proposal: Box<dyn Proposal>) {
        let records = proposal.decide(&self.image);
        let (bytes, fits) = measure(&records, self.bytes_max - self.bytes);
        let outcome = fits.and_then(|()| self.apply(&records));
        if outcome.is_ok() {
            self.bytes += bytes;
            self.records.extend(records);
        }
        self.decided.push((proposal, outcome));
    }

    /// Applies all of the records or none to the image that the next decision sees. All records belong to the same
    /// entry.
    fn apply(&mut self, records: &[Record]) -> Outcome {
        if records.is_empty() {
            return Ok(());
        }
        let (next, epoch) = self.at;
        let mut image = self.image.clone().at(Position { next, epoch });
        match image.apply_entry(next, epoch, records, &mut Delta::default()) {
            Ok(Entry::Applied) => {
                self.image = image;
                Ok(())
            }
            Ok(Entry::Discarded(_)) => Err(ProposeError::Unknown),
            Err(why) => Err(ProposeError::Flawed(why)),
        }
    }
}
