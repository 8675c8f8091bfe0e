//! Guards a partition against transactional batches that belong to no transaction (KIP-890).
//!
//! Without a marker, such a batch would stop the last stable offset for ever. So the first batch of a transaction waits
//! until the transaction's coordinator has confirmed that the partition belongs to it. That takes a request to another
//! node, during which the transaction may end. The leader therefore gives out a token before the request, and a marker
//! makes it void. Only a batch with a valid token can begin a transaction.
//!
//! **A failed verification** is remembered. The client repeats the batch, but may have sent later ones in the meantime. If the
//! producer is new in the partition, one of these could otherwise begin, and the first batch would be out of order for ever.

use crate::batch::Header;
use crate::ids::{LeaderEpoch, ProducerId};
use crate::time::Timestamp;
use std::collections::BTreeMap;

/// Identifies a verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerificationToken {
    producer: ProducerId,
    number: u64,
    /// Set by the leader. Each leader epoch has its own verifications, and numbers them anew.
    pub(crate) leader_epoch: Option<LeaderEpoch>,
}

/// A batch that may need a verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unverified {
    pub producer: ProducerId,
    pub epoch: i16,
    /// −1 for the offsets of a consumer group.
    pub sequence: i32,
    /// The coordinator also adds the partition to the transaction, for clients with transactions V2.
    pub enlists: bool,
}

/// Whether a batch needs a verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verification {
    /// The producer has an open transaction here.
    NotNeeded,
    Needed(VerificationToken),
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    /// The number of the token. `None` if the verification has failed, or its batch was refused.
    number: Option<u64>,
    /// The first batch that was to be verified in this epoch.
    first: Unverified,
    since: Timestamp,
}

/// The verifications that are in progress or have failed; at most one for each producer.
#[derive(Debug, Default)]
pub struct Verifications {
    entries: BTreeMap<ProducerId, Entry>,
    next: u64,
}

impl Verifications {
    /// Begins a verification. An earlier one of the same producer becomes void.
    pub fn begin(&mut self, batch: Unverified, now: Timestamp) -> VerificationToken {
        self.next += 1;
        let (producer, number) = (batch.producer, self.next);
        let earlier = self.entries.get(&producer).map(|entry| entry.first);
        let earlier = earlier.filter(|first| first.epoch == batch.epoch).map_or(i32::MAX, |first| first.sequence);
        let first = Unverified { sequence: batch.sequence.min(earlier), ..batch };
        self.entries.insert(producer, Entry { number: Some(number), first, since: now });
        VerificationToken { producer, number, leader_epoch: None }
    }

    /// Whether the token is valid for this batch.
    pub fn confirm(&self, token: VerificationToken, header: &Header) -> bool {
        let entry = self.entries.get(&token.producer);
        header.producer_id == token.producer
            && entry
                .is_some_and(|entry| entry.number == Some(token.number) && entry.first.epoch == header.producer_epoch)
    }

    /// Whether earlier batches than this one are missing in the partition, given that it has none of this producer. With V2
    /// each transaction begins with sequence 0.
    pub fn misses_earlier(&self, header: &Header) -> bool {
        self.entries.get(&header.producer_id).is_some_and(|Entry { first, .. }| {
            header.base_sequence > if first.enlists { first.sequence.min(0) } else { first.sequence }
        })
    }

    /// The verification has failed, or its batch was refused.
    pub fn fail(&mut self, token: VerificationToken) {
        if let Some(entry) = self.entries.get_mut(&token.producer)
            && entry.number == Some(token.number)
        {
            entry.number = None;
        }
    }

    /// Removes failed verifications from before `horizon`, or all of them if there are too many.
    pub fn expire(&mut self, horizon: Timestamp, count_max: usize) {
        let is_full = self.entries.len() > count_max;
        self.entries.retain(|_, entry| entry.number.is_some() || (entry.since >= horizon && !is_full));
    }

    /// A transactional batch or a marker was appended.
    pub fn appended(&mut self, header: &Header) {
        // With V2, the marker has the epoch of the next transaction, which the client may have begun already.
        let is_of_next = |Entry { first, .. }: &Entry| {
            header.attributes.is_control() && first.enlists && first.epoch == header.producer_epoch
        };
        if self.entries.get(&header.producer_id).is_some_and(|entry| !is_of_next(entry)) {
            self.entries.remove(&header.producer_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Builder, EndMarker, RecordOut};

    const PRODUCER: ProducerId = ProducerId(7);

    fn unverified(epoch: i16, sequence: i32, enlists: bool) -> Unverified {
        Unverified { producer: PRODUCER, epoch, sequence, enlists }
    }

    fn header(epoch: i16, sequence: i32) -> Header {
        let mut builder = Builder::new(Timestamp(1)).idempotent(PRODUCER, epoch, sequence).transactional();
        builder.push(&RecordOut::default());
        builder.build().header
    }

    fn marker(epoch: i16) -> Header {
        EndMarker { commits: true, coordinator_epoch: 0 }.to_batch(PRODUCER, epoch, Timestamp(1)).header
    }

    #[test]
    fn later_batches_wait_for_one_whose_verification_failed() {
        for enlists in [false, true] {
            let mut verifications = Verifications::default();
            let mut begin = |epoch, sequence| {
                let token = verifications.begin(unverified(epoch, sequence, enlists), Timestamp(1));
                let misses_earlier = verifications.misses_earlier(&header(epoch, sequence));
                assert!(verifications.confirm(token, &header(epoch, sequence)));
                verifications.fail(token);
                assert!(!verifications.confirm(token, &header(epoch, sequence)));
                misses_earlier
            };
            assert!(!begin(0, 0));
            assert!(begin(0, 1) && begin(0, 2));
            assert!(!begin(0, 0), "the first one again");
            assert_eq!(begin(1, 3), enlists, "a new epoch; with V2 it begins with 0");
        }
    }

    #[test]
    fn markers_end_verifications_but_not_those_of_the_next_transaction() {
        for (enlists, of_marker, stays) in [(false, 0, false), (true, 0, true), (true, 1, false)] {
            let mut verifications = Verifications::default();
            let token = verifications.begin(unverified(0, 0, enlists), Timestamp(1));
            verifications.appended(&marker(of_marker));
            assert_eq!(verifications.confirm(token, &header(0, 0)), stays, "{enlists} {of_marker}");
        }
    }

    #[test]
    fn failed_verifications_expire() {
        for (horizon, count_max, left) in [(1, 2, 2), (2, 2, 1), (0, 1, 1)] {
            let mut verifications = Verifications::default();
            let failed = verifications.begin(unverified(0, 0, true), Timestamp(1));
            verifications.fail(failed);
            let other = Unverified { producer: ProducerId(8), ..unverified(0, 0, true) };
            verifications.begin(other, Timestamp(1));
            verifications.expire(Timestamp(horizon), count_max);
            assert_eq!(verifications.entries.len(), left, "{horizon} {count_max}");
        }
    }
}
