//! Spreads high-volume log streams over several shards.
//!
//! A stream is normally stored on the home shard that its labels hash to. If its rate exceeds the per-shard
//! limit, its lines are spread by timestamp over 2, 4, 8 or more adjacent shards.
//!
//! A shard detects a retried request only if it receives the same lines of a stream again. The shard for a
//! line must therefore depend only on its timestamp, so a change in the shard count applies only to
//! timestamps later than any seen so far.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tricord_model::ShardId;
use xxhash_rust::xxh3::xxh3_64;

/// Length of a time slice. A stream's lines in one slice go to the same shard, so most requests are not
/// split.
const SLICE_NS: i64 = 100_000_000;
/// Number of rate counters. Streams are assigned to them by label hash. A low-volume stream that collides
/// with a high-volume stream is also spread, which is harmless.
const PLACES: usize = 1 << 12;
/// Base-2 logarithm of the maximum number of shards per stream.
const MAX_POWER: u8 = 5;
/// Minimum interval over which a rate is measured.
const COUNTED: Duration = Duration::from_secs(1);
/// A stream's shard count is halved after it has been higher than necessary for this long.
const CALM: Duration = Duration::from_secs(600);
/// Number of shard count changes to keep. After scaling up, a stream changes at most once per ten minutes, so
/// the history covers at least twenty minutes.
const MAX_CHANGES: usize = 8;
/// Data nodes reject timestamps more than ten minutes in the future, so such timestamps must not postpone a
/// change.
const MAX_AHEAD_NS: i64 = 11 * 60 * 1_000_000_000;

/// Returns the time slice that contains a timestamp.
pub(super) fn slice_of(time_ns: i64) -> i64 {
    time_ns.div_euclid(SLICE_NS)
}

/// The rates and shard counts of all streams, shared by all requests.
#[derive(Debug)]
pub(crate) struct Spread {
    places: Box<[Mutex<Heavy>]>,
    /// Maximum rate of one stream on one shard.
    bytes_per_s: f64,
    /// Counts the records routed to a shard other than their stream's home shard.
    away: Counter,
}

impl Spread {
    /// Creates a spreader for streams above `max_bytes_per_s`. Returns `None` if that is 0, which disables
    /// spreading.
    pub(crate) fn new(bytes_per_s: u64, away: Counter) -> Option<Arc<Self>> {
        let places = (0..PLACES).map(|_| Mutex::default()).collect();
        (bytes_per_s > 0).then(|| Arc::new(Self { places, bytes_per_s: bytes_per_s as f64, away }))
    }

    /// Returns the spreader for one request. `now` is a monotonic time for measuring rates, and `now_ns` is
    /// the Unix time.
    pub(crate) fn request(self: &Arc<Self>, shards: u32, now: Duration, now_ns: i64) -> Spreading {
        let last = slice_of(now_ns.saturating_add(MAX_AHEAD_NS));
        Spreading { spread: Arc::clone(self), shards, now, last, place: 0, bytes: 0, away: 0 }
    }
}

/// The rate and shard count history of the streams in one hash slot.
#[derive(Debug, Default)]
struct Heavy {
    /// The latest time slice of any line so far.
    latest: Option<i64>,
    /// Shard count changes as (first slice, base-2 logarithm of the count). Earlier slices use one shard.
    changes: Vec<(i64, u8)>,
    /// Bytes received since `interval_start`.
    bytes: u64,
    since: Duration,
    /// When the current shard count was last needed or changed.
    needed: Duration,
}

impl Heavy {
    /// Returns the base-2 logarithm of the shard count for a time slice.
    fn power(&self, slice: i64) -> u8 {
        self.changes.iter().rev().find(|(from, _)| *from <= slice).map_or(0, |(_, power)| *power)
    }

    fn count(&mut self, bytes: u64, now: Duration, bytes_per_s: f64) {
        self.bytes += bytes;
        let passed = now.saturating_sub(self.since);
        if passed < COUNTED {
            return;
        }
        let rate = self.bytes as f64 / passed.as_secs_f64();
        (self.bytes, self.since) = (0, now);
        let is_enough = |power: &u8| rate <= bytes_per_s * f64::from(1u32 << power);
        let needed = (0..MAX_POWER).find(is_enough).unwrap_or(MAX_POWER);
        let power = self.power(i64::MAX);
        let next = match needed.cmp(&power) {
            Ordering::Less if now.saturating_sub(self.needed) < CALM => return,
            Ordering::Less => power - 1,
            Ordering::Equal | Ordering::Greater => needed,
        };
        self.needed = now;
        if next != power {
            self.changes.push((self.latest.map_or(i64::MIN, |latest| latest.saturating_add(1)), next));
            if self.changes.len() > MAX_CHANGES {
                self.changes.remove(0);
            }
        }
    }
}

/// Spreads the streams of one request.
#[derive(Debug)]
pub(crate) struct Spreading {
    spread: Arc<Spread>,
    shards: u32,
    now: Duration,
    /// The latest time slice that data nodes may accept.
    last: i64,
    /// The current stream's hash slot. The counts below have not been added to the shared state yet.
    place: usize,
    bytes: u64,
    away: u64,
}

impl Spreading {
    /// Switches to the stream with these labels. Any encoding of the labels works if it is deterministic.
    pub(super) fn set_stream(&mut self, labels: &[u8]) {
        self.finish_stream();
        self.finish_stream();
        self.place = xxh3_64(labels) as usize % PLACES;
    }

    /// Adds the current stream's counts to the shared state.
    pub(super) fn finish_stream(&mut self) {
        let (bytes, away) = (std::mem::take(&mut self.bytes), std::mem::take(&mut self.away));
        if bytes > 0 {
            self.spread.places[self.place].lock().count(bytes, self.now, self.spread.bytes_per_s);
            self.spread.away.inc_by(away);
        }
    }

    /// Returns the shard for a time slice of the current stream.
    pub(super) fn shard(&self, own: ShardId, slice: i64) -> ShardId {
        let mut heavy = self.spread.places[self.place].lock();
        if slice <= self.last {
            heavy.latest = heavy.latest.max(Some(slice));
        }
        // When the shard count doubles, half of the slices keep their shard. Adjacent shards usually have
        // their primaries on different nodes.
        let mixed = (slice as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let more = mixed & ((1 << heavy.power(slice)) - 1);
        ShardId(((u64::from(own.0) + more) % u64::from(self.shards.max(1))) as u32)
    }

    /// Counts a record of the current stream. `is_spread` is set if it was not routed to the home shard.
    pub(super) fn add(&mut self, bytes: usize, is_away: bool) {
        self.bytes += bytes as u64;
        self.away += u64::from(is_away);
    }
}

#[cfg(test)]
mod tests;
