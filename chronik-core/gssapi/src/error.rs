//! Why a call has failed: the library's words, and a kind for the callers that react differently.

use crate::context::Output;
use crate::library::{COMPLETE, Library, Oid};
use std::ffi::c_int;
use std::{fmt, io};

/// Codes of `krb5.h`.
const SERVICE_UNAVAILABLE: i32 = -1_765_328_355;
const BAD_INTEGRITY: i32 = -1_765_328_353;
const TICKET_EXPIRED: i32 = -1_765_328_352;
const TICKET_NOT_YET_VALID: i32 = -1_765_328_351;
const REPEAT: i32 = -1_765_328_350;
const NOT_US: i32 = -1_765_328_349;
const BAD_KEY_VERSION: i32 = -1_765_328_340;
const KDC_UNREACHABLE: i32 = -1_765_328_228;
const KDC_NOT_RESOLVED: i32 = -1_765_328_164;

/// Codes of `profile.h`: `krb5.conf` includes a file or a directory that cannot be opened.
const INCLUDED_FILE: i32 = -1_429_577_697;
const INCLUDED_DIRECTORY: i32 = -1_429_577_696;

/// `GSS_S_CREDENTIALS_EXPIRED`.
const CREDENTIALS_EXPIRED: u32 = 11 << 16;

/// Types of statuses.
const MAJOR: c_int = 1;
const MINOR: c_int = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The library cannot be loaded.
    NoLibrary,
    /// The acceptor has seen this token before.
    Replay,
    /// The ticket's start time is in the future.
    NotYetValid,
    /// The ticket has expired.
    Expired,
    /// The acceptor cannot read or write its replay cache. The client is not at fault.
    ReplayCache,
    /// The keytab cannot be read, or lacks the principal.
    Keytab,
    /// No key of the acceptor decrypts the ticket.
    NoKey,
    /// No KDC of the realm answers.
    KdcUnreachable,
    Other,
}

/// The text may quote names from a client's token. Escape it for logs and terminals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    kind: ErrorKind,
    message: String,
    /// From [`cause_of`], or zero.
    code: i32,
}

/// Whether the process lacks descriptors or memory. Clients can cause that, and it says nothing about a file.
pub fn is_shortage(why: &io::Error) -> bool {
    why.kind() == io::ErrorKind::OutOfMemory || matches!(why.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

/// The code of the call that has just failed, or the system's error behind it. The library's own codes are negative.
pub(crate) fn cause_of(code: i32) -> i32 {
    match code {
        // The library leaves the cause only in `errno`.
        INCLUDED_FILE | INCLUDED_DIRECTORY => io::Error::last_os_error().raw_os_error().unwrap_or(code),
        _ => code,
    }
}

impl Error {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), code: 0 }
    }

    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// See [`is_shortage`].
    pub fn is_shortage(&self) -> bool {
        self.code > 0 && is_shortage(&io::Error::from_raw_os_error(self.code))
    }

    pub(crate) fn with_code(self, code: i32) -> Self {
        Self { code, ..self }
    }

    /// The same cause in other words.
    pub(crate) fn reworded(&self, kind: ErrorKind, message: String) -> Self {
        Self { kind, message, code: self.code }
    }

    pub(crate) fn other(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Other, message)
    }

    /// Whether this minor status of an acceptor means [`ErrorKind::NoKey`].
    pub(crate) fn is_lack_of_key(minor: u32) -> bool {
        matches!(minor.cast_signed(), BAD_INTEGRITY | NOT_US | BAD_KEY_VERSION)
    }

    /// Describes the statuses of the latest call of this thread: the library keeps the details for each thread.
    pub(crate) fn of_status(library: &'static Library, major: u32, minor: u32) -> Self {
        let code = cause_of(minor.cast_signed());
        let kind = match minor.cast_signed() {
            REPEAT => ErrorKind::Replay,
            TICKET_NOT_YET_VALID => ErrorKind::NotYetValid,
            TICKET_EXPIRED => ErrorKind::Expired,
            KDC_UNREACHABLE | KDC_NOT_RESOLVED | SERVICE_UNAVAILABLE => ErrorKind::KdcUnreachable,
            _ if major == CREDENTIALS_EXPIRED => ErrorKind::Expired,
            _ => ErrorKind::Other,
        };
        // The minor status names the cause. The library gives a number even to the absence of one, and calls it "Success".
        let cause = if minor == 0 { None } else { describe(library, minor, MINOR) };
        let cause = cause.filter(|text| text != "Success" && !text.starts_with("Unknown "));
        let message = cause.or_else(|| describe(library, major, MAJOR));
        Self::new(kind, message.unwrap_or_else(|| format!("GSSAPI status {major:#x}, minor status {minor}")))
            .with_code(code)
    }
}

fn describe(library: &'static Library, status: u32, status_type: c_int) -> Option<String> {
    let mut text = Output::new(library);
    // SAFETY: all pointers are valid during the call.
    let major =
        unsafe { (library.gss_display_status)(&mut 0, status, status_type, Oid::KERBEROS, &mut 0, text.as_mut_ptr()) };
    (major == COMPLETE).then(|| String::from_utf8_lossy(text.bytes()).trim_end_matches(['\0', '.', ' ']).to_owned())
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
