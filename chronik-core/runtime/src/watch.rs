//! A value whose changes tasks can wait for, like `tokio::sync::watch`. That one distributes waiting tasks at random, so
//! that a simulation could not repeat a run.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use tokio::sync::Notify;

struct Shared<T> {
    value: RwLock<T>,
    /// Incremented by each change.
    version: AtomicU64,
    is_closed: AtomicBool,
    changed: Notify,
}

impl<T> Shared<T> {
    fn borrow(&self) -> Ref<'_, T> {
        // The value is replaced as a whole, so it is valid after a panic.
        Ref(self.value.read().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Changes the value.
pub struct Sender<T>(Arc<Shared<T>>);

/// Reads the value and waits for changes.
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

/// A borrowed value. It delays changes, so it must be dropped soon.
pub struct Ref<'a, T>(RwLockReadGuard<'a, T>);

/// The sender was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the value does not change any more")]
pub struct Closed;

/// Creates a value with its first receiver.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let shared = Arc::new(Shared {
        value: RwLock::new(value),
        version: AtomicU64::new(0),
        is_closed: AtomicBool::new(false),
        changed: Notify::new(),
    });
    (Sender(shared.clone()), Receiver { shared, seen: 0 })
}

impl<T> Sender<T> {
    /// Replaces the value and wakes all waiting tasks. Returns the previous value.
    pub fn send_replace(&self, value: T) -> T {
        let previous = {
            let mut current = self.0.value.write().unwrap_or_else(PoisonError::into_inner);
            self.0.version.fetch_add(1, Ordering::Release);
            std::mem::replace(&mut *current, value)
        };
        self.0.changed.notify_waiters();
        previous
    }

    pub fn borrow(&self) -> Ref<'_, T> {
        self.0.borrow()
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.is_closed.store(true, Ordering::Release);
        self.0.changed.notify_waiters();
    }
}

impl<T> Receiver<T> {
    pub fn borrow(&self) -> Ref<'_, T> {
        self.shared.borrow()
    }

    /// Returns the value, and marks it as seen.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        let value = self.shared.borrow();
        self.seen = self.shared.version.load(Ordering::Acquire);
        value
    }

    /// Waits for a value that was not seen yet, and marks it as seen.
    pub async fn changed(&mut self) -> Result<(), Closed> {
        loop {
            let mut notified = std::pin::pin!(self.shared.changed.notified());
            // Registered before the check, so that no change is missed.
            notified.as_mut().enable();
            let version = self.shared.version.load(Ordering::Acquire);
            if version != self.seen {
                self.seen = version;
                return Ok(());
            }
            if self.shared.is_closed.load(Ordering::Acquire) {
                return Err(Closed);
            }
            notified.await;
        }
    }

    /// Waits until the value fulfils a condition.
    pub async fn wait_for(&mut self, mut condition: impl FnMut(&T) -> bool) -> Result<Ref<'_, T>, Closed> {
        loop {
            if condition(&self.borrow_and_update()) {
                return Ok(self.shared.borrow());
            }
            self.changed().await?;
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone(), seen: self.seen }
    }
}

impl<T> Deref for Ref<'_, T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn waiting_tasks_see_every_last_value_and_the_end() {
        let (sender, mut receiver) = channel(0);
        let mut other = receiver.clone();
        let waiting = tokio::spawn(async move { other.wait_for(|value| *value == 3).await.map(|value| *value) });
        for value in 1..=3 {
            assert_eq!(sender.send_replace(value), value - 1);
            assert_eq!(receiver.changed().await, Ok(()));
            assert_eq!(*receiver.borrow(), value);
            tokio::task::yield_now().await;
        }
        assert_eq!(waiting.await.expect("no panic"), Ok(3));
        drop(sender);
        assert_eq!(receiver.changed().await, Err(Closed));
        assert_eq!(receiver.wait_for(|value| *value == 3).await.map(|value| *value), Ok(3));
    }
}
