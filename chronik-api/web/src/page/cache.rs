//! A cache for the data of the page, which concurrent requests share.

use crate::http::Answer;
use chronik_runtime::lock;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;

/// The maximum number of responses in the cache: a few megabytes in the worst case.
const ANSWERS_MAX: usize = 32;

/// A response that is complete or in preparation.
struct Entry<T> {
    key: String,
    since: Instant,
    answer: Arc<OnceCell<T>>,
}

/// A cache of responses. Concurrent requests for the same key wait for one response.
pub(super) struct ResponseCache<T = Answer> {
    max_age: Duration,
    entries: Mutex<VecDeque<Entry<T>>>,
}

impl<T: Clone> ResponseCache<T> {
    pub fn new(max_age: Duration) -> Self {
        Self { max_age, entries: Mutex::default() }
    }

    pub fn clear(&self) {
        lock(&self.entries).clear();
    }

    /// Returns the response for `key`. If there is none, `prepare` creates it.
    pub async fn get(&self, key: &str, prepare: impl Future<Output = T>) -> T {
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[tokio::test]
    async fn concurrent_requests_share_one_response() {
        let shared: ResponseCache = ResponseCache::new(Duration::from_millis(50));
        let prepared = AtomicU32::new(0);
        let ask = |key: &'static str| {
            shared.get(key, async {
                tokio::time::sleep(Duration::from_millis(100)).await;
                crate::http::refuse(hyper::StatusCode::OK, prepared.fetch_add(1, Ordering::Relaxed).to_string())
            })
        };
        let (a, b, other) = tokio::join!(ask("a"), ask("a"), ask("other"));
        assert_eq!((a.clone().err() == b.err(), a.err() == other.err()), (true, false));
        assert_eq!(prepared.load(Ordering::Relaxed), 2);
        tokio::time::sleep(Duration::from_millis(60)).await;
        let _ = ask("a").await;
        assert_eq!(prepared.load(Ordering::Relaxed), 3, "an expired response was returned");
        for _ in 0..ANSWERS_MAX + 5 {
            let _ = tokio::time::timeout(Duration::ZERO, ask("cancelled")).await;
        }
        assert!(shared.entries.lock().expect("nobody panicked").len() <= ANSWERS_MAX);
    }
}
