//! Other systems.

use crate::ByteSize;
use crate::memory_limit::Memory;
use std::path::PathBuf;

/// The process is in no container, so it has no volumes.
pub fn mounts() -> Vec<PathBuf> {
    Vec::new()
}

/// It is unknown whether a socket on `[::]` also accepts IPv4.
pub fn has_dual_stack() -> bool {
    false
}

/// The memory of the machine.
pub fn memory() -> Option<Memory> {
    // SAFETY: the call takes a number and returns one.
    let value = |name| u64::try_from(unsafe { libc::sysconf(name) }).ok();
    let bytes = value(libc::_SC_PHYS_PAGES)?.checked_mul(value(libc::_SC_PAGESIZE)?)?;
    Some(Memory { bytes: ByteSize(bytes.try_into().ok()?), is_limit: false })
}
