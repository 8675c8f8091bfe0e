//! Relays datagrams. Each source address has its own socket to the node, as with network address translation.

use super::{Direction, RelayedPort, Shared, corrupt, socket_owner, transfer_time};
use rustix::net::sockopt::{set_socket_recv_buffer_size, set_socket_send_buffer_size};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Larger than any datagram.
const DATAGRAM_BYTES_MAX: usize = 64 * 1024;
/// Datagrams in the queue of one direction. Further ones are lost, as in a real network.
const ON_THE_WAY_MAX: usize = 4_096;
/// Size of each socket's buffers, the same as in the nodes.
const SOCKET_BYTES: usize = 8 << 20;
/// Time without datagrams after which a source address is forgotten.
const IDLE_MAX: Duration = Duration::from_secs(30);

type Line = mpsc::Sender<(Instant, Vec<u8>)>;

pub async fn relay(shared: Arc<Shared>, port: RelayedPort) {
    let near = Arc::new(socket(port.relay).await.expect("the relay's port is free"));
    let mut lines: BTreeMap<SocketAddr, Line> = BTreeMap::new();
    let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let Ok((count, from)) = near.recv_from(&mut datagram).await else { continue };
        if lines.get(&from).is_none_or(Line::is_closed) {
            lines.retain(|_, line| !line.is_closed());
            let Some(node) = socket_owner::node_of(from, None, &shared.processes(), std::time::Instant::now()) else {
                continue;
            };
            let Ok(far) = socket((Ipv4Addr::LOCALHOST, 0).into()).await else { continue };
            if far.connect(port.target).await.is_err() {
                continue;
            }
            let (line, received) = mpsc::channel(ON_THE_WAY_MAX);
            lines.insert(from, line);
            let direction = Direction { plane: port.plane, from: node, to: port.node };
            tokio::spawn(carry(shared.clone(), direction, received, near.clone(), from, Arc::new(far)));
        }
        if let Some(line) = lines.get(&from) {
            let _ = line.try_send((Instant::now(), datagram[..count].to_vec()));
        }
    }
}

async fn socket(at: SocketAddr) -> std::io::Result<UdpSocket> {
    let socket = UdpSocket::bind(at).await?;
    // The operating system may limit the size.
    let _ = set_socket_recv_buffer_size(&socket, SOCKET_BYTES);
    let _ = set_socket_send_buffer_size(&socket, SOCKET_BYTES);
    Ok(socket)
}

async fn carry(
    shared: Arc<Shared>,
    direction: Direction,
    there: mpsc::Receiver<(Instant, Vec<u8>)>,
    near: Arc<UdpSocket>,
    from: SocketAddr,
    far: Arc<UdpSocket>,
) {
    let (line, reverse) = mpsc::channel(ON_THE_WAY_MAX);
    let responses = far.clone();
    let receive = async move {
        let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            // If the node is down, `recv` fails with "connection refused". The relay continues.
            if let Ok(count) = responses.recv(&mut datagram).await {
                let _ = line.try_send((Instant::now(), datagram[..count].to_vec()));
            }
        }
    };
    tokio::select! {
        () = one_way(&shared, direction, there, |datagram| { let _ = far.try_send(datagram); }) => {}
        () = one_way(&shared, direction.reverse(), reverse, |datagram| { let _ = near.try_send_to(datagram, from); }) => {}
        () = receive => {}
    }
}

/// Relays one direction until no datagram has arrived for [`IDLE_MAX`].
async fn one_way(
    shared: &Shared,
    direction: Direction,
    mut line: mpsc::Receiver<(Instant, Vec<u8>)>,
    send: impl Fn(&[u8]),
) {
    let (mut passed, mut seen) = (0u64, 0u64);
    let mut late: Option<Vec<u8>> = None;
    while let Ok(Some((came, mut datagram))) = tokio::time::timeout(IDLE_MAX, line.recv()).await {
        let rule = shared.rule(direction);
        if rule.cut || rule.close {
            continue;
        }
        if rule.delay_ms > 0 || rule.bytes_per_s > 0 {
            tokio::time::sleep_until(came + Duration::from_millis(rule.delay_ms)).await;
            tokio::time::sleep(transfer_time(rule, datagram.len())).await;
        }
        // Selects datagrams evenly within each thousand, and different ones for loss and for reordering: neither 7 nor
        // 13 has a common factor with 1000.
        seen += 1;
        if seen * 7 % 1_000 < rule.drop_per_mille {
            continue;
        }
        corrupt(rule, &mut passed, &mut datagram);
        if late.is_none() && seen * 13 % 1_000 < rule.reorder_per_mille {
            late = Some(datagram);
            continue;
        }
        send(&datagram);
        if let Some(late) = late.take() {
            send(&late);
        }
    }
}
