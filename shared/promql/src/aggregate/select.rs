//! Aggregations that select input series: `topk`, `bottomk`, `limitk` and `limit_ratio`.

use tricord_model::Labels;
use tricord_series::RankOrder;

use crate::ast::AggregateOp;
use crate::value::{SeriesColumn, is_absent};

/// Returns the order of values for `topk` or `bottomk`.
fn ranking(op: AggregateOp) -> RankOrder {
    RankOrder { descending: op == AggregateOp::Topk, signed_zeros: false }
}

/// Hashes a label set to a position between 0 and 1, for `limit_ratio`.
fn ratio_position(labels: &Labels) -> f64 {
    ((labels.fingerprint() >> 64) as u64) as f64 / u64::MAX as f64
}

fn is_within_ratio(ratio: f64, position: f64) -> bool {
    let ratio = ratio.clamp(-1.0, 1.0);
    (ratio >= 0.0 && position < ratio) || (ratio < 0.0 && position >= 1.0 + ratio)
}

/// Converts the parameter `k` to a number of series.
fn series_limit(param: f64) -> usize {
    if param >= 1.0 { param.min(u32::MAX.into()) as usize } else { 0 }
}

/// Selects the series of one group at each step and clears all other values. Returns the series that still
/// have a value, sorted by labels.
pub(super) fn select_series(
    op: AggregateOp,
    mut columns: Vec<SeriesColumn>,
    params: &[f64],
) -> Vec<SeriesColumn> {
    columns.sort_by(|a, b| a.labels.cmp(&b.labels));
    if op == AggregateOp::LimitRatio {
        for column in &mut columns {
            let position = ratio_position(&column.labels);
            column.retain_steps(|step| is_within_ratio(params[step], position));
        }
        columns.retain(|column| !column.is_empty());
        return columns;
    }
    let mut chosen: Vec<Vec<bool>> = columns.iter().map(|column| vec![false; column.floats.len()]).collect();
    let mut candidates: Vec<(usize, f64)> = Vec::new();
    for (step, param) in params.iter().enumerate() {
        let limit = series_limit(*param);
        candidates.clear();
        for (index, column) in columns.iter().enumerate() {
            let value = column.floats[step];
            if !is_absent(value) {
                candidates.push((index, value));
            } else if op == AggregateOp::Limitk && column.histogram_at(step).is_some() {
                candidates.push((index, 0.0));
            }
        }
        let selected = if op == AggregateOp::Limitk {
            &candidates[..limit.min(candidates.len())]
        } else {
            // Columns are sorted by labels, so a tie goes to the smaller label set.
            ranking(op).split_top_k(&mut candidates, limit, |(_, value)| *value, |a, b| a.0.cmp(&b.0)).0
        };
        selected.iter().for_each(|(index, _)| chosen[*index][step] = true);
    }
    for (column, chosen) in columns.iter_mut().zip(&chosen) {
        column.retain_steps(|step| chosen[step]);
    }
    columns.retain(|column| !column.is_empty());
    columns
}

/// Sorts one group of an instant `topk` or `bottomk` by value, then by labels.
pub(super) fn sort_instant(op: AggregateOp, columns: &mut [SeriesColumn]) {
    let value = |column: &SeriesColumn| column.floats.first().copied().unwrap_or(f64::NAN);
    columns.sort_by(|a, b| ranking(op).compare(value(a), value(b)).then_with(|| a.labels.cmp(&b.labels)));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(name: &str, floats: &[f64]) -> SeriesColumn {
        let labels = Labels::from_pairs([("n", name)]);
        SeriesColumn { labels, drop_name: false, floats: floats.to_vec(), histograms: vec![] }
    }

    #[test]
    fn topk_breaks_ties_by_labels_and_ranks_nan_last() {
        let columns =
            vec![column("c", &[1.0, f64::NAN]), column("b", &[1.0, 2.0]), column("a", &[0.0, f64::NAN])];
        let selected = select_series(AggregateOp::Topk, columns, &[1.0, 2.0]);
        let names: Vec<_> = selected.iter().map(|column| column.labels.get("n").unwrap_or("")).collect();
        assert_eq!(names, ["a", "b"]);
        assert!(is_absent(selected[0].floats[0]) && selected[0].floats[1].is_nan());
        assert_eq!(selected[1].floats, [1.0, 2.0]);
    }

    #[test]
    fn ratio_and_its_complement_cover_all_series() {
        let columns: Vec<_> = (0..50).map(|i| column(&i.to_string(), &[1.0])).collect();
        let selected = select_series(AggregateOp::LimitRatio, columns.clone(), &[0.3]).len();
        let complement = select_series(AggregateOp::LimitRatio, columns, &[-0.7]).len();
        assert_eq!(selected + complement, 50);
        assert!((5..25).contains(&selected), "{selected}");
    }
}
