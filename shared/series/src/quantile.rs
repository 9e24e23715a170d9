//! Exact quantiles of floats.

use std::cmp::Ordering;

/// Returns the `q`-quantile of `values`, with linear interpolation. NaN sorts first. Reorders `values`.
pub fn quantile(q: f64, values: &mut [f64]) -> f64 {
    if values.is_empty() || q.is_nan() {
        return f64::NAN;
    }
    if q < 0.0 {
        return f64::NEG_INFINITY;
    }
    if q > 1.0 {
        return f64::INFINITY;
    }
    let last = values.len() - 1;
    let rank = q * last as f64;
    let lower = (rank.floor() as usize).min(last);
    let weight = rank - rank.floor();
    // Only two adjacent ranks are needed, so a full sort is unnecessary.
    let (_, below, above) = values.select_nth_unstable_by(lower, compare_nan_first);
    let below = *below;
    let above = above.iter().copied().min_by(compare_nan_first).unwrap_or(below);
    below * (1.0 - weight) + above * weight
}

fn compare_nan_first(a: &f64, b: &f64) -> Ordering {
    match (a.is_nan(), b.is_nan()) {
        (false, false) => a.total_cmp(b),
        (a, b) => b.cmp(&a),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantile_interpolates_and_sorts_nan_first() {
        assert_eq!(quantile(0.5, &mut [3.0, 1.0, 2.0, f64::NAN]), 1.5);
        assert_eq!((quantile(0.0, &mut [3.0, 1.0]), quantile(1.0, &mut [3.0, 1.0])), (1.0, 3.0));
        assert!(quantile(0.1, &mut [3.0, 1.0, f64::NAN]).is_nan());
    }
}
