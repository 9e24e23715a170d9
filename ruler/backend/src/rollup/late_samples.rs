//! Finds the samples that arrived after their period had run, and adds their increases to the current period.
//!
//! A period commits its [`InputLedger`], the revisions that the ledger names, its remainder, and then its
//! increments. Each step uses only the first journal entries of the earlier steps, so all attempts agree on what
//! was counted.

use std::ops::Range;
use std::time::Duration;

use tokio::time::timeout;
use tricord_engine::Error;
use tricord_engine::promql::execute;
use tricord_engine::scheduled_jobs::PeriodResult;
use tricord_engine::series_reader::probe_metric_changes;
use tricord_model::{Sample, SampleValue};
use tricord_promql::value::EvalGrid;
use tricord_rules::{
    EDIT_NOTICE, IncrementBalance, Increments, InputLedger, OLD_SAMPLES_NOTICE, RollupAggregator,
    RollupResult, samples_at_step,
};
use tricord_runtime::{blocking, now_ms};

use super::{INCREMENTS_STREAM, RollupJob, decode_increments, encode_increments};
use crate::query::list_sample_deletes;

const LEDGER_STREAM: &str = "ledger";
const REMAINDER_STREAM: &str = "remainder";
/// The timestamps that identify the two sums of a stored remainder.
const COUNTED_TIME_MS: i64 = 1;
const REVISED_TIME_MS: i64 = 2;
/// Maximum number of earlier periods whose samples one query counts.
const MAX_PERIODS_PER_COUNT: i64 = 60;
/// Limits the delay that an unavailable shard with the deletion log causes in each period.
const DELETION_LOG_TIMEOUT: Duration = Duration::from_secs(2);
const LATE_SAMPLES_WARNING: &str = "some samples arrived too late to be counted; raise the rule's delay";
const DELETION_WARNING: &str =
    "the correction for late samples may be inexact, because recent input was deleted or has expired";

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
        let has_late_samples = current.revisions.first() == Some(&1);
        let can_correct = self.rollup.kind.is_cumulative() && current.fingerprint == previous.fingerprint;
        if !(has_late_samples && can_correct) {
            if has_late_samples {
                warnings.push(LATE_SAMPLES_WARNING.to_owned());
            }
            let mut result = self.aggregate(period).await?;
            result.warnings.append(&mut warnings);
            result.warnings.sort();
            result.warnings.dedup();
            return Ok(result);
        }

        let horizon_ms = self.store.engine.settings().horizon_ms(self.store.tenant, now_ms());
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
            if earlier.start.saturating_sub(self.rollup.lookback_ms) < horizon_ms {
                warnings.push(DELETION_WARNING.to_owned());
            }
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
        let max_age = InputLedger::max_age(period.end - period.start).max(1);
        let oldest = period_at_age(period, max_age);
        let mut warnings = Vec::new();
        let previous = self.load_previous_ledger(&aggregator, period, max_age, &mut warnings).await?;

        let mut remainder = None;
        if previous.revisions.first() == Some(&1)
            && let Some(stored) = self.store.load(REMAINDER_STREAM, period_at_age(period, 1).start).await?
        {
            remainder = Some(blocking(move || decode_remainder(&stored.payload)).await?);
        }

        // A gauge has no corrections that a delete could distort.
        let has_delete =
            self.rollup.kind.is_cumulative() && self.has_delete(&aggregator, period, oldest.start).await;
        // A period without late samples drops the remainder, so it must not miss the samples that caused it.
        let is_audit = has_delete || remainder.is_some() || InputLedger::is_audit_due(period);
        let min_age = if is_audit { max_age } else { 0 };

        let queries = aggregator.count_queries();
        let mut next = match self.count_samples(&queries, period, &previous, min_age, max_age).await {
            Ok(counts) => {
                let late_age = previous.oldest_late_age(&counts);
                if late_age >= max_age || late_age > previous.revisions.len() {
                    warnings.push(LATE_SAMPLES_WARNING.to_owned());
                }
                previous.advance(&counts, max_age)
            }
            Err(error) if error.retryable() => return Err(error),
            // The period itself may still fit the query limits.
            Err(error) => {
                warnings.push(format!("cannot check for late samples: {error}"));
                InputLedger { fingerprint: previous.fingerprint, ..InputLedger::default() }
            }
        };

        if has_delete {
            warnings.push(DELETION_WARNING.to_owned());
            next.deletion_age = Some(0);
        }

        // After a failed probe, the next one starts from the same positions.
        next.positions.clone_from(&previous.positions);
        let context = self.store.context();
        if let Some(changes) =
            probe_metric_changes(self.store.engine, &context, previous.positions.clone()).await
        {
            if !previous.positions.is_empty() && changes.unchanged_before_ms < oldest.start {
                warnings.push(OLD_SAMPLES_NOTICE.to_owned());
            }
            next.positions = changes.positions;
        }

        let result = PeriodResult {
            start_ms: period.start,
            end_ms: period.end,
            payload: encode_ledger(&next)?.into(),
        };
        let current = decode_ledger(&self.store.commit(LEDGER_STREAM, &result).await?)?;
        Ok(LedgerChange { previous, current, remainder, warnings })
    }

    /// Returns whether a client deleted input of the periods from `oldest_ms` on while `period` lasted. The counts do not
    /// show a delete of samples that precede the ledger, or that late samples replace. The rule must keep running
    /// without the deletion log, and then relies on the counts.
    async fn has_delete(&self, aggregator: &RollupAggregator, period: &Range<i64>, oldest_ms: i64) -> bool {
        let tenants = std::slice::from_ref(self.store.tenant);
        let read = list_sample_deletes(self.store.engine, tenants, period.start);
        let Ok(Ok(deletes)) = timeout(DELETION_LOG_TIMEOUT, read).await else {
            tracing::warn!("cannot read the deletion log for a roll-up");
            return false;
        };

        let start_ms = oldest_ms.saturating_sub(self.rollup.lookback_ms);
        deletes
            .iter()
            .any(|(time_ms, spec)| *time_ms < period.end && aggregator.may_lose_input(spec, start_ms))
    }

    /// Returns the ledger of the period before `period`. After an edit of the rule, the earlier periods cannot run
    /// again, so they get new counts and no revisions. Their late samples then cause a warning.
    async fn load_previous_ledger(
        &self,
        aggregator: &RollupAggregator,
        period: &Range<i64>,
        max_age: usize,
        warnings: &mut Vec<String>,
    ) -> Result<InputLedger, Error> {
        let mut ledger = InputLedger { fingerprint: aggregator.fingerprint(), ..InputLedger::default() };
        let Some(stored) = self.store.load_previous(LEDGER_STREAM, period.start).await? else {
            return Ok(ledger);
        };
        let stored = decode_ledger(&stored)?;
        if stored.fingerprint == ledger.fingerprint {
            return Ok(stored);
        }

        // The length of the list limits how far back the samples are counted.
        ledger.sample_counts = vec![0; max_age];
        let queries = aggregator.count_queries();
        let counts = match self.count_samples(&queries, period, &ledger, max_age, max_age).await {
            Ok(counts) => counts[1..].to_vec(),
            Err(error) if error.retryable() => return Err(error),
            Err(_) => Vec::new(),
        };

        // Another selector or interval changes the counts just as late samples do.
        if counts.is_empty() || counts.iter().zip(&stored.sample_counts).any(|(new, old)| new != old) {
            warnings.push(EDIT_NOTICE.to_owned());
        }
        Ok(InputLedger { sample_counts: counts, positions: stored.positions, ..ledger })
    }

    /// Returns the number of input samples of `period` and of earlier periods, newest first. It goes back by the
    /// rule's lookback at a time, until it has reached `min_age` and finds no more late samples. A batch of periods that
    /// exceeds a query limit is halved.
    async fn count_samples(
        &self,
        queries: &[String],
        period: &Range<i64>,
        previous: &InputLedger,
        min_age: usize,
        max_age: usize,
    ) -> Result<Vec<u64>, Error> {
        let step_ms = period.end - period.start;
        let mut batch_size = (self.rollup.lookback_ms / step_ms).clamp(1, MAX_PERIODS_PER_COUNT) as usize;
        let max_age = max_age.min(previous.sample_counts.len());
        // Late samples within the lookback change the period's own increase, so smaller batches must still cover them.
        let min_age = if self.rollup.kind.is_cumulative() { min_age.max(batch_size) } else { min_age };

        let mut counts: Vec<u64> = Vec::new();
        'batches: loop {
            let newest_age = counts.len();
            let oldest_age = max_age.min(newest_age + batch_size);
            let grid = EvalGrid {
                start_ms: period_at_age(period, oldest_age).end,
                end_ms: period_at_age(period, newest_age).end,
                step_ms,
            };
            counts.resize(oldest_age + 1, 0);

            for query in queries {
                let result = match execute(self.store.engine, &self.request(query, grid)?).await {
                    Err(Error::Execution(_) | Error::Timeout(_)) if oldest_age - newest_age > 1 => {
                        batch_size = (oldest_age - newest_age) / 2;
                        counts.truncate(newest_age);
                        continue 'batches;
                    }
                    result => result?,
                };
                // Downsampling shifts counts between periods, and its series accept no late samples.
                if newest_age > 0 && result.annotations.is_downsampled() {
                    counts.truncate(newest_age);
                    return Ok(counts);
                }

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
