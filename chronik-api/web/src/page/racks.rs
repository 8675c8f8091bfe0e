//! The bytes between racks, as sums of what all nodes have counted.

use crate::status::Recent;
use crate::status::findings::Answers;
use chronik_wire::operations::racks::RackBytes;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The maximum number of rows in a response, the busiest first. Their number grows with the square of the racks.
const ROWS_MAX: usize = 50;

#[derive(Default)]
struct Sum {
    /// Since each node has started.
    bytes: u64,
    /// Since the earlier sample. `None` if no node is in both.
    recent: Option<u64>,
}

fn key(it: &RackBytes) -> [&str; 4] {
    [it.traffic.as_str(), it.from.as_str(), it.to.as_str(), it.racks()]
}

pub(super) fn to_json(recent: &Recent) -> Value {
    let now = &recent.now.cluster;
    let before = recent.before.as_ref().map(|it| &it.cluster).filter(|before| before.at < now.at);
    let seconds = before.map_or(1.0, |before| now.at.duration_since(before.at).as_secs_f64());
    summed(&now.answers, before.map(|before| &before.answers), seconds)
}

fn summed(now: &Answers, before: Option<&Answers>, seconds: f64) -> Value {
    let mut sums: BTreeMap<[&str; 4], Sum> = BTreeMap::new();
    for (node, findings) in &now.findings {
        let earlier = before.and_then(|before| before.findings.get(node));
        for counted in &findings.rack_bytes {
            let sum = sums.entry(key(counted)).or_default();
            sum.bytes = sum.bytes.saturating_add(counted.bytes);
            let Some(earlier) = earlier else { continue };
            let was = earlier.rack_bytes.iter().find(|it| key(it) == key(counted)).map_or(0, |it| it.bytes);
            // A lower value means that the node has restarted.
            let added = counted.bytes.checked_sub(was).unwrap_or(counted.bytes);
            sum.recent = Some(sum.recent.unwrap_or(0).saturating_add(added));
        }
    }
    let rate = |bytes: Option<u64>| bytes.map(|bytes| bytes as f64 / seconds);
    let between = sums.iter().filter(|(key, _)| key[3] == "different").filter_map(|(_, sum)| sum.recent);
    let between = rate(between.reduce(u64::saturating_add));
    let mut rows = Vec::from_iter(sums);
    rows.sort_by_key(|(_, sum)| Reverse((sum.recent, sum.bytes)));
    let shown = rows.iter().take(ROWS_MAX).map(|([traffic, from, to, racks], sum)| {
        json!({
            "traffic": traffic,
            "from": from,
            "to": to,
            "racks": racks,
            "bytes": sum.bytes,
            "bytes_per_second": rate(sum.recent),
        })
    });
    json!({ "between_per_second": between, "rows": shown.collect::<Vec<_>>(), "rows_count": rows.len() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::ids::NodeId;
    use chronik_wire::operations::repair::NodeFindings;

    /// Each node is in rack a, and has received these bytes from the racks b and a.
    fn answers(nodes: &[(i32, u64, u64)]) -> Answers {
        let counted =
            |from: &str, bytes| RackBytes { traffic: "replication".into(), from: from.into(), to: "a".into(), bytes };
        let of_node = |&(node, far, near): &(i32, u64, u64)| {
            let rack_bytes = vec![counted("b", far), counted("a", near)];
            (NodeId(node), NodeFindings { rack_bytes, ..NodeFindings::default() })
        };
        Answers { findings: nodes.iter().map(of_node).collect(), ..Answers::default() }
    }

    #[test]
    fn a_node_that_restarts_or_answers_again_does_not_distort_the_rates() {
        let before = answers(&[(1, 1_000, 0), (2, 5_000, 5_000)]);
        let now = answers(&[(1, 1_600, 40), (2, 200, 0), (3, 9_000, 9_000)]);
        let shown = summed(&now, Some(&before), 2.0);
        assert_eq!(shown["between_per_second"], 400.0);
        assert_eq!(shown["rows"][0]["bytes"], 10_800);
        assert_eq!(shown["rows"][1]["racks"], "same");
        assert_eq!(shown["rows"][1]["bytes_per_second"], 20.0);
        assert!(summed(&now, None, 1.0)["between_per_second"].is_null());
    }
}
