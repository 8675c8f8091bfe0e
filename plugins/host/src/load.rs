//! Loads a plug-in's file after checking it, before any of its code runs.
//!
//! One file descriptor is used to examine, hash and load the file, so the checked file is the loaded one even if the
//! path changes meanwhile. The descriptor stays open for ever: the loader identifies a library by its name, which on
//! Linux is the descriptor's path. Other systems load a copy of the checked bytes.

use crate::platform::{self, FORMAT, LIBRARY, is_library};
use crate::signals;
use chronik_plugin_abi::{ENTRY_SYMBOL, ck_entry};
use libloading::os::unix::{Library, RTLD_LOCAL, RTLD_NOW};
use ring::digest::{SHA256, digest};
use std::ffi::c_void;
use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// Larger files are refused; a storage engine has some megabytes.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// Permission bits that allow users other than the owner to change a file.
const WRITABLE_BY_OTHERS: u32 = 0o022;
/// In a directory with this bit only a file's owner can replace it.
const STICKY: u32 = 0o1000;

/// Why a file was not loaded. None of its code has run, unless the loader failed after mapping it.
#[derive(Debug, thiserror::Error)]
pub enum NotLoaded {
    #[error("the plug-in's path {0} is not absolute: say where it is from the root on")]
    NotAbsolute(PathBuf),
    #[error("the plug-in {path} cannot be read")]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("the plug-in {0} is not a regular file")]
    NotAFile(PathBuf),
    #[error("the plug-in {path} is {bytes} bytes large, which no plug-in is")]
    TooLarge { path: PathBuf, bytes: u64 },
    #[error("{path} belongs to user {owner}: a plug-in and its directory must belong to root or to the broker's user")]
    Owner { path: PathBuf, owner: u32 },
    #[error("{path} may be written by others (mode {mode:o}): take that away from it, as with `chmod go-w`")]
    WritableByOthers { path: PathBuf, mode: u32 },
    #[error("the plug-in {path} has SHA-256 {found}, but {pinned} is configured")]
    Hash { path: PathBuf, found: String, pinned: String },
    #[error("the plug-in {0} is not a shared library ({LIBRARY})")]
    NotALibrary(PathBuf),
    #[error("the plug-in {path} is built for another machine ({FORMAT} machine {found}, this is {here})")]
    WrongMachine { path: PathBuf, found: u16, here: u16 },
    #[error("the plug-in {0} is cut off: parts that its header names are not in the file")]
    CutOff(PathBuf),
    /// The loader's own message.
    #[error("the plug-in {path} cannot be loaded: {why}{}", if *.by_origin { BY_ORIGIN } else { "" })]
    Loader { path: PathBuf, why: String, by_origin: bool },
    #[error("the plug-in {path} has no symbol {ENTRY_SYMBOL}: it is not a chronik plug-in")]
    NoSymbol { path: PathBuf },
}

/// Added to the message if a plug-in looks for other libraries in its own directory.
const BY_ORIGIN: &str = "; the plug-in looks for libraries in its own directory ($ORIGIN), where a plug-in's are not found: link \
                         them statically, or install them where the system's loader looks";

/// A loaded library's entry point and the identity of its file.
struct Loaded {
    device: u64,
    inode: u64,
    changed: (i64, i64),
    entry: ck_entry,
    // Never closed, because its path is the library's name.
    _descriptor: File,
    _library: Library,
}

static LOADED: Mutex<Vec<Loaded>> = Mutex::new(Vec::new());

/// A file that was checked and may be loaded.
struct Verified<'a> {
    path: &'a Path,
    file: File,
    is: Metadata,
    /// Its path at the time of the check.
    resolved: PathBuf,
    content: Vec<u8>,
}

/// Checks and loads the file and returns its entry point. Loading the same file again returns the same one.
pub(crate) fn load(path: &Path, pinned: Option<[u8; 32]>) -> Result<ck_entry, NotLoaded> {
    Verified::of(path, pinned)?.load()
}

impl<'a> Verified<'a> {
    fn of(path: &'a Path, pinned: Option<[u8; 32]>) -> Result<Self, NotLoaded> {
        if !path.is_absolute() {
            return Err(NotLoaded::NotAbsolute(path.to_owned()));
        }
        let unreadable = |source| NotLoaded::Unreadable { path: path.to_owned(), source };
        let mut file = File::open(path).map_err(unreadable)?;
        let is = file.metadata().map_err(unreadable)?;
        if !is.is_file() {
            return Err(NotLoaded::NotAFile(path.to_owned()));
        }
        if is.len() > FILE_BYTES_MAX {
            return Err(NotLoaded::TooLarge { path: path.to_owned(), bytes: is.len() });
        }
        trusted(path, &is)?;
        // Whoever can write to the directory can replace this file. The path may be a link, so the directory of the
        // opened file is checked.
        let resolved = platform::resolved_path(&file, path).map_err(unreadable)?;
        if let Some(directory) = resolved.parent() {
            let is = directory.metadata().map_err(unreadable)?;
            if is.mode() & STICKY == 0 {
                trusted(directory, &is)?;
            }
        }
        let mut content = Vec::new();
        Read::take(&mut file, FILE_BYTES_MAX).read_to_end(&mut content).map_err(unreadable)?;
        if let Some(pinned) = pinned {
            let found = digest(&SHA256, &content);
            if found.as_ref() != pinned {
                let (found, pinned) = (hex(found.as_ref()), hex(&pinned));
                return Err(NotLoaded::Hash { path: path.to_owned(), found, pinned });
            }
        }
        is_library(path, &content)?;
        Ok(Self { path, file, is, resolved, content })
    }

    fn load(self) -> Result<ck_entry, NotLoaded> {
        let Self { path, file, is, resolved, content } = self;
        let mut loaded = LOADED.lock().unwrap_or_else(PoisonError::into_inner);
        let (device, inode, changed) = (is.dev(), is.ino(), (is.ctime(), is.ctime_nsec()));
        if let Some(known) = loaded.iter().find(|one| (one.device, one.inode, one.changed) == (device, inode, changed))
        {
            return Ok(known.entry);
        }
        let name = platform::name_for_loader(&file, resolved, &content).map_err(|why| NotLoaded::Loader {
            path: path.to_owned(),
            why,
            by_origin: false,
        })?;
        let loader = |why: libloading::Error| {
            // The error only names the failed call; its source has the loader's message, with the file name that the
            // loader was given.
            let why = std::error::Error::source(&why).map_or_else(|| why.to_string(), ToString::to_string);
            let why = why.replace(&name.display().to_string(), &path.display().to_string());
            NotLoaded::Loader { path: path.to_owned(), why, by_origin: names_origin(&content) }
        };
        // SAFETY: loading runs the library's initialisers. The file was checked to belong to the broker's user or root, and it is
        // trusted like the broker.
        let open = || unsafe { Library::open(Some(name.as_os_str()), RTLD_NOW | RTLD_LOCAL) };
        let library = signals::blocked(open).map_err(loader)?;
        // SAFETY: only the address is used; no call is made through this type.
        let symbol = unsafe { library.get::<*const ()>(ENTRY_SYMBOL.as_bytes()) };
        let entry = symbol.map_or(std::ptr::null_mut(), |symbol| symbol.into_raw());
        if entry.is_null() {
            // Not unloaded, because its initialisers may have started threads.
            std::mem::forget(library);
            std::mem::forget(file);
            return Err(NotLoaded::NoSymbol { path: path.to_owned() });
        }
        // SAFETY: not null; the contract defines the symbol's type, and the library's author guarantees it.
        let entry = unsafe { std::mem::transmute::<*mut c_void, ck_entry>(entry) };
        loaded.push(Loaded { device, inode, changed, entry, _descriptor: file, _library: library });
        Ok(entry)
    }
}

/// Whether a library looks for other libraries in its own directory.
fn names_origin(content: &[u8]) -> bool {
    let named = |rest: &[u8]| rest.starts_with(b"ORIGIN") || rest.starts_with(b"{ORIGIN}");
    content.split(|byte| *byte == b'$').skip(1).any(named)
}

fn trusted(path: &Path, is: &Metadata) -> Result<(), NotLoaded> {
    let owner = is.uid();
    if owner != 0 && owner != rustix::process::geteuid().as_raw() {
        return Err(NotLoaded::Owner { path: path.to_owned(), owner });
    }
    let mode = is.mode() & 0o7777;
    if mode & WRITABLE_BY_OTHERS != 0 {
        return Err(NotLoaded::WritableByOthers { path: path.to_owned(), mode });
    }
    Ok(())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::process::Command;

    /// Builds `libNAME.so`.
    fn build(directory: &Path, name: &str, code: &str, arguments: &[&str]) -> PathBuf {
        let (source, library) = (directory.join(format!("{name}.c")), directory.join(format!("lib{name}.so")));
        fs::write(&source, code).expect("written");
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", "-o"]).arg(&library).arg(&source).args(arguments);
        assert!(cc.status().is_ok_and(|status| status.success()), "a C compiler named cc builds it");
        library
    }

    /// Builds a library whose entry point returns `number`.
    fn library(directory: &Path, number: u8) -> PathBuf {
        build(directory, &number.to_string(), &format!("long {ENTRY_SYMBOL}(void) {{ return {number}; }}\n"), &[])
    }

    /// Calls the entry point.
    fn call_entry(entry: ck_entry) -> i64 {
        // SAFETY: the libraries of these tests have such entry points and stay loaded.
        let entry = unsafe { std::mem::transmute::<ck_entry, extern "C" fn() -> i64>(entry) };
        entry()
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_loaders_message_is_reported() {
        let scratch = tempfile::tempdir().expect("a directory");
        let build = |name: &str, code: &str, arguments: &[&str]| build(scratch.path(), name, code, arguments);
        let told = |library: &Path| match load(library, None) {
            Err(why) => why.to_string(),
            Ok(_) => panic!("{} is loaded", library.display()),
        };
        let entry = format!("long helps(void);\nlong {ENTRY_SYMBOL}(void) {{ return helps(); }}\n");
        let lacking = build("lacking", &entry, &[]);
        let why = told(&lacking);
        assert!(why.contains("undefined symbol: helps"), "{why}");
        assert!(
            why.matches("liblacking.so").count() == 2 && !why.contains("/proc/"),
            "under the library's real name: {why}"
        );

        build("helper", "long helps(void) { return 1; }\n", &[]);
        let beside = scratch.path().display().to_string();
        let with_helper = ["-L", &beside, "-lhelper"];
        let why = told(&build("needing", &entry, &with_helper));
        assert!(why.contains("libhelper.so: cannot open shared object file") && !why.contains("ORIGIN"), "{why}");
        let why = told(&build("beside", &entry, &[&with_helper[..], &["-Wl,-rpath,$ORIGIN"]].concat()));
        assert!(why.contains("libhelper.so: cannot open") && why.contains("link them statically"), "{why}");
    }

    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    fn is_mapped(library: &str) -> bool {
        fs::read_to_string("/proc/self/maps").expect("the process has a memory map").contains(library)
    }

    #[test]
    fn the_verified_file_is_loaded_even_if_its_path_is_replaced() {
        let scratch = tempfile::tempdir().expect("a directory");
        let sum = |path: &Path| {
            let sum = digest(&SHA256, &fs::read(path).expect("it is there"));
            <[u8; 32]>::try_from(sum.as_ref()).expect("of that length")
        };
        for (number, swap) in [(11, "renamed over it"), (21, "removed"), (31, "replaced by a link")] {
            let (right, wrong) = (library(scratch.path(), number), library(scratch.path(), number + 1));
            let pinned = sum(&right);
            let verified = Verified::of(&right, Some(pinned)).expect("it is what it should be");
            match swap {
                "removed" => fs::remove_file(&right).expect("removed"),
                "replaced by a link" => {
                    fs::remove_file(&right).expect("removed");
                    std::os::unix::fs::symlink(&wrong, &right).expect("linked");
                }
                _ => fs::rename(&wrong, &right).expect("renamed"),
            }
            let entry = verified.load().unwrap_or_else(|why| panic!("{swap}: {why}"));
            assert_eq!(
                call_entry(entry),
                i64::from(number),
                "{swap}: another file was loaded than the one that was verified"
            );
            // A second `load` checks the other file and refuses it.
            assert!(load(&right, Some(pinned)).is_err(), "{swap}: the other file has another hash");
        }
    }

    #[test]
    fn a_library_is_loaded_once_and_never_unloaded() {
        let scratch = tempfile::tempdir().expect("a directory");
        let library = library(scratch.path(), 41);
        #[cfg(all(target_os = "linux", not(feature = "portable")))]
        let name = fs::canonicalize(&library).expect("it is there").display().to_string();
        #[cfg(all(target_os = "linux", not(feature = "portable")))]
        assert!(!is_mapped(&name));
        let entry = load(&library, None).expect("loaded");
        assert_eq!(load(&library, None).ok().map(|again| again as usize), Some(entry as usize));
        #[cfg(all(target_os = "linux", not(feature = "portable")))]
        assert!(is_mapped(&name));
        assert_eq!(call_entry(entry), 41);
    }
}
