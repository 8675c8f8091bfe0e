//! Mirrored topics with replicas.

use super::*;
use crate::new_leader::three;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_new_leader_has_the_copies_and_their_transactions_while_more_are_sent() {
    let home = tempfile::tempdir().expect("a directory");
    let mut brokers = three(home.path()).await;
    let mut mirror = Mirror::of(&brokers[0], "t");
    until("all brokers are there", async || {
        mirror.client.metadata(Some(&[]), false).is_ok_and(|it| it.brokers.len() == 3)
    })
    .await;
    let mut mirror = Mirror::create(&brokers[0], "t", &[]);
    let first =
        [gap(0, 10), in_transaction(1, 5, "aborted"), in_transaction(2, 0, "open"), marker(1, false), gap(0, 7)];
    mirror.copy(&from(0, first), 10);
    let leader = Mirror::led(&mut mirror.client, "t").expect("it has a leader").leader;
    let stopping = tokio::spawn(brokers.remove(leader as usize - 1).stop());

    let (mut mirror, mut end) = (Mirror::of(&brokers[0], "t"), 20);
    while !stopping.is_finished() || end < 100 {
        // Whatever became of a request, the answer to its repetition says where to continue.
        let batches =
            from(end, (end..end + 10).map(|offset| idempotent(3, 0, 2 * offset as i32, &[&offset.to_string()])));
        end = mirror.send(&batches, 10).expect("a leader answers").ends.log_end;
    }
    until("all is committed", async || mirror.ends().high_watermark == end).await;
    assert_eq!(mirror.ends(), Ends { log_start: 10, log_end: end, high_watermark: end, last_stable: 11 });
    mirror.fail_over();
    mirror.until_stable(end + 1).await;
    for broker in &brokers {
        let mut client = Client::to(broker).await;
        until("it knows the end", async || client.fetch("t", end, 0).await.last_stable_offset == end + 1).await;
        assert_eq!(committed_values(&mut client, "t", 10).await, Vec::from_iter((20..end).map(|it| it.to_string())));
    }
}
