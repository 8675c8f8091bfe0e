//! Queues with a back-off, with workers in Java, Python and Go on three nodes.

use super::*;

const OUTAGE: Duration = Duration::from_secs(30);
const BACKOFF_MS: i64 = 2_000;
const BACKOFF_MAX_MS: i64 = 16_000;
/// Workers round their times to milliseconds, and do not use the broker's monotonic clock.
const MARGIN_MS: i64 = 20;

fn clients() -> Option<[Client; 3]> {
    Some([client("franz-go")?, client("confluent-kafka")?, client("java")?])
}

/// Null if the command fails.
fn describe(cluster: &Cluster, group: &str) -> Value {
    let (_, printed) = cluster.run(&["group", "describe", group, "--json", "-b", &cluster.bootstrap()]);
    serde_json::from_str(&printed).unwrap_or_default()
}

#[test]
#[ignore = "run by tests/run"]
fn an_outage_and_a_killed_leader_lose_no_job_and_no_retry_comes_early() {
    let Some(clients) = clients() else { return };
    let mut cluster = three_nodes(&["cluster.session_timeout_ms=6000"]);
    let waits = format!("chronik.retry.backoff.ms={BACKOFF_MS},chronik.retry.backoff.max.ms={BACKOFF_MAX_MS}");
    let configs = [waits.as_str(), "share.delivery.count.limit=10"];
    let queue = Queue::create_with(&clients[0], &cluster.bootstrap(), "outage", Duration::from_secs(15), &configs);
    let outage = cluster.home().join("outage").display().to_string();
    let workers = clients.each_ref().map(|client| queue.worker(client, &[("work-ms", "0"), ("outage", &outage)]));
    let (mut written, end) = (0, Instant::now() + client::TIMEOUT);
    let mut write = || {
        queue.write_with(written..written + JOBS, |job| (job % PARTITIONS, "accept"));
        written += JOBS;
        written
    };
    while workers.iter().any(|worker| worker.read_events(<[Value]>::is_empty)) {
        assert!(Instant::now() < end, "a worker gets no jobs");
        queue.wait_until_finished(write());
    }

    std::fs::write(&outage, "").expect("written");
    let (total, began) = (write(), Instant::now());
    cluster.wait("jobs wait in all partitions", |cluster| {
        describe(cluster, "outage")["waits"]["partitions"].as_array().is_some_and(|all| all.len() == PARTITIONS)
    });
    // Each node leads partitions of jobs.
    cluster.kill(2);
    std::thread::sleep(OUTAGE.saturating_sub(began.elapsed()));
    std::fs::remove_file(&outage).expect("removed");
    cluster.restart(2);
    queue.wait_until_finished(total);

    let (events, mut releasing) = (workers.map(Running::leave), BTreeSet::new());
    assert_eq!(queue.letters(), BTreeSet::new());
    for (job, all) in queue::deliveries(total, &events).iter().enumerate() {
        assert!(all.iter().any(|it| it.verdict == Some("accept")), "job {job} is lost: {all:#?}");
        let confirmed = all.iter().filter(|it| it.response.is_some_and(|(_, error)| error.is_null()));
        for released in confirmed.filter(|it| it.verdict == Some("release")) {
            releasing.insert(released.worker);
            let due = released.got + (BACKOFF_MS << (released.count - 1)).min(BACKOFF_MAX_MS) - MARGIN_MS;
            assert!(all.iter().all(|it| it.count <= released.count || it.got >= due), "job {job} is early: {all:#?}");
        }
    }
    assert_eq!(releasing.len(), clients.len(), "each client has released jobs");
}

#[test]
#[ignore = "run by tests/run"]
fn later_jobs_finish_while_a_failing_one_waits() {
    const TOTAL: usize = 100_001;
    let Some(clients) = clients() else { return };
    let cluster = three_nodes(&["cluster.session_timeout_ms=60000"]);
    let bootstrap = cluster.bootstrap();
    let queue = Queue::create_with(&clients[0], &bootstrap, "behind", LONG_LOCK, &["chronik.retry.backoff.ms=3600000"]);
    // librdkafka, and franz-go with a strict limit of records, fetch from one broker at a time. So a wait for an empty partition
    // delays the full one.
    let workers = clients.each_ref().map(|client| queue.worker(client, &[("work-ms", "0"), ("wait-ms", "10")]));
    cluster.wait("all have joined", |cluster| describe(cluster, "behind")["members"][2].is_object());
    chronik(&bootstrap, &["group", "pause", "behind"], "");
    queue.write_with(0..TOTAL, |job| (0, if job == 0 { "release" } else { "accept" }));
    assert!(workers.iter().all(|worker| worker.read_events(<[Value]>::is_empty)), "the group is paused");
    chronik(&bootstrap, &["group", "resume", "behind"], "");
    cluster.wait("only the first job is left, and waits", |cluster| {
        let group = describe(cluster, "behind");
        let partition = &group["partitions"][0];
        partition["start"] == 0 && partition["lag"] == 1 && group["waits"]["partitions"][0]["retries"] == 1
    });

    chronik(&bootstrap, &["group", "configure", "behind", "chronik.retry.backoff.ms=10"], "");
    queue.wait_until_finished(TOTAL);
    let events = workers.map(Running::leave);
    let jobs = queue::deliveries(TOTAL, &events);
    assert_eq!(queue.letters(), BTreeSet::from([0]));
    assert!(jobs[1..].iter().all(|all| all.iter().any(|it| it.verdict == Some("accept"))));
}
