//! Spreads high-volume log streams over several shards.
//!
//! A stream is normally stored on the home shard that its labels hash to. If its rate exceeds the per-shard
//! limit, its lines are spread by timestamp over 2, 4, 8 or more adjacent shards.
//!
//! A shard detects a retried request only if it receives the same lines of a stream again. The shard for a
//! line must therefore depend only on its timestamp, so a change in the shard count applies only to
//! timestamps later than any seen so far. Ingesters exchange their changes, so a retry may go to any of them.

mod exchange;

use std::cmp::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{Notify, watch};
use tricord_metadata_client::ClusterHandle;
use tricord_model::ShardId;
use xxhash_rust::xxh3::xxh3_64;

/// Length of a time slice. A stream's lines in one slice go to the same shard, so most requests are not
/// split.
const SLICE_NS: i64 = 100_000_000;
/// Number of rate counters. Streams are assigned to them by label hash. A low-volume stream that collides
/// with a high-volume stream is also spread, which is harmless.
const HASH_SLOTS: usize = 1 << 12;
/// Base-2 logarithm of the maximum number of shards per stream.
const MAX_SHARDS_LOG2: u8 = 5;
/// Minimum interval over which a rate is measured.
const RATE_INTERVAL: Duration = Duration::from_secs(1);
/// A stream's shard count is halved after it has been higher than necessary for this long.
const SCALE_DOWN_DELAY: Duration = Duration::from_secs(600);
/// Number of shard count changes to keep. Once a stream has finished scaling up, its shard count decreases at
/// most once every ten minutes, but several ingesters may record the same step.
const MAX_CHANGES: usize = 32;
/// A change applies this many slices after the latest line, so that other ingesters learn of it in time.
const LEAD_SLICES: i64 = 50;
/// Timestamps further in the future than this do not postpone a shard count change, because data nodes reject
/// timestamps that are more than ten minutes ahead.
const MAX_AHEAD_NS: i64 = 11 * 60 * 1_000_000_000;

/// Returns the time slice that contains a timestamp.
pub(super) fn time_slice(time_ns: i64) -> i64 {
    time_ns.div_euclid(SLICE_NS)
}

/// The rates and shard counts of all streams, shared by all requests.
#[derive(Debug)]
pub struct StreamSpreader {
    slots: Box<[Mutex<StreamRate>]>,
    /// Maximum rate of one stream on one shard.
    max_bytes_per_s: f64,
    /// Counts the records routed to a shard other than their stream's home shard.
    spread_records: Counter,
    /// Signals that this ingester has changed a shard count.
    changed: Notify,
    /// Whether requests must wait for the changes from before this process started.
    is_loading: watch::Sender<bool>,
    /// Set once changes are exchanged.
    cluster: OnceLock<ClusterHandle>,
}

impl StreamSpreader {
    /// Creates a spreader for streams above `max_bytes_per_s`. Returns `None` if that is 0, which disables
    /// spreading.
    pub fn new(max_bytes_per_s: u64, spread_records: Counter) -> Option<Arc<Self>> {
        let slots = (0..HASH_SLOTS).map(|_| Mutex::default()).collect();
        (max_bytes_per_s > 0).then(|| {
            Arc::new(Self {
                slots,
                max_bytes_per_s: max_bytes_per_s as f64,
                spread_records,
                changed: Notify::new(),
                is_loading: watch::Sender::new(false),
                cluster: OnceLock::new(),
            })
        })
    }

    /// Returns the spreader for one request. `now` is a monotonic time for measuring rates, and `now_ns` is
    /// the Unix time.
    pub fn for_request(self: &Arc<Self>, shards: u32, now: Duration, now_ns: i64) -> RequestSpreader {
        let max_slice = time_slice(now_ns.saturating_add(MAX_AHEAD_NS));
        RequestSpreader {
            spreader: Arc::clone(self),
            shards,
            now,
            max_slice,
            slot: 0,
            bytes: 0,
            spread_records: 0,
        }
    }
}

/// The rate and shard count history of the streams in one hash slot.
#[derive(Debug, Default)]
struct StreamRate {
    /// The latest time slice of any line so far.
    latest_slice: Option<i64>,
    /// Shard count changes as (first slice, base-2 logarithm of the count). Earlier slices use one shard.
    changes: Vec<(i64, u8)>,
    /// Bytes received since `interval_start`.
    bytes: u64,
    interval_start: Duration,
    /// When the current shard count was last needed or changed.
    last_needed: Duration,
}

impl StreamRate {
    /// Returns the base-2 logarithm of the shard count for a time slice.
    fn shards_log2(&self, slice: i64) -> u8 {
        self.changes.iter().rev().find(|(from, _)| *from <= slice).map_or(0, |(_, log2)| *log2)
    }

    /// Adds changes in such a way that their order of arrival does not matter.
    fn add_changes(&mut self, changes: &[(i64, u8)], now: Duration) {
        if changes.last() > self.changes.last() {
            self.last_needed = now;
        }

        self.changes.extend(changes);
        self.changes.sort_unstable();
        self.changes.dedup();
        self.changes.drain(..self.changes.len().saturating_sub(MAX_CHANGES));
    }

    /// Returns whether the shard count has changed.
    fn record_bytes(&mut self, bytes: u64, now: Duration, now_slice: i64, spreader: &StreamSpreader) -> bool {
        self.bytes += bytes;
        let elapsed = now.saturating_sub(self.interval_start);
        if elapsed < RATE_INTERVAL {
            return false;
        }

        let rate = self.bytes as f64 / elapsed.as_secs_f64();
        (self.bytes, self.interval_start) = (0, now);
        if spreader.is_disconnected() {
            return false;
        }

        let is_enough = |log2: &u8| rate <= spreader.max_bytes_per_s * f64::from(1u32 << log2);
        let needed_log2 = (0..MAX_SHARDS_LOG2).find(is_enough).unwrap_or(MAX_SHARDS_LOG2);
        let log2 = self.shards_log2(i64::MAX);
        let next_log2 = match needed_log2.cmp(&log2) {
            Ordering::Less if now.saturating_sub(self.last_needed) < SCALE_DOWN_DELAY => return false,
            Ordering::Less => log2 - 1,
            Ordering::Equal | Ordering::Greater => needed_log2,
        };

        self.last_needed = now;
        if next_log2 != log2 {
            // Another ingester may have seen later lines of a stream that is quiet here.
            let latest_slice = self.latest_slice.max((next_log2 < log2).then_some(now_slice));
            let after_lines = latest_slice.map(|slice| slice + LEAD_SLICES);
            let after_changes = self.changes.last().map(|(slice, _)| slice + 1);
            self.add_changes(&[(after_lines.max(after_changes).unwrap_or(i64::MIN), next_log2)], now);
        }
        next_log2 != log2
    }
}

/// Spreads the streams of one request.
#[derive(Debug)]
pub struct RequestSpreader {
    spreader: Arc<StreamSpreader>,
    shards: u32,
    now: Duration,
    /// The latest time slice that data nodes may accept.
    max_slice: i64,
    /// The current stream's hash slot.
    slot: usize,
    /// The current stream's bytes that have not been added to the shared state yet.
    bytes: u64,
    /// The current stream's spread records that have not been added to the metric yet.
    spread_records: u64,
}

impl RequestSpreader {
    /// Switches to the stream with these labels. Any encoding of the labels works if it is deterministic.
    pub(super) fn set_stream(&mut self, labels: &[u8]) {
        self.finish_stream();
        self.slot = xxh3_64(labels) as usize % HASH_SLOTS;
    }

    /// Adds the current stream's counts to the shared state.
    pub(super) fn finish_stream(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        let spread_records = std::mem::take(&mut self.spread_records);
        if bytes > 0 {
            let has_changed = self.spreader.slots[self.slot].lock().record_bytes(
                bytes,
                self.now,
                self.max_slice - time_slice(MAX_AHEAD_NS),
                &self.spreader,
            );
            if has_changed {
                self.spreader.changed.notify_one();
            }
            self.spreader.spread_records.inc_by(spread_records);
        }
    }

    /// Returns the shard for a time slice of the current stream.
    pub(super) fn shard_for_slice(&self, home_shard: ShardId, slice: i64) -> ShardId {
        let mut rate = self.spreader.slots[self.slot].lock();
        if slice <= self.max_slice {
            rate.latest_slice = rate.latest_slice.max(Some(slice));
        }
        // When the shard count doubles, half of the slices keep their shard. Adjacent shards usually have
        // their primaries on different nodes.
        let hash = (slice as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let offset = hash & ((1 << rate.shards_log2(slice)) - 1);
        ShardId(((u64::from(home_shard.0) + offset) % u64::from(self.shards.max(1))) as u32)
    }

    /// Counts a record of the current stream. `is_spread` is set if it was not routed to the home shard.
    pub(super) fn count_record(&mut self, bytes: usize, is_spread: bool) {
        self.bytes += bytes as u64;
        self.spread_records += u64::from(is_spread);
    }
}

#[cfg(test)]
mod tests;
