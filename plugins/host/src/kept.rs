//! Bytes of appends that a plug-in keeps after the append's completion, until it releases them.
//!
//! Invariant: the bytes stay valid while the append is pending and until the plug-in has called `release` as often as
//! it has kept them. They are dropped when both conditions have ended, outside all locks.

use crate::numbers::{self, GENERATION_SHIFT, KEPT, KIND};
use crate::slab::{Cell, LocalCells, Slab};
use chronik_base::payload::SharedBytes;
use std::cell::UnsafeCell;
use std::hint::cold_path;
use std::mem::MaybeUninit;
use std::ptr::drop_in_place;
use std::sync::atomic::{AtomicU64, Ordering};

/// In [`Kept::state`], below the generation: the append is pending and still owns its bytes.
const PENDING: u64 = 1 << 31;
/// The number of times that the plug-in has kept the bytes and not released them.
const KEEP_COUNT: u64 = PENDING - 1;

/// The kept bytes of one append. It fits into a cache line, since an engine may keep very many.
#[repr(align(64))]
pub(crate) struct Kept {
    state: AtomicU64,
    index: usize,
    /// Initialised when the append ends.
    bytes: UnsafeCell<MaybeUninit<SharedBytes>>,
}

const _: () = assert!(size_of::<Kept>() == 64);

// SAFETY: the bytes are Send, and only one thread accesses them at a time: first the thread that ends the append, then the one
// that drops them. The state distinguishes the two phases.
unsafe impl Sync for Kept {}

static KEPTS: Slab<Kept> = Slab::new();

thread_local! {
    static LOCAL: LocalCells<Kept> = const { LocalCells::new() };
}

impl Cell for Kept {
    fn new(index: usize) -> Self {
        Self { state: AtomicU64::new(0), index, bytes: UnsafeCell::new(MaybeUninit::uninit()) }
    }

    fn slab() -> &'static Slab<Self> {
        &KEPTS
    }

    #[inline(always)]
    fn with_local<R>(act: impl FnOnce(&LocalCells<Self>) -> R) -> Option<R> {
        LOCAL.try_with(act).ok()
    }
}

impl Kept {
    /// For an append that is about to begin. It counts as kept once.
    #[inline(always)]
    pub fn begin() -> &'static Self {
        let kept = KEPTS.take();
        let generation = kept.state.load(Ordering::Relaxed);
        kept.state.store(generation | PENDING | 1, Ordering::Release);
        kept
    }

    /// The number that the plug-in passes to `release`.
    #[inline(always)]
    pub fn number(&self) -> u64 {
        let state = self.state.load(Ordering::Relaxed);
        state >> GENERATION_SHIFT << GENERATION_SHIFT | numbers::first(KEPT, self.index)
    }

    /// Counts another `keep` during a pending append. Returns whether the counter was below its maximum.
    pub fn keep_again(&self) -> bool {
        let more = |state: u64| (state & KEEP_COUNT < KEEP_COUNT).then_some(state + 1);
        self.state.try_update(Ordering::AcqRel, Ordering::Acquire, more).is_ok()
    }

    /// Whether the plug-in still keeps the bytes.
    #[inline(always)]
    pub fn is_held(&self) -> bool {
        self.state.load(Ordering::Acquire) & KEEP_COUNT > 0
    }

    /// The append has ended and hands its bytes over. Must be called once for each [`Kept::begin`].
    #[inline(always)]
    pub fn store(&'static self, bytes: SharedBytes) {
        // SAFETY: no other thread accesses the bytes while the append is pending, and only its end calls this.
        unsafe { (*self.bytes.get()).write(bytes) };
        // `PENDING` is set, and subtracting it is a single instruction.
        if self.state.fetch_sub(PENDING, Ordering::AcqRel) & KEEP_COUNT == 0 {
            self.end_early();
        }
    }

    /// The plug-in had released the bytes before the append ended.
    #[cold]
    fn end_early(&'static self) {
        self.end();
    }

    /// Counts a release. The last one drops the bytes if the append has ended. Returns whether `number` is valid.
    #[inline(always)]
    fn release(&'static self, number: u64) -> bool {
        let generation = number >> GENERATION_SHIFT;
        let less = |state: u64| (state >> GENERATION_SHIFT == generation && state & KEEP_COUNT > 0).then(|| state - 1);
        let Ok(was) = self.state.try_update(Ordering::AcqRel, Ordering::Acquire, less) else { return false };
        if was & (PENDING | KEEP_COUNT) == 1 {
            self.end();
        }
        true
    }

    /// The append has ended and the plug-in has released the bytes.
    #[inline(always)]
    fn end(&'static self) {
        // SAFETY: only the last of both events calls this, and the append's end has initialised the bytes.
        let bytes = unsafe { (*self.bytes.get()).assume_init_mut() };
        // Dropped in place, because moving them would take as long as everything else here. There is almost always one
        // shared part.
        if bytes.len() == 1 && !bytes.spilled() {
            // SAFETY: not accessed after this.
            unsafe { drop_in_place(&raw mut bytes[0]) };
        } else {
            cold_path();
            // SAFETY: as above.
            unsafe { drop_in_place(bytes) };
        }
        let generation = self.state.load(Ordering::Relaxed) >> GENERATION_SHIFT;
        self.state.store((generation + 1) << GENERATION_SHIFT, Ordering::Release);
        KEPTS.put_back(self);
    }
}

/// Handles `release`. Call it outside all locks, since it may drop the bytes.
#[inline(always)]
pub(crate) fn release(number: u64) {
    let kept = KEPTS.get(numbers::index(number)).filter(|_| number & KIND == KEPT);
    if !kept.is_some_and(|kept| kept.release(number)) {
        cold_path();
        tracing::error!(number, "a plug-in releases what it does not keep");
    }
}

/// Number of appends in this process whose bytes are kept by plug-ins.
pub fn kept_appends() -> usize {
    KEPTS.all().filter(|kept| kept.is_held()).count()
}
