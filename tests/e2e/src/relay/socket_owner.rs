//! Finds the process that owns the source socket of a connection or datagram. The kernel's tables map ports to sockets,
//! and sockets to processes: see `proc_pid_fd(5)`, and `/proc/net/tcp` in `proc(5)`.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

/// The inodes of sockets, by their own ports and, for TCP, those of their other ends.
type Table = BTreeMap<(u16, Option<u16>), u64>;

/// The node among `processes` that owns the local socket with the address `from`. `to` is the socket's other end, for
/// TCP. The socket was open at `seen`.
pub fn node_of(
    from: SocketAddr,
    to: Option<SocketAddr>,
    processes: &BTreeMap<usize, u32>,
    seen: Instant,
) -> Option<usize> {
    // Parsing a table takes a tenth of a second and more on a busy machine, so all sockets that wait share one reading. If each
    // closed socket caused another one, nodes would give up and dial again faster than their connections are served.
    static TABLES: [Mutex<(Table, Option<Instant>)>; 2] = [const { Mutex::new((Table::new(), None)) }; 2];
    let (table, read_at) = &mut *TABLES[usize::from(to.is_some())].lock().unwrap_or_else(PoisonError::into_inner);
    if read_at.is_none_or(|at| at < seen) {
        *read_at = Some(Instant::now());
        let text = fs::read_to_string(if to.is_some() { "/proc/net/tcp" } else { "/proc/net/udp" }).unwrap_or_default();
        *table = text.lines().filter_map(|line| entry(line, to.is_some())).collect();
    }
    let name = format!("socket:[{}]", table.get(&(from.port(), to.map(|to| to.port())))?);
    processes.iter().find(|(_, process)| holds(**process, &name)).map(|(node, _)| *node)
}

/// Parses a line of a table: `n: address:port address:port … inode`, with hexadecimal addresses. Closed sockets have the inode 0.
fn entry(line: &str, is_tcp: bool) -> Option<((u16, Option<u16>), u64)> {
    const INODE: usize = 9;
    let words: Vec<&str> = line.split_ascii_whitespace().take(INODE + 1).collect();
    let inode = words.get(INODE)?.parse().ok().filter(|inode| *inode != 0)?;
    let port = |word: &str| u16::from_str_radix(word.rsplit_once(':')?.1, 16).ok();
    Some(((port(words[1])?, port(words[2]).filter(|_| is_tcp)), inode))
}

fn holds(process: u32, name: &str) -> bool {
    let files = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
    files.filter_map(|file| fs::read_link(file.path()).ok()).any(|held| held == Path::new(name))
}
