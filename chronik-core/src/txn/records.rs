//! Kafka's record format in `__transaction_state`, so that Kafka's tools can read the records.
//!
//! The key is version 0: the transactional id. A null value is a tombstone. The value is written in version 1, which is
//! flexible, and read in versions 0 and 1:
//!
//! ```text
//! producer id i64, producer epoch i16, time-out i32, state i8, [topic, [partition i32]], last update i64, start i64
//! tagged: 0 previous producer id i64, 1 next producer id i64, 2 client's transaction version i16, 4 last epoch i16,
//!         5 starts [topic, [partition i32, leader epoch i32, offset i64]], 6 outdated (empty)
//! ```
//!
//! Kafka 4.4 uses tag 3 for two-phase commits. Its tools skip the tags from 4 on, which need level 3 of `chronik.release`.

use super::resolution::Start;
use super::state::{Starts, State, Transaction};
use crate::coordinator::journal;
use crate::coordinator::{NotARecord, RawRecord};
use crate::ids::ProducerId;
use crate::record_fields::{self, Field, Reader, Writer, key, value};
use bytes::Bytes;

const KEY: i16 = 0;
const VALUE: i16 = 1;

/// The next state of a transactional id. `None` deletes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub id: String,
    pub next: Option<Transaction>,
}

impl Change {
    pub fn decode(key: Bytes, value: Option<Bytes>) -> Result<Self, NotARecord> {
        decode(key, value).map(|(id, next)| Self { id, next })
    }
}

impl journal::Change for Change {
    type Key = String;

    fn key(&self) -> String {
        self.id.clone()
    }

    fn is_deletion(&self) -> bool {
        self.next.is_none()
    }

    fn weight_bytes(&self) -> u64 {
        weight_bytes(&self.id, self.next.as_ref())
    }

    fn encode(&self) -> RawRecord {
        encode(&self.id, self.next.as_ref())
    }

    fn filler() -> Self {
        // No transactional id has this name.
        Self { id: String::new(), next: None }
    }
}

/// Encodes a transactional id with its state. `None` deletes it.
pub fn encode(id: &str, transaction: Option<&Transaction>) -> RawRecord {
    (key(KEY, |out| id.to_owned().put(out)), transaction.map(|transaction| value(VALUE, VALUE, transaction)))
}

/// Decodes a record of [`encode`].
pub fn decode(key: Bytes, value: Option<Bytes>) -> Result<(String, Option<Transaction>), NotARecord> {
    let mut key = Reader::of_key(key);
    match i16::take(&mut key)? {
        KEY => Ok((Field::take(&mut key)?, value.map(|value| record_fields::decode(value, VALUE)).transpose()?)),
        other => Err(NotARecord::Version(other)),
    }
}

/// The approximate size of the record in the log.
pub fn weight_bytes(id: &str, transaction: Option<&Transaction>) -> u64 {
    /// The framing, the numbers, and the tagged fields.
    const FIXED_BYTES: usize = 96;
    let topics = transaction.into_iter().flat_map(|transaction| transaction.partitions.topics());
    let partitions: usize = topics.map(|(topic, partitions)| topic.len() + 4 * partitions.len()).sum();
    let starts = transaction.into_iter().flat_map(|transaction| &transaction.starts);
    let starts: usize = starts.map(|(topic, starts)| topic.len() + 16 * starts.len()).sum();
    (FIXED_BYTES + id.len() + partitions + starts) as u64
}

/// The encoding of [`Starts`].
type StartList = Vec<(String, Vec<(i32, (i32, i64))>)>;

fn to_list(starts: &Starts) -> StartList {
    let of_partition = |(partition, start): (&i32, &Start)| (*partition, (start.leader_epoch, start.offset));
    starts.iter().map(|(topic, starts)| (topic.clone(), starts.iter().map(of_partition).collect())).collect()
}

fn from_list(list: StartList) -> Starts {
    let of_partition = |(partition, (leader_epoch, offset))| (partition, Start { leader_epoch, offset });
    list.into_iter().map(|(topic, starts)| (topic, starts.into_iter().map(of_partition).collect())).collect()
}

fn state_number(state: State) -> i8 {
    match state {
        State::Empty => 0,
        State::Ongoing => 1,
        State::PrepareCommit => 2,
        State::PrepareAbort => 3,
        State::CompleteCommit => 4,
        State::CompleteAbort => 5,
    }
}

impl Field for Transaction {
    fn put(&self, out: &mut Writer) {
        self.producer.put(out);
        self.epoch.put(out);
        self.timeout_ms.put(out);
        state_number(self.state).put(out);
        // Null without a transaction, as Kafka requires.
        out.length((self.state != State::Empty).then_some(self.partitions.topics().len()), true);
        for (topic, partitions) in self.partitions.topics().filter(|_| self.state != State::Empty) {
            topic.to_owned().put(out);
            partitions.put(out);
            out.tagged([]);
        }
        self.updated.put(out);
        self.started.put(out);
        out.tagged([
            (self.previous_producer != ProducerId::NONE).then_some(&|out| self.previous_producer.put(out)),
            (self.next_producer != ProducerId::NONE).then_some(&|out| self.next_producer.put(out)),
            (self.client_version != 0).then_some(&|out| self.client_version.put(out)),
            None,
            self.is_last_epoch_stored.then_some(&|out| self.last_epoch.put(out)),
            (!self.starts.is_empty()).then_some(&|out| to_list(&self.starts).put(out)),
            self.is_outdated.then_some(&|_| ()),
        ]);
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        let mut transaction = Transaction::new(Field::take(input)?, 0);
        transaction.epoch = Field::take(input)?;
        transaction.timeout_ms = Field::take(input)?;
        let state = i8::take(input)?;
        let known = State::ALL.into_iter().find(|known| state_number(*known) == state);
        transaction.state = known.ok_or(NotARecord::Length)?;
        for _ in 0..input.length(true)?.unwrap_or(0) {
            let topic = String::take(input)?;
            let partitions = Vec::<i32>::take(input)?;
            partitions.into_iter().for_each(|partition| transaction.partitions.insert(&topic, partition));
            input.tagged(|_, _| Ok(()))?;
        }
        transaction.updated = Field::take(input)?;
        transaction.started = Field::take(input)?;
        input.tagged(|tag, field| {
            match tag {
                0 => transaction.previous_producer = Field::take(field)?,
                1 => transaction.next_producer = Field::take(field)?,
                2 => transaction.client_version = Field::take(field)?,
                4 => (transaction.last_epoch, transaction.is_last_epoch_stored) = (Field::take(field)?, true),
                5 => transaction.starts = from_list(Field::take(field)?),
                6 => transaction.is_outdated = true,
                _ => {}
            }
            Ok(())
        })?;
        Ok(transaction)
    }
}

#[cfg(test)]
mod tests {
    use super::super::state::Partitions;
    use super::*;
    use crate::time::Timestamp;

    fn transaction() -> Transaction {
        Transaction {
            producer: ProducerId(1000),
            previous_producer: ProducerId(999),
            next_producer: ProducerId(1001),
            epoch: 5,
            last_epoch: -1,
            is_last_epoch_stored: false,
            timeout_ms: 60_000,
            state: State::PrepareCommit,
            partitions: [("t", 1), ("t", 2), ("u", 0)].into_iter().collect(),
            started: Timestamp(10),
            updated: Timestamp(20),
            client_version: 2,
            starts: Default::default(),
            is_outdated: false,
        }
    }

    #[test]
    fn records_round_trip() {
        let plain = Transaction { state: State::Empty, partitions: Partitions::default(), ..transaction() };
        let new = Transaction { epoch: 0, ..Transaction::new(ProducerId(7), 1) };
        for transaction in [Some(transaction()), Some(plain), Some(new), None] {
            let (key, value) = encode("id", transaction.as_ref());
            assert_eq!(decode(key, value), Ok(("id".into(), transaction)));
        }
    }

    #[test]
    fn records_have_kafkas_bytes() {
        let (key, value) = encode("id", Some(&transaction()));
        assert_eq!(key, &[0, 0, 0, 2, b'i', b'd'][..]);
        let expected = [
            &[0, 1, 0, 0, 0, 0, 0, 0, 3, 0xe8, 0, 5, 0, 0, 0xea, 0x60, 2][..],
            &[3, 2, b't', 3, 0, 0, 0, 1, 0, 0, 0, 2, 0, 2, b'u', 2, 0, 0, 0, 0, 0],
            &[0, 0, 0, 0, 0, 0, 0, 20, 0, 0, 0, 0, 0, 0, 0, 10],
            &[3, 0, 8, 0, 0, 0, 0, 0, 0, 3, 0xe7, 1, 8, 0, 0, 0, 0, 0, 0, 3, 0xe9, 2, 2, 0, 2],
        ];
        assert_eq!(value.as_deref(), Some(&expected.concat()[..]));

        let renewed = Transaction { last_epoch: 4, ..transaction() };
        assert_eq!(encode("id", Some(&renewed)).1, value, "below level 3 of chronik.release");
        let renewed = Transaction { is_last_epoch_stored: true, ..renewed };
        let with_tag = [&expected[..3].concat()[..], &[4], &expected[3][1..], &[4, 2, 0, 4]].concat();
        assert_eq!(encode("id", Some(&renewed)).1.as_deref(), Some(&with_tag[..]));
        assert_eq!(decode(key, Some(with_tag.into())), Ok(("id".into(), Some(renewed))));
    }

    #[test]
    fn version_0_and_damaged_values_are_read_without_a_panic() {
        let mut old = vec![0, 0];
        old.extend([0, 0, 0, 0, 0, 0, 0, 9, 0, 1, 0, 0, 0, 5, 1, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 3]);
        old.extend([0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 1]);
        let read = record_fields::decode::<Transaction>(old.into(), VALUE).expect("a valid value");
        assert_eq!(
            (read.state, read.producer, read.partitions.contains("t", 3)),
            (State::Ongoing, ProducerId(9), true)
        );
        let (_, value) = encode("id", Some(&transaction()));
        let value = value.expect("a value");
        (0..value.len()).for_each(|at| {
            assert!(record_fields::decode::<Transaction>(value.slice(..at), VALUE).is_err(), "cut at {at}")
        });
    }
}
