//! Lookups of a correlation session: traces, the series of a selector, and the newest profile.

use tricord_engine::resources::QueryResources;
use tricord_engine::traceql::TraceQueryExecutor;
use tricord_engine::{Error, lookup, profiles};
use tricord_fragment::LabelQuery;
use tricord_model::{Labels, Matcher, SpanRecord, TraceId};
use tricord_profile::ProfileSelector;
use tricord_trace_analysis::analysis::MAX_INLINE_SPANS;

use super::CorrelationSession;
use crate::period::Period;

impl CorrelationSession<'_> {
    /// Returns the result of `inspect` for the spans of a trace, which are sorted by start time. There are no
    /// spans if the trace does not exist.
    pub(crate) async fn inspect_trace<T: Send + 'static>(
        &self,
        id: TraceId,
        inspect: impl FnOnce(&[SpanRecord]) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let executor = TraceQueryExecutor::start(self.engine, self.next_context()).await?;
        let (trace, memory) = executor.load_trace_with_memory(id).await?;
        self.outcome.lock().warnings.extend(trace.warning());
        self.record_missing(executor.missing_shards(Vec::new()));
        let is_large = trace.spans.len() > MAX_INLINE_SPANS;
        let work = move || {
            let _memory = memory;
            inspect(&trace.spans)
        };
        Ok(tricord_runtime::blocking_when(is_large, work).await)
    }

    /// Returns the sorted IDs of the traces with a span that starts in `period` and satisfies a TraceQL
    /// condition. It uses a metric query, because a search also scans the hour before its range.
    pub(crate) async fn list_trace_ids(
        &self,
        condition: &str,
        period: Period,
    ) -> Result<Vec<TraceId>, Error> {
        let query = format!("{{ {condition} }} | count_over_time() by (trace:id)");
        let states = self.gather_span_states(query, period).await?;
        let texts = states.keys().filter_map(|key| Some(key.first()?.to_unquoted_string()));
        let numbers = texts.filter_map(|text| u128::from_str_radix(&text, 16).ok());
        let mut ids: Vec<TraceId> = numbers.map(|number| TraceId(number.to_be_bytes())).collect();
        ids.sort_unstable();
        Ok(ids)
    }

    /// Returns the labels of the newest selected profile.
    pub(crate) async fn newest_profile_labels(
        &self,
        selector: ProfileSelector,
    ) -> Result<Option<Labels>, Error> {
        let result = profiles::list_profiles(self.engine, &self.next_context(), selector, 1).await?;
        self.record_missing(result.missing);
        Ok(result.value.into_iter().next().map(|header| header.labels))
    }

    /// Returns the sorted series that `/api/v1/series` lists for `matchers`, and their memory reservation.
    pub(crate) async fn list_series(
        &self,
        matchers: &[Matcher],
        period: Period,
    ) -> Result<(Vec<Labels>, QueryResources), Error> {
        let Period { start_ms, end_ms } = period;
        let query = LabelQuery { matchers: vec![matchers.to_vec()], start_ms, end_ms, limit: 0 };
        let mut result = lookup::list_series(self.engine, &self.next_context(), query).await?;
        self.record_missing(result.missing);
        result.resources.release_permit();
        Ok((result.value.items, result.resources))
    }
}
