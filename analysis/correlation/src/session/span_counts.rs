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
        let executor = TraceQueryExecutor::start(self.engine, self.next_context()).await?;
        let (histogram, missing) =
            executor.gather_states(single_step_query(histogram_query, period)?).await?;
        self.record_missing(missing);

        self.outcome.lock().warnings.extend(executor.extrapolation_notice().map(str::to_owned));
        Ok(build_groups(histogram))
    }

    /// Estimates the number of spans that start in `period` and satisfy a TraceQL condition.
    pub(crate) async fn estimate_spans(&self, condition: &str, period: Period) -> Result<f64, Error> {
        let query = single_step_query(format!("{{ {condition} }} | count_over_time()"), period)?;
        estimate_count(self.engine, &self.next_context(), query).await
    }
}

/// Collects the buckets of each group.
fn build_groups(histogram: PartialSeries) -> Vec<SpanGroup> {
    let mut groups: BTreeMap<Vec<Value<'static>>, SpanGroup> = BTreeMap::new();
    for (mut key, spans) in histogram.into_counts() {
        let bucket = Bucket::from_key(&key).filter(|bucket| *bucket != Bucket::ZERO);
        key.pop();
        let group = groups.entry(key).or_default();
        group.spans = group.spans.saturating_add(spans);
        group.buckets.extend(bucket.map(|bucket| (bucket, spans)));
    }

    groups.into_iter().map(|(key, group)| SpanGroup { key, ..group }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ERROR: Value<'static> = Value::Status(Status::Error);

    #[test]
    fn spans_without_a_duration_count_only_toward_the_total() {
        let mut histogram = PartialSeries::default();
        for (exponent, spans) in [(0, 4), (10, 3)] {
            histogram.add_counts(vec![ERROR, Value::Int(exponent)], &[spans]);
        }

        let groups = build_groups(histogram);
        assert_eq!(groups.len(), 1);
        assert!(groups[0].is_error());
        assert_eq!(groups[0].spans, 7);
        assert_eq!(groups[0].buckets, [(Bucket::from_value(&Value::Duration(1024), false).unwrap(), 3)]);
    }
}
