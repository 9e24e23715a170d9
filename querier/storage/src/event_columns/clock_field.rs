//! Encodes numbers that are a field of the row's timestamp, such as the seconds and the milliseconds of
//! `17:29:22.121`. This works for any date format and time zone, because it does not depend on the other
//! fields.

/// The number of values that decide whether a column follows the clock. Shorter columns are not examined.
const SAMPLE_LEN: usize = 8;
/// A value is close to the clock if it differs by at most the field's period divided by this value.
const MAX_LAG_DIVISOR: i64 = 16;

/// The seconds of a time, or its fraction in milliseconds, microseconds or nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockField {
    /// The number of decimal digits, including leading zeros.
    pub(super) digits: usize,
    unit_ns: i64,
    /// The value at which the field wraps to zero.
    period: i64,
}

impl ClockField {
    /// Returns the field that has this number of digits, if there is one.
    pub(super) fn with_digits(digits: usize) -> Option<Self> {
        let (unit_ns, period) = match digits {
            2 => (1_000_000_000, 60),
            3 => (1_000_000, 1_000),
            6 => (1_000, 1_000_000),
            9 => (1, 1_000_000_000),
            _ => return None,
        };
        Some(Self { digits, unit_ns, period })
    }

    /// Returns the field that most of `values` are close to. `time_ns` returns the row timestamp for a
    /// position.
    pub(super) fn detect(values: &[&str], time_ns: &dyn Fn(usize) -> i64) -> Option<Self> {
        if values.len() < SAMPLE_LEN {
            return None;
        }
        let field = Self::with_digits(values[0].len())?;
        let mut close_count = 0usize;
        let mut min = i64::MAX;
        let mut max = i64::MIN;
        for position in (0..SAMPLE_LEN).map(|index| index * values.len() / SAMPLE_LEN) {
            let value = field.parse(values[position])?;
            close_count +=
                usize::from(field.lag(value, time_ns(position)).abs() <= field.period / MAX_LAG_DIVISOR);
            (min, max) = (min.min(value), max.max(value));
        }
        // Values in a narrow range may be close to the clock by chance, and are cheap as plain integers.
        (close_count * 4 >= SAMPLE_LEN * 3 && max - min > field.period / 4).then_some(field)
    }

    /// Parses a value, or returns `None` if it is not valid for this field.
    pub(super) fn parse(self, text: &str) -> Option<i64> {
        if text.len() != self.digits || !text.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let value = text.bytes().fold(0i64, |value, digit| value * 10 + i64::from(digit - b'0'));
        (value < self.period).then_some(value)
    }

    /// Returns how far `value` is behind the clock, within half a period in either direction.
    pub(super) fn lag(self, value: i64, time_ns: i64) -> i64 {
        (self.at(time_ns) - value + self.period / 2).rem_euclid(self.period) - self.period / 2
    }

    /// The inverse of [`ClockField::lag`].
    pub(super) fn value(self, lag: i64, time_ns: i64) -> u64 {
        self.at(time_ns).wrapping_sub(lag).rem_euclid(self.period) as u64
    }

    fn at(self, time_ns: i64) -> i64 {
        time_ns.div_euclid(self.unit_ns).rem_euclid(self.period)
    }
}
