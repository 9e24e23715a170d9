//! The rows and spans of consecutive profiles as columns. Memtables and blocks share this encoding.

use tricord_model::TraceId;
use tricord_model::codec::{Reader, Writer};
use tricord_profile::{Profile, ProfileRow, SpanRef, StackId};

use crate::Error;

const SPAN_ID_BYTES: usize = 8;
const TRACE_ID_BYTES: usize = 16;

/// Uncompressed columns. Each profile appends to all of them.
#[derive(Default)]
pub(crate) struct RowColumns {
    /// The row count and stack deltas; the divisor and the divided values.
    pub(super) rows: [Vec<u8>; 2],
    /// The span count and, unless it is 0, the span of each row; the span IDs; the trace IDs.
    pub(super) spans: [Vec<u8>; 3],
}

impl RowColumns {
    /// Appends a profile whose rows are sorted by stack.
    pub(super) fn push(&mut self, profile: &Profile) {
        let [mut stacks, mut values] = self.rows.each_mut().map(Writer::new);
        // Values are usually multiples of the sampling period.
        let divisor = profile.rows.iter().map(|row| row.value).fold(0, greatest_common_divisor).max(1);
        stacks.u64(profile.rows.len() as u64);
        values.u64(divisor);

        let mut previous = 0;
        for row in &profile.rows {
            stacks.u64(u64::from(row.stack - previous));
            values.u64(row.value / divisor);
            previous = row.stack;
        }

        let [mut references, mut span_ids, mut trace_ids] = self.spans.each_mut().map(Writer::new);
        references.u64(profile.spans.len() as u64);
        if !profile.spans.is_empty() {
            profile.rows.iter().for_each(|row| references.u64(u64::from(row.span)));
        }
        for span in &profile.spans {
            span_ids.raw(&span.span_id);
            trace_ids.raw(&span.trace_id.0);
        }
    }

    fn columns(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.rows.iter().chain(&self.spans)
    }

    /// Returns the total size of the columns.
    pub(super) fn bytes(&self) -> usize {
        self.columns().map(Vec::len).sum()
    }

    /// Iterates over the spans of all profiles.
    pub(crate) fn span_refs(&self) -> impl Iterator<Item = SpanRef> {
        let [_, span_ids, trace_ids] = &self.spans;
        zip_spans(span_ids, trace_ids)
    }

    /// Returns the columns in one allocation, for [`RowReader::from_packed`].
    pub(super) fn pack(&self) -> Box<[u8]> {
        let mut bytes =
            Vec::with_capacity(self.columns().map(|column| Writer::bytes_len(column.len())).sum());
        self.columns().for_each(|column| Writer::new(&mut bytes).bytes(column));
        bytes.into_boxed_slice()
    }

    /// Returns a reader at the first profile. It decodes spans unless their columns are empty.
    pub(crate) fn reader(&self) -> RowReader<'_> {
        let [references, ..] = &self.spans;
        RowReader {
            rows: self.rows.each_ref().map(|column| Reader::new(column)),
            spans: (!references.is_empty()).then(|| self.spans.each_ref().map(|column| Reader::new(column))),
        }
    }
}

/// Decodes [`RowColumns`], one profile at a time.
pub(crate) struct RowReader<'a> {
    rows: [Reader<'a>; 2],
    spans: Option<[Reader<'a>; 3]>,
}

impl<'a> RowReader<'a> {
    /// Creates a reader for the output of [`RowColumns::pack`].
    pub(super) fn from_packed(packed: &'a [u8], with_spans: bool) -> Result<Self, Error> {
        let mut input = Reader::new(packed);
        let mut column = || input.bytes().map(Reader::new);
        let rows = [column()?, column()?];
        let spans = if with_spans { Some([column()?, column()?, column()?]) } else { None };
        Ok(Self { rows, spans })
    }

    /// Returns whether all profiles have been read.
    pub(super) fn is_finished(&self) -> bool {
        self.rows.iter().chain(self.spans.iter().flatten()).all(Reader::is_empty)
    }

    /// Replaces the rows and spans of `profile` with those of the next profile, whose header it must already
    /// have. `stack_count` is the size of the symbol table.
    pub(crate) fn read(&mut self, stack_count: usize, profile: &mut Profile) -> Result<(), Error> {
        let [stacks, values] = &mut self.rows;
        let count = stacks.count(1)?;
        let divisor = values.u64()?;
        let mut stack = 0u64;
        let mut total = 0u64;

        profile.spans.clear();
        profile.rows.clear();
        profile.rows.reserve(count);
        for _ in 0..count {
            stack = stack.saturating_add(stacks.u64()?);
            let value = values.u64()?.saturating_mul(divisor);
            total = total.saturating_add(value);
            profile.rows.push(ProfileRow { stack: stack as StackId, span: 0, value });
        }

        // The last stack is the highest.
        if stack >= stack_count as u64 {
            return Err(Error::corrupt("profile refers to a stack that is not in its symbol table"));
        }
        if total != profile.header.total {
            return Err(Error::corrupt("profile total does not match its rows"));
        }

        let Some([references, span_ids, trace_ids]) = &mut self.spans else { return Ok(()) };
        let span_count = references.u32()? as usize;
        if span_count == 0 {
            return Ok(());
        }

        let span_ids = span_ids.raw(span_count.saturating_mul(SPAN_ID_BYTES))?;
        let trace_ids = trace_ids.raw(span_count.saturating_mul(TRACE_ID_BYTES))?;
        profile.spans.extend(zip_spans(span_ids, trace_ids));
        for row in &mut profile.rows {
            row.span = references.u32()?;
            if row.span as usize > span_count {
                return Err(Error::corrupt("profile row refers to an unknown span"));
            }
        }
        Ok(())
    }
}

fn zip_spans(span_ids: &[u8], trace_ids: &[u8]) -> impl Iterator<Item = SpanRef> {
    let ids = span_ids.as_chunks::<SPAN_ID_BYTES>().0.iter().zip(trace_ids.as_chunks::<TRACE_ID_BYTES>().0);
    ids.map(|(span_id, trace_id)| SpanRef { trace_id: TraceId(*trace_id), span_id: *span_id })
}

fn greatest_common_divisor(mut a: u64, mut b: u64) -> u64 {
    while a != 0 {
        (a, b) = (b % a, a);
    }
    b
}

#[cfg(test)]
mod tests {
    use tricord_profile::ProfileHeader;

    use super::*;

    const STACK_COUNT: usize = 300;

    fn examples() -> Vec<Profile> {
        let span = |id: u8| Some(SpanRef { trace_id: TraceId([id / 2; 16]), span_id: [id; 8] });
        let samples = [
            vec![(0, None, 30), (7, span(1), 10), (7, span(2), 20), (7, None, 50), (299, span(1), 10)],
            vec![],
            vec![(3, None, u64::MAX), (4, None, u64::MAX - 1)],
        ];
        samples.into_iter().map(|samples| Profile::from_samples(ProfileHeader::default(), samples)).collect()
    }

    fn packed_examples() -> Box<[u8]> {
        let mut columns = RowColumns::default();
        examples().iter().for_each(|profile| columns.push(profile));
        columns.pack()
    }

    fn read(packed: &[u8], stack_count: usize) -> Result<Vec<Profile>, Error> {
        let (mut reader, mut profiles) = (RowReader::from_packed(packed, true)?, examples());
        for profile in &mut profiles {
            *profile = Profile { header: profile.header.clone(), ..Profile::default() };
            reader.read(stack_count, profile)?;
        }
        Ok(profiles)
    }

    #[test]
    fn rows_and_spans_round_trip() {
        assert_eq!(read(&packed_examples(), STACK_COUNT).unwrap(), examples());
        assert!(read(&packed_examples(), STACK_COUNT - 1).unwrap_err().is_corruption());
    }

    #[test]
    fn corrupt_columns_never_give_indexes_out_of_range() {
        let packed = packed_examples();
        for offset in 0..packed.len() {
            assert!(read(&packed[..offset], STACK_COUNT).is_err(), "truncated to {offset} bytes");
            for bits in [1, 4, 0x80, 0xff] {
                let mut corrupted = packed.to_vec();
                corrupted[offset] ^= bits;
                for profile in read(&corrupted, STACK_COUNT).unwrap_or_default() {
                    assert!(profile.rows.iter().all(|row| (row.stack as usize) < STACK_COUNT));
                    assert!(profile.rows.iter().all(|row| row.span as usize <= profile.spans.len()));
                }
            }
        }
    }
}
