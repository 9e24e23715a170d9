//! Rounding and formatting of Go's `time.Duration`, in nanoseconds.

const SECOND: i64 = 1_000_000_000;

/// Converts `ns` to a unit that is `unit` nanoseconds long, with the same floating-point rounding as Go.
pub(crate) fn units(ns: i64, unit: i64) -> f64 {
    (ns / unit) as f64 + (ns % unit) as f64 / unit as f64
}

pub(crate) fn seconds(ns: i64) -> f64 {
    units(ns, SECOND)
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
    let rest = ns % step;
    let near = ns - rest;
    let rounded = if rest.abs() * 2 < step { near } else { near + step * rest.signum() };
    i64::try_from(rounded).unwrap_or(if ns < 0 { i64::MIN } else { i64::MAX })
}

/// Formats a duration as Go does: `1h2m3.5s`, or with a smaller unit below one second, such as `1.5ms`.
pub(crate) fn show(ns: i64) -> String {
    let size = ns.unsigned_abs();
    let sign = if ns < 0 { "-" } else { "" };
    let (unit, digits, name) = match size {
        0 => return "0s".into(),
        1..1_000 => (1, 0, "ns"),
        1_000..1_000_000 => (1_000, 3, "µs"),
        1_000_000..1_000_000_000 => (1_000_000, 6, "ms"),
        _ => (1_000_000_000, 9, "s"),
    };
    let (whole, part) = (size / unit, size % unit);
    let mut fraction = if part == 0 { String::new() } else { format!(".{part:0digits$}") };
    fraction.truncate(fraction.trim_end_matches('0').len());
    let (hours, minutes, seconds) = (whole / 3600, whole / 60 % 60, whole % 60);
    match () {
        () if name != "s" || whole < 60 => format!("{sign}{whole}{fraction}{name}"),
        () if hours == 0 => format!("{sign}{minutes}m{seconds}{fraction}s"),
        () => format!("{sign}{hours}h{minutes}m{seconds}{fraction}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_are_shown_and_rounded_as_in_go() {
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
        for (ns, shown) in cases {
            assert_eq!(show(ns), shown);
        }
        assert_eq!((round(15, 10), round(-15, 10), round(14, 10), truncate(-15, 10)), (20, -20, 10, -10));
        assert_eq!(round(i64::MAX, 10), i64::MAX);
    }
}
