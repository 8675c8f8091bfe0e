//! Faults that hit the first batch of a producer.

use super::{for_tests, http};
use crate::broker::Client;
use crate::first_batches::send;
use serde_json::json;

#[tokio::test]
async fn a_later_batch_waits_for_one_that_a_rule_has_refused_with_a_retriable_error() {
    let broker = for_tests().await;
    let mut client = Client::to(&broker).await;
    for (producer, error, sequences, codes) in [
        (7, 19, &[0, 1, 2, 0, 1][..], &[19, 19, 19, 0, 0][..]),
        (8, 6, &[40, 41, 40, 41], &[6, 19, 0, 0]),
        // The client has used up the retries of its first batch.
        (10, 19, &[0, 1, 2, 1, 2], &[19, 19, 19, 45, 45]),
        // The client gives up this batch.
        (9, 87, &[0, 1], &[87, 0]),
    ] {
        let rule = json!({"api": "Produce", "topic": "orders", "times": 1, "error": error});
        http(broker.address, "POST /faults", rule).await;
        let got = send(&mut client, "orders", producer, sequences).await;
        assert_eq!(got.iter().map(|code| code.0).collect::<Vec<_>>(), codes);
    }
    broker.stop().await;
}
