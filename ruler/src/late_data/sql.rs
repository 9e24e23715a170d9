//! The late data of SQL rules. Alerts read their metrics, so these cannot wait as long as tables and files do.
//!
//! The `time` of a span is its start, so a long span arrives long after its period. A rule over spans therefore has a
//! second, less frequent recheck with a longer range and a ledger of its own.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use tricord_model::{Labels, Sample, SampleValue};
use tricord_rules::{MAX_LATENESS_MS, ScheduledRule, ScheduledTask, SqlSink};
use tricord_runtime::now_ms;

use super::audit::AUDIT_RANGE_MS;
use super::ledger::Ledger;
use super::recount::{Recount, Totals};
use super::{Periodic, RECHECK_TIMEOUT, round_up_ms, with_timeout};
use crate::evaluation::GroupEvaluator;
use crate::group_status::LateDataStatus;

/// The longest span that a recheck waits for.
const MAX_SPAN_DURATION_MS: i64 = 3_600_000;

/// Rechecks and audits the periods of one scheduled rule. It does nothing for a roll-up.
pub(crate) struct SqlLateData<'a> {
    evaluator: &'a GroupEvaluator,
    rule: &'a ScheduledRule,
    interval_ms: i64,
    /// The rechecks, each with how long after they have run it corrects the periods, shortest first.
    rechecks: Vec<(i64, Periodic)>,
    /// The end of the first period. It may be a repeat, whose stored samples take precedence, so the second is rechecked
    /// too.
    first_end_ms: Option<i64>,
    /// The digests of the periods that await their audit, oldest first.
    digests: VecDeque<(Range<i64>, u64)>,
    pub(crate) status: LateDataStatus,
}

impl<'a> SqlLateData<'a> {
    pub(crate) fn new(evaluator: &'a GroupEvaluator, rule: &'a ScheduledRule, interval_ms: i64) -> Self {
        let has_sums =
            rule.task == ScheduledTask::Sql(SqlSink::Metrics) && evaluator.context.scheduled.has_sums(rule);
        let may_read_spans = rule.query.to_lowercase().contains("spans");

        let mut rechecks = Vec::new();
        for (duration_ms, is_needed) in [(0, has_sums), (MAX_SPAN_DURATION_MS, has_sums && may_read_spans)] {
            let lateness_ms = MAX_LATENESS_MS + duration_ms - rule.delay_ms;
            if is_needed && lateness_ms > 0 {
                rechecks.push((lateness_ms, Periodic::for_rechecks(duration_ms)));
            }
        }

        Self {
            evaluator,
            rule,
            interval_ms,
            rechecks,
            first_end_ms: None,
            digests: VecDeque::new(),
            status: LateDataStatus::default(),
        }
    }

    /// Adds the late data of earlier periods to the samples of the period that ends at `end_ms`.
    pub(crate) async fn correct(&mut self, samples: &mut Vec<(Labels, Sample)>, end_ms: i64) {
        if end_ms % self.interval_ms != 0 {
            return;
        }

        let is_first_period = *self.first_end_ms.get_or_insert(end_ms) == end_ms;
        let mut corrections: BTreeMap<Labels, f64> = BTreeMap::new();
        for index in 0..self.rechecks.len() {
            if !is_first_period && !self.rechecks[index].1.take_due(end_ms) {
                continue;
            }

            let found =
                with_timeout(RECHECK_TIMEOUT, self.find_corrections(end_ms, self.rechecks[index].0)).await;
            self.status.error = found.as_ref().err().cloned();
            self.rechecks[index].1.retry_if_failed(found.is_err());
            // The amount for a longer range includes that for a shorter one.
            corrections.extend(found.unwrap_or_default());
        }

        for (labels, sample) in samples.iter_mut() {
            if let (SampleValue::Float(value), Some(amount)) =
                (&mut sample.value, corrections.remove(&*labels))
            {
                *value += amount;
            }
        }
        samples
            .extend(corrections.into_iter().map(|(labels, amount)| (labels, Sample::float(end_ms, amount))));
    }

    async fn find_corrections(&self, end_ms: i64, lateness_ms: i64) -> Result<BTreeMap<Labels, f64>, String> {
        let Self { evaluator, rule, interval_ms, .. } = *self;
        let query = format!("{interval_ms} {lateness_ms} {}", rule.query);
        let ledger = Ledger::new(&evaluator.key, &rule.id(), &rule.labels, &query);
        let first_ms = self.first_end_ms.unwrap_or(end_ms);
        let recounts = Recount::plan(evaluator, &ledger, first_ms, end_ms, interval_ms, lateness_ms).await?;
        Recount::find_corrections(recounts, evaluator, &ledger, |recount| self.query_totals(recount)).await
    }

    async fn query_totals(&self, recount: Recount) -> Result<BTreeMap<Labels, Totals>, String> {
        let mut totals: BTreeMap<Labels, Totals> = BTreeMap::new();
        for (labels, sum) in self.query_sums(recount.settling_ms).await? {
            totals.entry(labels).or_default().settling = sum;
        }
        for (labels, sum) in self.query_sums(recount.open_ms).await? {
            totals.entry(labels).or_default().open = sum;
        }
        Ok(totals)
    }

    async fn query_sums(&self, range_ms: Range<i64>) -> Result<BTreeMap<Labels, f64>, String> {
        if range_ms.is_empty() {
            return Ok(BTreeMap::new());
        }
        self.evaluator.context.scheduled.query_sums(&self.evaluator.key.tenant, self.rule, range_ms).await
    }

    /// Remembers the result of the period that has become final with the one that ends at `end_ms`, and compares that
    /// of an earlier period with the data.
    pub(crate) async fn audit(&mut self, end_ms: i64) {
        // The result of a query that ignores its period changes with all new data.
        let has_period = self.rule.rollup().is_none() && self.rule.query.contains("$end");
        let is_catching_up = now_ms() - self.rule.delay_ms - end_ms > AUDIT_RANGE_MS;
        if !has_period || is_catching_up {
            return;
        }

        let lag_ms =
            self.rechecks.last().map_or(0, |(lateness_ms, _)| round_up_ms(*lateness_ms, self.interval_ms));
        let period = end_ms - lag_ms - self.interval_ms..end_ms - lag_ms;
        let Some(digest) = self.digest(period.clone()).await else { return };

        while self.digests.front().is_some_and(|(earlier, _)| period.end - earlier.end >= AUDIT_RANGE_MS) {
            let Some((earlier, previous)) = self.digests.pop_front() else { break };
            let has_changed = self.digest(earlier).await.is_some_and(|digest| digest != previous);
            self.status.add_changes(u64::from(has_changed));
        }
        self.digests.push_back((period, digest));
    }

    /// Returns `None` if the query fails, or its result is too large to compare.
    async fn digest(&self, period: Range<i64>) -> Option<u64> {
        let digest =
            self.evaluator.context.scheduled.digest_period(&self.evaluator.key.tenant, self.rule, period);
        with_timeout(RECHECK_TIMEOUT, digest).await.ok()
    }
}
