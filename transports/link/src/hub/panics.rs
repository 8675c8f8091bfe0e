//! Reports the panics of a hub's tasks, and starts these again. The state that they share stays valid: see [`crate::lock`].

use futures_util::FutureExt;
use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The pause after a panic that nobody receives.
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) type Payload = Box<dyn Any + Send>;
/// Takes the name of a task and its panic, and returns the pause before the task begins again.
type Receiver = Box<dyn Fn(&'static str, Payload) -> Duration + Send + Sync>;

#[derive(Clone, Default)]
pub(crate) struct Panics(Arc<OnceLock<Receiver>>);

impl Panics {
    pub fn set_receiver(&self, receiver: Receiver) {
        let _ = self.0.set(receiver);
    }

    fn report(&self, task: &'static str, payload: Payload) -> Duration {
        self.0.get().map_or(PAUSE, |receiver| receiver(task, payload))
    }

    /// The caller ends the session. It is then dialled again.
    pub fn report_of_session(&self, payload: Payload) {
        self.report("link session", payload);
    }

    /// Tells the owner of the beginning or the end of a session. Returns false after a panic.
    pub fn tell_owner(&self, tell: impl FnOnce()) -> bool {
        catch_unwind(AssertUnwindSafe(tell)).map_err(|payload| self.report_of_session(payload)).is_ok()
    }

    /// Starts the work again after each panic, until it returns.
    pub async fn keep_running<F: Future<Output = ()>>(self, task: &'static str, mut start: impl FnMut() -> F) {
        while let Err(payload) = AssertUnwindSafe(start()).catch_unwind().await {
            tokio::time::sleep(self.report(task, payload)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lock;
    use std::sync::Mutex;

    #[tokio::test]
    async fn a_task_is_reported_and_begins_again() {
        let reported = Arc::new(Mutex::new(Vec::new()));
        let panics = Panics::default();
        let list = reported.clone();
        panics.set_receiver(Box::new(move |task, _| {
            lock(&list).push(task);
            Duration::ZERO
        }));
        let mut runs = 0;
        let start = || {
            runs += 1;
            let is_last = runs == 3;
            async move { assert!(is_last, "on purpose") }
        };
        panics.keep_running("test", start).await;
        assert_eq!(*lock(&reported), ["test", "test"]);
    }
}
