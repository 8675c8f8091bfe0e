//! The values of share groups on their way between nodes. Kafka's protocol has no request for them, and the page of each node
//! shows the sums of the cluster.

use super::ShareSample;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Asks a node for its values, in place of a forwarded Kafka request. It begins with an API key that does not exist, so earlier
/// releases refuse it.
pub const REQUEST: &[u8] = b"\xff\xffshare samples";
/// Further samples are left out, since a large response delays the heartbeats between nodes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The fields of a sample, with the counts by their names.
type Fields = (String, String, u64, BTreeMap<i16, u64>, u64, BTreeMap<String, u64>);

/// The response to [`REQUEST`]: one JSON array for each sample.
pub fn encode(samples: Vec<ShareSample>) -> Option<Bytes> {
    let mut response = Vec::new();
    for ShareSample { group, topic, acquired, failing, archiving, mut counts } in samples {
        if response.len() >= RESPONSE_BYTES_MAX {
            break;
        }
        let counts = counts.named().map(|(name, count)| (name.to_owned(), *count)).into();
        serde_json::to_writer::<_, Fields>(&mut response, &(group, topic, acquired, failing, archiving, counts))
            .ok()?;
    }
    Some(response.into())
}

/// `None` if the response is malformed.
pub fn decode(response: &[u8]) -> Option<Vec<ShareSample>> {
    let sample = |(group, topic, acquired, failing, archiving, counts): Fields| {
        let mut sample = ShareSample { group, topic, acquired, failing, archiving, ..ShareSample::default() };
        for (name, count) in sample.counts.named() {
            *count = counts.get(name).copied().unwrap_or(0);
        }
        sample
    };
    serde_json::Deserializer::from_slice(response).into_iter().map(|fields| fields.ok().map(sample)).collect()
}
