//! The memory that this process may use: the limit of its control group, as in a container, or the memory of the
//! machine.

use crate::ByteSize;

/// The available memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    pub bytes: ByteSize,
    /// Whether it is the limit of a control group, and not the memory of the machine.
    pub is_limit: bool,
}

/// The memory that this process may use; `None` if the system does not report it. The kernel takes some time to put together
/// the statistics of control groups.
pub fn of_process() -> Option<Memory> {
    crate::platform::memory()
}
