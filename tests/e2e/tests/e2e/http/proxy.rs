//! Any node of a cluster answers any request, also behind a proxy and while leaders are killed.

use chronik_e2e::broker::free_port;
use chronik_e2e::client::{TIMEOUT, cache, is_missing};
use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::{PARTITIONS, TOPIC, client, create_topic, leaders, read_all};
use chronik_kit::broker::Process;
use chronik_kit::http::{Request, Response};
use chronik_kit::wait::Wait;
use rdkafka::ClientConfig;
use rdkafka::error::KafkaResult;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread::{scope, sleep};
use std::time::Duration;

const WAIT: Wait = Wait::at_most(TIMEOUT);
/// Between two requests of a client.
const PAUSE: Duration = Duration::from_millis(25);
const WRITERS: usize = 3;
const ABORTED: &str = "aborted";

/// The offsets and values of each partition.
type Records = BTreeMap<i32, Vec<(i64, String)>>;

/// Starts three nodes. Returns the addresses for HTTP, too.
fn start(settings: impl Fn(usize) -> Vec<String>) -> (Cluster, [String; 3]) {
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let cluster =
        Cluster::start_with(3, |id| [vec![format!("http.listen={}", addresses[id - 1])], settings(id)].concat());
    create_topic(&cluster);
    (cluster, addresses)
}

/// The proxy sends each request to the next node that is ready. It repeats none that a node may have received.
fn start_proxy(cluster: &Cluster, nodes: &[String]) -> (Process, String) {
    let address = format!("127.0.0.1:{}", free_port());
    let mut text = format!(
        "listen records\n bind {address}\n mode http\n balance roundrobin\n option redispatch\n option httpchk GET /readyz\n \
         timeout connect 5s\n timeout client 90s\n timeout server 90s\n"
    );
    for (id, node) in cluster.ids().zip(nodes) {
        let admin = cluster.admin(id);
        let (_, port) = admin.rsplit_once(':').expect("a port");
        text += &format!(" server node-{id} {node} check port {port} inter 500ms rise 1\n");
    }
    let file = cluster.home().join("haproxy.cfg");
    std::fs::write(&file, text).expect("written");
    let mut command = Command::new(cache().join("haproxy/usr/sbin/haproxy"));
    let process = Process::spawn_with_log(command.arg("-db").arg("-f").arg(file), &cluster.home().join("haproxy.log"));
    let process = process.expect("haproxy starts");
    WAIT.until("the proxy answers", || Request::get("/topics").send(&address).is_ok_and(|it| it.status == 200));
    (process, address)
}

/// Writes a record to each partition.
fn write(address: &str, values: &[String]) -> std::io::Result<Response> {
    let records = (0..).zip(values).map(|(partition, value)| json!({"partition": partition, "value": value}));
    let request =
        Request::new(&format!("POST /topics/{TOPIC}")).headers("content-type: application/vnd.kafka.text.v2+json");
    request.body(&json!({"records": Vec::from_iter(records)}).to_string()).send(address)
}

fn values(prefix: &str) -> Vec<String> {
    (0..PARTITIONS).map(|partition| format!("{prefix}-{partition}")).collect()
}

/// Reads one page, and returns the next cursor.
fn poll(address: &str, from: &str, read: &Mutex<Records>) -> Option<String> {
    let answer = Request::get(&format!("/topics/{TOPIC}/records?format=text&wait=1&from={from}")).send(address).ok()?;
    assert!([200, 502, 503].contains(&answer.status), "{answer}");
    // The node may have been killed in the middle of the body.
    let page: Value = serde_json::from_str(&answer.body).ok().filter(|_| answer.status == 200)?;
    page["records"].as_array().expect("records").iter().for_each(|record| add(read, record));
    Some(page["cursor"].as_str().expect("a cursor").to_owned())
}

fn add(read: &Mutex<Records>, record: &Value) {
    let number = |name: &str| record[name].as_i64().unwrap_or_else(|| panic!("{record}"));
    let value = record["value"].as_str().expect("text").to_owned();
    locked(read).entry(number("partition") as i32).or_default().push((number("offset"), value));
}

fn locked<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().expect("no client has failed")
}

fn count(records: &Mutex<Records>) -> usize {
    locked(records).values().map(Vec::len).sum()
}

/// What the clients have done.
#[derive(Default)]
struct Clients {
    /// The records of requests with status 200.
    stored: Mutex<Records>,
    /// The values of which an answer has said that they were not stored.
    refused: Mutex<BTreeSet<String>>,
    failed_writes: AtomicUsize,
    transactions: AtomicUsize,
    polled: Mutex<Records>,
    streamed: Mutex<Records>,
    streams: AtomicUsize,
    stops_writing: AtomicBool,
    stops_reading: AtomicBool,
}

impl Clients {
    /// Never repeats a value.
    fn write(&self, address: &str, writer: usize) {
        for round in (0..).take_while(|_| !self.stops_writing.load(SeqCst)) {
            sleep(PAUSE);
            let values = values(&format!("http-{writer}-{round}"));
            let answer = write(address, &values).ok();
            let status = answer.as_ref().map(|answer| answer.status);
            assert!(status.is_none_or(|status| [200, 502, 503].contains(&status)), "{answer:?}");
            let body: Value = answer.and_then(|answer| serde_json::from_str(&answer.body).ok()).unwrap_or_default();
            let results = body["offsets"].as_array().cloned().unwrap_or_default();
            if status != Some(200) || results.is_empty() {
                self.failed_writes.fetch_add(1, SeqCst);
            }
            for (mut result, value) in results.into_iter().zip(values) {
                if status == Some(200) || result["result"] == "stored" {
                    result["value"] = value.into();
                    add(&self.stored, &result);
                } else if result["result"] == "refused" {
                    locked(&self.refused).insert(value);
                }
            }
        }
    }

    /// A Kafka client commits and aborts in turn. It ends without an open transaction.
    fn write_transactions(&self, mut config: ClientConfig) {
        config.set("transactional.id", "beside-http");
        let produce = || -> KafkaResult<()> {
            let producer: BaseProducer = config.create()?;
            producer.init_transactions(TIMEOUT)?;
            while !self.stops_writing.load(SeqCst) {
                let number = self.transactions.fetch_add(1, SeqCst);
                let aborts = number % 2 == 1;
                producer.begin_transaction()?;
                for (partition, value) in
                    (0..).zip(values(&format!("{}-{number}", if aborts { ABORTED } else { "committed" })))
                {
                    let record = BaseRecord::<(), _>::to(TOPIC).partition(partition).payload(&value);
                    producer.send(record).map_err(|(why, _)| why)?;
                }
                producer.flush(TIMEOUT)?;
                if aborts {
                    producer.abort_transaction(TIMEOUT)?
                } else {
                    producer.commit_transaction(TIMEOUT)?
                }
                sleep(PAUSE);
            }
            Ok(())
        };
        while produce().is_err() && !self.stops_reading.load(SeqCst) {
            sleep(PAUSE);
        }
    }

    fn poll(&self, address: &str) {
        let mut from = "earliest".to_owned();
        while !self.stops_reading.load(SeqCst) {
            from = poll(address, &from, &self.polled).unwrap_or(from);
            sleep(PAUSE);
        }
    }

    /// Continues after the last whole event, as browsers do. Each stream ends after a few seconds, so all nodes serve some.
    fn stream(&self, address: &str) {
        let mut last_id = String::new();
        while !self.stops_reading.load(SeqCst) {
            let mut curl = Command::new("curl");
            curl.args(["--silent", "--fail", "--no-buffer", "--noproxy", "*", "--max-time", "4"]);
            curl.args(["--header", "accept: text/event-stream", "--header", &format!("last-event-id: {last_id}")]);
            curl.arg(format!("http://{address}/topics/{TOPIC}/records?format=text&from=earliest"));
            let mut curl = curl.stdout(Stdio::piped()).spawn().expect("curl starts");
            let mut fields = BTreeMap::new();
            for line in BufReader::new(curl.stdout.take().expect("piped")).lines().map_while(Result::ok) {
                if let Some((name, value)) = line.split_once(": ") {
                    fields.insert(name.to_owned(), value.to_owned());
                } else if line.is_empty() {
                    let mut event = std::mem::take(&mut fields);
                    match (event.remove("event").as_deref(), event.remove("data")) {
                        (None, Some(data)) => add(&self.streamed, &serde_json::from_str(&data).expect("a record")),
                        (Some("error"), data) => panic!("the stream has failed: {data:?}"),
                        _ => {}
                    }
                    last_id = event.remove("id").unwrap_or(last_id);
                }
            }
            curl.wait().expect("curl ends");
            self.streams.fetch_add(1, SeqCst);
            sleep(PAUSE);
        }
    }

    /// Waits until each partition has taken further records, and both readers have got them.
    fn go_on(&self, when: &str) {
        let last = |records: &Mutex<Records>, partition| {
            locked(records).get(&partition).into_iter().flatten().map(|(offset, _)| *offset).max()
        };
        let wanted = count(&self.stored) + 10 * WRITERS * PARTITIONS as usize;
        WAIT.until(&format!("writes are stored {when}"), || count(&self.stored) >= wanted);
        let transactions = self.transactions.load(SeqCst);
        WAIT.until(&format!("transactions end {when}"), || self.transactions.load(SeqCst) > transactions + 2);
        for partition in 0..PARTITIONS {
            let stored = last(&self.stored, partition);
            WAIT.until(&format!("polls read partition {partition} {when}"), || last(&self.polled, partition) >= stored);
            WAIT.until(&format!("streams read partition {partition} {when}"), || {
                last(&self.streamed, partition) >= stored
            });
        }
    }
}

/// Stops the clients also if the test fails.
struct Stopping<'a>(&'a Clients);

impl Drop for Stopping<'_> {
    fn drop(&mut self) {
        self.0.stops_writing.store(true, SeqCst);
        self.0.stops_reading.store(true, SeqCst);
    }
}

/// Names the first difference.
fn compare(who: &str, read: &Records, log: &Records) -> Result<(), String> {
    for (partition, expected) in log {
        let read = read.get(partition).map_or(&[][..], Vec::as_slice);
        if let Some(at) = (0..read.len().max(expected.len())).find(|at| read.get(*at) != expected.get(*at)) {
            return Err(format!(
                "{who} have {:?} in partition {partition}, and Kafka {:?}",
                read.get(at),
                expected.get(at)
            ));
        }
    }
    Ok(())
}

#[test]
#[ignore = "run by tests/run"]
fn behind_a_proxy_no_record_is_lost_or_missed_while_leaders_are_killed() {
    if is_missing("haproxy") {
        return;
    }
    let (mut cluster, nodes) = start(|_| vec!["transactions.state_partitions=3".into()]);
    let (_proxy, address) = start_proxy(&cluster, &nodes);
    let (clients, address) = (&Clients::default(), &address);
    let kafka = client(&cluster);
    let log = scope(|threads| {
        let _stopping = Stopping(clients);
        let mut writers =
            Vec::from_iter((0..WRITERS).map(|writer| threads.spawn(move || clients.write(address, writer))));
        writers.push(threads.spawn(|| clients.write_transactions(kafka.clone())));
        threads.spawn(|| clients.poll(address));
        threads.spawn(|| clients.stream(address));
        clients.go_on("before the first kill");
        for _ in 0..3 {
            let leaders = leaders(&cluster);
            let led = |id: &usize| leaders.values().filter(|leader| *leader == id).count();
            let id = cluster.ids().max_by_key(led).expect("three nodes");
            cluster.kill(id);
            clients.go_on(&format!("without node {id}"));
            cluster.restart(id);
            cluster.wait("the node is back and in sync", Cluster::is_whole);
            clients.go_on(&format!("with node {id} again"));
        }
        clients.stops_writing.store(true, SeqCst);
        writers.into_iter().for_each(|writer| writer.join().expect("the writer has ended"));
        // The markers of the last transaction may follow its end.
        WAIT.until("the readers have what a Kafka client reads", || {
            let log = read_all(kafka.clone());
            compare("polls", &locked(&clients.polled), &log)?;
            compare("streams", &locked(&clients.streamed), &log)?;
            for (partition, stored) in locked(&clients.stored).iter() {
                let logged = BTreeSet::from_iter(log.get(partition).into_iter().flatten());
                if let Some(record) = stored.iter().find(|record| !logged.contains(record)) {
                    return Err(format!("partition {partition} lacks the acknowledged {record:?}"));
                }
            }
            Ok(log)
        })
    });
    let mut seen = BTreeSet::new();
    for (_, value) in log.values().flatten() {
        assert!(seen.insert(value), "{value} is stored twice");
        assert!(!value.starts_with(ABORTED) && !locked(&clients.refused).contains(value), "{value} was read");
    }
    let all = read_all(kafka.clone().set("isolation.level", "read_uncommitted").clone());
    let aborted = all.values().flatten().filter(|(_, value)| value.starts_with(ABORTED)).count();
    assert!(aborted > 0, "the log has no aborted records that readers could have seen");
    eprintln!(
        "{} records were acknowledged, and {} writes failed. {} records were read in {} streams, and {aborted} aborted ones skipped",
        count(&clients.stored),
        clients.failed_writes.load(SeqCst),
        seen.len(),
        clients.streams.load(SeqCst),
    );
}

#[test]
#[ignore = "run by tests/run"]
fn each_transport_carries_records_and_their_caller_to_the_leaders() {
    for transport in ["tcp", "grpc", "quic"] {
        let directory = tempfile::tempdir().expect("a directory");
        let audit = |id: usize| directory.path().join(format!("audit-{id}"));
        let (cluster, nodes) = start(|id| {
            let file = format!("audit.file={}", audit(id).display());
            vec![format!("replication.transport={transport}"), file, "audit.events=all".into()]
        });
        // Each frame is larger than a packet, and the records need several pages.
        let large = values(&"x".repeat(100_000));
        for node in &nodes {
            let answer = write(node, &large).expect("a response");
            assert_eq!(answer.status, 200, "{transport}: {answer}");
        }
        let read = Mutex::default();
        let mut from = "earliest".to_owned();
        let mut nodes_in_turn = nodes.iter().cycle();
        WAIT.until("all records are read", || {
            let next = poll(nodes_in_turn.next().expect("endless"), &from, &read);
            from = next.unwrap_or_else(|| from.clone());
            count(&read) == 3 * PARTITIONS as usize
        });
        let expected =
            (0..).zip(large).map(|(partition, value)| (partition, (0..3).map(|at| (at, value.clone())).collect()));
        assert!(*locked(&read) == expected.collect(), "{transport}");

        let stream = std::net::TcpStream::connect(&nodes[0]).expect("it listens");
        let port = stream.local_addr().expect("an address").port();
        let (partition, leader) =
            leaders(&cluster).into_iter().find(|(_, leader)| *leader != 1).expect("several leaders");
        let request = Request::new(&format!("POST /topics/{TOPIC}/records?partition={partition}")).body("a");
        assert_eq!(request.send_over(stream).expect("a response").status, 200);
        let is_its_event = |line: &str| {
            let event: Value = serde_json::from_str(line).unwrap_or_default();
            event["api"] == "Produce" && event["listener"] == "http" && event["port"] == port
        };
        WAIT.until("the leader audits the caller", || {
            std::fs::read_to_string(audit(leader)).is_ok_and(|events| events.lines().any(is_its_event))
        });
    }
}
