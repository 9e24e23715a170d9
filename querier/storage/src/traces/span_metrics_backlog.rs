//! Tracks the WAL entries of a shard whose spans still have to be counted for span metrics.
//!
//! Period-end entries divide the WAL into periods. The metrics of a period depend only on its entries and
//! those of the previous [`LOOKBACK_PERIODS`] periods, plus the late periods that a period end specifies. A new
//! primary can therefore recompute what its predecessor may not have delivered. The WAL keeps these entries until
//! a later period end confirms the delivery.

use std::collections::VecDeque;

use bytes::Bytes;
use tricord_model::{Epoch, Seq, Tenant};

use super::entry_metadata::PeriodOptions;

/// The number of earlier periods that affect the metrics of a period.
const LOOKBACK_PERIODS: usize = 2;
/// The backlog is full at this many entries, which use 16 MiB of memory.
const MAX_BACKLOG_ENTRIES: usize = 1 << 20;

/// Size limit for the payloads cached since the last poll. Other entries are read from the WAL.
const MAX_RECENT_BYTES: u64 = 8 << 20;

/// The WAL entries of a shard that span metrics still need.
#[derive(Debug, Default)]
pub(crate) struct SpanMetricsBacklog {
    /// The sequence number and size in bytes of each entry with spans.
    pub(crate) entries: VecDeque<(Seq, u64)>,
    /// The entries that end a period, each with its late periods.
    period_ends: VecDeque<(Seq, u8)>,
    /// The period end up to which all metrics have been delivered.
    pub(crate) delivered: Seq,
    /// The last entry that ended a period.
    pub(crate) last_period_end: Seq,
    pub(crate) recent: RecentEntries,
}

/// Cache of the newest payloads, because reading them from the WAL would cost more than counting their spans.
#[derive(Debug, Default)]
pub(crate) struct RecentEntries {
    payloads: VecDeque<(Seq, Bytes)>,
    bytes: u64,
    /// Whether the consumer has polled in the current period.
    was_polled: bool,
    /// Whether the consumer has polled in the current or previous period. Otherwise nothing is cached.
    is_enabled: bool,
}

impl RecentEntries {
    fn push(&mut self, seq: Seq, payload: &Bytes) {
        if self.is_enabled && self.bytes + payload.len() as u64 <= MAX_RECENT_BYTES {
            self.bytes += payload.len() as u64;
            self.payloads.push_back((seq, payload.clone()));
        }
    }

    pub(crate) fn take(&mut self) -> VecDeque<(Seq, Bytes)> {
        (self.was_polled, self.is_enabled, self.bytes) = (true, true, 0);
        std::mem::take(&mut self.payloads)
    }

    fn end_period(&mut self) {
        self.is_enabled = std::mem::take(&mut self.was_polled);
        if !self.is_enabled {
            *self = Self::default();
        }
    }
}

/// A WAL entry that is relevant to span metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpanEntry {
    /// A tenant's encoded spans, to be read with [`SpansView`](tricord_model::SpansView).
    Spans(Tenant, Bytes),
    /// The end of a period.
    PeriodEnd {
        /// The epoch in which the entry was written.
        epoch: Epoch,
        /// How the period is counted.
        options: PeriodOptions,
    },
}

impl SpanMetricsBacklog {
    /// Records an entry with spans.
    pub(crate) fn push_spans(&mut self, seq: Seq, payload: &Bytes) {
        self.recent.push(seq, payload);
        self.entries.push_back((seq, payload.len() as u64));
    }

    /// Returns whether the primary must stop waiting for unavailable shards.
    pub(crate) fn is_full(&self) -> bool {
        self.entries.len() >= MAX_BACKLOG_ENTRIES
    }

    /// Records a period end, and drops the entries that no undelivered period depends on.
    pub(crate) fn end_period(&mut self, seq: Seq, delivered: Seq, late_periods: u8) {
        self.recent.end_period();
        self.delivered = self.delivered.max(delivered);
        self.last_period_end = seq;
        self.period_ends.push_back((seq, late_periods));

        let delivered_count = self.period_ends.partition_point(|(end, _)| *end <= self.delivered);
        let (_, delivered_late_periods) = self.period_ends[delivered_count.saturating_sub(1)];
        let lookback_periods = LOOKBACK_PERIODS + usize::from(delivered_late_periods);
        if delivered_count > lookback_periods {
            // Keep one extra period end, which marks the start of the first period that is still needed.
            self.period_ends.drain(..delivered_count - lookback_periods - 1);
            let (oldest_period_end, _) = self.period_ends[0];
            let obsolete = self.entries.partition_point(|(seq, _)| *seq <= oldest_period_end);
            self.entries.drain(..obsolete);
        }
        if self.entries.is_empty() {
            self.period_ends.clear();
        }
    }

    /// Returns the entry up to which span metrics no longer need the WAL, or `None` if the backlog is empty.
    pub(crate) fn trim_point(&self) -> Option<Seq> {
        let first = self.entries.front()?.0;
        let first = self.period_ends.front().map_or(first, |(end, _)| first.min(*end));
        Some(Seq(first.0.saturating_sub(1)))
    }

    /// Returns the first entries in `(after, through]`, up to `max_bytes` but at least one with spans.
    pub(crate) fn entries_between(&self, after: Seq, mut through: Seq, max_bytes: u64) -> Vec<Seq> {
        let mut found = Vec::new();
        let mut bytes = 0;
        for &(seq, size) in self.entries.range(self.entries.partition_point(|(seq, _)| *seq <= after)..) {
            bytes += size;
            if seq > through || (bytes > max_bytes && !found.is_empty()) {
                through = through.min(seq);
                break;
            }
            found.push(seq);
        }

        let period_ends = self.period_ends.iter().map(|(end, _)| *end);
        found.extend(period_ends.filter(|end| *end > after && *end <= through));
        found.sort_unstable();
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_entries_until_dependent_periods_are_delivered() {
        let mut backlog = SpanMetricsBacklog::default();
        assert_eq!(backlog.trim_point(), None);
        let payload = Bytes::from_static(&[0; 10]);
        backlog.push_spans(Seq(5), &payload);
        backlog.end_period(Seq(6), Seq(0), 0);
        backlog.push_spans(Seq(8), &payload);
        assert_eq!(backlog.trim_point(), Some(Seq(4)));
        assert_eq!(backlog.entries_between(Seq(5), Seq(8), 1), [Seq(6), Seq(8)]);
        assert_eq!(backlog.entries_between(Seq(0), Seq(8), 15), [Seq(5), Seq(6)]);
        // The first period is delivered, but the next two still depend on it.
        backlog.end_period(Seq(9), Seq(6), 0);
        backlog.end_period(Seq(10), Seq(9), 0);
        assert_eq!(backlog.trim_point(), Some(Seq(4)));
        backlog.end_period(Seq(11), Seq(10), 0);
        assert_eq!(backlog.trim_point(), Some(Seq(5)), "entry 6 marks the start of the second period");
        assert_eq!(backlog.entries, [(Seq(8), 10)]);
        // Without new spans, the backlog drains.
        backlog.end_period(Seq(12), Seq(11), 0);
        assert_eq!((backlog.trim_point(), backlog.period_ends.len()), (None, 0));
    }

    #[test]
    fn late_periods_extend_the_lookback() {
        let mut backlog = SpanMetricsBacklog::default();
        backlog.push_spans(Seq(1), &Bytes::from_static(&[0; 10]));
        (2..8).for_each(|seq| backlog.end_period(Seq(seq), Seq(seq - 1), 3));
        assert_eq!(backlog.trim_point(), Some(Seq(0)), "five periods are delivered");
        backlog.end_period(Seq(8), Seq(7), 0);
        assert_eq!(backlog.trim_point(), None);
    }

    #[test]
    fn large_backlog_stays_in_the_wal() {
        let mut backlog = SpanMetricsBacklog::default();
        let large = Bytes::from(vec![0; 1 << 20]);
        backlog.recent.take();
        (1..100).for_each(|seq| backlog.push_spans(Seq(seq), &large));
        assert_eq!(backlog.trim_point(), Some(Seq(0)));
        assert_eq!(backlog.entries_between(Seq(0), Seq(99), u64::MAX).len(), 99);
        assert!(backlog.recent.bytes <= MAX_RECENT_BYTES);
    }
}
