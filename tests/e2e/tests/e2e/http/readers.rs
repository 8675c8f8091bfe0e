//! What streams cost a node while they are idle, and while their clients do not read.

use chronik_e2e::broker::{Broker, free_port};
use chronik_e2e::client::{TIMEOUT, chronik};
use chronik_e2e::cluster::Cluster;
use chronik_kit::http::Request;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::Value;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

const MIB: usize = 1 << 20;

/// Opens a stream of the topic `t`, and reads its head. HTTP/1.0 has no chunks.
fn open(address: &str, from: &str) -> BufReader<TcpStream> {
    let mut socket = TcpStream::connect(address).expect("it listens");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    write!(socket, "GET /topics/t/records?from={from} HTTP/1.0\r\naccept: text/event-stream\r\n\r\n").expect("sent");
    let mut stream = BufReader::new(socket);
    let status = line_with(&mut stream, "HTTP/").expect("a response");
    assert!(status.contains(" 200 "), "{status}");
    stream
}

/// The rest of the next whole line with this beginning. `None` at the end of the stream.
fn line_with(stream: &mut impl BufRead, beginning: &str) -> Option<String> {
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).expect("the stream goes on or ends");
        if let Some(rest) = line.strip_suffix('\n')?.strip_prefix(beginning) {
            return Some(rest.to_owned());
        }
    }
}

#[test]
#[ignore = "run by tests/run"]
fn readers_that_do_not_read_hold_bounded_memory_and_stop_nobody() {
    const STALLED: usize = 100;
    const RECORDS: usize = 1_000;
    let address = format!("127.0.0.1:{}", free_port());
    // Readers then have 32 MiB, and a page for each of them would need 100 MiB.
    let limits = ["limits.memory_bytes=32MiB", "limits.request_bytes=8MiB", "limits.fetch_bytes=8MiB"];
    let broker = Broker::with(&[&[&*format!("http.listen={address}")], &limits[..]].concat());
    chronik(&broker.bootstrap(), &["topic", "create", "t", "--partitions", "1"], "");
    // More than the buffers of a socket hold.
    chronik(&broker.bootstrap(), &["produce", "t"], &format!("\"{}\"\n", "x".repeat(10_000)).repeat(RECORDS));
    let before = broker.resident_bytes();
    let mut stalled = Vec::from_iter((0..STALLED).map(|_| open(&address, "earliest")));

    let write = Request::new("POST /topics/t/records").json(&format!("\"{}\"", "y".repeat(MIB / 2)));
    assert_eq!(write.send(&address).expect("a response").status, 200);
    assert_eq!(chronik_e2e::client::values(&broker.bootstrap(), "t").lines().count(), RECORDS + 1);
    let mut from = String::from("earliest");
    let mut count = 0;
    while count <= RECORDS {
        let page = Request::get(&format!("/topics/t/records?from={from}")).send(&address).expect("a response");
        assert_eq!(page.status, 200, "after {count} records: {page}");
        let page: Value = serde_json::from_str(&page.body).expect("JSON");
        assert_eq!(page["records"][0]["offset"], count);
        assert!(count > 0 || page["records"][50].is_object(), "pages are not smaller");
        count += page["records"].as_array().expect("a list").len();
        from = page["cursor"].as_str().expect("a cursor").to_owned();
    }
    let growth = broker.resident_bytes().saturating_sub(before) as usize;
    println!("{STALLED} readers that do not read: {} MiB", growth / MIB);
    assert!(growth < 64 * MIB);

    // A new stream gets all records, and so does one whose client wakes up.
    let mut stream = stalled.swap_remove(0);
    for stream in [&mut open(&address, "earliest"), &mut stream] {
        for offset in 0..=RECORDS {
            let record = line_with(stream, "data: ").expect("the stream goes on");
            assert!(
                record.contains(&format!("\"offset\":{offset},")) && record.ends_with("]}"),
                "{offset}: {record:.100}"
            );
        }
    }
}

/// The processor time of a process. Linux counts hundredths of a second.
fn processor_seconds(pid: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("it runs");
    let fields = stat.rsplit_once(") ").expect("a name").1.split(' ');
    fields.skip(11).take(2).map(|ticks| ticks.parse::<f64>().expect("a number")).sum::<f64>() / 100.0
}

#[test]
#[ignore = "a measurement"]
fn a_thousand_idle_streams() {
    const STREAMS: usize = 1_000;
    /// Each stream renews its fetches once in this time.
    const WINDOW: Duration = Duration::from_secs(32);
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).expect("the hard limit is allowed");
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let cluster = Cluster::start_with(3, |id| vec![format!("http.listen={}", addresses[id - 1])]);
    chronik(&cluster.bootstrap(), &["topic", "create", "t", "--partitions", "12"], "");
    line_with(&mut open(&addresses[0], "latest"), "id: ");
    let resident = || Vec::from_iter(cluster.ids().map(|id| cluster.process(id).resident_bytes() as f64 / 1e6));
    let seconds = || Vec::from_iter(cluster.ids().map(|id| processor_seconds(cluster.process(id).pid())));
    let without = resident();
    let mut streams = Vec::from_iter((0..STREAMS).map(|_| open(&addresses[0], "latest")));
    let began = seconds();
    std::thread::sleep(WINDOW);
    let ended = seconds();
    println!("{STREAMS} idle streams at node 1, of a topic with 12 partitions on three nodes:");
    for (index, megabytes) in resident().into_iter().enumerate() {
        let percent = (ended[index] - began[index]) / WINDOW.as_secs_f64() * 100.0;
        let added = megabytes - without[index];
        println!(
            "node {}: {added:.0} MB more, {megabytes:.0} MB in all, {percent:.1} % of a processor in all",
            index + 1
        );
    }
    assert_eq!(Request::new("POST /topics/t/records").json("1").send(&addresses[1]).expect("a response").status, 200);
    assert!(
        streams.iter_mut().all(|stream| line_with(stream, "data: {\"partition\"").is_some()),
        "all streams are alive"
    );
}
