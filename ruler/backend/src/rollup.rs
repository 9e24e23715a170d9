//! Runs one period of a roll-up in the query engine, so that repeating the period is harmless.
//!
//! Storage ignores a repeated increment only if it has the same interval and value. The increments of a
//! counter or histogram are therefore stored in the rule's journal first, and every attempt writes those of
//! the first entry. For a gauge, the first sample at a timestamp wins, so the journal needs only the end of
//! the period.

mod late_samples;

use std::collections::BTreeSet;
use std::ops::Range;

use tricord_engine::Error;
use tricord_engine::catalog::CatalogQuery;
use tricord_engine::promql::{QueryRequest, execute};
use tricord_engine::scheduled_jobs::{JOURNAL_RETENTION_MS, JobStore, MAX_PAYLOAD_BYTES, PeriodResult};
use tricord_engine::series_reader::{SeriesReader, resolve_series_tags};
use tricord_engine::tags::TAG_NOTICES;
use tricord_fragment::LabelQuery;
use tricord_model::downsampling::READ_MARGIN_MS;
use tricord_model::{Batch, Labels, Matcher, Sample, SeriesBatch};
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::value::EvalGrid;
use tricord_ruler::PeriodOutput;
use tricord_rules::{
    GapSearch, LOST_TAGS_NOTICE, Rollup, RollupAggregator, RollupQuery, RollupResult, ScheduledRule,
    VectorElement, add_zero_increments, samples_at_step,
};
use tricord_runtime::blocking;

const INCREMENTS_STREAM: &str = "increments";
const PERIODS_STREAM: &str = "periods";
/// Raw samples are read in time slices. A slice that exceeds a query limit is halved.
const MAX_SLICE_MS: i64 = 60_000;
const MIN_SLICE_MS: i64 = 1_000;

/// A roll-up with its stored state.
pub(crate) struct RollupJob<'a> {
    pub(crate) store: JobStore<'a>,
    pub(crate) rule: &'a ScheduledRule,
    pub(crate) rollup: &'a Rollup,
    pub(crate) interval_ms: i64,
}

impl RollupJob<'_> {
    /// Implements [`run_period`](tricord_ruler::ScheduledBackend::run_period) for a roll-up.
    pub(crate) async fn run_period(&self, period: Range<i64>) -> Result<PeriodOutput, Error> {
        self.store.save_info(self.interval_ms, JOURNAL_RETENTION_MS, Default::default()).await?;
        if self.rollup.kind.is_cumulative() {
            self.run_cumulative(period).await
        } else {
            self.run_gauge(period).await
        }
    }

    async fn run_cumulative(&self, period: Range<i64>) -> Result<PeriodOutput, Error> {
        let (result, warnings) = match self.store.load(INCREMENTS_STREAM, period.start).await? {
            Some(stored) => (stored, Vec::new()),
            None => self.compute_increments(period).await?,
        };
        let PeriodResult { end_ms, payload, .. } = self.store.commit(INCREMENTS_STREAM, &result).await?;
        let samples = blocking(move || decode_increments(&payload)).await?;
        Ok(PeriodOutput { end_ms, samples, warnings })
    }

    async fn compute_increments(&self, period: Range<i64>) -> Result<(PeriodResult, Vec<String>), Error> {
        let RollupResult { samples, warnings } = self.aggregate_with_late_samples(period.clone()).await?;
        let previous = self.store.load_previous(INCREMENTS_STREAM, period.start).await?;
        let default_start_ms = period.start.saturating_sub(self.interval_ms);
        let payload = blocking(move || {
            let (previous_start_ms, previous_samples) = match previous {
                Some(previous) => (previous.start_ms, decode_increments(&previous.payload)?),
                None => (default_start_ms, Vec::new()),
            };
            let previous_series: BTreeSet<Labels> =
                previous_samples.into_iter().map(|(labels, _)| labels).collect();
            encode_increments(add_zero_increments(samples, &previous_series, previous_start_ms))
        });
        let payload = payload.await?;
        Ok((PeriodResult { start_ms: period.start, end_ms: period.end, payload: payload.into() }, warnings))
    }

    async fn run_gauge(&self, period: Range<i64>) -> Result<PeriodOutput, Error> {
        // An earlier attempt may have used another interval, and periods must not overlap.
        let stored = self.store.load(PERIODS_STREAM, period.start).await?;
        let end_ms = stored.map_or(period.end, |stored| stored.end_ms);
        let RollupResult { samples, warnings } =
            self.aggregate_with_late_samples(period.start..end_ms).await?;
        let result = PeriodResult { start_ms: period.start, end_ms, payload: Default::default() };
        if self.store.commit(PERIODS_STREAM, &result).await?.end_ms != end_ms {
            return Err(Error::Unavailable("another ruler ran the period with another interval".to_owned()));
        }
        Ok(PeriodOutput { end_ms, samples, warnings })
    }

    async fn aggregate(&self, period: Range<i64>) -> Result<RollupResult, Error> {
        let mut aggregator = RollupAggregator::new(self.rule, self.rollup, period.clone());
        let lookback_ms = if self.rollup.kind.is_cumulative() { self.rollup.lookback_ms } else { 0 };
        let range = CatalogQuery { start_ms: period.start.saturating_sub(lookback_ms), end_ms: period.end };
        let context = self.store.context();
        let names = aggregator.tag_candidates();
        let (tags, _memory) = resolve_series_tags(self.store.engine, &context, &names, range).await?;
        aggregator.set_tags(tags);

        for query in aggregator.queries() {
            aggregator = self.run_query(aggregator, query.clone(), period.end).await?;
            aggregator = self.bridge_gaps(aggregator, query, period.end).await?;
        }
        if let Some(selector) = aggregator.raw_selector() {
            aggregator = self.read_samples(aggregator, selector, period).await?;
        }
        let mut result = blocking(move || aggregator.finish()).await;
        // A gauge histogram runs no query that would report incomplete tags.
        result.warnings.extend(context.warnings());
        for warning in &mut result.warnings {
            if TAG_NOTICES.iter().any(|notice| warning.ends_with(notice)) {
                *warning = LOST_TAGS_NOTICE.to_owned();
            }
        }
        Ok(result)
    }

    fn request(&self, text: &str, grid: EvalGrid) -> Result<QueryRequest, Error> {
        let expr = parse(text, &ParserOptions::default())
            .map_err(|error| Error::Internal(format!("invalid roll-up query {text}: {error}")))?;
        Ok(QueryRequest {
            context: self.store.context(),
            expr,
            text: text.into(),
            grid,
            lookback_ms: Some(self.rollup.lookback_ms),
            count_steps: false,
            limit: 0,
        })
    }

    async fn run_query(
        &self,
        mut aggregator: RollupAggregator,
        query: RollupQuery,
        time_ms: i64,
    ) -> Result<RollupAggregator, Error> {
        let request = self.request(&query.text, EvalGrid::instant(time_ms))?;
        let result = execute(self.store.engine, &request).await?;
        let value = result.value;
        let warnings = result.annotations.warnings;
        let _resources = result.resources;

        let added = blocking(move || -> Result<RollupAggregator, String> {
            aggregator.add_result(&query, samples_at_step(&value, 0)?, warnings)?;
            Ok(aggregator)
        });
        added.await.map_err(Error::Execution)
    }

    /// Adds the increases over long gaps. This must follow `query`, so that a late sample within the lookback cannot make
    /// both count an increase.
    async fn bridge_gaps(
        &self,
        mut aggregator: RollupAggregator,
        query: RollupQuery,
        time_ms: i64,
    ) -> Result<RollupAggregator, Error> {
        let Some(mut search) = aggregator.start_gap_search(&query) else { return Ok(aggregator) };
        let failure = self.search_gaps(&mut search, time_ms).await?;
        let warnings: BTreeSet<String> =
            failure.iter().map(|reason| format!("cannot count the increases over gaps: {reason}")).collect();

        let added = blocking(move || -> Result<RollupAggregator, String> {
            aggregator.add_gaps(&query, search, warnings)?;
            Ok(aggregator)
        });
        added.await.map_err(Error::Execution)
    }

    /// Runs `search`, and returns the reason if it is incomplete. It fails only while the period itself is unreadable, so
    /// that older data, which may be in unreachable cold storage, cannot stall the rule.
    async fn search_gaps(&self, search: &mut GapSearch, time_ms: i64) -> Result<Option<String>, Error> {
        let resumed_query = search.resumed_query();
        let (resumed, is_downsampled) = match self.query_elements(&resumed_query, time_ms).await {
            // The period itself has fit the query limits.
            Err(error) if !error.retryable() => return Ok(Some(error.to_string())),
            result => result?,
        };
        // Over downsampled data, the period's query reaches beyond a short lookback, and may have counted these series.
        if is_downsampled && self.rollup.lookback_ms < READ_MARGIN_MS && !resumed.is_empty() {
            return Ok(Some("the input is downsampled; raise the rule's lookback to 15m".to_owned()));
        }
        search.add_resumed(resumed);

        // Most of these series are new, which one lookup in the index shows. Without it, the rounds only take longer.
        if let Some((selector, range)) = search.remaining() {
            let engine = self.store.engine;
            let (start_ms, end_ms) = range.into_inner();
            let query = LabelQuery { matchers: vec![selector], start_ms, end_ms, limit: 0 };
            let mut reader = SeriesReader::start(engine, self.store.tenant.clone().into()).await?;
            if let Ok((known, _memory)) = reader.read(engine, query, true).await {
                search.retain_known(&known.into_iter().map(|(labels, _)| labels).collect());
            }
        }

        while let Some(round) = search.next_round() {
            for text in round {
                let mut result = self.query_elements(&text, time_ms).await;
                if result.as_ref().is_err_and(Error::retryable) {
                    // An outage of a shard also fails this query, and the period is then retried.
                    self.query_elements(&resumed_query, time_ms).await?;
                    result = self.query_elements(&text, time_ms).await;
                }
                match result {
                    Ok((previous, _)) => search.add_previous(previous),
                    Err(error) => return Ok(Some(error.to_string())),
                }
            }
        }
        Ok(None)
    }

    /// Returns the result of an instant query, and whether it used downsampled data.
    async fn query_elements(&self, text: &str, time_ms: i64) -> Result<(Vec<VectorElement>, bool), Error> {
        let request = self.request(text, EvalGrid::instant(time_ms))?;
        let result = execute(self.store.engine, &request).await?;
        let elements = samples_at_step(&result.value, 0).map_err(|error| Error::Internal(error.0))?;
        Ok((elements, result.annotations.is_downsampled()))
    }

    /// Adds the raw samples in `(period.start, period.end]`. Only one time slice is in memory at a time.
    async fn read_samples(
        &self,
        mut aggregator: RollupAggregator,
        selector: Vec<Matcher>,
        period: Range<i64>,
    ) -> Result<RollupAggregator, Error> {
        let engine = self.store.engine;
        let mut after_ms = period.start;
        let mut slice_ms = MAX_SLICE_MS.min(period.end - period.start);

        while after_ms < period.end {
            let end_ms = period.end.min(after_ms + slice_ms);
            let query =
                LabelQuery { matchers: vec![selector.clone()], start_ms: after_ms + 1, end_ms, limit: 0 };
            let mut reader = SeriesReader::start(engine, self.store.tenant.clone().into()).await?;
            let (series, _memory) = match reader.read(engine, query, false).await {
                Err(Error::Execution(_)) if slice_ms > MIN_SLICE_MS => {
                    slice_ms /= 2;
                    continue;
                }
                result => result?,
            };

            let added = blocking(move || -> Result<RollupAggregator, String> {
                series.iter().try_for_each(|(labels, points)| aggregator.add_samples(labels, points))?;
                Ok(aggregator)
            });
            aggregator = added.await.map_err(Error::Execution)?;
            after_ms = end_ms;
        }
        Ok(aggregator)
    }
}

/// Encodes increments as a write batch, compressed with Snappy. The samples of a series must be adjacent.
fn encode_increments(samples: Vec<(Labels, Sample)>) -> Result<Vec<u8>, Error> {
    let mut batch = Batch::default();
    for (labels, sample) in samples {
        match batch.series.last_mut() {
            Some(series) if series.labels == labels => series.samples.push(sample),
            _ => batch.series.push(SeriesBatch { labels, samples: vec![sample], ..SeriesBatch::default() }),
        }
    }

    let payload = snap::raw::Encoder::new()
        .compress_vec(&batch.encode())
        .map_err(|error| Error::Internal(format!("cannot compress the result of a roll-up: {error}")))?;
    if payload.len() > MAX_PAYLOAD_BYTES {
        return Err(Error::Execution(format!(
            "the result of the period has {} bytes, which exceeds the limit of {MAX_PAYLOAD_BYTES}; \
             keep fewer labels or split the rule",
            payload.len()
        )));
    }
    Ok(payload)
}

fn decode_increments(payload: &[u8]) -> Result<Vec<(Labels, Sample)>, Error> {
    let corrupt = |reason: String| Error::Internal(format!("corrupt result of a roll-up: {reason}"));
    let encoded =
        snap::raw::Decoder::new().decompress_vec(payload).map_err(|error| corrupt(error.to_string()))?;
    let batch = Batch::decode(&encoded).map_err(|error| corrupt(error.to_string()))?;
    let mut increments = Vec::new();
    for SeriesBatch { labels, samples, .. } in batch.series {
        increments.extend(samples.into_iter().map(|sample| (labels.clone(), sample)));
    }
    Ok(increments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn increments_round_trip() {
        let increment = |name: &str, start_ms: i64, value: f64| {
            (
                Labels::from_pairs([("__name__", name)]),
                Sample { start_ms, ..Sample::float(start_ms + 10, value) },
            )
        };
        for samples in
            [vec![], vec![increment("a", 10, 0.0), increment("a", 20, 2.5), increment("b", 20, 1.0)]]
        {
            assert_eq!(decode_increments(&encode_increments(samples.clone()).unwrap()).unwrap(), samples);
        }
        assert!(decode_increments(b"\x05ab").is_err());
    }
}
