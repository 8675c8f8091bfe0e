//! Requests to `/faults` and `/copies`.

use chronik_kit::http::Request;
use serde_json::Value;

/// Sends `METHOD PATH` to the Kafka port at this address. Panics unless it succeeds.
pub fn request(address: &str, request: &str, body: &Value) -> Value {
    let answer = Request::new(request).json(&body.to_string()).send(address);
    let answer = answer.unwrap_or_else(|why| panic!("{address}: {why}"));
    assert!((200..210).contains(&answer.status), "{request} {body}: {answer}");
    serde_json::from_str(&answer.body).expect("JSON")
}
