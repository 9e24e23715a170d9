//! Finds the series that a recording rule has missed entirely because their data was late.
//!
//! A stored sample cannot be replaced, and a maximum or a ratio cannot be added to a later one. If a series has had
//! no value since the late data, the next sample is free to show it, so that the alerts that read the series see it.

use std::collections::BTreeMap;

use tricord_model::{Labels, SeriesPoints};
use tricord_promql::value::{EvalGrid, SeriesColumn};
use tricord_rules::Rule;

use super::is_event;

/// Returns the largest value of each series between its last `written` value and `trusted_until_ms`, by its output labels.
pub(super) fn find_missed_values(
    rule: &Rule,
    series: &[SeriesColumn],
    grid: EvalGrid,
    trusted_until_ms: i64,
    written: &[(Labels, SeriesPoints)],
) -> BTreeMap<Labels, f64> {
    let mut last_written_ms: BTreeMap<&Labels, i64> = BTreeMap::new();
    for (labels, points) in written {
        if let Some(index) = points.floats.iter().rposition(|value| is_event(*value)) {
            last_written_ms.insert(labels, points.t_ms[index]);
        }
    }

    let mut missed = BTreeMap::new();
    for column in series {
        let labels = rule.output_labels(&column.labels);
        let missed_ms = last_written_ms.get(&labels).map_or(i64::MIN, |ms| ms + 1)..=trusted_until_ms;

        let points = column.floats.iter().copied().enumerate();
        let values = points.filter(|(step, value)| is_event(*value) && missed_ms.contains(&grid.time(*step)));
        if let Some(value) = values.map(|(_, value)| value).reduce(f64::max) {
            missed.insert(labels, value);
        }
    }
    missed
}
