//! Tests for encoding value blocks and decoding sample ranges.

use tricord_model::{Sample, Value};

use super::*;

fn example(seed: i64) -> Points {
    let histogram = Arc::new(FloatHistogram { count: seed as f64, ..FloatHistogram::default() });
    let samples = [
        Sample::float(seed, 1.5),
        Sample { t_ms: seed + 5, start_ms: 3, value: Value::Histogram(histogram) },
        Sample::float(seed + 9, -0.0),
    ];
    samples.into_iter().collect()
}

#[test]
fn any_series_of_a_block_is_read_alone() {
    let mut builder = BlockBuilder::default();
    (0..10).for_each(|n| builder.push(n, &example(i64::from(n))));
    let bytes = builder.finish().unwrap();
    assert_eq!(builder.len(), 0);
    let block = Block::open(&bytes).unwrap();
    for n in [7u32, 0, 9] {
        let expected = example(i64::from(n));
        assert_eq!(block.times(n as usize).unwrap(), n);
        assert_eq!(read(&block, n as usize, &expected.t_ms, 0..3).unwrap(), expected);
    }
    assert!(read(&block, 10, &[], 0..0).is_err());
    assert!(read(&block, 0, &[1], 0..1).is_err(), "another number of times is noticed");
}

fn read(block: &Block, slot: usize, times: &[i64], places: Range<usize>) -> Result<Points, Error> {
    let mut points = Points::default();
    block.append(slot, times, places, &mut Scratch::default(), &mut points).map(|()| points)
}

#[test]
fn a_range_of_a_series_is_that_part_of_all_its_samples() {
    let floats: Points = (0..20).map(|n| Sample::float(n * 10, n as f64 * 0.5)).collect();
    let mixed = example(100);
    let mut builder = BlockBuilder::default();
    builder.push(0, &floats);
    builder.push(1, &mixed);
    let block = Block::open(&builder.finish().unwrap()).unwrap();
    for (slot, all) in [(0, &floats), (1, &mixed)] {
        for places in [0..0, 0..1, 1..2, 0..all.len(), 1..all.len(), all.len()..all.len()] {
            let expected: Points = places.clone().filter_map(|at| all.get(at)).collect();
            let got = read(&block, slot, &all.t_ms, places.clone()).unwrap();
            assert_eq!(got.iter().collect::<Vec<_>>(), expected.iter().collect::<Vec<_>>(), "{places:?}");
        }
    }
}

#[test]
fn any_part_of_a_long_series_is_read_alone() {
    let starts = |n: i64| if n > 300 { n / 100 } else { 0 };
    let floats: Points = (0..700).map(|n| Sample::float(n * 10, (n % 31) as f64 * 0.5)).collect();
    let stale = |n: i64| if n % 97 == 5 { tricord_model::STALE_NAN } else { (n as f64).sqrt() };
    let odd: Points =
        (0..513).map(|n| Sample { t_ms: n, start_ms: starts(n), value: Value::Float(stale(n)) }).collect();
    let mixed = example(100);
    let mut all = vec![floats, odd, mixed];
    all.extend(buckets(700));
    // Combine dense columns with stale markers, start timestamps, resets, decimals and histograms.
    all[4].floats[699] = tricord_model::STALE_NAN;
    all[5].start_ms = (0..700).map(starts).collect();
    all[6].floats[300..].iter_mut().for_each(|value| *value -= 5000.0);
    all[7].floats.iter_mut().for_each(|value| *value /= 100.0);
    all[8].floats[9] = 0.0;
    all[8].histograms.push((9, Arc::default()));
    let sliced = parts_come_back(BlockBuilder::sliced(), &all);
    assert!(parts_come_back(BlockBuilder::dense(), &all) < sliced);
}

/// Returns the cumulative buckets of a classic histogram. Per sample, each bucket grows by up to 40 more than
/// the previous bucket.
fn buckets(samples: i64) -> Vec<Points> {
    let mut below = vec![0.0; samples as usize];
    let bucket = |seed: u64| {
        let mut own = 1e12;
        let sample = |(n, below): (i64, &mut f64)| {
            own += (xxhash_rust::xxh3::xxh3_64_with_seed(&n.to_le_bytes(), seed) % 41) as f64;
            *below += own;
            Sample::float(n, *below)
        };
        (0..).zip(&mut below).map(sample).collect()
    };
    (0..12).map(bucket).collect()
}

#[test]
fn buckets_take_what_each_has_more_than_the_one_before() {
    let len = parts_come_back(BlockBuilder::dense(), &buckets(1440));
    assert!(len as f64 <= 12.0 * 1440.0 * 41f64.log2() / 8.0 * 1.04, "{len}");
}

#[test]
fn what_repeats_is_left_to_zstd() {
    let all = [(0..1440).map(|n| Sample::float(n, (n * n % 31) as f64)).collect()];
    assert!(
        parts_come_back(BlockBuilder::dense(), &all) <= parts_come_back(BlockBuilder::sliced(), &all) + 3
    );
}

/// Verifies range reads and truncation detection. Returns the size of the block in bytes.
fn parts_come_back(mut builder: BlockBuilder, all: &[Points]) -> usize {
    all.iter().for_each(|points| builder.push(0, points));
    let bytes = builder.finish().unwrap();
    let block = Block::open(&bytes).unwrap();
    let bits = |points: &Points| -> Vec<(i64, i64, u64)> {
        let start = |at: usize| points.start_ms.get(at).copied().unwrap_or(0);
        (0..points.len()).map(|at| (points.t_ms[at], start(at), points.floats[at].to_bits())).collect()
    };
    for (slot, all) in all.iter().enumerate().rev() {
        for from in (0..all.len()).step_by(51).chain([255, 256, 257, 512]) {
            for to in [from + 1, from + 2, 256, 512, all.len()].map(|to| to.min(all.len())) {
                let from = from.min(to);
                let got = read(&block, slot, &all.t_ms, from..to).unwrap();
                assert_eq!(bits(&got), bits(all)[from..to], "{slot}: {from}..{to}");
                let inside = |(at, _): &&(u32, _)| (from..to).contains(&(*at as usize));
                assert_eq!(got.histograms.len(), all.histograms.iter().filter(inside).count());
            }
        }
    }
    for len in 0..bytes.len() {
        assert!(Block::open(&bytes[..len]).is_err(), "cut at {len}");
    }
    bytes.len()
}

#[test]
fn series_of_several_windows_are_put_together() {
    let mut builder = BlockBuilder::default();
    let parts: [Points; 3] = [
        [Sample::float(1, 1.0), Sample::float(2, 2.0)].into_iter().collect(),
        example(100),
        [Sample::float(200, 3.0)].into_iter().collect(),
    ];
    parts.iter().for_each(|part| builder.push(0, part));
    let block = Block::open(&builder.finish().unwrap()).unwrap();
    let mut all = Points::default();
    for (slot, part) in parts.iter().enumerate() {
        block.append(slot, &part.t_ms, 0..part.len(), &mut Scratch::default(), &mut all).unwrap();
    }
    let expected: Points = parts.iter().flat_map(Points::iter).collect();
    assert_eq!(all.iter().collect::<Vec<_>>(), expected.iter().collect::<Vec<_>>());
    assert_eq!(all.start_ms.len(), all.len());
}

#[test]
fn every_cut_is_noticed() {
    let mut builder = BlockBuilder::default();
    builder.push(0, &example(1));
    let bytes = builder.finish().unwrap();
    for len in 0..bytes.len() {
        assert!(Block::open(&bytes[..len]).is_err(), "cut at {len}");
    }
}
