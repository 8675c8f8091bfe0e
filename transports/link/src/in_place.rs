//! Runs the tasks that send frames on the thread that has woken them.
//!
//! A leader has a frame for each follower, and gRPC and QUIC pass a frame through further tasks. When a task wakes more than one
//! other task, Tokio wakes a second thread. That takes more processor time than sending a small frame.
//!
//! A [`sender`] that is woken during the poll of a [`scope`] is polled by the same thread when that poll ends. By then, all frames
//! of the poll are queued, and one system call sends them. Otherwise a sender is an ordinary task.
//!
//! - **A sender must not block**, because it delays the scope and the other senders. A scope may block.
//! - **The work at the end of a scope is limited.** The senders' own tasks do the rest.
//! - **A runtime with one thread is not affected.** So no other thread delays the Raft plane by running its senders.

use crate::lock;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;

/// Maximum number of senders that one scope runs: enough for two lanes to each of two followers, with three tasks each.
/// A node with more lanes has workers to run the others in parallel.
const SENDERS_MAX: usize = 12;
/// Maximum number of successive polls of a sender that is woken while it runs.
const POLLS_MAX: usize = 4;

thread_local! {
    static WOKEN: RefCell<Woken> = const { RefCell::new(Woken { room: 0, senders: VecDeque::new() }) };
}

/// The senders that this thread will run at the end of its scope.
struct Woken {
    /// How many more it accepts. Zero outside of a scope.
    room: usize,
    senders: VecDeque<Arc<Sender>>,
}

/// Runs a future. After each poll, runs the senders that it has woken. Scopes must not be nested.
pub async fn scope<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let room = if has_workers() { SENDERS_MAX } else { 0 };
    poll_fn(|cx| {
        let scope = Scope::enter(room);
        let polled = future.as_mut().poll(cx);
        scope.run_senders();
        polled
    })
    .await
}

/// Runs a future that scopes may poll. It is a scope itself. A panic is reported by the task that awaits this.
pub async fn sender<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> T {
    if !has_workers() {
        return future.await;
    }
    let (output, result) = oneshot::channel();
    own(Box::pin(async move { drop(output.send(future.await)) })).await;
    result.await.expect("the future has ended")
}

/// Wakes a task such that another thread may run it at once. For work that is worth a second thread.
pub fn wake_in_parallel(waker: &Waker) {
    let room = WOKEN.with_borrow_mut(|woken| std::mem::take(&mut woken.room));
    waker.wake_by_ref();
    WOKEN.with_borrow_mut(|woken| woken.room = room);
}

fn has_workers() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

async fn own(work: Work) {
    let state = State { work: Some(work), is_due: false, outcome: None, task: None };
    let owner = Owner(Arc::new(Sender(Mutex::new(state))));
    scope(poll_fn(|cx| owner.poll(cx))).await;
}

/// One poll of a scope.
struct Scope;

impl Scope {
    fn enter(room: usize) -> Self {
        WOKEN.with_borrow_mut(|woken| woken.room = room);
        Self
    }

    fn next() -> Option<Arc<Sender>> {
        WOKEN.with_borrow_mut(|woken| woken.senders.pop_front())
    }

    fn run_senders(self) {
        while let Some(sender) = Self::next() {
            if sender.run() {
                sender.wake_task();
            }
        }
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        WOKEN.with_borrow_mut(|woken| woken.room = 0);
        // Senders are left only after a panic.
        while let Some(sender) = Self::next() {
            sender.wake_task();
        }
    }
}

/// The lock is not held while the future is polled or dropped.
struct Sender(Mutex<State>);

struct State {
    /// `None` while a thread polls it, and after its end.
    work: Option<Work>,
    /// It was woken while a thread polled it.
    is_due: bool,
    /// Set when it has ended or is cancelled.
    outcome: Option<std::thread::Result<()>>,
    task: Option<Waker>,
}

impl Sender {
    /// Polls the future, unless another thread does. Returns whether its task must run: it has ended, or has more work.
    fn run(self: &Arc<Self>) -> bool {
        let mut state = lock(&self.0);
        let Some(mut work) = state.work.take() else {
            state.is_due = true;
            return false;
        };
        let waker = Waker::from(self.clone());
        for _ in 0..POLLS_MAX {
            state.is_due = false;
            drop(state);
            let polled = catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(&mut Context::from_waker(&waker))));
            state = lock(&self.0);
            if state.outcome.is_some() || !matches!(polled, Ok(Poll::Pending)) {
                state.outcome = Some(polled.map(drop));
                drop(state);
                return true;
            }
            if !state.is_due {
                break;
            }
        }
        state.work = Some(work);
        state.is_due
    }

    fn wake_task(&self) {
        let task = lock(&self.0).task.clone();
        task.into_iter().for_each(Waker::wake);
    }
}

impl Wake for Sender {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut state = lock(&self.0);
        if state.work.is_none() {
            state.is_due = true;
            return;
        }
        drop(state);
        // The thread may be ending.
        if WOKEN.try_with(|woken| woken.borrow_mut().add(self)) != Ok(true) {
            self.wake_task();
        }
    }
}

impl Woken {
    /// Returns whether this thread will run the sender.
    fn add(&mut self, sender: &Arc<Sender>) -> bool {
        if self.room == 0 {
            return false;
        }
        if !self.senders.iter().any(|known| Arc::ptr_eq(known, sender)) {
            self.room -= 1;
            self.senders.push_back(sender.clone());
        }
        true
    }
}

/// Held by the task of a sender. Dropping it drops the future, or lets the thread that polls the future drop it.
struct Owner(Arc<Sender>);

impl Owner {
    fn poll(&self, cx: &mut Context<'_>) -> Poll<()> {
        lock(&self.0.0).task.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
        let has_more = self.0.run();
        let outcome = lock(&self.0.0).outcome.take();
        match outcome {
            Some(Ok(())) => return Poll::Ready(()),
            Some(Err(panic)) => resume_unwind(panic),
            None if has_more => cx.waker().wake_by_ref(),
            None => {}
        }
        Poll::Pending
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let mut state = lock(&self.0.0);
        state.outcome = Some(Ok(()));
        let left = (state.work.take(), state.task.take());
        drop(state);
        drop(left);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread::ThreadId;
    use std::time::Duration;
    use tokio::sync::mpsc;

    /// `block_on` runs a test on a thread that is not a worker.
    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime")
    }

    /// A sender that reports the thread of each poll. Returns when it waits.
    async fn reporting() -> (Waker, mpsc::UnboundedReceiver<ThreadId>) {
        let (report, mut threads) = mpsc::unbounded_channel();
        let (give, waker) = oneshot::channel();
        let mut give = Some(give);
        let mut task = Box::pin(sender(poll_fn(move |cx| {
            give.take().into_iter().for_each(|give| drop(give.send(cx.waker().clone())));
            let _ = report.send(std::thread::current().id());
            Poll::<()>::Pending
        })));
        let (polled, waits) = oneshot::channel();
        let mut polled = Some(polled);
        tokio::spawn(poll_fn(move |cx| {
            let outcome = task.as_mut().poll(cx);
            polled.take().map(|polled| polled.send(()));
            outcome
        }));
        waits.await.expect("it runs");
        threads.recv().await;
        (waker.await.expect("it runs"), threads)
    }

    #[test]
    fn a_scope_runs_the_senders_that_it_wakes_once_and_up_to_a_limit() {
        runtime().block_on(async {
            let here = Some(std::thread::current().id());
            let mut senders = Vec::new();
            for _ in 0..=SENDERS_MAX {
                senders.push(reporting().await);
            }
            scope(async {
                senders[0].0.wake_by_ref();
                senders.iter().for_each(|(waker, _)| waker.wake_by_ref());
                assert!(senders[0].1.is_empty(), "it must run after the poll");
            })
            .await;
            let (_, mut last) = senders.pop().expect("there are some");
            assert_ne!(last.recv().await, here);
            for (_, threads) in &mut senders {
                assert_eq!((threads.try_recv().ok(), threads.try_recv().ok()), (here, None));
            }
        });
    }

    #[test]
    fn otherwise_its_own_task_runs_a_sender() {
        runtime().block_on(async {
            let here = Some(std::thread::current().id());
            let (waker, mut threads) = reporting().await;
            waker.wake_by_ref();
            assert_ne!(threads.recv().await, here, "outside of a scope");
            let (waker, mut threads) = reporting().await;
            scope(async { wake_in_parallel(&waker) }).await;
            assert_ne!(threads.recv().await, here, "in parallel");
            let (waker, mut threads) = reporting().await;
            let failing = scope(async move {
                waker.wake();
                resume_unwind(Box::new(()))
            });
            let failed: Result<(), _> = tokio::spawn(failing).await;
            assert!(failed.is_err() && threads.recv().await.is_some(), "after a panic of the scope");
        });
    }

    #[test]
    fn the_task_of_a_sender_gets_its_output_or_panic_and_can_cancel_it() {
        runtime().block_on(async {
            for number in [Some(7), None] {
                let (give, take) = oneshot::channel::<Option<u8>>();
                let mut task = Box::pin(sender(async { take.await.ok().flatten().expect("a panic for the test") }));
                assert!(poll_fn(|cx| Poll::Ready(task.as_mut().poll(cx).is_pending())).await);
                scope(async { give.send(number) }).await.expect("it waits");
                assert_eq!(tokio::spawn(task).await.ok(), number);
            }
            let (held, released) = oneshot::channel::<()>();
            let waiting = sender(async move {
                let _held = held;
                std::future::pending::<()>().await;
            });
            assert!(tokio::time::timeout(Duration::from_millis(1), waiting).await.is_err());
            assert!(released.await.is_err());
        });
    }

    #[test]
    fn no_wake_up_is_lost_between_threads() {
        runtime().block_on(async {
            let (requests, mut queue) = mpsc::unbounded_channel::<oneshot::Sender<()>>();
            tokio::spawn(sender(async move {
                while let Some(answer) = queue.recv().await {
                    answer.send(()).expect("it waits");
                }
            }));
            let caller = |requests: mpsc::UnboundedSender<_>| async move {
                for _ in 0..2_000 {
                    let (answer, answered) = oneshot::channel();
                    requests.send(answer).expect("it runs");
                    answered.await.expect("an answer");
                }
            };
            let callers = [tokio::spawn(scope(caller(requests.clone()))), tokio::spawn(caller(requests.clone()))];
            scope(caller(requests)).await;
            for caller in callers {
                caller.await.expect("all are answered");
            }
        });
    }
}
