//! Runs one period of a roll-up in the query engine, so that repeating the period is harmless.
//!
//! Storage ignores a repeated increment only if it has the same interval and value. The increments of a
//! counter or histogram are therefore stored in the rule's journal first, and every attempt writes those of
//! the first entry. For a gauge, the first sample at a timestamp wins, so the journal needs only the end of
//! the period.

mod late_samples;

use std::collections::BTreeSet;
use std::ops::Range;

use tricord_fragment::LabelQuery;
use tricord_model::{Batch, Labels, Matcher, Sample, SeriesBatch};
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::value::EvalGrid;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::promql::{QueryRequest, execute};
use tricord_proxy_engine::scheduled_jobs::{JOURNAL_RETENTION_MS, JobStore, MAX_PAYLOAD_BYTES, PeriodResult};
use tricord_proxy_engine::series_reader::SeriesReader;
use tricord_ruler::PeriodOutput;
use tricord_rules::{
    Rollup, RollupAggregator, RollupQuery, RollupResult, ScheduledRule, add_zero_increments, samples_at_step,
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
        match self.rollup.kind.is_cumulative() {
            true => self.run_cumulative(period).await,
            false => self.run_gauge(period).await,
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
        for query in aggregator.queries() {
            aggregator = self.run_query(aggregator, query, period.end).await?;
        }
        if let Some(selector) = aggregator.raw_selector() {
            aggregator = self.read_samples(aggregator, selector, period).await?;
        }
        Ok(blocking(move || aggregator.finish()).await)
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
