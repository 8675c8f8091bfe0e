//! Sends responses from memory and files: with the calls that only Linux has, or through a buffer on other systems.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod portable;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;

use chronik_proto_kafka::Part;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::io::{self, IoSlice};

/// The maximum number of slices per vectored write. The kernel accepts at most 1024.
pub const GATHER_SLICES_MAX: usize = 256;

/// The slices before the first file range.
#[inline]
fn leading_slices(out: &VecDeque<Part>) -> SmallVec<[IoSlice<'_>; 16]> {
    let in_memory = out.iter().map_while(|part| match part {
        Part::Bytes(bytes) => Some(IoSlice::new(bytes)),
        Part::InFile(_) => None,
    });
    in_memory.take(GATHER_SLICES_MAX).collect()
}

pub fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "a log was cut while it was being sent")
}
