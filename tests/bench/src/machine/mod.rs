//! Information from the kernel about the machine and its processes.

pub mod about;
pub mod disk;
pub mod listeners;
pub mod memory;
pub mod packets;
pub mod page_cache;
pub mod process;
pub mod processors;
pub mod quiet;
pub mod sockets;
pub mod window;

pub use process::Usage;
pub use processors::Processors;
pub use window::Window;

/// Reads a file of /proc; empty if it does not exist.
fn read(path: impl AsRef<std::path::Path>) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Returns the number after a name at the beginning of a line, the format of many files in /proc.
fn number_after(text: &str, name: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    line.split_whitespace().next().and_then(|number| number.parse().ok()).unwrap_or(0)
}
