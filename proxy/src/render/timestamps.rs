//! Preformats the prefix `[time,"` for each step of a grid, so that all series of a result can reuse it.

use tricord_promql::value::EvalGrid;

use super::number::write_timestamp;

/// Size of the longest prefix, whose timestamp has a sign, 16 digits and a fraction.
const MAX_TIMESTAMP_BYTES: usize = 24;
/// Within each aligned period of this length, timestamps in seconds differ only in their last four digits.
/// The previous step's text can then be patched instead of formatting a new one.
const FOUR_DIGIT_PERIOD_MS: i64 = 10_000_000;

/// The prefix of one step, and its length.
type FormattedTimestamp = ([u8; MAX_TIMESTAMP_BYTES], u8);

/// The prefixes of all steps of a grid.
#[derive(Debug, Default)]
pub(super) struct FormattedTimestamps(Vec<FormattedTimestamp>);

impl FormattedTimestamps {
    pub(super) fn new(grid: EvalGrid) -> Self {
        let (mut timestamps, mut text) = (Vec::<FormattedTimestamp>::with_capacity(grid.steps()), Vec::new());
        let fraction_len = if grid.start_ms % 1000 == 0 { 0 } else { ".000".len() };
        for step in 0..grid.steps() {
            let t_ms = grid.time(step);
            let can_patch_previous = grid.step_ms % 1000 == 0
                && t_ms >= FOUR_DIGIT_PERIOD_MS
                && t_ms % FOUR_DIGIT_PERIOD_MS >= grid.step_ms;
            let timestamp = match timestamps.last().copied().filter(|_| can_patch_previous) {
                Some((mut bytes, len)) => {
                    let (end, last_digits) = (
                        usize::from(len) - ",\"".len() - fraction_len,
                        (t_ms % FOUR_DIGIT_PERIOD_MS / 1000) as u16,
                    );
                    bytes[end - 4..end].copy_from_slice(
                        &[1000, 100, 10, 1].map(|power| b'0' + (last_digits / power % 10) as u8),
                    );
                    (bytes, len)
                }
                None => format_timestamp(t_ms, &mut text),
            };
            timestamps.push(timestamp);
        }
        Self(timestamps)
    }

    /// Appends the prefix of `step`. Copies a fixed size and then truncates, which avoids a `memcpy` call.
    #[inline]
    pub(super) fn write(&self, out: &mut Vec<u8>, step: usize) {
        let (bytes, len) = &self.0[step];
        out.extend_from_slice(bytes);
        out.truncate(out.len() - MAX_TIMESTAMP_BYTES + usize::from(*len));
    }
}

fn format_timestamp(t_ms: i64, text: &mut Vec<u8>) -> FormattedTimestamp {
    text.clear();
    text.push(b'[');
    write_timestamp(text, t_ms);
    text.extend_from_slice(b",\"");
    let mut bytes = [0; MAX_TIMESTAMP_BYTES];
    bytes[..text.len()].copy_from_slice(text);
    (bytes, text.len() as u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_directly_formatted_timestamps() {
        for start_ms in
            [i64::MIN + 1, -20_500, 0, 9_990_000, 999_999_990_000, 1_798_229_990_123, i64::MAX / 2]
        {
            for step_ms in
                [1, 1_000, 1_500, 15_000, FOUR_DIGIT_PERIOD_MS - 1000, FOUR_DIGIT_PERIOD_MS, 86_400_000]
            {
                let grid = EvalGrid { start_ms, end_ms: start_ms + 700 * step_ms, step_ms };
                let timestamps = FormattedTimestamps::new(grid);
                for step in 0..grid.steps() {
                    let (mut actual, mut expected) = (b"a".to_vec(), b"a[".to_vec());
                    timestamps.write(&mut actual, step);
                    write_timestamp(&mut expected, grid.time(step));
                    expected.extend_from_slice(b",\"");
                    assert_eq!(String::from_utf8(actual), String::from_utf8(expected));
                }
            }
        }
    }
}
