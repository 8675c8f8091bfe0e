//! Thousands of clients that stop in the middle of a login, or go on very slowly. The memory of the broker stays bounded, other
//! clients log in, and the unfinished connections are closed.

mod executable;

use executable::*;
use rustix::process::{Resource, getrlimit, setrlimit};
use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const CONNECTIONS_MAX: usize = 10_000;
/// Descriptors that the test and the broker need for other things.
const OTHER_DESCRIPTORS: usize = 500;
/// What all unfinished logins together may need. The requests of 2,000 of them need at most 40 MiB.
const MEMORY_MAX: u64 = 100 << 20;
/// Connections that are opened without waiting for the broker. The system queues about a thousand, and lets further ones wait
/// for seconds.
const WITHOUT_WAITING: usize = 400;
/// Clients that send a byte from time to time.
const SLOW: usize = 200;

/// As many connections as the limit of open files permits, if both tests run at the same time. Each broker inherits the limit.
fn connections() -> usize {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).expect("the limit can be raised to its maximum");
    let descriptors = limit.current.map_or(usize::MAX, |count| usize::try_from(count).expect("a number"));
    CONNECTIONS_MAX.min(descriptors / 2 - OTHER_DESCRIPTORS)
}

fn chronik(dir: &Path, arguments: &[&str]) -> Ran {
    bare(dir, arguments.iter().copied()).run()
}

fn framed(request: &[u8]) -> Vec<u8> {
    [&(request.len() as i32).to_be_bytes(), request].concat()
}

/// What the clients send before they stop.
fn beginnings(tls: bool) -> Vec<Vec<u8>> {
    if tls {
        // A record of 512 bytes with a greeting, which never arrives completely.
        let greeting = [&[0x16, 3, 1, 2, 0, 1, 0, 1, 252, 3, 3][..], &[7; 400]].concat();
        return vec![Vec::new(), greeting[..1].to_vec(), greeting[..6].to_vec(), greeting];
    }
    let mechanism = framed(&[&header(17, 1)[..], b"\0\x05PLAIN"].concat());
    let token = framed(&[&header(36, 0)[..], b"\0\0\0\x0d\0admin\0secret"].concat());
    let large = [&(512i32 << 10).to_be_bytes()[..], &header(36, 0), &[b'x'; 4096]].concat();
    vec![
        Vec::new(),
        mechanism[..3].to_vec(),
        mechanism[..9].to_vec(),
        mechanism.clone(),
        [&mechanism[..], &token[..token.len() - 1]].concat(),
        [&mechanism[..], &large].concat(),
    ]
}

fn unfinished_logins_are_bounded(tls: bool) {
    let home = tempfile::tempdir().expect("a directory");
    let dir = home.path();
    std::fs::write(dir.join("password"), "secret").expect("written");
    let create = ["user", "create", "admin", "--super", "--verifier", "admin.json", "--new-password-file", "password"];
    chronik(dir, &create).ok();
    chronik(dir, &["cluster", "certs", "certs", "--nodes", "1"]).ok();
    // More connections than the limits for all clients, so that only the limits for logins apply.
    let mut settings = vec![
        "limits.connections=20000",
        "limits.connections_per_ip=20000",
        "limits.authentication_ms=5s",
        "limits.partial_request_ms=5s",
        "kafka.sasl.mechanisms=PLAIN",
    ];
    if tls {
        settings.extend(["kafka.tls.cert=certs/node-1.pem", "kafka.tls.key=certs/node-1.key"]);
    }
    let count = connections();
    let broker = Broker::start_with_first_user(dir, &settings, "admin.json");
    let address = broker.address.to_string();
    let log_in = || {
        let mut words =
            vec!["topic", "list", "--bootstrap", &address, "--user", "admin", "--password-file", "password"];
        words.extend(if tls { ["--ca", "certs/ca.pem"] } else { ["--mechanism", "PLAIN"] });
        chronik(dir, &words)
    };
    log_in().ok();
    let before = broker.resident_bytes();

    let beginnings = beginnings(tls);
    let mut unfinished = Vec::new();
    for beginning in beginnings.iter().cycle().take(count) {
        if unfinished.len() % WITHOUT_WAITING == 0 {
            // The broker closes it at once, and has accepted all others before.
            let mut invalid = broker.connect();
            invalid.raw(b"GET / HTTP/1.1\r\n\r\n");
            let _ = std::io::copy(&mut invalid.0, &mut std::io::sink());
        }
        let mut stream = TcpStream::connect(broker.address).expect("a connection");
        // The broker may have closed it already.
        let _ = stream.write_all(beginning);
        unfinished.push(stream);
    }
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                unfinished.iter().rev().take(SLOW).for_each(|mut stream| _ = stream.write(&[0]));
                std::thread::sleep(Duration::from_millis(100));
            }
        });
        // For a moment, all connection slots may be taken by clients that have just come.
        let end = Instant::now() + Duration::from_secs(4);
        let mut output = log_in();
        while !output.is_ok() && Instant::now() < end {
            output = log_in();
        }
        let used = broker.resident_bytes().saturating_sub(before);
        done.store(true, Ordering::Relaxed);
        assert!(output.is_ok(), "another client logs in: {}", output.err);
        println!("{count} unfinished logins, tls = {tls}: {} KiB", used >> 10);
        assert!(used < MEMORY_MAX, "{used} bytes");
    });
    for mut stream in unfinished {
        stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        let ended = std::io::copy(&mut stream, &mut std::io::sink());
        assert!(!ended.is_err_and(|why| why.kind() == ErrorKind::WouldBlock), "the broker closes the connection");
    }
    log_in().ok();
}

#[test]
fn unfinished_logins_use_little_memory_delay_nobody_and_are_closed() {
    unfinished_logins_are_bounded(false);
}

#[test]
fn unfinished_handshakes_of_tls_use_little_memory_delay_nobody_and_are_closed() {
    unfinished_logins_are_bounded(true);
}
