//! The result of a write: counts of accepted and rejected data. Every stage of the write path adds to them.

use std::ops::RangeInclusive;

/// Maximum number of rejection reasons in a response. Further rejections are only counted.
const MAX_REASONS: usize = 10;
/// Longer reasons are truncated.
const MAX_REASON_CHARS: usize = 400;

/// The result of an acknowledged write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriteOutcome {
    /// Data that is now durable, or that write relabeling discarded.
    pub written: WrittenCounts,
    /// Data that the ingester or a shard rejected permanently.
    pub rejected: Rejections,
}

impl WriteOutcome {
    /// Adds the outcome of another part of the same request.
    pub fn add(&mut self, Self { written, rejected }: Self) {
        self.written.samples += written.samples;
        self.written.histograms += written.histograms;
        self.written.exemplars += written.exemplars;
        self.written.spans += written.spans;
        self.written.records += written.records;
        self.written.profiles += written.profiles;
        self.rejected.add(rejected);
    }
}

/// Counts of the data that the shards acknowledged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WrittenCounts {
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
    /// Profiles.
    pub profiles: u64,
}

impl WrittenCounts {
    /// Returns the total number of samples, spans, log records and profiles.
    #[must_use]
    pub fn items(self) -> u64 {
        self.samples + self.histograms + self.spans + self.records + self.profiles
    }
}

/// Counts of permanently rejected data, with the first reasons.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rejections {
    /// Samples (floats and histograms), or data points of an OTLP request.
    pub samples: u64,
    /// Exemplars.
    pub exemplars: u64,
    /// Spans.
    pub spans: u64,
    /// Log records.
    pub records: u64,
    /// Profiles. An upload that cannot be decoded counts as one.
    pub profiles: u64,
    /// Series without samples, if the protocol forbids them.
    pub series: u64,
    /// The first distinct rejection reasons, as human-readable text.
    pub reasons: Vec<String>,
    /// The log timestamp range that the shards accepted, in milliseconds, if they reported it. They rejected
    /// records outside it.
    pub accepted_logs: Option<RangeInclusive<i64>>,
}

impl Rejections {
    /// Records a reason, unless it is a duplicate or the list is full.
    pub fn add_reason(&mut self, reason: impl Into<String>) {
        if self.reasons.len() < MAX_REASONS {
            let mut reason = reason.into();
            // Label values can be long, and clients log the response.
            if let Some((end, _)) = reason.char_indices().nth(MAX_REASON_CHARS) {
                reason.truncate(end);
                reason.push('…');
            }
            if !self.reasons.contains(&reason) {
                self.reasons.push(reason);
            }
        }
    }

    /// Returns the total number of samples, spans, log records and profiles.
    #[must_use]
    pub fn items(&self) -> u64 {
        self.samples + self.spans + self.records + self.profiles
    }

    /// Returns whether nothing was rejected.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.is_failure() && self.exemplars == 0 && self.reasons.is_empty()
    }

    /// Returns whether the response must report a full or partial failure. Rejected exemplars and metadata do
    /// not fail a write.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        self.items() > 0 || self.series > 0
    }

    /// Adds the rejections of another stage or shard.
    pub fn add(&mut self, other: Self) {
        self.samples += other.samples;
        self.exemplars += other.exemplars;
        self.spans += other.spans;
        self.records += other.records;
        self.profiles += other.profiles;
        self.series += other.series;
        other.reasons.into_iter().for_each(|reason| self.add_reason(reason));
        // Data node clocks differ, so only the intersection of the ranges is certain to have been accepted.
        self.accepted_logs = match (self.accepted_logs.take(), other.accepted_logs) {
            (Some(a), Some(b)) => Some(*a.start().max(b.start())..=*a.end().min(b.end())),
            (a, b) => a.or(b),
        };
    }
}
