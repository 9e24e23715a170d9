//! Tests for encoding value blocks and decoding sample ranges.

use tricord_model::{Sample, SampleValue};

use super::*;

fn example(seed: i64) -> SeriesPoints {
    let histogram = Arc::new(FloatHistogram { count: seed as f64, ..FloatHistogram::default() });
    let samples = [
        Sample::float(seed, 1.5),
        Sample { t_ms: seed + 5, start_ms: 3, value: SampleValue::Histogram(histogram) },
        Sample::float(seed + 9, -0.0),
    ];
    samples.into_iter().collect()
}

#[test]
fn reads_any_series_independently() {
    let mut builder = ValueBlockBuilder::default();
    (0..10).for_each(|n| builder.push(n, &example(i64::from(n))));
    let bytes = builder.finish().unwrap();
    assert_eq!(builder.len(), 0);
    let block = ValueBlock::open(&bytes).unwrap();
    for n in [7u32, 0, 9] {
        let expected = example(i64::from(n));
        assert_eq!(block.times_number(n as usize).unwrap(), n);
        assert_eq!(read(&block, n as usize, &expected.t_ms, 0..3).unwrap(), expected);
    }
    assert!(read(&block, 10, &[], 0..0).is_err());
    assert!(read(&block, 0, &[1], 0..1).is_err(), "a timestamp count mismatch must be detected");
}

fn read(block: &ValueBlock, slot: usize, times: &[i64], range: Range<usize>) -> Result<SeriesPoints, Error> {
    let mut points = SeriesPoints::default();
    block.append(slot, times, range, &mut DecodeBuffers::default(), &mut points).map(|()| points)
}

#[test]
fn reads_sample_ranges() {
    let floats: SeriesPoints = (0..20).map(|n| Sample::float(n * 10, n as f64 * 0.5)).collect();
    let mixed = example(100);
    let mut builder = ValueBlockBuilder::default();
    builder.push(0, &floats);
    builder.push(1, &mixed);
    let block = ValueBlock::open(&builder.finish().unwrap()).unwrap();
    for (slot, all) in [(0, &floats), (1, &mixed)] {
        for range in [0..0, 0..1, 1..2, 0..all.len(), 1..all.len(), all.len()..all.len()] {
            let expected: SeriesPoints = range.clone().filter_map(|index| all.get(index)).collect();
            let actual = read(&block, slot, &all.t_ms, range.clone()).unwrap();
            assert_eq!(actual.iter().collect::<Vec<_>>(), expected.iter().collect::<Vec<_>>(), "{range:?}");
        }
    }
}

/// Returns a builder for blocks of version 2, which the compacted windows of format 4 have.
fn without_dense_columns() -> ValueBlockBuilder {
    ValueBlockBuilder { dense: None, ..ValueBlockBuilder::dense() }
}

#[test]
fn reads_any_range_of_long_series() {
    let starts = |n: i64| if n > 300 { n / 100 } else { 0 };
    let floats: SeriesPoints = (0..700).map(|n| Sample::float(n * 10, (n % 31) as f64 * 0.5)).collect();
    let stale = |n: i64| if n % 97 == 5 { tricord_model::STALE_NAN } else { (n as f64).sqrt() };
    let irregular: SeriesPoints = (0..513)
        .map(|n| Sample { t_ms: n, start_ms: starts(n), value: SampleValue::Float(stale(n)) })
        .collect();
    let mixed = example(100);
    let mut all = vec![floats, irregular, mixed];
    all.extend(buckets(700));
    // Combine dense columns with stale markers, start timestamps, resets, decimals and histograms.
    all[4].floats[699] = tricord_model::STALE_NAN;
    all[5].start_ms = (0..700).map(starts).collect();
    all[6].floats[300..].iter_mut().for_each(|value| *value -= 5000.0);
    all[7].floats.iter_mut().for_each(|value| *value /= 100.0);
    all[8].floats[9] = 0.0;
    all[8].histograms.push((9, Arc::default()));
    let sliced = assert_ranges_round_trip(without_dense_columns(), &all);
    assert!(assert_ranges_round_trip(ValueBlockBuilder::dense(), &all) < sliced);
}

/// Returns the cumulative buckets of a classic histogram. In each sample, a bucket's increase exceeds the
/// previous bucket's increase by up to 40.
fn buckets(samples: i64) -> Vec<SeriesPoints> {
    let mut cumulative = vec![0.0; samples as usize];
    let bucket = |seed: u64| {
        let mut bucket_count = 1e12;
        let sample = |(n, cumulative): (i64, &mut f64)| {
            bucket_count += (xxhash_rust::xxh3::xxh3_64_with_seed(&n.to_le_bytes(), seed) % 41) as f64;
            *cumulative += bucket_count;
            Sample::float(n, *cumulative)
        };
        (0..).zip(&mut cumulative).map(sample).collect()
    };
    (0..12).map(bucket).collect()
}

#[test]
fn stores_buckets_as_difference_from_previous_bucket() {
    let len = assert_ranges_round_trip(ValueBlockBuilder::dense(), &buckets(1440));
    assert!(len as f64 <= 12.0 * 1440.0 * 41f64.log2() / 8.0 * 1.04, "{len}");
}

#[test]
fn uses_zstd_for_repetitive_series() {
    let all = [(0..1440).map(|n| Sample::float(n, (n * n % 31) as f64)).collect()];
    assert!(
        assert_ranges_round_trip(ValueBlockBuilder::dense(), &all)
            <= assert_ranges_round_trip(without_dense_columns(), &all) + 3
    );
}

/// Verifies range reads and truncation detection. Returns the size of the block in bytes.
fn assert_ranges_round_trip(mut builder: ValueBlockBuilder, all: &[SeriesPoints]) -> usize {
    all.iter().for_each(|points| builder.push(0, points));
    let bytes = builder.finish().unwrap();
    let block = ValueBlock::open(&bytes).unwrap();
    let bits = |points: &SeriesPoints| -> Vec<(i64, i64, u64)> {
        let start = |index: usize| points.start_ms.get(index).copied().unwrap_or(0);
        (0..points.len())
            .map(|index| (points.t_ms[index], start(index), points.floats[index].to_bits()))
            .collect()
    };
    for (slot, all) in all.iter().enumerate().rev() {
        for from in (0..all.len()).step_by(51).chain([255, 256, 257, 512]) {
            for to in [from + 1, from + 2, 256, 512, all.len()].map(|to| to.min(all.len())) {
                let from = from.min(to);
                let actual = read(&block, slot, &all.t_ms, from..to).unwrap();
                assert_eq!(bits(&actual), bits(all)[from..to], "{slot}: {from}..{to}");
                let inside = |(index, _): &&(u32, _)| (from..to).contains(&(*index as usize));
                assert_eq!(actual.histograms.len(), all.histograms.iter().filter(inside).count());
            }
        }
    }
    for len in 0..bytes.len() {
        assert!(ValueBlock::open(&bytes[..len]).is_err(), "truncated to {len} bytes");
    }
    bytes.len()
}

#[test]
fn appends_series_from_several_windows() {
    let mut builder = ValueBlockBuilder::default();
    let parts: [SeriesPoints; 3] = [
        [Sample::float(1, 1.0), Sample::float(2, 2.0)].into_iter().collect(),
        example(100),
        [Sample::float(200, 3.0)].into_iter().collect(),
    ];
    parts.iter().for_each(|part| builder.push(0, part));
    let block = ValueBlock::open(&builder.finish().unwrap()).unwrap();
    let mut all = SeriesPoints::default();
    for (slot, part) in parts.iter().enumerate() {
        block.append(slot, &part.t_ms, 0..part.len(), &mut DecodeBuffers::default(), &mut all).unwrap();
    }
    let expected: SeriesPoints = parts.iter().flat_map(SeriesPoints::iter).collect();
    assert_eq!(all.iter().collect::<Vec<_>>(), expected.iter().collect::<Vec<_>>());
    assert_eq!(all.start_ms.len(), all.len());
}

#[test]
fn detects_every_truncation() {
    let mut builder = ValueBlockBuilder::default();
    builder.push(0, &example(1));
    let bytes = builder.finish().unwrap();
    for len in 0..bytes.len() {
        assert!(ValueBlock::open(&bytes[..len]).is_err(), "truncated to {len} bytes");
    }
}
