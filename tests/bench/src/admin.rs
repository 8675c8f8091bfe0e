//! Requests to a broker's admin port.

use chronik_kit::http::Request;
use std::time::Duration;

const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Returns the status and body of the response.
pub fn get(address: &str, path: &str) -> Option<(u16, String)> {
    get_with_token(address, path, None)
}

pub fn get_with_token(address: &str, path: &str, token: Option<&str>) -> Option<(u16, String)> {
    let authorization = token.map(|token| format!("authorization: Bearer {token}")).unwrap_or_default();
    let answer = Request::get(path).headers(&authorization).timeout(ANSWER_WITHIN).send(address).ok()?;
    Some((answer.status, answer.body))
}
