//! The file ranges that [`super::in_files`] has given to callers. Their bytes must not change.
//!
//! A response first holds a range by its descriptor and position: that is a [`Loan`]. Then pipes and sockets refer to its pages
//! in the page cache. The end of that cannot be observed, because the socket of a client on the same machine has these pages,
//! too. A page keeps its bytes when it is removed from its file as a whole. If only a part is removed, the kernel overwrites that
//! part with zeros.
//!
//! | Change | While a loan exists | Afterwards |
//! |---|---|---|
//! | a file is deleted or replaced | the descriptor keeps the bytes | the pages keep them |
//! | its beginning is freed ([`super::free`]) | waits for the loan | frees only whole pages |
//! | its end is truncated ([`super::shorten`]) | replaces the file, or revokes the loan | replaces the file, or detaches the page |

use super::SegmentLog;
use chronik_base::ids::Offset;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

/// The loans of one log. They end on any thread, also after the log was closed and opened again.
#[derive(Default)]
pub struct Loans(Mutex<State>);

#[derive(Default)]
struct State {
    /// By first offset and number. There is one for each response with records of the log.
    active: BTreeMap<(Offset, u64), Weak<Loan>>,
    next_number: u64,
    /// The end of the runs that were lent for sending.
    sent_end: Offset,
    /// The log, if it waits to free the space below this offset.
    waiting: Option<(Offset, Weak<SegmentLog>)>,
}

/// A descriptor of a segment, for reading these offsets.
pub(super) struct Loan {
    loans: Arc<Loans>,
    number: u64,
    offsets: Range<Offset>,
    file: Arc<dyn AsFd + Send + Sync>,
    /// An empty file that takes the place of `file`.
    revoked: OnceLock<Arc<File>>,
}

impl State {
    fn first_lent_below(&self, offset: Offset) -> Option<Offset> {
        self.active.keys().next().map(|(first, _)| *first).filter(|first| *first < offset)
    }
}

impl Loans {
    fn state(&self) -> MutexGuard<'_, State> {
        // Single inserts and removals leave the state valid.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The caller holds the log's lock, and has checked that the log has these runs.
    pub(super) fn lend(
        self: &Arc<Self>,
        file: Arc<dyn AsFd + Send + Sync>,
        offsets: Range<Offset>,
        is_for_sending: bool,
    ) -> Arc<Loan> {
        let mut state = self.state();
        let number = state.next_number;
        state.next_number += 1;
        if is_for_sending {
            state.sent_end = state.sent_end.max(offsets.end);
        }
        let loan = Arc::new(Loan { loans: self.clone(), number, offsets, file, revoked: OnceLock::new() });
        state.active.insert((loan.offsets.start, number), Arc::downgrade(&loan));
        loan
    }

    /// The kernel may still send runs below this offset.
    pub(super) fn sent_end(&self) -> Offset {
        self.state().sent_end
    }

    /// The log's files no longer have the runs from `end` on.
    pub(super) fn record_truncation(&self, end: Offset) {
        let mut state = self.state();
        state.sent_end = state.sent_end.min(end);
    }

    /// The offset below which space may be freed now. If that is less than `start`, the log is woken for the rest.
    pub(super) fn may_free_below(&self, start: Offset, log: &Weak<SegmentLog>) -> Offset {
        let mut state = self.state();
        let Some(first) = state.first_lent_below(start) else { return start };
        state.waiting = Some((start, log.clone()));
        first
    }

    /// The holders of runs after `end` find an empty file from now on. A response then closes its connection.
    pub fn revoke_after(&self, end: Offset) -> io::Result<()> {
        // Dropping a loan takes the lock, so they are filtered without it.
        let mut loans: Vec<_> = self.state().active.values().filter_map(Weak::upgrade).collect();
        loans.retain(|loan| loan.offsets.end > end);
        if !loans.is_empty() {
            let empty = Arc::new(File::open("/dev/null")?);
            for loan in loans {
                loan.revoked.get_or_init(|| empty.clone());
            }
        }
        Ok(())
    }
}

impl AsFd for Loan {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self.revoked.get() {
            Some(empty) => empty.as_fd(),
            None => self.file.as_fd(),
        }
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        let mut state = self.loans.state();
        state.active.remove(&(self.offsets.start, self.number));
        let is_over = state.waiting.as_ref().is_some_and(|(start, _)| state.first_lent_below(*start).is_none());
        let woken = if is_over { state.waiting.take() } else { None };
        drop(state);
        if let Some(log) = woken.and_then(|(_, log)| log.upgrade()) {
            log.free_later();
        }
    }
}
