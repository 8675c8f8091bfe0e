//! Stops the system calls that change files, so that a rule can look at the files before each one, or let it fail.
//!
//! This uses a seccomp filter. So it needs no privileges, and also sees engines that do not use the C library. A filter
//! applies to the thread that installs it and to all threads that it starts later, directly or not. A rule installs it
//! before it loads the plug-in.

#![cfg_attr(
    not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"), not(feature = "portable"))),
    allow(dead_code, reason = "only Linux stops calls")
)]

#[cfg_attr(
    all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"), not(feature = "portable")),
    path = "system_calls/linux.rs"
)]
#[cfg_attr(
    not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"), not(feature = "portable"))),
    path = "system_calls/portable.rs"
)]
mod system;

use std::path::PathBuf;
pub(crate) use system::{Stopped, skip_syncs, supervise};

/// What a system call does. A path is that of its descriptor in `/proc`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Writes bytes, which are durable at once if the descriptor or the call has a flag for that. `extends` is set if they
    /// begin at the end of the file or after it.
    Write { file: PathBuf, is_durable: bool, extends: bool },
    /// Reads a file or a directory, or opens it. The path may be its own.
    Read(PathBuf),
    /// Changes the length of a file or its allocated space.
    Resize(PathBuf),
    /// Creates, removes or changes a name, or names its file by a path.
    Rename,
    /// Syncs a file or a directory.
    Sync(PathBuf),
    /// Syncs a file system, or a mapping of any file.
    SyncAll,
    /// Starts operations that no filter sees.
    Hidden,
}

/// Which system calls are stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stops {
    Changes,
    ChangesAndReads,
}

/// How a stopped call goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Continue,
    /// It returns success without any effect.
    Succeed,
    /// It fails with this error number, without any effect.
    Fail(i32),
    /// It writes only the first half of its bytes or slices.
    WriteHalf,
    /// It writes only the first half of its first slice.
    WriteHalfASlice,
}
