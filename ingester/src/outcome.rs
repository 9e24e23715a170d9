//! The result of a write: counts of accepted and rejected data. Every stage of the write path adds to them.

use std::ops::RangeInclusive;

/// Maximum number of rejection reasons in a response. Further rejections are only counted.
const MAX_REASONS: usize = 10;
/// Longer reasons are truncated.
const MAX_REASON_CHARS: usize = 400;

/// How an acknowledged write ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Data that is now durable.
    pub written: Written,
    /// Data that the ingester or a shard rejected permanently.
    pub rejected: Rejected,
}

/// Counts of the data that the shards acknowledged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Written {
    /// Float samples.
    pub samples: u64,
    /// Native histogram samples.
    pub histograms: u64,
    /// Exemplars.
    pub exemplars: u64,
    /// Spans.
    pub spans: u64,
    /// Log records.
    pub records: u64,
}

impl Written {
    /// Samples, spans and log records together.
    pub(crate) fn items(self) -> u64 {
        self.samples + self.histograms + self.spans + self.records
    }
}

/// Counts of permanently rejected data, with the first reasons.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rejected {
    /// Samples (floats and histograms), or data points of an OTLP request.
    pub samples: u64,
    /// Exemplars.
    pub exemplars: u64,
    /// Spans.
    pub spans: u64,
    /// Log records.
    pub records: u64,
    /// Series without a sample, where the protocol forbids them.
    pub series: u64,
    /// The first reasons, for people.
    pub reasons: Vec<String>,
    /// The times that log records may have, in milliseconds, as far as shards say it: they have refused all others.
    pub accepted_logs: Option<RangeInclusive<i64>>,
}

impl Rejected {
    /// Keeps a reason while there are few; repeated ones are kept once.
    pub fn reason(&mut self, reason: impl Into<String>) {
        if self.reasons.len() < MAX_REASONS {
            let mut reason = reason.into();
            // Label values may be long, and the answer goes into somebody's log.
            if let Some((end, _)) = reason.char_indices().nth(MAX_REASON_CHARS) {
                reason.truncate(end);
                reason.push('…');
            }
            if !self.reasons.contains(&reason) {
                self.reasons.push(reason);
            }
        }
    }

    /// Samples, spans and log records together.
    #[must_use]
    pub fn items(&self) -> u64 {
        self.samples + self.spans + self.records
    }

    /// Whether nothing was refused.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.fails() && self.exemplars == 0 && self.reasons.is_empty()
    }

    /// Whether a sender must be told that its request failed, as a whole or in part. Exemplars and what describes data stand
    /// beside it: without them the write still succeeds.
    #[must_use]
    pub fn fails(&self) -> bool {
        self.samples > 0 || self.spans > 0 || self.records > 0 || self.series > 0
    }

    /// Adds what another part refused.
    pub fn add(&mut self, other: Self) {
        self.samples += other.samples;
        self.exemplars += other.exemplars;
        self.spans += other.spans;
        self.records += other.records;
        self.series += other.series;
        other.reasons.into_iter().for_each(|reason| self.reason(reason));
        // Clocks of data nodes differ: what one of them may have refused was not taken.
        self.accepted_logs = match (self.accepted_logs.take(), other.accepted_logs) {
            (Some(a), Some(b)) => Some(*a.start().max(b.start())..=*a.end().min(b.end())),
            (a, b) => a.or(b),
        };
    }
}
