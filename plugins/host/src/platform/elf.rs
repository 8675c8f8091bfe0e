//! The libraries of Linux.

use crate::NotLoaded;
use std::path::Path;

/// This machine's number in an ELF header.
const MACHINE: u16 = if cfg!(target_arch = "aarch64") { 183 } else { 62 };

/// Checks that a file is a complete shared library for this machine. The loader's own messages are less clear ("invalid
/// ELF header", "wrong ELF class"), and it does not report every problem.
pub fn is_library(path: &Path, content: &[u8]) -> Result<(), NotLoaded> {
    let half = |at: usize| content.get(at..at + 2).map(|two| u16::from_le_bytes([two[0], two[1]]));
    const SIXTY_FOUR_BIT_LITTLE_ENDIAN: &[u8] = b"\x7fELF\x02\x01";
    const DYN: u16 = 3;
    if !content.starts_with(b"\x7fELF") {
        return Err(NotLoaded::NotALibrary(path.to_owned()));
    }
    let machine = half(18).unwrap_or(0);
    if machine != MACHINE || !content.starts_with(SIXTY_FOUR_BIT_LITTLE_ENDIAN) {
        return Err(NotLoaded::WrongMachine { path: path.to_owned(), found: machine, here: MACHINE });
    }
    if half(16) != Some(DYN) {
        return Err(NotLoaded::NotALibrary(path.to_owned()));
    }
    if has_all_segments(content) { Ok(()) } else { Err(NotLoaded::CutOff(path.to_owned())) }
}

/// Whether the file contains all segments named by its program headers. The loader maps them without this check, and
/// accessing a missing part would end the process.
fn has_all_segments(content: &[u8]) -> bool {
    let number = |at: u64, bytes: usize| {
        let at = usize::try_from(at).ok()?;
        let field = content.get(at..at.checked_add(bytes)?)?;
        Some(field.iter().rev().fold(0u64, |number, byte| number << 8 | u64::from(*byte)))
    };
    let all = || {
        let (headers, each, count) = (number(32, 8)?, number(54, 2)?, number(56, 2)?);
        for header in 0..count {
            let at = headers.checked_add(header * each)?;
            let (offset, len) = (number(at.checked_add(8)?, 8)?, number(at.checked_add(32)?, 8)?);
            if offset.checked_add(len)? > content.len() as u64 {
                return None;
            }
        }
        Some(count > 0)
    };
    all().unwrap_or(false)
}
