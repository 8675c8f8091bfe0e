//! The order in which persons get their views.
//!
//! A request first takes one of its person's few permits, and then waits for the thread. So it waits behind at most
//! [`VIEWS_PER_PERSON_MAX`] requests of each other person, however many these have sent.

use super::limits::LimitForEach;
use crate::http::{Error, refuse};
use chronik_core::security::Principal;
use hyper::StatusCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A browser asks for the state and for the details of its view at once.
const VIEWS_PER_PERSON_MAX: usize = 2;
/// The answers for persons that are made at a time. So any number of browsers takes at most one processor.
const THREADS_MAX: usize = 1;
/// For each of the two waits. With the time for a sample, they are below the timeout of the browser.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Each connection of the console has at most one request that waits here.
pub(super) struct Limiter {
    persons: LimitForEach<Principal>,
    threads: Arc<Semaphore>,
}

impl Default for Limiter {
    fn default() -> Self {
        Self { persons: LimitForEach::new(VIEWS_PER_PERSON_MAX), threads: Arc::new(Semaphore::new(THREADS_MAX)) }
    }
}

impl Limiter {
    pub(crate) async fn of_person(&self, person: &Principal) -> Result<OwnedSemaphorePermit, Error> {
        take(self.persons.of(person), StatusCode::TOO_MANY_REQUESTS, "You have too many views open.").await
    }

    pub async fn of_thread(&self) -> Result<OwnedSemaphorePermit, Error> {
        let why = "This node is busy with the views of other visitors.";
        take(self.threads.clone(), StatusCode::SERVICE_UNAVAILABLE, why).await
    }
}

async fn take(limit: Arc<Semaphore>, status: StatusCode, why: &str) -> Result<OwnedSemaphorePermit, Error> {
    match tokio::time::timeout(TIMEOUT, limit.acquire_owned()).await {
        Ok(Ok(permit)) => Ok(permit),
        _ => refuse(status, format!("{why} Try again in a moment.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    #[tokio::test]
    async fn the_many_requests_of_one_person_do_not_delay_another() {
        let (limiter, served) = (Limiter::default(), RefCell::new(Vec::new()));
        let ask = async |name: &'static str| {
            let _own = limiter.of_person(&Principal::user(name)).await.expect("a turn");
            let _thread = limiter.of_thread().await.expect("a thread");
            tokio::task::yield_now().await;
            served.borrow_mut().push(name);
        };
        futures_util::future::join_all(["anna"; 20].into_iter().chain(["boris"]).map(ask)).await;
        assert_eq!(served.borrow().iter().position(|name| *name == "boris"), Some(VIEWS_PER_PERSON_MAX));
    }
}
