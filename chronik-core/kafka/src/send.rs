//! Sends responses: slices in memory with vectored writes, and file ranges in the way of the
//! platform. [`crate::tls`] does this for encrypted connections, which need all bytes in memory.
//!
//! Invariant: a response is sent completely and in order, or its connection is closed. It is also closed if a file
//! ends early, as it does after its log has revoked the range. The client then reconnects and reads again.

use crate::platform::Writer;
use bytes::Buf;
use chronik_proto_kafka::Part;
use std::collections::VecDeque;
use std::io;
use std::time::Duration;
use tokio::net::TcpStream;

/// The number of bytes sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sent {
    pub bytes: u64,
    /// Of these, the bytes that were sent from files.
    pub from_files_bytes: u64,
}

impl Sent {
    /// After all parts were sent.
    fn all(out: &VecDeque<Part>) -> Self {
        out.iter().fold(Self::default(), |sent, part| {
            let bytes = part.len() as u64;
            let from_file = if matches!(part, Part::InFile(_)) { bytes } else { 0 };
            Self { bytes: sent.bytes + bytes, from_files_bytes: sent.from_files_bytes + from_file }
        })
    }
}

/// Sends all parts. Fails if the client accepts no bytes for `stall`.
pub async fn send_all(stream: &TcpStream, mut out: VecDeque<Part>, stall: Duration) -> io::Result<Sent> {
    let all = Sent::all(&out);
    let mut writer = Writer::default();
    while !out.is_empty() {
        match writer.send(stream, &out) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(sent) => advance(&mut out, sent),
            Err(busy) if busy.kind() == io::ErrorKind::WouldBlock => {
                let _waiting = writer.wait();
                writable(stream, stall).await?;
            }
            Err(again) if again.kind() == io::ErrorKind::Interrupted => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(all)
}

/// Waits until the client accepts bytes, for `stall` at most.
pub(super) async fn writable(stream: &TcpStream, stall: Duration) -> io::Result<()> {
    tokio::time::timeout(stall, stream.writable()).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Removes the bytes that were sent.
pub(super) fn advance(out: &mut VecDeque<Part>, mut sent: usize) {
    while let Some(front) = out.front_mut() {
        if sent < front.len() {
            match front {
                Part::Bytes(bytes) => bytes.advance(sent),
                Part::InFile(part) => {
                    part.position += sent as u64;
                    part.bytes -= sent;
                }
            }
            return;
        }
        sent -= front.len();
        out.pop_front();
    }
}

/// Whether the client has closed its socket. It answers further bytes with a reset, but what it has sent can still be read.
pub(super) fn is_reset(failure: &io::Error) -> bool {
    matches!(failure.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use chronik_proto_kafka::InFile;
    use std::fs::File;
    use std::io::{Read, Write};
    use std::os::fd::AsFd;
    use std::sync::Arc;
    use tokio::net::TcpListener;

    const STALL: Duration = Duration::from_secs(30);

    /// Sends the parts to a client that reads in pieces of `piece_bytes` with pauses. Returns the number of sent bytes
    /// and what the client has received.
    async fn send_to_client(parts: VecDeque<Part>, piece_bytes: usize) -> (io::Result<u64>, Vec<u8>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let client = std::thread::spawn(move || {
            let mut stream = std::net::TcpStream::connect(address).expect("it listens");
            let (mut received, mut piece) = (Vec::new(), vec![0; piece_bytes]);
            while let Ok(bytes @ 1..) = stream.read(&mut piece) {
                received.extend_from_slice(&piece[..bytes]);
                std::thread::sleep(Duration::from_micros(50));
            }
            received
        });
        let stream = listener.accept().await.expect("the client connects").0;
        let sent = send_all(&stream, parts, STALL).await.map(|sent| sent.bytes);
        rustix::net::shutdown(&stream, rustix::net::Shutdown::Write).expect("it is connected");
        let received = tokio::task::spawn_blocking(|| client.join().expect("it reads")).await.expect("it ends");
        (sent, received)
    }

    fn content() -> Vec<u8> {
        (0..3_000_000u32).map(|number| (number.wrapping_mul(2_654_435_761) >> 24) as u8).collect()
    }

    #[tokio::test]
    async fn clients_receive_all_parts_in_order_however_slow_they_are() {
        let content = content();
        let mut file = tempfile::tempfile().expect("a temporary file");
        file.write_all(&content).expect("it is written");
        let file: Arc<dyn AsFd + Send + Sync> = Arc::new(file) as Arc<File>;
        let in_file =
            |position: usize, bytes| Part::InFile(InFile { file: file.clone(), position: position as u64, bytes });
        let in_memory = |bytes: usize| Part::Bytes(Bytes::copy_from_slice(&content[..bytes]));
        let mut parts = VecDeque::from([in_memory(90), in_file(1, 2_000_000), in_memory(1), in_memory(300_000)]);
        let mut expected = [&content[..90], &content[1..2_000_001], &content[..1], &content[..300_000]].concat();
        // More ranges than a pipe has pages, with headers between them.
        for index in 0..400 {
            parts.push_back(in_file(index * 5064 + 64, 5000));
            expected.extend_from_slice(&content[index * 5064 + 64..][..5000]);
        }
        parts.push_back(in_memory(3));
        expected.extend_from_slice(&content[..3]);
        for piece_bytes in [8 << 10, 4 << 20] {
            let (sent, received) = send_to_client(parts.clone(), piece_bytes).await;
            assert_eq!(sent.expect("the client reads everything"), expected.len() as u64);
            assert!(received == expected, "{piece_bytes}: {} of {} bytes", received.len(), expected.len());
        }
        // Other clients hold all pipes that may wait.
        #[cfg(all(target_os = "linux", not(feature = "portable")))]
        let _all = crate::platform::occupy_pipes().await;
        let (_, received) = send_to_client(parts, 8 << 10).await;
        assert!(received == expected, "{} of {} bytes", received.len(), expected.len());
    }

    #[tokio::test]
    async fn a_truncated_file_is_an_error_after_the_bytes_that_it_has() {
        let content = content();
        let mut file = tempfile::tempfile().expect("a temporary file");
        file.write_all(&content[..100_000]).expect("it is written");
        let range = InFile { file: Arc::new(file), position: 10, bytes: 200_000 };
        let (sent, received) = send_to_client([Part::InFile(range)].into(), 1 << 20).await;
        assert_eq!(sent.expect_err("bytes are missing").kind(), io::ErrorKind::UnexpectedEof);
        assert!(received == content[10..100_000]);
    }
}
