//! Why a change has failed, and remarks on standard error.

use crate::text::printable_lines;
use chronik_client::ClientError;
use chronik_client::security::BadSecurity;
use std::io::{self, Write};
use std::process::ExitCode;

/// Why a command failed.
#[derive(Debug)]
pub enum Failure {
    /// Invalid arguments or configuration.
    Usage(String),
    /// Other errors, with a hint if possible.
    Failed(String),
    /// The cluster does not answer now. Another attempt may succeed.
    Unavailable(String),
    /// The command has answered its question with no.
    No,
    /// The reader of the output has exited (`chronik … | head`), which is not an error.
    OutputClosed,
}

impl Failure {
    pub fn usage(what: impl Into<String>) -> Self {
        Self::Usage(what.into())
    }

    pub fn failed(what: impl Into<String>) -> Self {
        Self::Failed(what.into())
    }

    /// Fails with all these messages, if there are any.
    pub fn all(failed: Vec<String>) -> Result<(), Self> {
        if failed.is_empty() { Ok(()) } else { Err(Self::failed(failed.join("\n"))) }
    }

    /// Adds a line to the message.
    pub fn with_hint(mut self, hint: &str) -> Self {
        if let Self::Failed(what) | Self::Unavailable(what) = &mut self {
            *what = format!("{what}\n  {hint}");
        }
        self
    }

    /// The error message.
    pub fn text(&self) -> &str {
        match self {
            Self::Usage(what) | Self::Failed(what) | Self::Unavailable(what) => what,
            Self::No => "the answer is no",
            Self::OutputClosed => "standard output was closed",
        }
    }

    /// Prints the error and returns the exit code.
    pub fn report(self) -> ExitCode {
        let (what, code) = match self {
            Self::Usage(what) => (what, 2),
            Self::Failed(what) | Self::Unavailable(what) => (what, 1),
            Self::No => return ExitCode::from(3),
            Self::OutputClosed => return ExitCode::SUCCESS,
        };
        note(&format!("chronik: {what}"));
        ExitCode::from(code)
    }
}

impl From<io::Error> for Failure {
    /// For errors of writing to standard output. Errors of other input and output are converted where they occur, with
    /// the name of the file.
    fn from(why: io::Error) -> Self {
        match why.kind() {
            io::ErrorKind::BrokenPipe => Self::OutputClosed,
            _ => Self::failed(format!("cannot write to standard output: {why}")),
        }
    }
}

impl From<BadSecurity> for Failure {
    fn from(why: BadSecurity) -> Self {
        Self::Usage(why.0)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let kind = if error.is_transient() { Self::Unavailable } else { Self::Failed };
        kind(crate::hints::explained(&error))
    }
}

/// Prints a line to standard error. If that is closed, the command must not end as a success.
pub fn note(text: &str) {
    let _ = writeln!(io::stderr(), "{}", printable_lines(text));
}
