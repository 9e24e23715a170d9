//! Finds the amounts that the recorded samples of counts and sums lack, so that the next sample can include them.
//!
//! An evaluation is *open* while late data can still change it. At each checkpoint, the ledger has the amount of
//! a series' open evaluations that the samples before the checkpoint include. The next recheck adds the samples
//! that were written since then, and compares the sum with the data. It reads what was really written, so a
//! correction that a crash has lost is found again, and none is made twice.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tricord_model::Labels;

use super::ledger::{self, Ledger};
use super::{MAX_RECHECK_STEPS, round_up_ms};
use crate::evaluation::GroupEvaluator;

/// A difference of at most this fraction of the counted amount is a rounding error.
const ROUNDING_TOLERANCE: f64 = 1e-12;

/// One recheck of a rule that counts.
#[derive(Clone)]
pub(crate) struct Recount {
    time_ms: i64,
    /// The previous recheck. Without one, the current data is the baseline.
    checkpoint_ms: Option<i64>,
    /// The data that was open at the previous recheck and is final after this one.
    pub(super) settling_ms: Range<i64>,
    /// The later data, without that of the current evaluation.
    pub(super) open_ms: Range<i64>,
}

/// The sums of one series over the two ranges of a [`Recount`].
#[derive(Clone, Copy, Default)]
pub(crate) struct Totals {
    pub(crate) settling: f64,
    pub(crate) open: f64,
}

impl Recount {
    /// Returns the recounts to finish, in this order, before the sample at `time_ms` is written. The last one provides
    /// the corrections. This process has written the rule's samples since `first_ms`.
    ///
    /// Without a checkpoint, the baseline is dated back to `first_ms`, so that it hides no event that those samples lack.
    pub(crate) async fn plan(
        evaluator: &GroupEvaluator,
        ledger: &Ledger,
        first_ms: i64,
        time_ms: i64,
        interval_ms: i64,
        lateness_ms: i64,
    ) -> Result<Vec<Self>, String> {
        let lag_ms = round_up_ms(lateness_ms, interval_ms);
        let is_comparable = |checkpoint_ms: &i64| {
            let age_ms = time_ms - checkpoint_ms;
            age_ms % interval_ms == 0 && (age_ms + lag_ms) / interval_ms <= MAX_RECHECK_STEPS
        };
        let checkpoint_ms =
            ledger.read_checkpoints(evaluator, time_ms, interval_ms).await?.pop().filter(is_comparable);

        let recount = |checkpoint_ms: Option<i64>, time_ms: i64| Self {
            time_ms,
            checkpoint_ms,
            settling_ms: checkpoint_ms.unwrap_or(time_ms) - lag_ms..time_ms - lag_ms,
            open_ms: time_ms - lag_ms..time_ms - interval_ms,
        };

        let baseline_ms = time_ms - (time_ms - first_ms).min(lag_ms) / interval_ms * interval_ms;
        if checkpoint_ms.is_none() && baseline_ms < time_ms && is_comparable(&baseline_ms) {
            return Ok(vec![recount(None, baseline_ms), recount(Some(baseline_ms), time_ms)]);
        }
        Ok(vec![recount(checkpoint_ms, time_ms)])
    }

    /// Finishes the recounts of [`Self::plan`], and returns the amounts to add to the current samples.
    pub(crate) async fn find_corrections<F: Future<Output = Result<BTreeMap<Labels, Totals>, String>>>(
        recounts: Vec<Self>,
        evaluator: &GroupEvaluator,
        ledger: &Ledger,
        mut read_totals: impl FnMut(Self) -> F,
    ) -> Result<BTreeMap<Labels, f64>, String> {
        let mut corrections = BTreeMap::new();
        for recount in recounts {
            let totals = read_totals(recount.clone()).await?;
            corrections = recount.finish(evaluator, ledger, totals).await?;
        }
        Ok(corrections)
    }

    /// Stores a checkpoint, and returns the amounts that the samples lack.
    async fn finish(
        self,
        evaluator: &GroupEvaluator,
        ledger: &Ledger,
        totals: BTreeMap<Labels, Totals>,
    ) -> Result<BTreeMap<Labels, f64>, String> {
        let counted = self.read_counted(evaluator, ledger, &totals).await?;

        let mut corrections = BTreeMap::new();
        let mut entries = Vec::new();
        for (labels, Totals { settling, mut open }) in totals {
            let fingerprint = labels.fingerprint();
            let counted = counted.get(&fingerprint).copied().unwrap_or(0.0);
            let missing = settling + open - counted;

            // A negative difference comes from deleted data, and must not offset later events.
            let tolerance = ROUNDING_TOLERANCE * counted.abs().max(open.abs()).max(1.0);
            if self.checkpoint_ms.is_some() && missing > tolerance {
                corrections.insert(labels, missing);
                open -= missing;
            }
            if open != 0.0 {
                entries.push(ledger.entry(fingerprint, self.time_ms, open));
            }
        }

        // The entries may be on other shards than the checkpoint, which must not exist without them.
        ledger::write(evaluator, entries).await?;
        ledger::write(evaluator, vec![ledger.checkpoint(self.time_ms)]).await?;
        Ok(corrections)
    }

    /// Returns the amount of both ranges that the written samples include, by fingerprint.
    async fn read_counted(
        &self,
        evaluator: &GroupEvaluator,
        ledger: &Ledger,
        totals: &BTreeMap<Labels, Totals>,
    ) -> Result<BTreeMap<u128, f64>, String> {
        let mut counted: BTreeMap<u128, f64> = BTreeMap::new();
        let Some(checkpoint_ms) = self.checkpoint_ms.filter(|_| !totals.is_empty()) else {
            return Ok(counted);
        };

        for (fingerprint, points) in ledger.read(evaluator, checkpoint_ms..checkpoint_ms + 1).await? {
            counted.insert(fingerprint, points.floats.iter().sum());
        }

        let metrics: BTreeSet<String> = totals.keys().map(|labels| labels.name().to_owned()).collect();
        for metric in metrics {
            let written = evaluator.read_samples(&metric, Vec::new(), checkpoint_ms..self.time_ms).await?;
            for (labels, points) in written {
                *counted.entry(labels.fingerprint()).or_default() += points.floats.iter().sum::<f64>();
            }
        }
        Ok(counted)
    }
}
