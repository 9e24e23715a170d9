//! Preformats the prefix `[time,"` for each step of a grid, so that all series of a result can reuse it.

use tricord_promql::value::Grid;

use super::number::write_timestamp;

/// Size of the longest prefix, whose timestamp has a sign, 16 digits and a fraction.
const MAX_BYTES: usize = 24;
/// Within each aligned period of this length, timestamps in seconds differ only in their last four digits.
/// The previous step's text can then be patched instead of formatting a new one.
const NEAR_MS: i64 = 10_000_000;

/// The prefix of one step, and its length.
type Stamp = ([u8; MAX_BYTES], u8);

/// The prefixes of all steps of a grid.
#[derive(Debug, Default)]
pub(super) struct Stamps(Vec<Stamp>);

impl Stamps {
    pub(super) fn new(grid: Grid) -> Self {
        let (mut stamps, mut text) = (Vec::<Stamp>::with_capacity(grid.steps()), Vec::new());
        let fraction = if grid.start_ms % 1000 == 0 { 0 } else { ".000".len() };
        for step in 0..grid.steps() {
            let t_ms = grid.time(step);
            let is_near = grid.step_ms % 1000 == 0 && t_ms >= NEAR_MS && t_ms % NEAR_MS >= grid.step_ms;
            let stamp = match stamps.last().copied().filter(|_| is_near) {
                Some((mut bytes, len)) => {
                    let (end, last) =
                        (usize::from(len) - ",\"".len() - fraction, (t_ms % NEAR_MS / 1000) as u16);
                    bytes[end - 4..end]
                        .copy_from_slice(&[1000, 100, 10, 1].map(|power| b'0' + (last / power % 10) as u8));
                    (bytes, len)
                }
                None => whole(t_ms, &mut text),
            };
            stamps.push(stamp);
        }
        Self(stamps)
    }

    /// Appends the prefix of `step`. Copies a fixed size and then truncates, which avoids a `memcpy` call.
    #[inline]
    pub(super) fn write(&self, out: &mut Vec<u8>, step: usize) {
        let (bytes, len) = &self.0[step];
        out.extend_from_slice(bytes);
        out.truncate(out.len() - MAX_BYTES + usize::from(*len));
    }
}

fn whole(t_ms: i64, text: &mut Vec<u8>) -> Stamp {
    text.clear();
    text.push(b'[');
    write_timestamp(text, t_ms);
    text.extend_from_slice(b",\"");
    let mut bytes = [0; MAX_BYTES];
    bytes[..text.len()].copy_from_slice(text);
    (bytes, text.len() as u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_is_the_time_of_its_step() {
        for start_ms in
            [i64::MIN + 1, -20_500, 0, 9_990_000, 999_999_990_000, 1_798_229_990_123, i64::MAX / 2]
        {
            for step_ms in [1, 1_000, 1_500, 15_000, NEAR_MS - 1000, NEAR_MS, 86_400_000] {
                let grid = Grid { start_ms, end_ms: start_ms + 700 * step_ms, step_ms };
                let stamps = Stamps::new(grid);
                for step in 0..grid.steps() {
                    let (mut found, mut expected) = (b"a".to_vec(), b"a[".to_vec());
                    stamps.write(&mut found, step);
                    write_timestamp(&mut expected, grid.time(step));
                    expected.extend_from_slice(b",\"");
                    assert_eq!(String::from_utf8(found), String::from_utf8(expected));
                }
            }
        }
    }
}
