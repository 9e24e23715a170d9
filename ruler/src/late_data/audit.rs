//! Counts the results of a rule that have changed after the rule could act on them.

use std::collections::BTreeMap;

use tricord_promql::value::{EvalGrid, SeriesColumn};
use tricord_rules::MAX_LATENESS_MS;

use super::{MAX_RECHECK_STEPS, Periodic, is_event, round_up_ms};

const AUDIT_INTERVAL_MS: i64 = 5 * 60_000;
/// How long results are compared after they have become final.
pub(super) const AUDIT_RANGE_MS: i64 = 2 * AUDIT_INTERVAL_MS;

/// The digests of a rule's recent results.
pub(super) struct ResultAudit {
    interval_ms: i64,
    audits: Periodic,
    /// By query time.
    digests: BTreeMap<i64, u128>,
}

impl ResultAudit {
    pub(super) fn new(interval_ms: i64) -> Self {
        let audits = Periodic::new(AUDIT_INTERVAL_MS);
        Self { interval_ms, audits, digests: BTreeMap::new() }
    }

    /// If an audit is due, returns the evaluations to compare, which are too old for a recheck.
    pub(super) fn take_due_grid(&mut self, time_ms: i64) -> Option<EvalGrid> {
        if !self.audits.take_due(time_ms) {
            return None;
        }

        let step_ms = self.interval_ms;
        let end_ms = time_ms - round_up_ms(MAX_LATENESS_MS, step_ms);
        let start_ms =
            end_ms - round_up_ms(AUDIT_RANGE_MS, step_ms).min(step_ms.saturating_mul(MAX_RECHECK_STEPS));
        self.digests.retain(|step_time_ms, _| (start_ms..=time_ms).contains(step_time_ms));
        Some(EvalGrid { start_ms, end_ms, step_ms })
    }

    /// Stores the digests of results that the rule has acted on.
    pub(super) fn remember(&mut self, series: &[SeriesColumn], grid: EvalGrid) {
        self.count_changes(series, grid);
    }

    /// Stores the digests of results, and returns how many differ from the stored ones.
    pub(super) fn count_changes(&mut self, series: &[SeriesColumn], grid: EvalGrid) -> u64 {
        if grid.end_ms < grid.start_ms {
            return 0;
        }

        let mut digests = vec![0u128; grid.steps()];
        for column in series {
            let fingerprint = column.labels.fingerprint() | 1;
            for (digest, value) in
                digests.iter_mut().zip(&column.floats).filter(|(_, value)| is_event(**value))
            {
                *digest = digest.wrapping_add(fingerprint.wrapping_mul(u128::from(value.to_bits())));
            }
        }

        let mut changes = 0;
        for (step, digest) in digests.into_iter().enumerate() {
            let previous = self.digests.insert(grid.time(step), digest);
            changes += u64::from(previous.is_some_and(|previous| previous != digest));
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::Labels;
    use tricord_promql::value::ABSENT;

    use super::*;

    #[test]
    fn counts_each_changed_result_once() {
        let series = |floats: Vec<f64>| {
            [SeriesColumn { labels: Labels::empty(), drop_name: false, floats, histograms: Vec::new() }]
        };
        let mut audit = ResultAudit::new(300_000);
        let grid = audit.take_due_grid(900_000).unwrap();
        assert!(audit.take_due_grid(900_001).is_none());

        audit.remember(&series(vec![1.0, ABSENT, ABSENT]), grid);
        assert_eq!(audit.count_changes(&series(vec![2.0, 0.0, 1.0]), grid), 2);
        assert_eq!(audit.count_changes(&series(vec![2.0, 0.0, 1.0]), grid), 0);
    }
}
