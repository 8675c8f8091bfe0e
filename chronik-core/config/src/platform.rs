//! What the system reports about the machine. Only Linux has control groups and containers.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod portable;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;

/// The name of this machine. Empty if it is unknown.
pub fn host_name() -> String {
    let mut name = [0u8; 256];
    // SAFETY: the call writes at most the given number of bytes.
    let is_known = unsafe { libc::gethostname(name.as_mut_ptr().cast(), name.len()) } == 0;
    let name = std::ffi::CStr::from_bytes_until_nul(&name).ok().filter(|_| is_known);
    name.map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

/// Whether this process may create files in a directory.
pub(crate) fn may_write_in(directory: &std::path::Path) -> bool {
    let Ok(path) = std::ffi::CString::new(directory.as_os_str().as_encoded_bytes()) else { return false };
    // SAFETY: the path ends with a zero byte, and outlives the call.
    unsafe { libc::access(path.as_ptr(), libc::W_OK | libc::X_OK) == 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_and_the_memory_of_the_machine_are_known() {
        let name = std::process::Command::new("uname").arg("-n").output().expect("POSIX has it").stdout;
        assert_eq!(host_name(), String::from_utf8_lossy(&name).trim());
        assert!(memory().is_some_and(|memory| memory.bytes.0 > 16 << 20));
    }
}
