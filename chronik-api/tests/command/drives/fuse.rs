//! Serves a [`Drive`] as a single file through FUSE. A loop device on that file turns each flush into a sync of the file.
//!
//! The structures are those of `linux/fuse.h`, version 7.31.

use super::drive::{DRIVE_BYTES, Drive};
use rustix::io::Errno;
use std::fs::File;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const STATFS: u32 = 17;
const RELEASE: u32 = 18;
const FSYNC: u32 = 20;
const INIT: u32 = 26;
const INTERRUPT: u32 = 36;
const BATCH_FORGET: u32 = 42;

/// The size of `fuse_in_header`, and that of `fuse_write_in`.
const HEADER_BYTES: usize = 40;
const WRITE_BYTES_MAX: u32 = 128 << 10;

fn field<const BYTES: usize>(bytes: &[u8], at: usize) -> [u8; BYTES] {
    *bytes[at..].first_chunk().expect("the kernel sends whole requests")
}

/// A structure of this size. It begins with fields of 64 bits, then has fields of 32 bits, and then zeros.
fn structure(bytes: usize, wide: &[u64], narrow: &[u32]) -> Vec<u8> {
    let mut all: Vec<u8> = wide.iter().flat_map(|field| field.to_ne_bytes()).collect();
    all.extend(narrow.iter().flat_map(|field| field.to_ne_bytes()));
    all.resize(bytes, 0);
    all
}

/// Answers requests until the file is unmounted.
pub fn serve(device: &File, drive: &Arc<Mutex<Drive>>) {
    let mut buffer = vec![0; 2 * WRITE_BYTES_MAX as usize];
    loop {
        let request = match rustix::io::read(device, &mut buffer[..]) {
            Ok(bytes) => &buffer[..bytes],
            // The file is not mounted yet, and the test still has the drive.
            Err(Errno::PERM | Errno::INTR) if Arc::strong_count(drive) > 1 => {
                std::thread::sleep(Duration::from_millis(5));
                continue;
            }
            Err(_) => return,
        };
        let opcode = u32::from_ne_bytes(field(request, 4));
        if matches!(opcode, FORGET | INTERRUPT | BATCH_FORGET) {
            continue;
        }
        let (error, body) = match answer(&mut drive.lock().expect("no panic"), opcode, &request[HEADER_BYTES..]) {
            Ok(body) => (0, body),
            Err(error) => (-error.raw_os_error(), Vec::new()),
        };
        let length = 16 + body.len() as u32;
        let response = [&length.to_ne_bytes()[..], &error.to_ne_bytes(), &request[8..16], &body].concat();
        let _request_may_be_cancelled = rustix::io::write(device, &response);
    }
}

fn answer(drive: &mut Drive, opcode: u32, body: &[u8]) -> Result<Vec<u8>, Errno> {
    const BIG_WRITES: u32 = 1 << 5;
    const DIRECT_IO: u32 = 1;
    const VALID_SECONDS: u64 = 3600;
    let position = || u64::from_ne_bytes(field(body, 8));
    let bytes = || u32::from_ne_bytes(field(body, 16));
    match opcode {
        INIT => Ok(structure(64, &[], &[7, 31, 0, BIG_WRITES, 0, WRITE_BYTES_MAX])),
        // Inode 1 is a regular file with one name.
        GETATTR => Ok(structure(104, &[VALID_SECONDS, 0, 1, DRIVE_BYTES, 0, 0, 0, 0], &[0, 0, 0, 0o100_600, 1])),
        OPEN => Ok(structure(16, &[0], &[DIRECT_IO])),
        STATFS => Ok(structure(80, &[0; 5], &[4096, 255, 4096])),
        READ => Ok(drive.read(position(), bytes() as usize)),
        WRITE => {
            let is_accepted = drive.write(position(), &body[HEADER_BYTES..]);
            if is_accepted { Ok(structure(8, &[], &[bytes()])) } else { Err(Errno::IO) }
        }
        FSYNC => {
            drive.flush();
            Ok(Vec::new())
        }
        RELEASE => Ok(Vec::new()),
        _ => Err(Errno::NOSYS),
    }
}
