//! Recognises requests from connections that their producer has given up.
//!
//! After a time-out, a client closes its connection and continues on a new one. The network may deliver the requests of the old one
//! later. With transactions V1 they have the identity of the next transaction: they would end it, or add records or offsets to it.
//!
//! **The rule.** A request is late if a newer connection has carried the same kind of request for the same producer and epoch.
//! Kinds are not compared with each other, because clients use several connections at once: franz-go has one only for Produce,
//! and Flink commits with another producer than the one that has written.
//!
//! **In doubt, a request is served.** Nothing is stored, so a broker knows only its own connections since its start. It cannot ask
//! for a repetition to be sure: kafkajs does not repeat the requests of transactions.

use super::recent::Recent;
use super::transitions::Identity;
use crate::ids::ProducerId;

/// The kinds of requests that are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// InitProducerId of a producer that asks for its next epoch. A late copy would abort the transaction of that epoch.
    Initialise,
    AddPartitions,
    AddOffsets,
    Produce,
    /// TxnOffsetCommit. A late copy would replace later offsets, also within one transaction with V2.
    CommitOffsets,
    End,
}

const KINDS: usize = Kind::End as usize + 1;

/// A request of a transactional producer.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    pub kind: Kind,
    /// A hash of the transactional id, for which the client is authorized. Clients of other ids cannot make its requests late.
    pub id_hash: u64,
    pub producer: Identity,
    /// A newer connection has a higher number.
    pub connection: u64,
}

/// The newest connection that has carried a kind of request in the highest epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Newest {
    epoch: i16,
    connection: u64,
}

/// The newest connections of the producers that were active last.
#[derive(Debug)]
pub struct NewestConnections(Recent<(ProducerId, u64), [Newest; KINDS]>);

impl NewestConnections {
    /// Remembers at least this many producers, and at most twice as many.
    pub fn new(producers_min: usize) -> Self {
        Self(Recent::new(producers_min))
    }

    /// Records a request, and returns whether it is late. One of an earlier epoch is not: its client must get the error
    /// that says that it is fenced.
    pub fn is_late(&mut self, arrival: Arrival) -> bool {
        let Arrival { kind, id_hash, producer: Identity { producer, epoch }, connection } = arrival;
        let newest = &mut self.0.entry((producer, id_hash))[kind as usize];
        *newest = Newest { epoch, connection }.max(*newest);
        epoch == newest.epoch && connection < newest.connection
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [Kind; KINDS] =
        [Kind::Initialise, Kind::AddPartitions, Kind::AddOffsets, Kind::Produce, Kind::CommitOffsets, Kind::End];

    fn arrival(kind: Kind, epoch: i16, connection: u64) -> Arrival {
        Arrival { kind, id_hash: 1, producer: Identity { producer: ProducerId(7), epoch }, connection }
    }

    #[test]
    fn only_a_newer_connection_with_the_same_kind_makes_a_request_late() {
        for first in ALL {
            for second in ALL {
                for connection in [0, 4, 5, 6] {
                    let mut newest = NewestConnections::new(10);
                    assert!(!newest.is_late(arrival(first, 3, 5)), "the first request is served");
                    let is_late = newest.is_late(arrival(second, 3, connection));
                    assert_eq!(is_late, first == second && connection < 5, "{first:?} {second:?} {connection}");
                }
            }
        }
    }

    #[test]
    fn a_late_request_changes_nothing() {
        let mut newest = NewestConnections::new(10);
        let late = [5, 3, 4, 3, 5].map(|connection| newest.is_late(arrival(Kind::End, 0, connection)));
        assert_eq!(late, [false, true, true, true, false]);
    }

    #[test]
    fn each_epoch_has_its_own_connections() {
        let mut newest = NewestConnections::new(10);
        let mut is_late = |epoch, connection| newest.is_late(arrival(Kind::End, epoch, connection));
        assert!(!is_late(1, 9));
        assert!(!is_late(2, 5), "the next producer may have connected earlier");
        assert!(!is_late(1, 3) && !is_late(1, 20), "a fenced producer gets its error");
        assert!(!is_late(2, 5) && is_late(2, 4), "and has no effect on the next one");
    }

    #[test]
    fn other_producers_and_transactional_ids_are_not_compared() {
        let mut newest = NewestConnections::new(10);
        let newer = arrival(Kind::End, 0, 9);
        assert!(!newest.is_late(Arrival { id_hash: 2, ..newer }));
        assert!(!newest.is_late(Arrival { producer: Identity { producer: ProducerId(8), epoch: 0 }, ..newer }));
        assert!(!newest.is_late(arrival(Kind::End, 0, 1)));
    }

    #[test]
    fn the_requests_of_a_forgotten_producer_are_served() {
        for (others, is_late) in [(9, true), (20, false)] {
            let mut newest = NewestConnections::new(10);
            newest.is_late(arrival(Kind::End, 0, 9));
            for other in 0..others {
                newest.is_late(Arrival { id_hash: 100 + other, ..arrival(Kind::End, 0, 9) });
            }
            assert_eq!(newest.is_late(arrival(Kind::End, 0, 1)), is_late, "{others}");
        }
    }
}
