//! The errors of the routes, with the codes of Confluent's REST Proxy.

use super::V2;
use crate::http::{self, Response};
use chronik_kafka::callers::CallerError;
use chronik_proto_kafka::ErrorCode;
use hyper::StatusCode;
use hyper::header::RETRY_AFTER;
use serde_json::json;
use std::time::Duration;

/// A code begins with its status, except for [`code::RETRY`]. Other statuses have the code that ends in 01.
pub mod code {
    pub const BAD_REQUEST: u32 = 40001;
    pub const UNAUTHORIZED: u32 = 40101;
    pub const FORBIDDEN: u32 = 40301;
    pub const NO_TOPIC: u32 = 40401;
    pub(crate) const NO_PARTITION: u32 = 40402;
    pub const TOO_LARGE: u32 = 41301;
    pub(crate) const MEDIA_TYPE: u32 = 41501;
    pub const INVALID: u32 = 42201;
    pub const THROTTLED: u32 = 42901;
    pub const KAFKA: u32 = 50002;
    /// Status 503.
    pub const RETRY: u32 = 50003;
}

/// When a client should try again, unless a quota says more.
const RETRY_AFTER_USUAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct Refusal {
    pub status: StatusCode,
    pub code: u32,
    pub message: String,
    /// `None` if the same request would fail again.
    pub retry_after: Option<Duration>,
}

impl Refusal {
    pub fn new(code: u32, message: impl Into<String>) -> Self {
        let status = match code {
            code::RETRY => 503,
            ..1000 => code,
            _ => code / 100,
        };
        let retry_after = matches!(code, code::RETRY | code::THROTTLED).then_some(RETRY_AFTER_USUAL);
        let status = StatusCode::from_u16(status as u16).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        Self { status, code, message: message.into(), retry_after }
    }

    /// For an error in a Kafka response about this topic. `words` is the response's message.
    pub fn kafka(error: ErrorCode, words: Option<&str>, topic: &str) -> Self {
        let code = match error {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
                let remedy = "Records need Write or Read, and configurations DescribeConfigs: see `chronik acl add`.";
                return Self::new(code::FORBIDDEN, format!("The caller lacks a right on topic {topic:.250}. {remedy}"));
            }
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC_ID => {
                let remedy = "No route creates a topic: use `chronik topic create`.";
                return Self::new(code::NO_TOPIC, format!("Topic {topic:.250} does not exist. {remedy}"));
            }
            // An internal topic.
            ErrorCode::INVALID_TOPIC_EXCEPTION => code::FORBIDDEN,
            ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => code::TOO_LARGE,
            ErrorCode::INVALID_RECORD | ErrorCode::INVALID_TIMESTAMP => code::INVALID,
            // The next request has another epoch.
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
            | ErrorCode::DUPLICATE_SEQUENCE_NUMBER
            | ErrorCode::INVALID_PRODUCER_EPOCH => code::RETRY,
            _ if error.is_retriable() => code::RETRY,
            _ => code::KAFKA,
        };
        let words = words.map(|words| format!(": {words}")).unwrap_or_default();
        Self::new(code, format!("Topic {topic:.250} answers with {error}{words}"))
    }

    pub(super) fn into_response(self) -> Response {
        let body = json!({"error_code": self.code, "message": self.message});
        self.with_status(http::protected(self.status, V2, body.to_string()))
    }

    /// Gives a response the status and the headers of this refusal.
    pub(super) fn with_status(&self, mut response: Response) -> Response {
        *response.status_mut() = self.status;
        if let Some(pause) = self.retry_after {
            response.headers_mut().insert(RETRY_AFTER, (pause.as_millis().div_ceil(1000) as u64).into());
        }
        response
    }
}

impl From<http::Error> for Refusal {
    fn from(http::Error(status, why): http::Error) -> Self {
        let is_busy = status == StatusCode::SERVICE_UNAVAILABLE;
        Self::new(if is_busy { code::RETRY } else { u32::from(status.as_u16()) * 100 + 1 }, why)
    }
}

impl From<CallerError> for Refusal {
    fn from(why: CallerError) -> Self {
        let message = why.to_string();
        match why {
            CallerError::Throttled(pause) => Self { retry_after: Some(pause), ..Self::new(code::THROTTLED, message) },
            CallerError::TooLarge { .. } => Self::new(code::TOO_LARGE, message),
            CallerError::Refused(..) => Self::new(code::KAFKA, message),
            _ => Self::new(code::RETRY, message),
        }
    }
}
