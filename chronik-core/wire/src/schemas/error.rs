//! Why the registry refuses a request.

use chronik_core::schemas::Refusal;
use serde::{Deserialize, Serialize};

pub use chronik_core::schemas::code;

/// The body of every error of Confluent's API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// One of [`code`].
    pub error_code: u32,
    #[serde(default)]
    pub message: String,
}

impl Error {
    pub fn new(error_code: u32, message: impl Into<String>) -> Self {
        Self { error_code, message: message.into() }
    }

    /// The status in HTTP: the first three digits.
    pub fn status(&self) -> u16 {
        let mut code = self.error_code;
        while code > 999 {
            code /= 10;
        }
        code as u16
    }

    /// Whether another attempt may succeed. A deletion whose outcome is unknown must not be repeated.
    pub fn is_transient(&self) -> bool {
        matches!(self.status(), 408 | 429 | 502..=504) && self.error_code != code::OUTCOME_UNKNOWN
    }
}

impl From<Refusal> for Error {
    fn from(Refusal { code, message }: Refusal) -> Self {
        Self { error_code: code, message }
    }
}
