//! Queries and responses of the data routes of the page, and a cache that concurrent requests share.

use super::document;
use bytes::Bytes;
use chronik_host::runtime::lock;
use http_body_util::Full;
use hyper::{Response, StatusCode};
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;

/// The maximum number of responses in the cache: a few megabytes in the worst case.
const ANSWERS_MAX: usize = 32;

/// A JSON response.
#[derive(Clone, Debug)]
pub(super) struct Answer {
    pub status: StatusCode,
    pub body: Bytes,
}

impl Answer {
    pub fn json(value: &Value) -> Self {
        Self { status: StatusCode::OK, body: value.to_string().into() }
    }

    pub fn into_response(self) -> Response<Full<Bytes>> {
        document::response(self.status, "application/json", self.body)
    }
}

/// An error response. `why` is a message for users.
pub(super) fn refused(status: StatusCode, why: impl Into<String>) -> Answer {
    Answer { status, ..Answer::json(&json!({ "error": why.into() })) }
}

/// A response that is complete or in preparation.
struct Entry {
    key: String,
    since: Instant,
    answer: Arc<OnceCell<Answer>>,
}

/// A cache of responses. Concurrent requests for the same key wait for one response.
pub(super) struct ResponseCache {
    max_age: Duration,
    entries: Mutex<VecDeque<Entry>>,
}

impl ResponseCache {
    pub fn new(max_age: Duration) -> Self {
        Self { max_age, entries: Mutex::default() }
    }

    pub fn clear(&self) {
        lock(&self.entries).clear();
    }

    /// Returns the response for `key`. If there is none, `prepare` creates it.
    pub async fn get(&self, key: &str, prepare: impl Future<Output = Answer>) -> Answer {
        let answer = {
            let mut entries = lock(&self.entries);
            // Responses in preparation stay, however old they are.
            entries.retain(|entry| entry.since.elapsed() < self.max_age || !entry.answer.initialized());
            match entries.iter().find(|entry| entry.key == key) {
                Some(entry) => entry.answer.clone(),
                None => {
                    if entries.len() >= ANSWERS_MAX {
                        entries.pop_front();
                    }
                    let answer = Arc::new(OnceCell::new());
                    entries.push_back(Entry { key: key.to_owned(), since: Instant::now(), answer: answer.clone() });
                    answer
                }
            }
        };
        // If the request that prepares the response is cancelled, the next waiting request prepares it.
        answer.get_or_init(|| prepare).await.clone()
    }
}

/// Parses a query string. If a parameter occurs twice, the last value applies.
pub(super) fn parameters(query: &str) -> BTreeMap<String, String> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
        .map(|(key, value)| (decoded(key), decoded(value)))
        .collect()
}

/// Decodes percent-encoding. Invalid codes stay as they are, and invalid UTF-8 is replaced.
fn decoded(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, behind)) = rest.split_first() {
        let digit = |place: usize| behind.get(place).and_then(|digit| char::from(*digit).to_digit(16));
        match (first, digit(0), digit(1)) {
            (b'%', Some(high), Some(low)) => {
                bytes.push((high * 16 + low) as u8);
                rest = &behind[2..];
                continue;
            }
            (b'+', ..) => bytes.push(b' '),
            _ => bytes.push(*first),
        }
        rest = behind;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[test]
    fn queries_are_decoded_and_invalid_codes_are_kept() {
        let read = parameters("name=a%26b%3D%C3%A4+c&x&&bad=%zz%4&name2=%ff%");
        let pairs: Vec<(&str, &str)> = read.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        assert_eq!(pairs, [("bad", "%zz%4"), ("name", "a&b=ä c"), ("name2", "\u{fffd}%"), ("x", "")]);
    }

    #[tokio::test]
    async fn concurrent_requests_share_one_response() {
        let shared = ResponseCache::new(Duration::from_millis(50));
        let prepared = AtomicU32::new(0);
        let ask = |key: &'static str| {
            shared.get(key, async {
                tokio::time::sleep(Duration::from_millis(100)).await;
                Answer::json(&prepared.fetch_add(1, Ordering::Relaxed).into())
            })
        };
        let (a, b, other) = tokio::join!(ask("a"), ask("a"), ask("other"));
        assert_eq!((a.body == b.body, a.body == other.body), (true, false));
        assert_eq!(prepared.load(Ordering::Relaxed), 2);
        tokio::time::sleep(Duration::from_millis(60)).await;
        ask("a").await;
        assert_eq!(prepared.load(Ordering::Relaxed), 3, "an expired response was returned");
        for _ in 0..ANSWERS_MAX + 5 {
            let _ = tokio::time::timeout(Duration::ZERO, ask("cancelled")).await;
        }
        assert!(shared.entries.lock().expect("nobody panicked").len() <= ANSWERS_MAX);
    }
}
