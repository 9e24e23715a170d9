//! Decides how many shards a worker evaluates at a time, and when more workers are worthwhile.

use std::sync::LazyLock;
use std::time::Duration;

use tricord_fragment::{Fragment, FragmentBody, PartialBody};

use crate::trace;

/// Target number of batches: enough for the threads to finish together, and few enough to keep merging cheap.
pub(super) const TARGET_BATCH_COUNT: usize = 16;
/// Remaining work that would take longer than this is shared with other threads. For less work, waking them
/// costs more than it saves.
const PARALLELISM_THRESHOLD: Duration = Duration::from_micros(400);
/// The same for a background fragment, which leaves the other threads to users unless it would take long.
const BACKGROUND_PARALLELISM_THRESHOLD: Duration = Duration::from_millis(200);
/// Target maximum duration of a batch, so that its samples are still in the CPU cache when they are used.
const MAX_BATCH_DURATION: Duration = Duration::from_micros(1_500);
/// Maximum growth factor of the batch size after fast batches. The matching series may be concentrated on a
/// few shards.
const MAX_BATCH_GROWTH: usize = 4;
/// Batches grow only for time ranges up to this length. Over longer ranges, even a few series justify several
/// threads.
const MAX_GROWTH_RANGE_MS: i64 = 6 * 3_600_000;
/// A batch of logs with this many series spends much of its time on sorting them and merging them with other batches.
const MANY_LOG_SERIES: usize = 1_000;

/// The factor by which such batches grow. About two batches remain for each core.
static LARGE_RESULT_GROWTH: LazyLock<usize> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (TARGET_BATCH_COUNT / 2 / cores).clamp(1, MAX_BATCH_GROWTH)
});

/// The shards that one worker has processed, and the time it took.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WorkerProgress {
    shards: usize,
    elapsed: Duration,
    has_large_results: bool,
}

impl WorkerProgress {
    pub(super) fn add(&mut self, shards: usize, elapsed: Duration, has_large_result: bool) {
        self.shards += shards;
        self.elapsed += elapsed;
        self.has_large_results |= has_large_result;
    }

    /// Estimates how many shards can be processed in `time`.
    fn shards_in(self, time: Duration) -> usize {
        (self.shards as u128 * time.as_nanos() / self.elapsed.as_nanos().max(1)) as usize
    }

    pub(super) fn next_batch_size(self, fragment: &Fragment, default_size: usize) -> usize {
        let max_size = self.shards.saturating_mul(MAX_BATCH_GROWTH);
        let timely_size = self.shards_in(MAX_BATCH_DURATION);

        if fragment.limits.is_background && timely_size > default_size {
            timely_size.min(max_size)
        } else if can_grow_batches(&fragment.body) {
            self.shards_in(PARALLELISM_THRESHOLD).min(max_size).max(timely_size.clamp(1, default_size))
        } else if self.has_large_results {
            default_size * *LARGE_RESULT_GROWTH
        } else {
            default_size
        }
    }
}

pub(super) fn is_large_result(body: &PartialBody) -> bool {
    match body {
        PartialBody::LogSeries(series) => series.series_count() >= MANY_LOG_SERIES,
        // Each batch starts the plan's operators again, and its output has its own schema.
        PartialBody::Sql(_) => true,
        _ => false,
    }
}

pub(super) fn default_size(body: &FragmentBody, shard_count: usize) -> usize {
    let batches = if can_split_into_batches(body) { TARGET_BATCH_COUNT } else { 1 };
    shard_count.div_ceil(batches).max(1)
}

pub(super) fn parallelism_threshold(fragment: &Fragment) -> Duration {
    if fragment.limits.is_background { BACKGROUND_PARALLELISM_THRESHOLD } else { PARALLELISM_THRESHOLD }
}

fn can_split_into_batches(body: &FragmentBody) -> bool {
    // Lists of services and operations read one merged index for all shards.
    if let FragmentBody::TraceqlValues(query) = body {
        return !trace::is_indexed_list(query);
    }

    matches!(
        body,
        FragmentBody::Promql(_)
            | FragmentBody::Raw(_)
            | FragmentBody::LabelNames(_)
            | FragmentBody::LabelValues { .. }
            | FragmentBody::Series(_)
            | FragmentBody::LogLines(_)
            | FragmentBody::LogSeries(_)
            | FragmentBody::LogStreams(_)
            | FragmentBody::TraceSearch(_)
            | FragmentBody::Traceql(_)
            | FragmentBody::TraceqlSeries(_)
            | FragmentBody::OperationStats(_)
            | FragmentBody::Sql(_)
            | FragmentBody::Profiles(_)
    )
}

/// Returns whether the batch size may grow after fast batches. A large batch runs on one thread, so this is
/// limited to queries that stay short even if all their series are in that batch.
fn can_grow_batches(body: &FragmentBody) -> bool {
    match body {
        FragmentBody::Promql(promql) => {
            promql.grid.end_ms.saturating_sub(promql.grid.start_ms) <= MAX_GROWTH_RANGE_MS
        }
        FragmentBody::Raw(query) => query.end_ms.saturating_sub(query.start_ms) <= MAX_GROWTH_RANGE_MS,
        FragmentBody::LabelNames(_) | FragmentBody::LabelValues { .. } | FragmentBody::Series(_) => true,
        _ => false,
    }
}
