//! Rounding and unit conversion of Go's `time.Duration`, in nanoseconds.

const NS_PER_SECOND: i64 = 1_000_000_000;

/// Converts `ns` to a unit that is `unit` nanoseconds long, with the same floating-point rounding as Go.
pub(crate) fn to_units(ns: i64, unit: i64) -> f64 {
    (ns / unit) as f64 + (ns % unit) as f64 / unit as f64
}

pub(crate) fn to_seconds(ns: i64) -> f64 {
    to_units(ns, NS_PER_SECOND)
}

/// Rounds toward zero to a multiple of `step`. Returns `ns` unchanged if `step` is not positive.
pub(crate) fn truncate(ns: i64, step: i64) -> i64 {
    if step <= 0 { ns } else { ns - ns % step }
}

/// Rounds to the nearest multiple of `step`, with ties away from zero. Saturates on overflow.
pub(crate) fn round(ns: i64, step: i64) -> i64 {
    if step <= 0 {
        return ns;
    }
    let (ns, step) = (i128::from(ns), i128::from(step));
    let remainder = ns % step;
    let truncated = ns - remainder;
    let rounded = if remainder.abs() * 2 < step { truncated } else { truncated + step * remainder.signum() };
    i64::try_from(rounded).unwrap_or(if ns < 0 { i64::MIN } else { i64::MAX })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_like_go() {
        assert_eq!((round(15, 10), round(-15, 10), round(14, 10), truncate(-15, 10)), (20, -20, 10, -10));
        assert_eq!(round(i64::MAX, 10), i64::MAX);
    }
}
