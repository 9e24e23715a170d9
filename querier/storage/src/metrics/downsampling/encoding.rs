//! The downsampling information at the end of a series in a value block.

use std::ops::Range;

use tricord_model::SeriesPoints;
use tricord_model::codec::{Reader, Writer};
use tricord_model::downsampling::{DownsamplingInfo, DroppedSamples};

use crate::Error;
use crate::block::floats;

/// Appends `info`, which describes a series with the timestamps `t_ms`.
pub(crate) fn encode(info: &DownsamplingInfo, t_ms: &[i64], out: &mut Vec<u8>) {
    let mut writer = Writer::new(out);
    info.encode_ranges(&mut writer);
    writer.u64(info.dropped.len() as u64);
    let index_of = |time_ms: i64| t_ms.partition_point(|t| *t < time_ms) as u64;
    let mut previous = 0;
    for dropped in &info.dropped {
        let first = index_of(dropped.first_ms);
        writer.u64(first - previous);
        writer.u64(index_of(dropped.last_ms) - first);
        writer.u64(u64::from(dropped.count));
        previous = first;
    }
    if !info.dropped.is_empty() {
        let sums: Vec<f64> = info.dropped.iter().map(|dropped| dropped.sum).collect();
        floats::encode(&sums, out);
    }
}

/// Decodes the output of [`encode`], and appends the part that describes the samples at `t_ms[run]` to `out`.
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

    info.dropped.reserve_exact(count);
    let mut first = 0usize;
    for _ in 0..count {
        first = first.saturating_add(input.u32()? as usize);
        let last = first.saturating_add(input.u32()? as usize);
        let first_ms = time_at(first)?;
        let last_ms = time_at(last)?;
        info.dropped.push(DroppedSamples { first_ms, last_ms, count: input.u32()?, sum: 0.0 });
    }

    if count > 0 {
        let mut sums = Vec::with_capacity(count);
        floats::decode(input, count, count, &mut sums)?;
        info.dropped.iter_mut().zip(sums).for_each(|(dropped, sum)| dropped.sum = sum);
    }

    info.restrict_to(&t_ms[run]);
    if !info.ranges.is_empty() {
        let combined = out.downsampling.get_or_insert_default();
        info.ranges.into_iter().for_each(|range| combined.push_range(range));
        combined.dropped.append(&mut info.dropped);
    }
    Ok(())
}
