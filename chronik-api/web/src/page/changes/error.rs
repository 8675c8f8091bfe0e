//! Why a change, or other work on a client, has failed.

use crate::http;
use chronik_admin::failure::Failure;
use chronik_admin::plans::Refusal;
use chronik_client::ClientError;
use chronik_kafka::callers::CallerError;
use chronik_proto_kafka::ErrorCode;
use hyper::StatusCode;
use std::fmt;
use std::sync::Arc;

const WITHOUT_RIGHT: &str =
    "You lack the right for it, or a rule denies it. An administrator gives rights with `chronik acl add`.";
const WITHOUT_NODE: &str = "A node that this needs is down or busy. `chronik cluster status` names the nodes that are down: \
                            start them, and try again.";

/// Each text is for users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::page) enum Error {
    /// The request is wrong.
    Invalid(String),
    /// The person lacks a right.
    Denied(String),
    /// The cluster has refused it.
    Failed(String),
    /// It had no effect, and another attempt may succeed.
    Unavailable(String),
    /// It may have had its effect.
    Unknown(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Invalid(why) | Self::Denied(why) | Self::Failed(why) | Self::Unavailable(why) | Self::Unknown(why)) =
            self;
        f.write_str(why)
    }
}

impl From<&ClientError> for Error {
    fn from(why: &ClientError) -> Self {
        // The request of a person was not passed on.
        if let ClientError::Broken { why, .. } = why
            && let Some(refusal) = why.get_ref().and_then(|inner| inner.downcast_ref::<CallerError>())
        {
            return refusal.clone().into();
        }
        let kind = match why.code() {
            Some(
                ErrorCode::TOPIC_AUTHORIZATION_FAILED
                | ErrorCode::GROUP_AUTHORIZATION_FAILED
                | ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            ) => return Self::Denied(format!("{why}\n{WITHOUT_RIGHT}")),
            // Clients repeat requests with these codes, but they prove that nothing was changed.
            Some(
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                | ErrorCode::UNKNOWN_TOPIC_ID
                | ErrorCode::THROTTLING_QUOTA_EXCEEDED,
            ) => Self::Failed,
            _ if why.is_transient() => return Self::Unavailable(format!("{why}\n{WITHOUT_NODE}")),
            _ => Self::Failed,
        };
        kind(why.to_string())
    }
}

impl From<ClientError> for Error {
    fn from(why: ClientError) -> Self {
        Self::from(&why)
    }
}

impl From<Arc<ClientError>> for Error {
    fn from(why: Arc<ClientError>) -> Self {
        Self::from(&*why)
    }
}

impl From<CallerError> for Error {
    fn from(why: CallerError) -> Self {
        let kind = match why {
            CallerError::Lost(_) => Self::Unknown,
            CallerError::TooLarge { .. } | CallerError::Refused(..) => Self::Failed,
            CallerError::Throttled(_) | CallerError::Unreachable(_) | CallerError::Busy(_) => Self::Unavailable,
        };
        kind(why.to_string())
    }
}

impl From<Failure> for Error {
    fn from(why: Failure) -> Self {
        match why {
            Failure::Usage(why) => Self::Invalid(why),
            Failure::Unavailable(why) => Self::Unavailable(why),
            other => Self::Failed(other.text().to_owned()),
        }
    }
}

impl From<Refusal> for Error {
    fn from(why: Refusal) -> Self {
        match why {
            Refusal::Client(why) => why.into(),
            Refusal::Other(why) => why.into(),
        }
    }
}

impl From<http::Error> for Error {
    fn from(http::Error(status, why): http::Error) -> Self {
        match status {
            StatusCode::BAD_REQUEST => Self::Invalid(why),
            StatusCode::FORBIDDEN => Self::Denied(why),
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => Self::Unavailable(why),
            _ => Self::Failed(why),
        }
    }
}

impl From<Error> for http::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Invalid(why) => Self(StatusCode::BAD_REQUEST, why),
            Error::Denied(why) => Self(StatusCode::FORBIDDEN, why),
            Error::Failed(why) => Self(StatusCode::CONFLICT, why),
            Error::Unavailable(why) => Self(StatusCode::SERVICE_UNAVAILABLE, why),
            Error::Unknown(why) => {
                let why = format!("The result is not known, so check it before you try again: {why}");
                Self(StatusCode::GATEWAY_TIMEOUT, why)
            }
        }
    }
}
