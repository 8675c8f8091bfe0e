//! The time limit of a request. It begins again whenever bytes are sent or received, so a slow link only takes longer.

use chronik_base::remote::store::StoreError;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

tokio::task_local! {
    /// `object_store` passes nothing from its caller to its HTTP client, but calls it in the same task.
    static OF_TASK: Progress;
}

/// When a request last made progress.
#[derive(Clone, Debug)]
pub struct Progress(Arc<Mutex<Instant>>);

impl Progress {
    pub fn start() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    /// That of the request which runs [`Progress::within`] this task.
    pub fn of_task() -> Self {
        OF_TASK.try_with(Self::clone).unwrap_or_else(|_| Self::start())
    }

    pub fn within<F: Future>(self, request: F) -> impl Future<Output = F::Output> {
        OF_TASK.scope(self, request)
    }

    pub fn record(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    fn last(&self) -> Instant {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a request until it has made no progress for `limit`. The timer belongs to `runtime`: the caller needs none.
    pub async fn watch<T>(
        &self,
        runtime: &Handle,
        limit: Duration,
        request: impl Future<Output = T>,
    ) -> Result<T, StoreError> {
        let mut request = pin!(request);
        loop {
            let last = self.last();
            let limited = {
                let _entered = runtime.enter();
                timeout_at(last + limit, &mut request)
            };
            match limited.await {
                Ok(outcome) => return Ok(outcome),
                Err(_) if self.last() > last => {}
                Err(_) => {
                    let ms = limit.as_millis();
                    let why = format!("the store has not answered in {ms} ms (remote.request_timeout_ms)");
                    return Err(StoreError::Failed(why));
                }
            }
        }
    }
}
