//! Finds the samples that arrived after their period had run, and adds their increases to the current period.
//!
//! A period commits its [`InputLedger`], the revisions that the ledger names, its remainder, and then its
//! increments. Each step uses only the first journal entries of the earlier steps, so all attempts agree on what
//! was counted.

use std::ops::Range;

use tricord_model::{Sample, SampleValue};
use tricord_promql::value::EvalGrid;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::promql::execute;
use tricord_proxy_engine::scheduled_jobs::PeriodResult;
use tricord_rules::{
    IncrementBalance, Increments, InputLedger, RollupAggregator, RollupResult, samples_at_step,
};
use tricord_runtime::blocking;

use super::{INCREMENTS_STREAM, RollupJob, decode_increments, encode_increments};

const LEDGER_STREAM: &str = "ledger";
const REMAINDER_STREAM: &str = "remainder";
/// The timestamps that identify the two sums of a stored remainder.
const COUNTED_TIME_MS: i64 = 1;
const REVISED_TIME_MS: i64 = 2;
/// Maximum number of earlier periods whose samples one query counts.
const MAX_PERIODS_PER_COUNT: i64 = 60;
const LATE_SAMPLES_WARNING: &str = "some samples arrived too late to be counted; raise the rule's delay";
const DELETION_WARNING: &str =
    "the correction for late samples may be inexact, because recent input was deleted";

/// The ledgers before and after a period.
struct LedgerChange {
    previous: InputLedger,
    current: InputLedger,
    /// The negative corrections that the previous period could not apply.
    remainder: Option<IncrementBalance>,
    warnings: Vec<String>,
}

impl RollupJob<'_> {
    /// Like [`Self::aggregate`], but includes the increases of late samples. The output of a gauge cannot be
    /// changed, so its late samples cause only a warning.
    pub(super) async fn aggregate_with_late_samples(
        &self,
        period: Range<i64>,
    ) -> Result<RollupResult, Error> {
        let LedgerChange { previous, current, remainder, mut warnings } = self.commit_ledger(&period).await?;
        let has_corrections = self.rollup.kind.is_cumulative()
            && current.fingerprint == previous.fingerprint
            && current.revisions.first() == Some(&1);
        if !has_corrections {
            let mut result = self.aggregate(period).await?;
            result.warnings.append(&mut warnings);
            return Ok(result);
        }

        let mut balance = remainder.unwrap_or_default();
        for age in (1..current.revisions.len()).rev() {
            let revision = current.revisions[age];
            if revision == 0 || previous.revisions.get(age - 1) != Some(&(revision - 1)) {
                continue;
            }

            let earlier = period_at_age(&period, age);
            let Some(counted) = self.store.load(&revision_stream(revision - 1), earlier.start).await? else {
                warnings.push(LATE_SAMPLES_WARNING.to_owned());
                continue;
            };
            let revised = self.commit_revision(earlier, revision, &mut warnings).await?;
            let added = blocking(move || -> Result<IncrementBalance, Error> {
                balance.add_period(decode_period(&revised)?, &decode_period(&counted)?);
                Ok(balance)
            });
            balance = added.await?;
        }

        // The stored increments will include the corrections, so the period's own share needs a revision.
        let own = self.commit_revision(period.clone(), 1, &mut warnings).await?;
        let settled = blocking(move || -> Result<(Increments, IncrementBalance), Error> {
            let mut increments = decode_period(&own)?;
            balance.settle(&mut increments);
            Ok((increments, balance))
        });
        let (increments, remainder) = settled.await?;

        // A remainder that deleted samples caused would consume the increases of other late samples.
        if current.deletion_age.is_some() {
            warnings.push(DELETION_WARNING.to_owned());
        } else if !remainder.revised.is_empty() {
            match blocking(move || encode_remainder(remainder)).await {
                Ok(payload) => {
                    let result =
                        PeriodResult { start_ms: period.start, end_ms: period.end, payload: payload.into() };
                    self.store.commit(REMAINDER_STREAM, &result).await?;
                }
                // The revisions are final, so every retry would exceed the size limit too.
                Err(error) => warnings.push(format!("cannot store a correction for late samples: {error}")),
            }
        }
        warnings.sort();
        warnings.dedup();

        let to_sample = |value| Sample { t_ms: period.end, start_ms: period.start, value };
        let samples = increments.into_iter().map(|(labels, value)| (labels, to_sample(value))).collect();
        Ok(RollupResult { samples, warnings })
    }

    /// Counts the input and stores the period's ledger. This must precede the aggregation, so that the next
    /// period notices every sample that the aggregation misses.
    async fn commit_ledger(&self, period: &Range<i64>) -> Result<LedgerChange, Error> {
        let aggregator = RollupAggregator::new(self.rule, self.rollup, period.clone());
        let empty = InputLedger { fingerprint: aggregator.fingerprint(), ..InputLedger::default() };
        let stored = self.store.load(LEDGER_STREAM, period_at_age(period, 1).start).await?;
        let previous = stored
            .as_ref()
            .map(decode_ledger)
            .transpose()?
            .filter(|ledger| ledger.fingerprint == empty.fingerprint)
            .unwrap_or_else(|| empty.clone());

        let mut remainder = None;
        if previous.revisions.first() == Some(&1)
            && let Some(stored) = self.store.load(REMAINDER_STREAM, period_at_age(period, 1).start).await?
        {
            remainder = Some(blocking(move || decode_remainder(&stored.payload)).await?);
        }

        let max_age = match self.rollup.kind.is_cumulative() {
            true => InputLedger::max_age(period.end - period.start).max(1),
            false => 1,
        };
        // A period without late samples drops the remainder, so it must not miss the samples that caused it.
        let min_age = if remainder.is_some() { max_age } else { 0 };

        let queries = aggregator.count_queries();
        let mut warnings = Vec::new();
        let next = match self.count_samples(&queries, period, &previous, min_age, max_age).await {
            Ok(counts) => {
                if previous.oldest_late_age(&counts) >= max_age {
                    warnings.push(LATE_SAMPLES_WARNING.to_owned());
                }
                previous.advance(&counts, max_age)
            }
            Err(error) if error.retryable() => return Err(error),
            // The period itself may still fit the query limits.
            Err(error) => {
                warnings.push(format!("cannot check for late samples: {error}"));
                empty
            }
        };

        let result = PeriodResult {
            start_ms: period.start,
            end_ms: period.end,
            payload: encode_ledger(&next)?.into(),
        };
        let current = decode_ledger(&self.store.commit(LEDGER_STREAM, &result).await?)?;
        Ok(LedgerChange { previous, current, remainder, warnings })
    }

    /// Returns the number of input samples of `period` and of earlier periods, newest first. It goes back by the
    /// rule's lookback at a time, until it has reached `min_age` and finds no more late samples.
    async fn count_samples(
        &self,
        queries: &[String],
        period: &Range<i64>,
        previous: &InputLedger,
        min_age: usize,
        max_age: usize,
    ) -> Result<Vec<u64>, Error> {
        let step_ms = period.end - period.start;
        let batch_size = (self.rollup.lookback_ms / step_ms).clamp(1, MAX_PERIODS_PER_COUNT) as usize;
        let max_age = max_age.min(previous.sample_counts.len());

        let mut counts: Vec<u64> = Vec::new();
        loop {
            let newest_age = counts.len();
            let oldest_age = max_age.min(newest_age + batch_size);
            let grid = EvalGrid {
                start_ms: period_at_age(period, oldest_age).end,
                end_ms: period_at_age(period, newest_age).end,
                step_ms,
            };
            counts.resize(oldest_age + 1, 0);

            for query in queries {
                let result = execute(self.store.engine, &self.request(query, grid)?).await?;
                for (step, count) in counts[newest_age..].iter_mut().rev().enumerate() {
                    let elements =
                        samples_at_step(&result.value, step).map_err(|error| Error::Internal(error.0))?;
                    if let Some(SampleValue::Float(value)) = elements.first().map(|element| &element.value) {
                        *count += *value as u64;
                    }
                }
            }

            let has_late_samples = previous.oldest_late_age(&counts) >= newest_age.max(1);
            if oldest_age == max_age || (oldest_age >= min_age && !has_late_samples) {
                return Ok(counts);
            }
        }
    }

    /// Computes a revision of a period unless an earlier attempt has done so, and returns the durable result.
    async fn commit_revision(
        &self,
        period: Range<i64>,
        revision: u32,
        warnings: &mut Vec<String>,
    ) -> Result<PeriodResult, Error> {
        let stream = revision_stream(revision);
        if let Some(stored) = self.store.load(&stream, period.start).await? {
            return self.store.commit(&stream, &stored).await;
        }

        let RollupResult { samples, warnings: new_warnings } = self.aggregate(period.clone()).await?;
        warnings.extend(new_warnings);

        let payload = blocking(move || encode_increments(samples)).await?;
        let result = PeriodResult { start_ms: period.start, end_ms: period.end, payload: payload.into() };
        self.store.commit(&stream, &result).await
    }
}

/// Returns the period that is `age` periods before `period`.
fn period_at_age(period: &Range<i64>, age: usize) -> Range<i64> {
    let offset_ms = age as i64 * (period.end - period.start);
    period.start - offset_ms..period.end - offset_ms
}

fn revision_stream(revision: u32) -> String {
    match revision {
        0 => INCREMENTS_STREAM.to_owned(),
        _ => format!("revision-{revision}"),
    }
}

/// Decodes the increments of a period, without the zeros that precede new series.
fn decode_period(result: &PeriodResult) -> Result<Increments, Error> {
    let samples = decode_increments(&result.payload)?;
    let own = samples.into_iter().filter(|(_, sample)| sample.t_ms == result.end_ms);
    Ok(own.map(|(labels, sample)| (labels, sample.value)).collect())
}

fn encode_remainder(remainder: IncrementBalance) -> Result<Vec<u8>, Error> {
    let mut samples = Vec::new();
    // Both sums have the same series after a balance is settled.
    for ((labels, counted), revised) in remainder.counted.into_iter().zip(remainder.revised.into_values()) {
        samples.push((labels.clone(), Sample { t_ms: COUNTED_TIME_MS, start_ms: 0, value: counted }));
        samples.push((labels, Sample { t_ms: REVISED_TIME_MS, start_ms: 0, value: revised }));
    }
    encode_increments(samples)
}

fn decode_remainder(payload: &[u8]) -> Result<IncrementBalance, Error> {
    let mut remainder = IncrementBalance::default();
    for (labels, sample) in decode_increments(payload)? {
        let sums =
            if sample.t_ms == COUNTED_TIME_MS { &mut remainder.counted } else { &mut remainder.revised };
        sums.insert(labels, sample.value);
    }
    Ok(remainder)
}

fn encode_ledger(ledger: &InputLedger) -> Result<Vec<u8>, Error> {
    let json = serde_json::to_vec(ledger).map_err(ledger_error)?;
    snap::raw::Encoder::new().compress_vec(&json).map_err(ledger_error)
}

fn decode_ledger(result: &PeriodResult) -> Result<InputLedger, Error> {
    let json = snap::raw::Decoder::new().decompress_vec(&result.payload).map_err(ledger_error)?;
    serde_json::from_slice(&json).map_err(ledger_error)
}

fn ledger_error(error: impl std::fmt::Display) -> Error {
    Error::Internal(format!("corrupt ledger of a roll-up: {error}"))
}

#[cfg(test)]
mod tests {
    use tricord_model::Labels;

    use super::*;

    #[test]
    fn remainder_round_trips() {
        let sums = |value: f64| {
            Increments::from(
                ["a", "b"].map(|name| (Labels::from_pairs([("__name__", name)]), SampleValue::Float(value))),
            )
        };
        let payload = encode_remainder(IncrementBalance { revised: sums(4.0), counted: sums(9.0) }).unwrap();

        let decoded = decode_remainder(&payload).unwrap();
        assert_eq!(decoded.revised, sums(4.0));
        assert_eq!(decoded.counted, sums(9.0));
    }
}
