//! Finds the process that owns the source socket of a connection or datagram. The kernel's tables map ports to sockets,
//! and sockets to processes: see `proc_pid_fd(5)`, and `/proc/net/tcp` in `proc(5)`.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

/// The node among `processes` that owns the local socket with the address `from`. `to` is the socket's other end, for
/// TCP. The socket was open at `seen`.
pub fn node_of(
    from: SocketAddr,
    to: Option<SocketAddr>,
    processes: &BTreeMap<usize, u32>,
    seen: Instant,
) -> Option<usize> {
    // Reading a table takes a tenth of a second and more on a busy machine, so all sockets that wait share one reading. If each
    // closed socket caused another one, nodes would give up and dial again faster than their connections are served.
    static TABLES: [Mutex<(String, Option<Instant>)>; 2] = [const { Mutex::new((String::new(), None)) }; 2];
    let (table, read_at) = &mut *TABLES[usize::from(to.is_some())].lock().unwrap_or_else(PoisonError::into_inner);
    if read_at.is_none_or(|at| at < seen) {
        *read_at = Some(Instant::now());
        *table = fs::read_to_string(if to.is_some() { "/proc/net/tcp" } else { "/proc/net/udp" }).unwrap_or_default();
    }
    let name = format!("socket:[{}]", table.lines().skip(1).find_map(|line| inode(line, from, to))?);
    processes.iter().find(|(_, process)| holds(**process, &name)).map(|(node, _)| *node)
}

/// The inode of the socket in a line of the table, if its addresses match. The format is `n: address:port address:port
/// … inode`, with hexadecimal addresses.
fn inode(line: &str, from: SocketAddr, to: Option<SocketAddr>) -> Option<&str> {
    const INODE: usize = 9;
    let words: Vec<&str> = line.split_whitespace().collect();
    let port = |word: &str| u16::from_str_radix(word.rsplit_once(':')?.1, 16).ok();
    let is_it = port(words.get(1)?)? == from.port() && to.is_none_or(|to| port(words[2]) == Some(to.port()));
    is_it.then(|| words.get(INODE).copied()).flatten()
}

fn holds(process: u32, name: &str) -> bool {
    let files = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
    files.filter_map(|file| fs::read_link(file.path()).ok()).any(|held| held == Path::new(name))
}
