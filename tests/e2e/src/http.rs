//! Requests to `/faults` and `/copies`.

use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Sends `METHOD PATH` to the Kafka port at this address. Panics unless it succeeds.
pub fn request(address: &str, request: &str, body: &Value) -> Value {
    let mut stream = TcpStream::connect(address).unwrap_or_else(|why| panic!("{address}: {why}"));
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a socket");
    let body = body.to_string();
    let head = "host: localhost\r\ncontent-type: application/json\r\nconnection: close";
    let text = format!("{request} HTTP/1.1\r\n{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(text.as_bytes()).expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("a response");
    assert!(answer.starts_with("HTTP/1.1 20"), "{request} {body}: {answer}");
    serde_json::from_str(answer.split_once("\r\n\r\n").expect("a head").1).expect("JSON")
}
