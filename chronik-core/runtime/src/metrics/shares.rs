//! The values of share groups on their way between nodes. Kafka's protocol has no request for them, and the page of each node
//! shows the sums of the cluster.

use super::ShareSample;
use chronik_wire::operations::reports::Shares;

/// Further samples are left out, since a large response delays the heartbeats between nodes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

pub fn report(samples: Vec<ShareSample>) -> Vec<Shares> {
    let all = samples.into_iter().map(
        |ShareSample { group, topic, acquired, failing, archiving, mut waiting, mut counts }| {
            let waits = waiting.named().into_iter().filter(|(_, value)| **value > 0);
            let counts =
                counts.named().into_iter().chain(waits).map(|(name, count)| (name.to_owned(), *count)).collect();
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

pub fn of_report(report: Vec<Shares>) -> Vec<ShareSample> {
    let sample = |(group, topic, acquired, failing, archiving, counts): Shares| {
        let mut sample = ShareSample { group, topic, acquired, failing, archiving, ..ShareSample::default() };
        for (name, count) in sample.counts.named().into_iter().chain(sample.waiting.named()) {
            *count = counts.get(name).copied().unwrap_or(0);
        }
        sample
    };
    report.into_iter().map(sample).collect()
}
