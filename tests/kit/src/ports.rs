//! Allocates loopback ports for processes whose listening port must be chosen before they start.
//!
//! **Invariants:** each port is returned once, until this process ends, also if other processes use this module. It is never
//! in the kernel's range for outgoing connections. Such a port could be taken by an outgoing connection while its node is
//! starting or stopped. A node that dials it before the other node listens could even be connected to itself.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// Below the ranges that systems use for outgoing connections: Linux's begins at 32768, others at 49152.
const FIRST: u16 = 12_000;
const BLOCKS: u16 = 400;
/// The ports that a process reserves at a time. Most tests need fewer.
const BLOCK_PORTS: u16 = 50;

/// Returns a port on 127.0.0.1 that is free for TCP and UDP; `None` if all are taken. A program that does not use this
/// function may still take the port before it is used; the intended user then fails to bind it.
pub fn free_port() -> Option<u16> {
    RESERVED.lock().unwrap_or_else(PoisonError::into_inner).next()
}

/// Like [`free_port`], but returns all ports of a block, for a program that needs consecutive ones.
pub fn free_block() -> Option<Range<u16>> {
    loop {
        let mut block = Block::reserve()?;
        let ports = std::mem::take(&mut block.ports);
        RESERVED.lock().unwrap_or_else(PoisonError::into_inner).0.insert(0, block);
        if ports.clone().all(is_free) {
            return Some(ports);
        }
    }
}

static RESERVED: Mutex<Reserved> = Mutex::new(Reserved(Vec::new()));

/// The blocks of ports that belong to this process.
struct Reserved(Vec<Block>);

impl Reserved {
    fn next(&mut self) -> Option<u16> {
        loop {
            if let Some(port) = self.0.last_mut().and_then(|block| block.ports.find(|&port| is_free(port))) {
                return Some(port);
            }
            self.0.push(Block::reserve()?);
        }
    }
}

struct Block {
    /// Bound to the first port of the block, which shows other processes that the block is reserved. The kernel closes it
    /// when this process ends.
    _mark: UdpSocket,
    /// Those that were not returned yet.
    ports: Range<u16>,
}

impl Block {
    fn reserve() -> Option<Self> {
        // Processes begin with different blocks, so that the ports of one that has just ended are not used at once.
        let first = std::process::id() % u32::from(BLOCKS);
        (0..u32::from(BLOCKS)).find_map(|nth| {
            let mark = FIRST + ((first + nth) % u32::from(BLOCKS)) as u16 * BLOCK_PORTS;
            let _mark = UdpSocket::bind((Ipv4Addr::LOCALHOST, mark)).ok()?;
            Some(Self { _mark, ports: mark + 1..mark + BLOCK_PORTS })
        })
    }
}

fn is_free(port: u16) -> bool {
    let at = (Ipv4Addr::LOCALHOST, port);
    TcpListener::bind(at).is_ok() && UdpSocket::bind(at).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn ports_are_unique_and_not_in_use() {
        // As in two processes that run at the same time.
        let mut processes = [Reserved(Vec::new()), Reserved(Vec::new())];
        let mut given = BTreeSet::new();
        for _ in 0..2 * BLOCK_PORTS {
            given.extend(processes.iter_mut().map(|reserved| reserved.next().expect("some are free")));
        }
        assert_eq!(given.len(), usize::from(4 * BLOCK_PORTS));
        assert!(given.iter().all(|port| (FIRST..FIRST + BLOCKS * BLOCK_PORTS).contains(port)));
        let one = free_port().expect("some are free");
        let by_tcp = TcpListener::bind((Ipv4Addr::LOCALHOST, one)).expect("it is free");
        assert!(!is_free(one));
        drop(by_tcp);
        let _by_udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, one)).expect("it is free again");
        assert!(!is_free(one));
    }
}
