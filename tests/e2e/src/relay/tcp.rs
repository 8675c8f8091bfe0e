//! Relays connections. Each direction has a reader and a writer with a queue between them.

use super::{Direction, RelayedPort, Shared, corrupt, socket_owner, transfer_time};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::Instant;

const PIECE_BYTES: usize = 64 * 1024;
/// Chunks in the queue of a direction with a delay.
const ON_THE_WAY_MAX: usize = 64;

pub async fn relay(shared: Arc<Shared>, port: RelayedPort) {
    loop {
        shared.wait_until(|shared| shared.accepts_connections(port.node)).await;
        let Ok(listener) = TcpListener::bind(port.relay).await else {
            tokio::time::sleep(Duration::from_millis(5)).await;
            continue;
        };
        let gone = shared.wait_until(|shared| !shared.accepts_connections(port.node));
        tokio::pin!(gone);
        loop {
            let accepted = tokio::select! {
                () = &mut gone => break,
                accepted = listener.accept() => accepted,
            };
            let Ok((stream, from)) = accepted else { continue };
            let (shared, processes, seen) = (shared.clone(), shared.processes(), Instant::now().into_std());
            tokio::spawn(async move {
                // On another thread, since all connections would pause meanwhile.
                let owner = tokio::task::spawn_blocking(move || {
                    socket_owner::node_of(from, Some(port.relay), &processes, seen)
                });
                if let Ok(Some(from)) = owner.await {
                    carry(shared, Direction { plane: port.plane, from, to: port.node }, stream, port).await;
                }
            });
        }
    }
}

async fn carry(shared: Arc<Shared>, direction: Direction, stream: TcpStream, port: RelayedPort) {
    let through = async {
        // A connection is established only if neither direction is cut.
        shared.wait_until(|shared| !shared.rule(direction).cut && !shared.rule(direction.reverse()).cut).await;
        let target = TcpStream::connect(port.target).await?;
        stream.set_nodelay(true)?;
        target.set_nodelay(true)?;
        let (near_reader, near_writer) = stream.into_split();
        let (far_reader, far_writer) = target.into_split();
        let there = one_way(shared.clone(), direction, near_reader, far_writer);
        let reverse = one_way(shared.clone(), direction.reverse(), far_reader, near_writer);
        tokio::try_join!(there, reverse)
    };
    tokio::select! {
        _ = through => {}
        () = shared.wait_until_closed(direction) => {}
    }
}

/// Relays one direction until the sender closes it and everything was delivered. An error means that the connection is
/// broken. It is returned only when no cut hides it from the sender.
async fn one_way(
    shared: Arc<Shared>,
    direction: Direction,
    mut reader: OwnedReadHalf,
    mut writer: OwnedWriteHalf,
) -> std::io::Result<()> {
    let (sender, mut line) = mpsc::channel::<(Instant, Vec<u8>)>(ON_THE_WAY_MAX);
    let read = async move {
        loop {
            let mut piece = vec![0; PIECE_BYTES];
            let count = reader.read(&mut piece).await?;
            piece.truncate(count);
            if count == 0 || sender.send((Instant::now(), piece)).await.is_err() {
                return Ok(());
            }
        }
    };
    let write = async {
        let mut passed = 0;
        while let Some((came, mut piece)) = line.recv().await {
            let rule = shared.rule(direction);
            tokio::time::sleep_until(came + Duration::from_millis(rule.delay_ms)).await;
            tokio::time::sleep(transfer_time(rule, piece.len())).await;
            shared.wait_until_open(direction).await;
            shared.wait_until(|shared| !(1..piece.len()).contains(&shared.rule(direction).piece_bytes_max)).await;
            corrupt(rule, &mut passed, &mut piece);
            if let Err(why) = writer.write_all(&piece).await {
                // The receiver has closed the connection. Its reset travels in the opposite direction.
                shared.wait_until_open(direction.reverse()).await;
                return Err(why);
            }
        }
        shared.wait_until_open(direction).await;
        writer.shutdown().await
    };
    let (read, written): (std::io::Result<()>, std::io::Result<()>) = tokio::join!(read, write);
    read.and(written)
}
