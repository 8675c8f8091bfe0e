use super::*;
use chronik_config::ByteSize;
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use futures_util::FutureExt;

/// A batch is a little larger than its value.
const VALUE_BYTES: usize = 9_900;
const BATCH_BYTES: i32 = 10_000;

/// Each partition gets three batches. Those of partition 0 have `first_bytes`.
async fn filled(partitions: i32, first_bytes: usize, config: Config) -> (TestBroker, Arc<HeldThreads>) {
    let (broker, threads) = start(partitions, config).await;
    for index in 0..partitions {
        let request = produce_to(index, batch(&broker, if index == 0 { first_bytes } else { VALUE_BYTES }));
        for _ in 0..3 {
            assert_eq!(broker.ask("admin", VERSION, &request).await.responses[0].partition_responses[0].error_code, 0);
        }
    }
    (broker, threads)
}

/// Returns how many reads begin before any has ended, and the batches of each partition in the response.
async fn fetch(
    (broker, threads): &(TestBroker, Arc<HeldThreads>),
    partitions: std::ops::Range<i32>,
    partition_max_bytes: i32,
    max_bytes: i32,
) -> (usize, Vec<usize>) {
    let partitions =
        partitions.map(|partition| FetchPartition { partition, partition_max_bytes, ..Default::default() });
    let topics = vec![FetchTopic { topic: "wide".into(), partitions: partitions.collect(), ..Default::default() }];
    let request = FetchRequest { max_bytes, topics, ..Default::default() };
    let mut requests = Requests::default();
    threads.hold(Lane::Read);
    requests.dispatch(&mut broker.dispatcher("admin"), frame(&request), None).expect("no close");
    assert!(tokio::task::coop::unconstrained(requests.answered()).now_or_never().is_none());
    let reads = threads.release();
    let response = responses::<FetchRequest>(&mut requests).await.remove(0);
    let mut counts = Vec::new();
    for partition in &response.responses[0].partitions {
        assert_eq!(partition.error_code, 0);
        let mut bytes = partition.records.as_ref().expect("records").to_bytes();
        counts.push(std::iter::from_fn(|| Batch::split_from(&mut bytes).ok()).count());
    }
    (reads, counts)
}

#[tokio::test]
async fn cold_partitions_are_read_together_within_the_limits_of_the_fetch() {
    let cold = filled(10, VALUE_BYTES, Config::default()).await;
    assert_eq!(fetch(&cold, 0..10, 2 * BATCH_BYTES, i32::MAX).await, (8, vec![2; 10]));
    assert_eq!(fetch(&cold, 0..4, 2 * BATCH_BYTES, 5 * BATCH_BYTES).await, (2, vec![2, 2, 1, 0]));
    // What a partition leaves of its limit is for the later ones.
    assert_eq!(fetch(&cold, 0..5, 5 * BATCH_BYTES, 11 * BATCH_BYTES).await, (2, vec![3, 3, 3, 2, 0]));
}

#[tokio::test]
async fn a_first_batch_above_its_limit_displaces_what_was_read_ahead() {
    let cold = filled(3, 5 * VALUE_BYTES, Config::default()).await;
    assert_eq!(fetch(&cold, 0..3, 2 * BATCH_BYTES, 6 * BATCH_BYTES).await, (3, vec![1, 1, 0]));
    let topic = cold.0.broker.metadata.image().topic("wide").expect("created").clone();
    let fetched = |index| chronik_kafka::resolve::replica(&cold.0.broker, &topic, index).expect("open").traffic()[1];
    assert_eq!((fetched(1) / VALUE_BYTES as u64, fetched(2)), (1, 0), "only what was sent counts");
}

#[tokio::test]
async fn reads_ahead_need_memory_and_do_not_wait_for_it() {
    let mut config = Config::default();
    // Half of it is for responses.
    config.limits.memory_bytes = ByteSize::mib(2);
    let cold = filled(6, VALUE_BYTES, config).await;
    // The reads that have ended release most of their memory, so all partitions get theirs.
    assert_eq!(fetch(&cold, 0..6, 300_000, i32::MAX).await, (3, vec![3; 6]));
    assert!(cold.0.broker.answer_memory.try_take(1 << 20).is_some(), "all memory is released");
}
