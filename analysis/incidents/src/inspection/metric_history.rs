//! Reduces the last week of a health metric's series to a cached summary.

use tricord_correlation::period::{DAY_MS, HOUR_MS};
use tricord_correlation::reader::MetricSeries;
use tricord_correlation::session::CorrelationSession;
use tricord_engine::Error;

use super::abrupt::SLOT_MS;
use super::context::{
    HistoryKind, InspectionContext, TREND_INTERVAL_MS, metric_summary_key, round_down, trend_timeline,
};

const HISTORY_MS: i64 = 7 * DAY_MS;
/// The history ends at a multiple of this time, and at least this long ago.
const HISTORY_DELAY_MS: i64 = HOUR_MS / 2;

/// Calls `reduce` with one value of `series` per slot. `name` identifies its result in the cache.
pub(super) async fn summarize<T: Copy + Send + Sync + 'static>(
    context: &InspectionContext<'_>,
    session: &CorrelationSession<'_>,
    series: &MetricSeries,
    name: &str,
    reduce: fn(&MetricSeries) -> Option<T>,
) -> Result<Option<T>, Error> {
    let end_ms = round_down(context.settled_time_ms(TREND_INTERVAL_MS) - HISTORY_DELAY_MS, HISTORY_DELAY_MS);
    let fork = context.fork_for_history(HistoryKind::HealthMetrics);
    let compute = async {
        let timeline = trend_timeline(end_ms, SLOT_MS, HISTORY_MS / SLOT_MS);
        let result =
            context.reader.with_timeline(&fork, &timeline).read_again(std::slice::from_ref(series)).await;
        Ok(fork.skip_failed("the history of a metric", result).iter().filter_map(reduce).collect())
    };

    let key = metric_summary_key(
        format!("{name} of {} {}{}", series.definition.title, series.metric, series.labels),
        end_ms,
    );
    Ok(session.load_summary(key, 0, &fork, Box::pin(compute)).await?.first().copied())
}
