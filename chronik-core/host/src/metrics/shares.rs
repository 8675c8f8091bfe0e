//! The values of share groups on their way between nodes. Kafka's protocol has no request for them, and the page of each node
//! shows the sums of the cluster.

use super::ShareSample;
use bytes::Bytes;
use chronik_client::operations::reports::Shares;

/// Asks a node of an earlier release for its values. It begins with an API key that does not exist.
pub const REQUEST: &[u8] = b"\xff\xffshare samples";
/// Further samples are left out, since a large response delays the heartbeats between nodes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

pub(crate) fn report(samples: Vec<ShareSample>) -> Vec<Shares> {
    let all = samples.into_iter().map(
        |ShareSample { group, topic, acquired, failing, archiving, mut waiting, mut counts }| {
            // Earlier releases ignore the names that they do not know.
            let waits = waiting.named().into_iter().filter(|(_, value)| **value > 0);
            let counts =
                counts.all_named().into_iter().chain(waits).map(|(name, count)| (name.to_owned(), *count)).collect();
            (group, topic, acquired, failing, archiving, counts)
        },
    );
    let mut bytes = 0;
    let fits = |shares: &Shares| {
        bytes += serde_json::to_vec(shares).map_or(0, |json| json.len());
        bytes <= RESPONSE_BYTES_MAX
    };
    all.take_while(fits).collect()
}

pub(crate) fn of_report(report: Vec<Shares>) -> Vec<ShareSample> {
    let sample = |(group, topic, acquired, failing, archiving, counts): Shares| {
        let mut sample = ShareSample { group, topic, acquired, failing, archiving, ..ShareSample::default() };
        for (name, count) in sample.counts.all_named().into_iter().chain(sample.waiting.named()) {
            *count = counts.get(name).copied().unwrap_or(0);
        }
        sample
    };
    report.into_iter().map(sample).collect()
}

/// The response to [`REQUEST`]: one JSON array for each sample.
pub fn encode(samples: Vec<ShareSample>) -> Option<Bytes> {
    Some(report(samples).iter().map(serde_json::to_string).collect::<Result<String, _>>().ok()?.into())
}

/// `None` if the response is malformed.
pub fn decode(response: &[u8]) -> Option<Vec<ShareSample>> {
    serde_json::Deserializer::from_slice(response).into_iter().collect::<Result<_, _>>().ok().map(of_report)
}
