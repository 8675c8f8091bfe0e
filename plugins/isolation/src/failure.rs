//! The errors of logs and engines, in one form that passes between the processes.

use crate::wire::{Kind, Message, numbered};
use bytes::Bytes;
use chronik_base::causes::with_causes;
use chronik_base::ids::{LogId, Offset};
use chronik_base::wal::{Cause, EngineError, WalError};

numbered! {
    Code {
        OutOfRange,
        Corrupt,
        /// The log must be opened again.
        Failed,
        /// Like `Failed`. The engine had no free space for an append that the broker had already accepted.
        NoSpace,
        Closed,
        Full,
        Io,
        NotFound,
        AlreadyExists,
        CannotSetAside,
    }
}

/// Why a call has failed.
#[derive(Clone, Debug)]
pub struct Failure {
    pub(crate) code: Code,
    offsets: [Offset; 2],
    pub text: String,
}

impl Failure {
    pub(crate) fn new(code: Code, text: impl Into<String>) -> Self {
        Self { code, offsets: [Offset::ZERO; 2], text: text.into() }
    }

    pub fn failed(text: impl Into<String>) -> Self {
        Self::new(Code::Failed, text)
    }

    pub fn closed() -> Self {
        Self::new(Code::Closed, "it is closed")
    }

    pub(crate) fn encode(self) -> Message {
        Message::new(Kind::Failure, &[self.code as i64, self.offsets[0].0, self.offsets[1].0])
            .with(Bytes::from(self.text))
    }

    pub(crate) fn decode(message: &Message) -> Self {
        let [code, first, second, ..] = message.words;
        Self {
            code: Code::of(code).unwrap_or(Code::Failed),
            offsets: [first, second].map(Offset),
            text: message.text(),
        }
    }

    pub fn of_engine(self, doing: &str, log: LogId) -> EngineError {
        match self.code {
            Code::NotFound => EngineError::NotFound(log),
            Code::AlreadyExists => EngineError::AlreadyExists(log),
            Code::Corrupt => EngineError::Corrupt { log, offset: self.offsets[0], what: self.text },
            Code::Full => EngineError::Full,
            Code::Closed => EngineError::Closed,
            Code::CannotSetAside => EngineError::CannotSetAside,
            _ => EngineError::Io { doing: doing.to_owned(), source: Cause::new(self.text) },
        }
    }
}

impl From<Failure> for WalError {
    fn from(Failure { code, offsets: [first, second], text }: Failure) -> Self {
        match code {
            Code::OutOfRange => Self::OutOfRange { start: first, end: second },
            Code::Corrupt => Self::Corrupt { offset: first },
            Code::Failed | Code::NoSpace => Self::Failed(Cause::new(text)),
            Code::Closed => Self::Closed,
            Code::Full => Self::Full,
            _ => Self::Io(Cause::new(text)),
        }
    }
}

impl From<WalError> for Failure {
    fn from(why: WalError) -> Self {
        let text = why.to_string();
        match why {
            WalError::OutOfRange { start, end } => Self { code: Code::OutOfRange, offsets: [start, end], text },
            WalError::Corrupt { offset } => Self { code: Code::Corrupt, offsets: [offset; 2], text },
            WalError::Failed(cause) => Self::failed(with_causes(&cause)),
            WalError::Closed => Self::closed(),
            WalError::Full => Self::new(Code::Full, text),
            WalError::Io(cause) => Self::new(Code::Io, with_causes(&cause)),
        }
    }
}

impl From<EngineError> for Failure {
    fn from(why: EngineError) -> Self {
        let code = match why {
            EngineError::Corrupt { offset, what, .. } => {
                return Self { code: Code::Corrupt, offsets: [offset; 2], text: what };
            }
            EngineError::NotFound(_) => Code::NotFound,
            EngineError::AlreadyExists(_) => Code::AlreadyExists,
            EngineError::Full => Code::Full,
            EngineError::Closed => Code::Closed,
            EngineError::CannotSetAside => Code::CannotSetAside,
            EngineError::Io { .. } => Code::Io,
        };
        Self::new(code, with_causes(&why))
    }
}
