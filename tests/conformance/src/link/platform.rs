//! The call that only Linux has.

use std::fs::File;
use std::io;

/// Creates a TUN device. Each read and write of the file is one IP packet.
#[cfg(target_os = "linux")]
#[allow(unsafe_code)]
pub fn create_device(name: &str) -> io::Result<File> {
    use std::os::fd::AsRawFd;
    let device = File::options().read(true).write(true).open("/dev/net/tun")?;
    // A `struct ifreq`: the name, and the flags.
    let mut request = [0u8; size_of::<libc::ifreq>()];
    request[..name.len()].copy_from_slice(name.as_bytes());
    request[libc::IFNAMSIZ..][..2].copy_from_slice(&((libc::IFF_TUN | libc::IFF_NO_PI) as u16).to_ne_bytes());
    // SAFETY: the kernel reads and writes one `struct ifreq`, and `request` has that length.
    match unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr()) } {
        0 => Ok(device),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(not(target_os = "linux"))]
pub fn create_device(_name: &str) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}
