//! Charges the memory that a thread allocates to the query that it works for.
//!
//! The global allocator counts each thread's bytes with [`record`]. An allocator can neither fail gracefully nor
//! unwind, so the count is passed to the query's [`MemoryAccount`] only when query code calls:
//!
//! - [`charge`], before an allocation that may be large;
//! - [`checkpoint`], in a loop that accumulates small allocations.
//!
//! A charge is an estimate, which the next call replaces with the bytes that were actually allocated. Nothing has
//! to be released, and memory without a charge is still counted.
//!
//! Both functions stop a rejected query by unwinding to its entry point, so that evaluators need no error path for
//! memory. Do not call them while state that outlives the query is inconsistent. They have no effect on a thread
//! without an account.
//!
//! The account also tells long computations that their query has ended ([`is_abandoned`]).

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// A thread updates its account when its count has changed by this much.
const REPORT_THRESHOLD_BYTES: u64 = 256 << 10;
/// Larger charges are reduced to this size, which exceeds any budget, so that their sum cannot overflow.
const MAX_CHARGE_BYTES: u64 = 1 << 50;

thread_local! {
    /// Bytes allocated minus bytes freed that the account does not include yet. It has no destructor, so the
    /// allocator can use it while a thread starts or exits.
    static UNREPORTED_BYTES: Cell<i64> = const { Cell::new(0) };
    static ACCOUNT: RefCell<Option<Arc<dyn MemoryAccount>>> = const { RefCell::new(None) };
}

/// The memory usage of one query, which all of its threads update.
pub trait MemoryAccount: Any + Send + Sync {
    /// Adds `bytes`, which may be negative, and returns whether the query may continue.
    fn add(&self, bytes: i64) -> bool;

    /// Returns whether the query has ended, so that the results of its remaining work are discarded.
    fn is_abandoned(&self) -> bool {
        false
    }
}

/// The payload with which a rejected query unwinds.
#[derive(Debug)]
pub struct ChargeRejection;

/// Counts bytes that this thread has allocated, or freed if `bytes` is negative.
#[inline]
pub fn record(bytes: i64) {
    UNREPORTED_BYTES.with(|count| count.set(count.get().wrapping_add(bytes)));
}

/// Charges this thread's allocations so far, and `bytes` that it is about to allocate. Unwinds with
/// [`ChargeRejection`] if the query must stop.
#[inline]
pub fn charge(bytes: usize) {
    if !try_charge(bytes) {
        unwind();
    }
}

/// Like [`charge`], but only for the allocations so far.
#[inline]
pub fn checkpoint() {
    charge(0);
}

/// Returns `vec![value; len]` after a [`charge`] for it.
#[must_use]
pub fn charged_vec<T: Clone>(value: T, len: usize) -> Vec<T> {
    charge(len.saturating_mul(size_of::<T>()));
    vec![value; len]
}

/// Like [`charge`], but returns `false` instead of unwinding.
#[inline]
#[must_use]
pub fn try_charge(bytes: usize) -> bool {
    let upcoming_bytes = (bytes as u64).min(MAX_CHARGE_BYTES) as i64;
    let change = UNREPORTED_BYTES.get().wrapping_add(upcoming_bytes);
    change.unsigned_abs() < REPORT_THRESHOLD_BYTES || report(upcoming_bytes)
}

/// Returns whether this thread works for a query that has ended, such as by a timeout.
#[inline]
#[must_use]
pub fn is_abandoned() -> bool {
    ACCOUNT.with_borrow(|account| account.as_ref().is_some_and(|account| account.is_abandoned()))
}

/// Unwinds with [`ChargeRejection`] if the query [has ended](is_abandoned).
#[inline]
pub fn stop_if_abandoned() {
    if is_abandoned() {
        unwind();
    }
}

#[cold]
fn report(upcoming_bytes: i64) -> bool {
    // The count returns to 0 when the upcoming bytes are allocated.
    let change = UNREPORTED_BYTES.replace(-upcoming_bytes).wrapping_add(upcoming_bytes);
    let may_continue =
        ACCOUNT.with_borrow(|account| account.as_ref().is_none_or(|account| account.add(change)));

    // A rejected charge is withdrawn immediately, because it is never allocated.
    if !may_continue && upcoming_bytes > 0 {
        report(0);
    }
    may_continue
}

#[cold]
fn unwind() {
    // Unwinding twice would abort the process.
    if !std::thread::panicking() {
        std::panic::resume_unwind(Box::new(ChargeRejection));
    }
}

/// Returns the account of this thread.
#[must_use]
pub fn current_account() -> Option<Arc<dyn MemoryAccount>> {
    ACCOUNT.with_borrow(Clone::clone)
}

/// Runs `work`, and charges its allocations on this thread to `account`. `None` keeps the current account.
pub fn with_account<R>(account: Option<Arc<dyn MemoryAccount>>, work: impl FnOnce() -> R) -> R {
    let _guard = account.map(|account| AccountGuard(replace_account(Some(account))));
    work()
}

/// Runs `work`, whose allocations outlive the query that happens to trigger it, without charging them.
pub fn without_account<R>(work: impl FnOnce() -> R) -> R {
    let _guard = AccountGuard(replace_account(None));
    work()
}

/// Updates this thread's account for the last time, and returns it.
fn replace_account(account: Option<Arc<dyn MemoryAccount>>) -> Option<Arc<dyn MemoryAccount>> {
    report(0);
    ACCOUNT.replace(account)
}

/// Restores the thread's previous account on drop.
struct AccountGuard(Option<Arc<dyn MemoryAccount>>);

impl Drop for AccountGuard {
    fn drop(&mut self) {
        replace_account(self.0.take());
    }
}
