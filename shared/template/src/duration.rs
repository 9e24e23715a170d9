//! Rounding and formatting of Go's `time.Duration`, in nanoseconds.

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

/// Formats a duration as Go does: `1h2m3.5s`, or with a smaller unit below one second, such as `1.5ms`.
pub(crate) fn format(ns: i64) -> String {
    let magnitude = ns.unsigned_abs();
    let sign = if ns < 0 { "-" } else { "" };
    let (unit, digits, unit_name) = match magnitude {
        0 => return "0s".into(),
        1..1_000 => (1, 0, "ns"),
        1_000..1_000_000 => (1_000, 3, "µs"),
        1_000_000..1_000_000_000 => (1_000_000, 6, "ms"),
        _ => (1_000_000_000, 9, "s"),
    };
    let (integer_part, fraction_part) = (magnitude / unit, magnitude % unit);
    let mut fraction = if fraction_part == 0 { String::new() } else { format!(".{fraction_part:0digits$}") };
    fraction.truncate(fraction.trim_end_matches('0').len());
    let (hours, minutes, seconds) = (integer_part / 3600, integer_part / 60 % 60, integer_part % 60);
    match () {
        () if unit_name != "s" || integer_part < 60 => format!("{sign}{integer_part}{fraction}{unit_name}"),
        () if hours == 0 => format!("{sign}{minutes}m{seconds}{fraction}s"),
        () => format!("{sign}{hours}h{minutes}m{seconds}{fraction}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_and_rounds_like_go() {
        let cases = [
            (0, "0s"),
            (1, "1ns"),
            (1_100, "1.1µs"),
            (2_200_000, "2.2ms"),
            (-3_300_000_000, "-3.3s"),
            (245_000_000_000, "4m5s"),
            (18_367_001_000_000, "5h6m7.001s"),
            (i64::MIN, "-2562047h47m16.854775808s"),
        ];
        for (ns, expected) in cases {
            assert_eq!(format(ns), expected);
        }
        assert_eq!((round(15, 10), round(-15, 10), round(14, 10), truncate(-15, 10)), (20, -20, 10, -10));
        assert_eq!(round(i64::MAX, 10), i64::MAX);
    }
}
