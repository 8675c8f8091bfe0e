//! Invalid requests to the executable: each gets the same response as from Kafka, uses at most a small multiple of its
//! size in memory, and does not affect other clients.

use crate::executable::*;
use std::io::Write;
use std::net::Shutdown;
use std::time::{Duration, Instant};

fn varint(mut value: u32) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}

#[test]
fn invalid_frame_lengths_close_the_connection() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(dir.path(), &[]);
    let before = broker.resident_bytes();
    for length in [-1, i32::MIN, i32::MAX, (100 << 20) + 1] {
        let mut connection = broker.connect();
        connection.raw(&length.to_be_bytes());
        assert!(connection.is_closed(), "length {length}");
    }
    // An empty frame is not a request.
    let mut empty = broker.connect();
    empty.raw(&0i32.to_be_bytes());
    assert!(empty.is_closed());
    // A hundred large frame lengths without data. Memory is reserved as bytes arrive, so they need almost none.
    let claims: Vec<_> = (0..100)
        .map(|_| {
            let mut connection = broker.connect();
            connection.raw(&(100i32 << 20).to_be_bytes());
            connection.raw(&[0; 10]);
            connection
        })
        .collect();
    broker.serves();
    assert!(broker.resident_bytes() < before + (64 << 20), "claims cost {} bytes", broker.resident_bytes() - before);
    drop(claims);
}

#[test]
fn invalid_requests_close_the_connection() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(dir.path(), &[]);
    let unknown_key = header(999, 0);
    let internal_key = header(4, 0);
    let unsupported = header(1, 99);
    let refused_produce = header(0, 2);
    let half_a_header = vec![0, 3, 0];
    let mut not_utf8 = header(3, 1);
    not_utf8.extend_from_slice(&[0, 0, 0, 1, 0, 2, 0xff, 0xfe]);
    let mut null_name = header(3, 1);
    null_name.extend_from_slice(&[0, 0, 0, 1, 0xff, 0xff]);
    let mut negative_count = header(2, 1);
    negative_count.extend_from_slice(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe]);
    let mut long_varint = header(3, 9);
    long_varint.extend_from_slice(&[0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01]);
    for (what, frame) in [
        ("an unknown key", unknown_key),
        ("a key of controllers", internal_key),
        ("a version too new", unsupported),
        ("produce before version 3", refused_produce),
        ("half a header", half_a_header),
        ("null for a name", null_name),
        ("a negative count", negative_count),
        ("a varint without end", long_varint),
    ] {
        let mut connection = broker.connect();
        connection.send(&frame);
        assert!(connection.is_closed(), "{what}");
    }
    let mut connection = broker.connect();
    connection.send(&not_utf8);
    assert!(connection.answer().is_some(), "Kafka tolerates text that is not UTF-8");
    // Kafka ignores bytes after a request's body, and librdkafka relies on that.
    let mut trailing = api_versions();
    trailing.extend_from_slice(b"more");
    let mut tolerated = broker.connect();
    tolerated.send(&trailing);
    assert!(tolerated.answer().is_some());
    let mut garbage = broker.connect();
    garbage.raw(b"GET / HTTP/1.1\r\nHost: broker\r\n\r\n");
    assert!(garbage.is_closed());
    broker.serves();
}

#[test]
fn excessive_counts_and_tags_use_little_memory() {
    let dir = tempfile::tempdir().expect("a directory");
    // A count of two billion topics in a few bytes.
    let mut counted = header(3, 1);
    counted.extend_from_slice(&i32::MAX.to_be_bytes());
    // Ten million elements of one byte, each of which would be a struct in memory.
    let mut amplified = header(3, 9);
    amplified.push(0);
    amplified.extend(varint(10_000_001));
    amplified.resize(amplified.len() + 10_000_000, 1);
    // Ten million tagged fields of two bytes in the header.
    let mut tags_in_header = header(3, 9);
    tags_in_header.extend(varint(10_000_000));
    tags_in_header.extend((0..10_000_000u32).flat_map(|tag| [(tag % 128) as u8, 0]));
    // The same with increasing tags, as far as small numbers allow.
    let mut tags_in_order = header(3, 9);
    tags_in_order.extend(varint(100_000));
    tags_in_order.extend((0..100_000u32).flat_map(|tag| [varint(tag), vec![0]].concat()));
    for (what, frame) in [
        ("a count beyond the frame", counted),
        ("small elements", amplified),
        ("tagged fields in the header", tags_in_header),
        ("tagged fields in order", tags_in_order),
    ] {
        // Each request goes to a new broker, since the allocator keeps freed memory.
        let broker = Broker::start(dir.path(), &[]);
        broker.serves();
        let before = broker.resident_bytes();
        let sent = frame.len() as u64;
        let mut connection = broker.connect();
        connection.send(&frame);
        assert!(connection.is_closed(), "{what}");
        let grown = broker.resident_bytes().saturating_sub(before);
        assert!(grown < 4 * sent + (16 << 20), "{what}: {sent} bytes sent, {grown} bytes grown");
        broker.serves();
    }
}

#[test]
fn slow_and_idle_connections_are_closed() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(
        dir.path(),
        &["limits.partial_request_ms=300", "limits.receive_bytes_per_second=1MiB", "limits.connection_idle_ms=1500"],
    );
    let mut slow = broker.connect();
    slow.raw(&1000i32.to_be_bytes());
    let mut sent = 0;
    while sent < 1000 && slow.0.write_all(b"x").is_ok() {
        sent += 1;
        std::thread::sleep(Duration::from_millis(20));
    }
    assert!(sent < 1000, "single bytes do not keep the connection open");
    let mut idle = broker.connect();
    idle.send(&api_versions());
    assert!(idle.answer().is_some());
    assert!(idle.is_closed(), "the idle timeout has passed");
    broker.serves();
}

#[test]
fn too_many_connections_do_not_affect_the_broker() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(dir.path(), &["limits.connections=50", "limits.connections_per_ip=50"]);
    let before = broker.resident_bytes();
    // The system may accept connections in any order when its queue is full.
    let flood: Vec<_> = (0..400).map(|_| broker.connect()).collect();
    let is_served = |connection: &mut Connection| {
        connection.send(&api_versions());
        connection.answer().is_some()
    };
    let (mut served, refused): (Vec<_>, Vec<_>) =
        flood.into_iter().map(|mut it| (is_served(&mut it), it)).partition(|it| it.0);
    assert_eq!((served.len(), refused.len()), (50, 350), "connections above the limit are closed");
    assert!(served.iter_mut().all(|(_, connection)| is_served(connection)), "the others are served");
    assert!(broker.resident_bytes() < before + (32 << 20));
    drop((served, refused));
    // The slots are released when the broker notices the disconnects.
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut client = broker.connect();
        client.send(&api_versions());
        if client.answer().is_some() {
            break;
        }
        assert!(Instant::now() < deadline, "the slots are not released");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn a_client_that_never_reads_responses_is_disconnected() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(dir.path(), &["limits.stalled_send_ms=500"]);
    let before = broker.resident_bytes();
    let mut deaf = broker.connect();
    deaf.0.set_write_timeout(Some(Duration::from_secs(5))).expect("a socket");
    // Each response is larger than its request, so the buffers of both sides fill up.
    let frame = api_versions();
    let mut request = (frame.len() as i32).to_be_bytes().to_vec();
    request.extend_from_slice(&frame);
    let many = request.repeat(1000);
    let began = Instant::now();
    while deaf.0.write_all(&many).is_ok() {
        assert!(began.elapsed() < TIMEOUT, "the client is never disconnected");
    }
    assert!(broker.resident_bytes() < before + (64 << 20));
    broker.serves();
    let _ = deaf.0.shutdown(Shutdown::Both);
}
