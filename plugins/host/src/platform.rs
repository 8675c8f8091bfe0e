//! How a checked file reaches the loader, and the format of libraries. The feature `portable` does not change the format.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod portable;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;

#[cfg(not(target_os = "macos"))]
mod elf;
#[cfg(any(target_os = "macos", test))]
mod mach_o;

#[cfg(not(target_os = "macos"))]
pub use elf::is_library;
#[cfg(target_os = "macos")]
pub use mach_o::is_library;

/// Words for messages.
pub const FORMAT: &str = if cfg!(target_os = "macos") { "Mach-O" } else { "ELF" };
pub const LIBRARY: &str =
    if cfg!(target_os = "macos") { "a Mach-O file of type DYLIB or BUNDLE" } else { "an ELF file of type DYN" };
