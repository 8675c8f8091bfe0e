//! Back-off, delay and pause.

use super::*;
use std::time::Instant;

const BACKOFF: &str = "chronik.retry.backoff.ms";
const DELAY: &str = "chronik.delivery.delay.ms";
const PAUSED: &str = "chronik.delivery.paused";
const HOUR: &str = "3600000";
const CLOSE: i32 = -1;

async fn produce_at(client: &mut Client, time_ms: i64) {
    assert_eq!(client.produce("t", -1, sealed(broker::batch_at(time_ms, &["job"]))).await.error_code, 0);
}

impl Worker {
    async fn gets_nothing(&mut self) {
        let usual = std::mem::replace(&mut self.request.max_wait_ms, 50);
        assert_eq!(self.fetch().await, []);
        self.request.max_wait_ms = usual;
    }
}

#[tokio::test]
async fn a_waiting_fetch_gets_a_record_after_its_back_off() {
    let broker = broker::start(small).await;
    let (mut client, topic) = prepare(&broker, &[EARLIEST, (BACKOFF, "100")]).await;
    produce_in(&mut client, 0).await;
    let mut worker = Worker::new(&broker, topic, "a").await;
    assert_eq!(worker.fetch().await, [(0, 0, 1)]);
    for (deliveries, wait_ms) in [(2, 100), (3, 200)] {
        let began = Instant::now();
        assert_eq!(worker.acknowledge(0, &[RELEASE]).await, ErrorCode::NONE);
        assert_eq!(worker.fetch().await, [(0, 0, deliveries)]);
        assert!((wait_ms..20_000).contains(&began.elapsed().as_millis()), "neither early nor at the end of the fetch");
    }
}

#[tokio::test]
async fn what_the_last_worker_hands_back_does_not_wait_and_a_reset_ends_all_waits() {
    let broker = broker::start(small).await;
    let (mut client, topic) = prepare(&broker, &[EARLIEST, (BACKOFF, HOUR)]).await;
    client.produce("t", -1, sealed(batch(&["fails", "is handed back", "has no answer"]))).await;
    let mut a = Worker::new(&broker, topic, "a").await;
    assert_eq!(a.fetch().await, [(0, 2, 1)]);
    assert_eq!(a.acknowledge(0, &[RELEASE]).await, ErrorCode::NONE);
    a.request.share_session_epoch = CLOSE;
    assert_eq!(a.acknowledge(1, &[RELEASE]).await, ErrorCode::NONE);
    let mut b = Worker::new(&broker, topic, "b").await;
    assert_eq!(b.fetch().await, [(1, 2, 2)]);
    b.request.share_session_epoch = CLOSE;
    assert_eq!(b.acknowledge(1, &[ACCEPT, ACCEPT]).await, ErrorCode::NONE);

    let partitions = vec![AlterPartition { partition_index: 0, start_offset: 0 }];
    let topics = vec![AlterTopic { topic_name: "t".into(), partitions }];
    assert_eq!(client.ask(AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics }).await.error_code, 0);
    assert_eq!(Worker::new(&broker, topic, "c").await.fetch().await, [(0, 2, 1)]);
}

#[tokio::test]
async fn a_delay_counts_from_the_timestamp_unless_that_is_in_the_future() {
    let broker = broker::start(small).await;
    let (mut client, topic) = prepare(&broker, &[EARLIEST, (DELAY, HOUR)]).await;
    produce_at(&mut client, now_ms() - 3_600_000).await;
    produce_at(&mut client, now_ms() + 3_000_000).await;
    let mut worker = Worker::new(&broker, topic, "a").await;
    assert_eq!(worker.fetch().await, [(0, 0, 1)]);
    worker.gets_nothing().await;
    configure(&mut client, &[(DELAY, "200")]).await;
    assert_eq!(worker.fetch().await, [(1, 1, 1)]);
    let time = now_ms();
    produce_at(&mut client, time).await;
    assert_eq!(worker.fetch().await, [(2, 2, 1)]);
    assert!(now_ms() >= time + 200);
}

#[tokio::test]
async fn a_paused_group_acknowledges_and_gets_records_when_it_is_resumed() {
    let broker = broker::start(small).await;
    let (mut client, topic) = prepare(&broker, &[EARLIEST]).await;
    produce_in(&mut client, 0).await;
    let mut worker = Worker::new(&broker, topic, "a").await;
    assert_eq!(worker.fetch().await, [(0, 0, 1)]);
    configure(&mut client, &[(PAUSED, "true")]).await;
    produce_in(&mut client, 0).await;
    assert_eq!(worker.acknowledge(0, &[RELEASE]).await, ErrorCode::NONE);
    worker.gets_nothing().await;
    let resume = [(PAUSED, "false")];
    assert_eq!(tokio::join!(worker.fetch(), configure(&mut client, &resume)).0, [(0, 0, 2), (1, 1, 1)]);
}

#[tokio::test]
async fn a_fetch_from_before_a_pause_is_woken_when_the_group_is_resumed() {
    let broker = broker::start(small).await;
    let (mut client, topic) = prepare(&broker, &[EARLIEST]).await;
    let mut worker = Worker::new(&broker, topic, "a").await;
    let pause_and_resume = async {
        // The fetch sets the start offset.
        until_start(&mut client, 0).await;
        configure(&mut client, &[(PAUSED, "true")]).await;
        produce_in(&mut client, 0).await;
        Worker::new(&broker, topic, "b").await.gets_nothing().await;
        configure(&mut client, &[(PAUSED, "false")]).await;
    };
    let began = Instant::now();
    assert_eq!(tokio::join!(worker.fetch(), pause_and_resume).0, [(0, 0, 1)]);
    assert!(began.elapsed().as_millis() < 20_000, "not at the end of the fetch");
}
