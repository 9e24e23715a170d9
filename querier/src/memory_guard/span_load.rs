//! Limits the memory of span metrics, which keep state for every span of the last two periods.
//!
//! The limit is enforced by ending periods early. Period ends are WAL entries, so the counts still depend only
//! on the WAL, and no span goes uncounted. A period end also limits the longer wait of producer spans.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::Notify;

/// Approximate memory for deduplicating and pairing one span, including unused hash table slots.
const STATE_BYTES_PER_SPAN: u64 = 200;
/// The state of one period may use the process's memory limit divided by this value.
const PERIOD_DIVISOR: u64 = 16;
/// If memory is low, the number of spans per period is divided by this value.
const LOW_MEMORY_DIVISOR: u64 = 4;
/// Uncounted spans stay in memory. They are counted when they reach the limit divided by this value.
const UNREAD_DIVISOR: u64 = 64;
/// Producer spans wait for this many periods longer than other spans, which is two minutes in total by default.
const MAX_LATE_PERIODS: u64 = 7;

/// Tracks the spans that this node has accepted as primary since they were last counted, and in this period.
pub(crate) struct SpanLoad {
    max_period_spans: u64,
    max_unread_bytes: u64,
    period_spans: AtomicU64,
    unread_bytes: AtomicU64,
    is_memory_low: AtomicBool,
    due: Notify,
}

impl SpanLoad {
    pub(super) fn new(process_limit: u64) -> Self {
        Self {
            max_period_spans: process_limit / PERIOD_DIVISOR / STATE_BYTES_PER_SPAN,
            max_unread_bytes: process_limit / UNREAD_DIVISOR,
            period_spans: AtomicU64::new(0),
            unread_bytes: AtomicU64::new(0),
            is_memory_low: AtomicBool::new(false),
            due: Notify::new(),
        }
    }

    /// Sets whether periods must be shorter, because the process is short of memory.
    pub(super) fn set_memory_low(&self, is_low: bool) {
        self.is_memory_low.store(is_low, Ordering::Relaxed);
        if self.is_period_full() {
            self.due.notify_one();
        }
    }

    /// Records an accepted request with its number of spans and its size.
    pub(crate) fn record(&self, spans: u64, bytes: u64) {
        if spans == 0 {
            return;
        }
        self.period_spans.fetch_add(spans, Ordering::Relaxed);
        let unread_bytes = self.unread_bytes.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
        if unread_bytes >= self.max_unread_bytes || self.is_period_full() {
            self.due.notify_one();
        }
    }

    /// Returns whether the current period must end before more spans are accepted.
    pub(crate) fn is_period_full(&self) -> bool {
        self.period_spans.load(Ordering::Relaxed) >= self.period_span_limit()
    }

    fn period_span_limit(&self) -> u64 {
        let divisor = if self.is_memory_low.load(Ordering::Relaxed) { LOW_MEMORY_DIVISOR } else { 1 };
        self.max_period_spans / divisor
    }

    /// Returns the number of additional periods for which producer spans may wait, given the number that wait on
    /// this node. It falls once they fill half a period, so that they add at most about one period's memory.
    pub(crate) fn late_periods(&self, producer_count: usize) -> u8 {
        let affordable = MAX_LATE_PERIODS * (self.period_span_limit() / 2) / producer_count.max(1) as u64;
        affordable.min(MAX_LATE_PERIODS) as u8
    }

    /// Waits until spans should be counted or the period should end. Only one task may wait.
    pub(crate) async fn wait_until_due(&self) {
        self.due.notified().await;
    }

    /// Records that the accepted spans are about to be counted, and whether the period ends.
    pub(crate) fn mark_read(&self, ends_period: bool) {
        self.unread_bytes.store(0, Ordering::Relaxed);
        if ends_period {
            self.period_spans.store(0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn many_producers_wait_for_fewer_periods() {
        let load = SpanLoad::new(100 * PERIOD_DIVISOR * STATE_BYTES_PER_SPAN);
        assert_eq!([0, 50, 100, 400].map(|producers| load.late_periods(producers)), [7, 7, 3, 0]);
    }

    #[test]
    fn is_due_when_bytes_are_unread_or_period_is_full() {
        let load = SpanLoad::new(100 * PERIOD_DIVISOR * STATE_BYTES_PER_SPAN);
        let state = || (load.wait_until_due().now_or_never().is_some(), load.is_period_full());
        load.record(50, 1);
        assert_eq!(state(), (false, false));
        load.record(49, load.max_unread_bytes);
        assert_eq!(state(), (true, false));
        load.mark_read(false);
        load.record(1, 1);
        assert_eq!(state(), (true, true));
        load.mark_read(true);
        load.record(25, 1);
        assert_eq!(state(), (false, false));
        load.set_memory_low(true);
        assert_eq!(state(), (true, true));
    }
}
