//! The metadata and assignments of consumers with the classic protocol (`ConsumerProtocol`), for groups in which members of
//! both protocols are.

use crate::group::group_members::records::Partitions;
use crate::metadata::Image;
use crate::record_fields::{Field, Reader, Writer};
use bytes::Bytes;
use std::collections::BTreeSet;

/// What a consumer sends about itself when it joins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    pub topics: BTreeSet<String>,
    pub owned: Vec<(String, Vec<i32>)>,
    pub rack_id: Option<String>,
}

/// The first versions with owned partitions, with the generation, and with the rack.
const OWNED_SINCE: i16 = 1;
const GENERATION_SINCE: i16 = 2;
const RACK_SINCE: i16 = 3;

/// Topics with partitions, without tagged fields.
fn take_topics(input: &mut Reader) -> Option<Vec<(String, Vec<i32>)>> {
    let count = input.length(true).ok()?.unwrap_or(0);
    (0..count).map(|_| Some((String::take(input).ok()?, Vec::take(input).ok()?))).collect()
}

/// `Null` bytes are read as empty ones.
fn take_user_data(input: &mut Reader) -> Option<Vec<i8>> {
    Vec::<i8>::take(input).ok()
}

impl Subscription {
    /// `None` if the bytes are no subscription of a consumer.
    pub fn decode(metadata: &Bytes) -> Option<Self> {
        let mut input = Reader::of_consumer(metadata.clone());
        let version = i16::take(&mut input).ok()?;
        let topics = Vec::<String>::take(&mut input).ok()?.into_iter().collect();
        take_user_data(&mut input)?;
        let mut subscription = Self { topics, ..Self::default() };
        if version >= OWNED_SINCE {
            subscription.owned = take_topics(&mut input)?;
        }
        if version >= GENERATION_SINCE {
            i32::take(&mut input).ok()?;
        }
        if version >= RACK_SINCE {
            subscription.rack_id = <Option<String> as Field>::take(&mut input).ok()?;
        }
        Some(subscription)
    }
}

/// The assignors that come with Kafka's clients. Their members need no user data in an assignment, but librdkafka's leader copies that
/// of each subscription into it.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

/// An assignment, with the ids of the topics. `None` if it is invalid, or has data of a custom assignor that would be lost.
pub fn decode_assignment(assignment: &Bytes, assignor: &str, image: &Image) -> Option<Partitions> {
    if assignment.is_empty() {
        return Some(Partitions::new());
    }
    let mut input = Reader::of_consumer(assignment.clone());
    i16::take(&mut input).ok()?;
    let topics = take_topics(&mut input)?;
    take_user_data(&mut input).filter(|data| data.is_empty() || STANDARD_ASSIGNORS.contains(&assignor))?;
    Some(to_ids(topics, image))
}

pub fn to_ids(topics: Vec<(String, Vec<i32>)>, image: &Image) -> Partitions {
    let known =
        |(name, partitions): (String, Vec<i32>)| Some((image.topic(&name)?.id, partitions.into_iter().collect()));
    topics.into_iter().filter_map(known).collect()
}

/// Encodes an assignment for a member with this metadata, in the same version.
pub fn encode_assignment(partitions: &Partitions, metadata: &Bytes, image: &Image) -> Bytes {
    let version = i16::take(&mut Reader::of_consumer(metadata.clone())).unwrap_or(0);
    let known = |(id, partitions): (&_, &BTreeSet<i32>)| {
        Some((image.topic_by_id(*id)?.name.to_string(), partitions.iter().copied().collect()))
    };
    let topics: Vec<(String, Vec<i32>)> = partitions.iter().filter_map(known).collect();
    crate::record_fields::key(version, |out: &mut Writer| {
        out.length(Some(topics.len()), true);
        for (name, partitions) in &topics {
            name.put(out);
            partitions.put(out);
        }
        // No user data.
        out.length(None, true);
    })
}
