//! Storage for pending calls. A plug-in identifies a call by its context, which is the slot's number.
//!
//! A slot holds the memory of a call until the plug-in has completed it, even if the call has already failed for its
//! caller. If a plug-in never completes a call, this memory is never reused, but the plug-in cannot access freed
//! memory. If a context is used a second time, its slot is empty or has a later generation.
//!
//! Invariant: the thread that changes a slot's state from [`CALL`] has exclusive access to its [`Op`]. The thread that
//! ends the call also has exclusive access to the lent memory. Until then only the plug-in accesses that memory, and it
//! does not move.

use crate::kept::Kept;
use crate::log::{FailureReason, Lent, Log, Op, Waiter};
use crate::numbers::{self, CALL, GENERATION_SHIFT, KIND};
use crate::slab::{Cell, LocalCells, Slab};
use bytes::Bytes;
use chronik_base::payload::SharedBytes;
use chronik_base::wal::Run;
use std::cell::UnsafeCell;
use std::hint::cold_path;
use std::mem::{ManuallyDrop, MaybeUninit};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

/// Replaces the kind in [`Slot::state`] when no call is pending.
const ENDED: u64 = 0;
/// Replaces the kind: the call has failed for its caller, but the plug-in may still use the lent memory.
const GIVEN_UP: u64 = 1;
/// Replaces the kind while a thread inspects the [`Op`] of a pending call.
const LOCKED: u64 = 3;

/// Number of a slot's last calls log_contexts logs are remembered, to report plug-ins that complete a call twice.
const LOGS_REMEMBERED: usize = 4;

#[repr(C, align(64))]
pub(crate) struct Slot {
    /// The number of the last call, with its status in place of the kind.
    state: AtomicU64,
    /// The logs of the last calls, by their contexts.
    log_contexts: [AtomicU64; LOGS_REMEMBERED],
    op: UnsafeCell<MaybeUninit<Op>>,
    lent: UnsafeCell<Lent>,
}

// SAFETY: all fields are Send, and the state grants exclusive access.
unsafe impl Sync for Slot {}

static SLOTS: Slab<Slot> = Slab::new();

thread_local! {
    static LOCAL: LocalCells<Slot> = const { LocalCells::new() };
}

impl Cell for Slot {
    fn new(index: usize) -> Self {
        Self {
            state: AtomicU64::new(numbers::first(ENDED, index)),
            log_contexts: Default::default(),
            op: UnsafeCell::new(MaybeUninit::uninit()),
            lent: UnsafeCell::new(Lent::NOTHING),
        }
    }

    fn slab() -> &'static Slab<Self> {
        &SLOTS
    }

    #[inline(always)]
    fn with_local<R>(act: impl FnOnce(&LocalCells<Self>) -> R) -> Option<R> {
        LOCAL.try_with(act).ok()
    }
}

/// A slot without a call, and its memory for the next one.
pub(crate) struct FreeSlot(&'static Slot);

impl FreeSlot {
    #[inline(always)]
    pub fn take() -> Self {
        Self(SLOTS.take())
    }

    /// The memory that the plug-in will use. It does not move until the call has completed.
    #[inline(always)]
    pub fn lent(&mut self) -> &mut Lent {
        // SAFETY: `FreeSlot` has exclusive access.
        unsafe { &mut *self.0.lent.get() }
    }

    /// Registers the call before it is made. Returns its context.
    #[inline(always)]
    pub fn start(self, op: Op) -> u64 {
        let slot = self.0;
        std::mem::forget(self);
        let number = slot.state.load(Ordering::Relaxed).wrapping_add(1 << GENERATION_SHIFT) | CALL;
        slot.log_contexts(number).store(op.log.context(), Ordering::Relaxed);
        // SAFETY: `FreeSlot` had exclusive access, which ends below.
        unsafe { (*slot.op.get()).write(op) };
        slot.state.store(number, Ordering::Release);
        number
    }

    /// Same as dropping, but can be inlined.
    #[inline(always)]
    fn put_back(self) {
        let mut free_slot = ManuallyDrop::new(self);
        free_slot.lent().clear();
        SLOTS.put_back(free_slot.0);
    }
}

impl Drop for FreeSlot {
    fn drop(&mut self) {
        FreeSlot(self.0).put_back();
    }
}

/// A call that is no longer pending. Its owner must drop it outside all locks, since this drops the call's memory and
/// waiter.
pub(crate) struct Call(&'static Slot);

impl Deref for Call {
    type Target = Op;

    #[inline(always)]
    fn deref(&self) -> &Op {
        // SAFETY: initialised before the call became pending, and `Call` has exclusive access.
        unsafe { (*self.0.op.get()).assume_init_ref() }
    }
}

impl DerefMut for Call {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut Op {
        // SAFETY: as above.
        unsafe { (*self.0.op.get()).assume_init_mut() }
    }
}

impl Call {
    /// An append's run, to return it to the caller. The plug-in may still keep its bytes.
    #[cold]
    pub fn run(&self) -> Option<Run> {
        // SAFETY: `Call` has exclusive access.
        unsafe { &*self.0.lent.get() }.run().cloned()
    }

    /// Same as dropping, but can be inlined. Frees the slot; bytes that the plug-in keeps move to their [`Kept`].
    #[inline(always)]
    pub fn end(self) {
        let Self(slot) = *ManuallyDrop::new(self);
        // SAFETY: initialised before the call became pending, and not accessed after this.
        let Op { log, waiter, kept, keeps_head, .. } = unsafe { (*slot.op.get()).assume_init_read() };
        let mut free_slot = FreeSlot(slot);
        match kept {
            None => {}
            Some(kept) if keeps_head => return keep_slot(kept, free_slot),
            Some(kept) => kept.store(free_slot.lent().take_shared()),
        }
        free_slot.put_back();
        drop(log);
        // The waiter is nearly always gone. Checking here avoids the call of its drop function.
        if !matches!(waiter, Waiter::Nobody) {
            cold_path();
            drop(waiter);
        } else {
            std::mem::forget(waiter);
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        Call(self.0).end();
    }
}

/// A slot that stays in use because the plug-in also keeps the append's first slice, which is stored in the slot.
struct KeptSlot(#[expect(dead_code, reason = "it is there to be dropped")] FreeSlot);

impl AsRef<[u8]> for KeptSlot {
    fn as_ref(&self) -> &[u8] {
        &[]
    }
}

#[cold]
fn keep_slot(kept: &'static Kept, free_slot: FreeSlot) {
    kept.store(SharedBytes::from_elem(Bytes::from_owner(KeptSlot(free_slot)), 1));
}

impl Slot {
    fn log_contexts(&self, number: u64) -> &AtomicU64 {
        &self.log_contexts[(number >> GENERATION_SHIFT) as usize % LOGS_REMEMBERED]
    }

    /// Ends the call with this number if it is pending or was given up.
    #[cold]
    fn end(&'static self, number: u64) -> Lookup {
        loop {
            let state = self.state.load(Ordering::Acquire);
            let was = match state ^ number ^ CALL {
                LOCKED => {
                    thread::yield_now();
                    continue;
                }
                was @ (CALL | GIVEN_UP) => was,
                _ => break,
            };
            if self.state.compare_exchange(state, number ^ CALL, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
                return if was == CALL { Lookup::Call(Call(self)) } else { Lookup::GivenUp(Call(self)) };
            }
        }
        let generations =
            (self.state.load(Ordering::Relaxed) >> GENERATION_SHIFT).wrapping_sub(number >> GENERATION_SHIFT);
        let known = generations < LOGS_REMEMBERED as u64;
        Lookup::Unknown(Unknown(if known { self.log_contexts(number).load(Ordering::Relaxed) } else { NO_LOG }))
    }

    /// Locks the slot if `which` accepts its state, and calls `inspect` with the call, which returns the new status.
    fn inspect(&self, which: impl Fn(u64) -> bool, inspect: impl FnOnce(&mut Op, u64) -> u64) {
        loop {
            let state = self.state.load(Ordering::Acquire);
            match state & KIND {
                LOCKED => thread::yield_now(),
                CALL | GIVEN_UP if which(state) => {
                    let looked_at = state | LOCKED;
                    if self.state.compare_exchange(state, looked_at, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
                        // SAFETY: `LOCKED` grants exclusive access.
                        let op = unsafe { (*self.op.get()).assume_init_mut() };
                        let new = inspect(op, state & KIND);
                        self.state.store(state & !KIND | new, Ordering::Release);
                        return;
                    }
                }
                _ => return,
            }
        }
    }
}

/// No log has this number.
const NO_LOG: u64 = 0;

/// The result of looking up a context that a plug-in has passed.
pub(crate) enum Lookup {
    Call(Call),
    /// A call that the host had already failed. Its memory can be reused now.
    GivenUp(Call),
    /// No pending call has this context.
    Unknown(Unknown),
}

/// The number of the log that the call belonged to, if known.
pub(crate) struct Unknown(u64);

impl Unknown {
    pub(crate) fn log(&self) -> Option<Arc<Log>> {
        numbers::find_log(self.0)
    }
}

/// Looks up and removes a call that the plug-in has completed.
#[inline(always)]
pub(crate) fn take(context: u64) -> Lookup {
    let Some(slot) = SLOTS.get(numbers::index(context)).filter(|_| context & KIND == CALL) else {
        cold_path();
        return Lookup::Unknown(Unknown(NO_LOG));
    };
    match slot.state.compare_exchange(context, context ^ CALL, Ordering::AcqRel, Ordering::Relaxed) {
        Ok(_) => Lookup::Call(Call(slot)),
        Err(_) => slot.end(context),
    }
}

/// Handles `keep`: keeps the bytes of a pending append valid after its completion. Returns the number for `release`, or
/// zero if there is no such append.
pub(crate) fn keep(context: u64) -> u64 {
    let Some(slot) = SLOTS.get(numbers::index(context)).filter(|_| context & KIND == CALL) else { return NO_LOG };
    let mut number = NO_LOG;
    slot.inspect(
        |state| state & !KIND == context & !KIND,
        |op, state| {
            if op.is_append() && op.kept.is_none_or(Kept::keep_again) {
                op.keeps_head = true;
                number = op.kept.get_or_insert_with(Kept::begin).number();
            }
            state
        },
    );
    number
}

/// Fails the calls that `which` selects. Their memory stays allocated until the plug-in completes them.
pub(crate) fn give_up(which: impl Fn(&Op) -> Option<FailureReason>) {
    let mut given_up = Vec::new();
    for slot in SLOTS.all() {
        slot.inspect(
            |state| state & KIND == CALL,
            |op, state| {
                let Some(reason) = which(op) else { return state };
                given_up.push((op.log.to_arc(), op.stop_waiting(), reason));
                GIVEN_UP
            },
        );
    }
    // After the slots are unlocked, because completing a waiter may drop other calls.
    for (log, waiter, reason) in given_up {
        waiter.fail(&log, &reason);
    }
}
