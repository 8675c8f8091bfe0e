use super::*;
use chronik_core::batch::Compression;
use chronik_core::ids::ProducerId;
use chronik_kafka::recode::AT_ONCE_BYTES;
use chronik_kafka::requests::PendingLimits;
use chronik_wire::compression::deflate;

#[tokio::test]
async fn requests_that_are_checked_in_another_thread_wait_for_no_sync_of_earlier_ones() {
    let (broker, threads) = start(1, Config::default()).await;
    let mut dispatcher = broker.dispatcher("admin");
    let mut requests = Requests::default();
    let limits = PendingLimits { requests_max: 10, bytes_max: usize::MAX };
    let large = AT_ONCE_BYTES + 1;
    threads.hold(Lane::Sync);
    for (sequence, bytes) in (0..).zip([large, large, 10, large, 10]) {
        let plain = batch(&broker, bytes);
        let records = deflate(Compression::Zstd, &plain.records, None).expect("it compresses");
        let mut batch = plain.with_records(Compression::Zstd, records);
        batch.header.producer_id = ProducerId(1_000_000);
        batch.header.producer_epoch = 0;
        batch.header.base_sequence = sequence;
        requests.dispatch(&mut dispatcher, frame(&produce_to(0, batch)), None).expect("no close");
        while !requests.may_dispatch(limits) {
            let appended = tokio::time::timeout(WAIT_MAX, requests.answered()).await;
            appended.expect("the next request waits only for the append").expect("no close");
        }
        assert!(!requests.take_answers().is_any, "nothing is synced");
    }
    threads.release();
    let responses = responses::<ProduceRequest>(&mut requests).await;
    let results = responses.iter().map(|response| &response.responses[0].partition_responses[0]);
    let results = Vec::from_iter(results.map(|result| (result.error_code, result.base_offset)));
    assert_eq!(results, [(0, 0), (0, 1), (0, 2), (0, 3), (0, 4)]);
}
