//! Cursors of log lines, which the export API and live tail share. A cursor identifies a line by its
//! timestamp, its stream and its index among the lines with that timestamp and stream.

use tricord_fragment::log::{LogCursor, LogLine};

/// Returns the position immediately before `line`, which must come from a query with a cursor.
pub(super) fn line_position(line: &LogLine) -> LogCursor {
    LogCursor { time_ns: line.time_ns, stream: line.stream, preceding_lines: line.ordinal }
}

/// Returns the position before all lines with the timestamp `time_ns`.
pub(super) fn time_position(time_ns: i64) -> LogCursor {
    LogCursor { time_ns, stream: 0, preceding_lines: 0 }
}

/// Returns the position after the line that starts at `position`.
pub(super) fn next_position(position: LogCursor) -> LogCursor {
    LogCursor { preceding_lines: position.preceding_lines + 1, ..position }
}

pub(super) fn format_cursor(LogCursor { time_ns, stream, preceding_lines: ordinal }: LogCursor) -> String {
    format!("{time_ns}_{stream:016x}_{ordinal}")
}

pub(super) fn parse_cursor(text: &str) -> Option<LogCursor> {
    let mut parts = text.split('_');
    let (time, stream, ordinal) = (parts.next()?, parts.next()?, parts.next()?);
    let ordinal = ordinal.parse().ok().filter(|ordinal| *ordinal < u64::MAX && parts.next().is_none())?;
    Some(LogCursor {
        time_ns: time.parse().ok()?,
        stream: u64::from_str_radix(stream, 16).ok()?,
        preceding_lines: ordinal,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_round_trip() {
        for position in [(1_767_225_600_500_000_000, u64::MAX, 0), (-1, 7, 12_345)] {
            let position = LogCursor { time_ns: position.0, stream: position.1, preceding_lines: position.2 };
            assert_eq!(parse_cursor(&format_cursor(position)), Some(position));
        }
        for invalid in ["", "1", "1_2", "1_2_3_4", "x_2_3", "1_x_3", "1_2_-3", "1_2_18446744073709551615"] {
            assert_eq!(parse_cursor(invalid), None, "{invalid}");
        }
    }
}
