//! Span counts by group and duration, from which callers derive totals, errors and latencies.

use std::collections::BTreeMap;

use tricord_engine::Error;
use tricord_engine::operation_stats::estimate_count;
use tricord_engine::traceql::TraceQueryExecutor;
use tricord_traceql::metric::{Bucket, PartialSeries};
use tricord_traceql::value::{Status, Value};

use super::{CorrelationSession, single_step_query};
use crate::period::Period;

/// The spans that have the same values for the `by` attributes of a query.
#[derive(Debug, Default)]
pub(crate) struct SpanGroup {
    /// The values of the `by` attributes.
    pub(crate) key: Vec<Value<'static>>,
    pub(crate) spans: u64,
    /// The count of each duration bucket, in nanoseconds. Spans that are shorter than 2 ns are in no bucket.
    pub(crate) buckets: Vec<(Bucket, u64)>,
}

impl SpanGroup {
    /// Returns whether the last `by` attribute is the status, and its value is `error`.
    pub(crate) fn is_error(&self) -> bool {
        self.key.last() == Some(&Value::Status(Status::Error))
    }
}

impl CorrelationSession<'_> {
    /// Returns whether any span that starts in `period` satisfies a TraceQL condition.
    pub async fn has_spans(&self, condition: &str, period: Period) -> Result<bool, Error> {
        let series = self.evaluate_traceql(&format!("{{ {condition} }} | count_over_time()"), period).await?;
        Ok(series.iter().flat_map(|series| &series.points).any(|count| *count > 0.0))
    }

    /// Counts the spans that start in `period` and satisfy a TraceQL condition, grouped by the comma-separated
    /// `attributes`. The buckets are powers of two, which roll-ups can serve.
    pub(crate) async fn count_spans(
        &self,
        condition: &str,
        attributes: &str,
        period: Period,
    ) -> Result<Vec<SpanGroup>, Error> {
        let histogram_query = format!(
            "{{ {condition} }} | histogram_over_time(duration) by ({attributes}) with(zero_bucket=true)"
        );
        let has_zero_bucket = self.engine.supports_zero_bucket();
        let executor = TraceQueryExecutor::start(self.engine, self.next_context()).await?;
        let (histogram, missing) =
            executor.gather_states(0, single_step_query(histogram_query, period)?).await?;
        self.record_missing(missing);

        let mut totals = PartialSeries::default();
        if !has_zero_bucket {
            let query = format!("{{ {condition} }} | count_over_time() by ({attributes})");
            let (states, missing) = executor.gather_states(1, single_step_query(query, period)?).await?;
            self.record_missing(missing);
            totals = states;
        }

        self.outcome.lock().warnings.extend(executor.extrapolation_notice().map(str::to_owned));
        Ok(build_groups(histogram, totals))
    }

    /// Estimates the number of spans that start in `period` and satisfy a TraceQL condition.
    pub(crate) async fn estimate_spans(&self, condition: &str, period: Period) -> Result<f64, Error> {
        let query = single_step_query(format!("{{ {condition} }} | count_over_time()"), period)?;
        estimate_count(self.engine, &self.next_context(), query).await
    }
}

/// Collects the buckets of each group. A count in `totals` takes precedence over the sum of the buckets.
fn build_groups(histogram: PartialSeries, totals: PartialSeries) -> Vec<SpanGroup> {
    let mut groups: BTreeMap<Vec<Value<'static>>, SpanGroup> = BTreeMap::new();
    for (mut key, spans) in histogram.into_counts() {
        let bucket = Bucket::from_key(&key).filter(|bucket| *bucket != Bucket::ZERO);
        key.pop();
        let group = groups.entry(key).or_default();
        group.spans = group.spans.saturating_add(spans);
        group.buckets.extend(bucket.map(|bucket| (bucket, spans)));
    }

    for (key, spans) in totals.into_counts() {
        groups.entry(key).or_default().spans = spans;
    }
    groups.into_iter().map(|(key, group)| SpanGroup { key, ..group }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ERROR: Value<'static> = Value::Status(Status::Error);

    fn check(buckets: &[(i64, u64)], total: Option<u64>) {
        let mut histogram = PartialSeries::default();
        for &(exponent, spans) in buckets {
            histogram.add_counts(vec![ERROR, Value::Int(exponent)], &[spans]);
        }
        let mut totals = PartialSeries::default();
        if let Some(spans) = total {
            totals.add_counts(vec![ERROR], &[spans]);
        }

        let groups = build_groups(histogram, totals);
        assert_eq!(groups.len(), 1);
        assert!(groups[0].is_error());
        assert_eq!(groups[0].spans, 7);
        assert_eq!(groups[0].buckets, [(Bucket::from_value(&Value::Duration(1024), false).unwrap(), 3)]);
    }

    #[test]
    fn spans_without_a_duration_count_only_toward_the_total() {
        check(&[(0, 4), (10, 3)], None);
        // During an upgrade, some or all data nodes ignore the hint.
        check(&[(0, 1), (10, 3)], Some(7));
        check(&[(10, 3)], Some(7));
    }
}
