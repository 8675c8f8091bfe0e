//! The console of a large broker with many visitors, while a client writes.
//!
//! Each visitor has an own user and sees most names, so no two answers are equal. Times are printed and not checked.
//! `CHRONIK_CONSOLE_TOPICS` scales the topics and groups, from 120 on. `CHRONIK_CONSOLE_SECONDS` is the length of each measurement.

use crate::console::{ADMIN, Site, Visitor, WAIT};
use chronik_client::offsets::Offsets;
use chronik_client::{Role, To};
use chronik_e2e::client::{TIMEOUT, is_missing};
use chronik_e2e::workload::number;
use rdkafka::producer::{BaseRecord, DeliveryResult, ProducerContext, ThreadedProducer};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

const PARTITIONS: i32 = 4;
const VISITORS: usize = 20;
/// The topics that each visitor may not see, with one rule for each.
const DENIED: usize = 15;
/// As in the browser.
const UPDATE: Duration = Duration::from_secs(2);

fn fill(site: &Site, count: usize) {
    let mut client = site.client(ADMIN);
    for number in 0..count {
        let topic = format!("topic-{number:04}");
        client.create_topic(Role::Fixed(To::Any), &topic, (PARTITIONS, 1), Vec::new()).expect("created");
        let offsets = (0..PARTITIONS).map(|partition| (topic.as_str(), partition, 0));
        Offsets::Committed.set(&mut client, &format!("group-{number:04}"), offsets).expect("committed");
    }
}

/// Every fourth also sees the state of the cluster.
fn add_visitor(site: &Site, number: usize) -> Visitor {
    let user = format!("visitor-{number}");
    let add = |rule: &str| site.admin(&Vec::from_iter(format!("acl add --principal {user} {rule}").split(' ')));
    site.add_user(&user);
    add("--consumer --prefixed --topic topic- --group group-");
    let denied = (1..=DENIED).map(|index| format!(" --topic topic-{:04}", number * DENIED + index));
    add(&format!("--deny --operation all{}", String::from_iter(denied)));
    if number.is_multiple_of(4) {
        add("--operation alter --cluster");
    }
    site.log_in(&user)
}

/// Asks what a browser asks, and returns the time of each answer.
fn poll(visitor: &Visitor, number: usize, has_ended: &AtomicBool) -> Vec<Duration> {
    thread::sleep(UPDATE * number as u32 / VISITORS as u32);
    let mut times = Vec::new();
    while !has_ended.load(Ordering::Relaxed) {
        for address in ["state", ["topic?name=topic-0000", "group?name=group-0000"][number % 2]] {
            let began = Instant::now();
            assert_eq!(visitor.get(address).status, 200, "{address}");
            times.push(began.elapsed());
        }
        thread::sleep(UPDATE);
    }
    times
}

/// Runs `work` while all visitors poll. Returns the times of their answers.
fn while_polling(visitors: &[Visitor], work: impl FnOnce()) -> Vec<Duration> {
    struct End<'a>(&'a AtomicBool);
    impl Drop for End<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let has_ended = &AtomicBool::new(false);
    thread::scope(|threads| {
        // They also end if the work panics.
        let end = End(has_ended);
        let polls = visitors.iter().enumerate().map(|(number, it)| threads.spawn(move || poll(it, number, has_ended)));
        let polls = Vec::from_iter(polls);
        work();
        drop(end);
        polls.into_iter().flat_map(|poll| poll.join().expect("all answers have arrived")).collect()
    })
}

/// Tells whether a record was acknowledged.
struct Acknowledgements(mpsc::Sender<bool>);

impl rdkafka::ClientContext for Acknowledgements {}

impl ProducerContext for Acknowledgements {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let _ = self.0.send(result.is_ok());
    }
}

/// Writes one record after the other, so that each pause of the broker shows.
fn write(site: &Site, what: &str) {
    let (sender, acknowledged) = mpsc::channel();
    let mut config = site.kafka(ADMIN);
    config.set("acks", "all").set("linger.ms", "0").set("socket.nagle.disable", "true");
    let producer: ThreadedProducer<_> = config.create_with_context(Acknowledgements(sender)).expect("a producer");
    let send = || {
        let began = Instant::now();
        producer.send(BaseRecord::<(), _>::to("topic-0000").partition(0).payload(&[b'x'; 100])).expect("there is room");
        assert_eq!(acknowledged.recv_timeout(TIMEOUT), Ok(true));
        began.elapsed()
    };
    send();
    let (began, seconds) = (Instant::now(), number("CHRONIK_CONSOLE_SECONDS", 10));
    let mut times = Vec::new();
    while began.elapsed().as_secs() < seconds {
        times.push(send());
    }
    eprintln!("producer {what}: {} records/s, {}", times.len() as u64 / seconds, spread(times));
}

fn spread(mut times: Vec<Duration>) -> String {
    times.sort();
    let at = |share: f64| times[((times.len() - 1) as f64 * share) as usize].as_secs_f64() * 1e3;
    format!("median {:.2} ms, 99% {:.2} ms, 99.9% {:.2} ms, longest {:.2} ms", at(0.5), at(0.99), at(0.999), at(1.0))
}

#[test]
#[ignore = "run by tests/run"]
fn views_appear_and_producers_continue_with_many_names_and_visitors() {
    if is_missing("browser") {
        return;
    }
    let count = number("CHRONIK_CONSOLE_TOPICS", 1_000) as usize;
    let site = Site::start(&[]);
    fill(&site, count);
    let visitors = Vec::from_iter((0..VISITORS).map(|number| add_visitor(&site, number)));
    let sees_all = || visitors[0].data("state")["groups_count"] == count;
    WAIT.until("the samples have all groups", sees_all);
    assert_eq!(visitors[0].data("state")["topics_count"], count - DENIED);
    eprintln!("{} partitions, {count} groups, {VISITORS} visitors", count * PARTITIONS as usize);
    // Twice, so that the difference can be compared with that of equal runs.
    for _ in 0..2 {
        write(&site, "without visitors");
        let times = while_polling(&visitors, || write(&site, "with visitors"));
        eprintln!("{} answers, each with a new TLS connection: {}", times.len(), spread(times));
    }
    while_polling(&visitors, || site.browse("browser_views.js", "scale"));
    eprint!("{}", std::fs::read_to_string(site.home().join("times")).expect("the scenario has written its times"));
}
