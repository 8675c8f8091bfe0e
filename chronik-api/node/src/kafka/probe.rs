//! Shows a peer that an advertised address leads to this node.
//!
//! The peer gets a token over its link, and sends it as the first bytes of a connection. The listener sends it back before TLS and
//! SASL, so this works for all listeners, and tells nothing to a client without the token. Connections are examined only for a few
//! seconds after a peer has asked.

use chronik_runtime::lock;
use std::io;
use std::sync::Mutex;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

/// For how long a probe is expected. A client that connects and sends nothing is served this much later at most.
pub const EXPECTED_FOR: Duration = Duration::from_secs(3);
/// No TLS handshake begins with this letter, and a Kafka request would have more than a gigabyte.
const PREFIX: &str = "chronik probe ";

#[derive(Debug, Default)]
pub struct Probes(Mutex<Option<Expected>>);

#[derive(Clone, Debug)]
struct Expected {
    token: String,
    until: Instant,
}

impl Probes {
    /// Returns the token. It is made of the first `random` bytes, and stays the same, since several peers may test at once.
    pub fn expect(&self, random: [u8; 16]) -> String {
        let mut expected = lock(&self.0);
        // The empty line makes servers of text protocols answer at once.
        let new = || format!("{PREFIX}{:032x}\r\n\r\n", u128::from_be_bytes(random));
        let token = expected.take().map_or_else(new, |before| before.token);
        *expected = Some(Expected { token: token.clone(), until: Instant::now() + EXPECTED_FOR });
        token
    }

    /// Returns whether a new connection is a probe, which is then done. Otherwise nothing is read from it.
    pub async fn answer(&self, socket: &mut TcpStream) -> bool {
        let expected = lock(&self.0).as_ref().filter(|expected| Instant::now() < expected.until).cloned();
        let Some(Expected { token, until }) = expected else { return false };
        let mut first = [0];
        let peeked = timeout_at(until, socket.peek(&mut first)).await;
        if !matches!(peeked, Ok(Ok(1))) || !PREFIX.as_bytes().starts_with(&first) {
            return false;
        }
        let echo = async {
            if receives(socket, &token).await? {
                socket.write_all(token.as_bytes()).await?;
            }
            io::Result::Ok(())
        };
        // The peer sees a failure.
        let _ = timeout_at(Instant::now() + EXPECTED_FOR, echo).await;
        true
    }
}

/// Returns whether the other end is the node that has made the token.
pub async fn send(socket: &mut TcpStream, token: &str) -> bool {
    socket.write_all(token.as_bytes()).await.is_ok() && receives(socket, token).await.unwrap_or(false)
}

async fn receives(socket: &mut TcpStream, token: &str) -> io::Result<bool> {
    let mut received = vec![0; token.len()];
    socket.read_exact(&mut received).await?;
    Ok(received == token.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    /// The client's end of a connection, and the node's.
    async fn connection() -> io::Result<(TcpStream, TcpStream)> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let client = TcpStream::connect(listener.local_addr()?).await?;
        Ok((client, listener.accept().await?.0))
    }

    /// Whether the node takes the connection for a probe, and whether the sender gets its token back.
    async fn probe(node: &Probes, token: &str) -> io::Result<(bool, bool)> {
        let (mut client, mut accepted) = connection().await?;
        Ok(tokio::join!(async move { node.answer(&mut accepted).await }, send(&mut client, token)))
    }

    #[tokio::test]
    async fn only_the_node_that_has_made_a_token_sends_it_back() -> io::Result<()> {
        let node = Probes::default();
        let other = Probes::default();
        let token = node.expect([1; 16]);
        assert_eq!(node.expect([2; 16]), token);
        assert_eq!(probe(&node, &token).await?, (true, true));
        assert_eq!(probe(&other, &token).await?, (false, false));
        other.expect([3; 16]);
        assert_eq!(probe(&other, &token).await?, (true, false));
        Ok(())
    }

    #[tokio::test]
    async fn a_client_loses_no_byte_while_a_probe_is_expected() -> io::Result<()> {
        let node = Probes::default();
        node.expect([1; 16]);
        let (mut client, mut accepted) = connection().await?;
        client.write_u32(17).await?;
        assert!(!node.answer(&mut accepted).await);
        assert_eq!(accepted.read_u32().await?, 17);
        Ok(())
    }
}
