//! The libraries of macOS. The numbers are those of `mach-o/loader.h` and `mach-o/fat.h`.

use crate::NotLoaded;
use std::path::Path;

const MAGIC_64: u32 = 0xfeed_facf;
/// A universal file has a library for each of several machines. Its own numbers are big-endian.
const UNIVERSAL: &[u8] = b"\xca\xfe\xba\xbe";
/// This machine's number. The upper half says that it has 64 bits.
const MACHINE: u32 = if cfg!(target_arch = "aarch64") { 0x0100_000c } else { 0x0100_0007 };
const DYLIB: u32 = 6;
const BUNDLE: u32 = 8;
const SEGMENT_64: u32 = 0x19;
const HEADER_BYTES: usize = 32;

/// Checks that a file is a complete shared library for this machine.
pub fn is_library(path: &Path, content: &[u8]) -> Result<(), NotLoaded> {
    let cut_off = || NotLoaded::CutOff(path.to_owned());
    let content = if content.starts_with(UNIVERSAL) { own_part(content).ok_or_else(cut_off)? } else { content };
    let (Some(MAGIC_64), Some(machine), Some(DYLIB | BUNDLE)) = (word(content, 0), word(content, 4), word(content, 12))
    else {
        return Err(NotLoaded::NotALibrary(path.to_owned()));
    };
    if machine != MACHINE {
        return Err(NotLoaded::WrongMachine { path: path.to_owned(), found: machine as u16, here: MACHINE as u16 });
    }
    let is_complete = end_of_segments(content).is_some_and(|end| end <= content.len() as u64);
    if is_complete { Ok(()) } else { Err(cut_off()) }
}

fn word(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// The part of a universal file for this machine, or else its first part.
fn own_part(content: &[u8]) -> Option<&[u8]> {
    let number = |bytes, at| word(bytes, at).map(|word| word.swap_bytes() as usize);
    let mut parts = content.get(8..)?.as_chunks::<20>().0.iter().map(|part| &part[..]).take(number(content, 4)?);
    let part = parts.clone().find(|part| number(part, 0) == Some(MACHINE as usize)).or_else(|| parts.next())?;
    content.get(number(part, 8)?..)?.get(..number(part, 12)?)
}

/// The position where the last segment ends. `None` if there is none, or if the load commands are incomplete.
fn end_of_segments(content: &[u8]) -> Option<u64> {
    let (mut rest, mut end) = (content.get(HEADER_BYTES..)?, None);
    for _ in 0..word(content, 16)? {
        let (command, following) = rest.split_at_checked(word(rest, 4)? as usize)?;
        if word(command, 0)? == SEGMENT_64 {
            let long = |at: usize| Some(u64::from_le_bytes(*command.get(at..)?.first_chunk()?));
            end = end.max(Some(long(40)?.checked_add(long(48)?)?));
        }
        rest = following;
    }
    end
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file of 200 bytes with one segment.
    fn file(machine: u32, kind: u32) -> Vec<u8> {
        let mut words = [0; 50];
        words[..10].copy_from_slice(&[MAGIC_64, machine, 0, kind, 1, 72, 0, 0, SEGMENT_64, 72]);
        (words[18], words[20]) = (120, 80);
        words.map(u32::to_le_bytes).concat()
    }

    fn universal(first: u32, second: u32) -> Vec<u8> {
        let table = [2, first, 0, 48, 200, 0, second, 0, 248, 200, 0].map(u32::to_be_bytes).concat();
        [UNIVERSAL, &table, &file(first, DYLIB), &file(second, DYLIB)].concat()
    }

    fn check(content: &[u8]) -> Result<(), NotLoaded> {
        is_library(Path::new("/engine.so"), content)
    }

    #[test]
    fn only_complete_libraries_are_accepted() {
        for library in [file(MACHINE, DYLIB), file(MACHINE, BUNDLE), universal(18, MACHINE)] {
            assert!(check(&library).is_ok());
            assert!((0..16).all(|bytes| check(&library[..bytes]).is_err()));
            assert!((16..library.len()).all(|bytes| matches!(check(&library[..bytes]), Err(NotLoaded::CutOff(_)))));
        }
    }

    #[test]
    fn other_files_are_refused_with_the_reason() {
        assert!(matches!(check(&file(MACHINE, 2)), Err(NotLoaded::NotALibrary(_))), "a program");
        assert!(matches!(check(b"\x7fELF\x02\x01"), Err(NotLoaded::NotALibrary(_))));
        assert!(matches!(check(&file(18, DYLIB)), Err(NotLoaded::WrongMachine { found: 18, .. })));
        assert!(matches!(check(&universal(18, 19)), Err(NotLoaded::WrongMachine { found: 18, .. })));
        let mut endless = file(MACHINE, DYLIB);
        endless[16..20].fill(0xff);
        assert!(matches!(check(&endless), Err(NotLoaded::CutOff(_))), "commands without a length");
    }
}
