//! ChronikOperation (key 20001). Commands and reports for which Kafka has no API. ApiVersions does not list it: a broker serves
//! it if it supports the feature `chronik.operations`.

use crate::wire::Str;
use bytes::Bytes;

message! {
    pub struct ChronikOperationRequest flexible 0;
    name: Str [since(0)];
    /// JSON.
    request: Bytes [since(0)];
}

message! {
    pub struct ChronikOperationResponse flexible 0;
    throttle_time_ms: i32 [since(0)];
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
    /// JSON.
    report: Bytes [since(0)];
}

api!(ChronikOperationRequest => ChronikOperationResponse, key 20001, versions 0..=0);
