//! The downsampling information at the end of a series in a value block.

use std::ops::Range;

use tricord_model::SeriesPoints;
use tricord_model::codec::{Reader, Writer};
use tricord_model::downsampling::{DownsamplingInfo, DroppedSamples};
use tricord_promql::downsampling::restrict_and_mark;

use crate::Error;
use crate::codecs::floats;

/// Appends `info`, which describes a series with the timestamps `t_ms`.
pub(crate) fn encode(info: &DownsamplingInfo, t_ms: &[i64], out: &mut Vec<u8>) {
    let mut writer = Writer::new(out);
    info.encode_ranges(&mut writer);
    let records = DroppedSamples::to_records(&info.dropped);
    writer.u64(records.len() as u64);
    let index_of = |time_ms: i64| t_ms.partition_point(|t| *t < time_ms) as u64;
    let mut previous = 0;
    for dropped in &records {
        let first = index_of(dropped.first_ms);
        writer.u64(first - previous);
        writer.u64(index_of(dropped.last_ms) - first);
        writer.u64(u64::from(dropped.count));
        previous = first;
    }
    if !records.is_empty() {
        let sums: Vec<f64> = records.iter().map(|dropped| dropped.sum).collect();
        floats::encode(&sums, out);
    }
}

/// Decodes the output of [`encode`], and appends the part that describes the samples at `t_ms[run]` to `out`.
/// Queries and compactions read whole intervals, so an interval that `run` splits is marked as partly deleted.
pub(crate) fn append(
    input: &mut Reader<'_>,
    t_ms: &[i64],
    run: Range<usize>,
    out: &mut SeriesPoints,
) -> Result<(), Error> {
    let mut info = DownsamplingInfo::decode_ranges(input)?;
    let count = input.count(3)?;
    let time_at = |index: usize| {
        t_ms.get(index).copied().ok_or_else(|| Error::corrupt("downsampled interval is outside its series"))
    };

    let mut records = Vec::with_capacity(count);
    let mut first = 0usize;
    for _ in 0..count {
        first = first.saturating_add(input.u32()? as usize);
        let last = first.saturating_add(input.u32()? as usize);
        let first_ms = time_at(first)?;
        let last_ms = time_at(last)?;
        records.push(DroppedSamples { first_ms, last_ms, count: input.u32()?, ..DroppedSamples::default() });
    }

    if count > 0 {
        let mut sums = Vec::with_capacity(count);
        floats::decode(input, count, count, &mut sums)?;
        records.iter_mut().zip(sums).for_each(|(dropped, sum)| dropped.sum = sum);
    }

    info.dropped = DroppedSamples::from_records(&records);
    restrict_and_mark(&mut info, &t_ms[run]);
    if !info.ranges.is_empty() {
        let combined = out.downsampling.get_or_insert_default();
        info.ranges.into_iter().for_each(|range| combined.push_range(range));
        combined.dropped.append(&mut info.dropped);
    }
    Ok(())
}
