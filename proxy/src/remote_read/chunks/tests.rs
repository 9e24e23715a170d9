//! Round-trip tests of the chunk encodings, using the testkit's independent decoder.

use std::sync::Arc;

use proptest::prelude::*;
use tricord_model::{BucketSpan, CounterResetHint, FloatHistogram, STALE_NAN, Sample, SampleValue};
use tricord_testkit::chunks;
use tricord_testkit::remote_read::ReadHistogram;

use super::*;

fn histogram(hint: CounterResetHint, bucket_counts: &[f64]) -> FloatHistogram {
    let count = bucket_counts.iter().sum();
    FloatHistogram {
        counter_reset_hint: hint,
        schema: 2,
        zero_threshold: 0.001,
        zero_count: 0.5,
        count,
        sum: count * 1.5,
        positive_spans: vec![BucketSpan { offset: -3, length: bucket_counts.len() as u32 }],
        positive_buckets: bucket_counts.to_vec(),
        ..FloatHistogram::default()
    }
}

fn sample(t_ms: i64, histogram: FloatHistogram) -> Sample {
    Sample { t_ms, start_ms: 0, value: SampleValue::Histogram(Arc::new(histogram)) }
}

fn encode_chunks(samples: Vec<Sample>) -> Vec<pb::Chunk> {
    ChunkEncoder::new(samples.into_iter().collect()).collect()
}

fn hints(chunk: &pb::Chunk) -> Vec<i32> {
    chunks::decode_float_histograms(&chunk.data).unwrap().into_iter().map(|(_, h)| h.hint).collect()
}

#[test]
fn starts_new_chunk_when_sample_type_changes() {
    let h = || histogram(CounterResetHint::Unknown, &[1.0, 2.0]);
    let samples = vec![
        Sample::float(1, 0.5),
        Sample::float(2, STALE_NAN),
        sample(3, h()),
        sample(4, h()),
        Sample::float(9, -0.0),
    ];
    let chunks = encode_chunks(samples);
    let kinds: Vec<_> = chunks.iter().map(|c| (c.r#type, c.min_time_ms, c.max_time_ms)).collect();
    assert_eq!(kinds, [(1, 1, 2), (3, 3, 4), (1, 9, 9)]);
    let floats = chunks::decode_floats(&chunks[0].data).unwrap();
    assert_eq!(floats[1].1.to_bits(), STALE_NAN.to_bits());
    assert!(chunks::decode_floats(&chunks[2].data).unwrap()[0].1.is_sign_negative());
    assert!(encode_chunks(vec![]).is_empty());
}

#[test]
fn starts_new_histogram_chunk_on_reset_or_layout_change() {
    use CounterResetHint as H;
    let histogram_at = |t_ms: i64, hint, bucket_counts: &[f64]| sample(t_ms, histogram(hint, bucket_counts));
    let chunks = encode_chunks(vec![
        histogram_at(1, H::Unknown, &[1.0, 2.0]),
        histogram_at(2, H::Unknown, &[1.0, 3.0]),
        // A bucket count decreased.
        histogram_at(3, H::Unknown, &[1.0, 1.0]),
        // The layout changed.
        histogram_at(4, H::NotReset, &[1.0, 1.0, 0.0]),
        histogram_at(5, H::NotReset, &[1.0, 1.0, 1.0]),
        // An explicit reset hint.
        histogram_at(6, H::Reset, &[1.0, 1.0, 1.0]),
        // A decrease in a gauge is not a reset.
        histogram_at(7, H::Gauge, &[1.0, 1.0, 1.0]),
        histogram_at(8, H::Gauge, &[0.0, 1.0, 1.0]),
    ]);
    let times: Vec<_> = chunks.iter().map(|c| (c.min_time_ms, c.max_time_ms)).collect();
    assert_eq!(times, [(1, 2), (3, 3), (4, 5), (6, 6), (7, 8)]);
    assert_eq!(hints(&chunks[0]), [0, 2]);
    assert_eq!(hints(&chunks[4]), [3, 3]);
    let header = |index: usize| chunks[index].data[2];
    assert_eq!([header(0), header(2), header(3), header(4)], [0, 0x40, 0x80, 0xc0]);
}

#[test]
fn stale_histogram_gets_own_chunk_without_buckets() {
    let stale = FloatHistogram { sum: STALE_NAN, ..histogram(CounterResetHint::Unknown, &[1.0]) };
    let plain = || histogram(CounterResetHint::Unknown, &[1.0]);
    let chunks = encode_chunks(vec![sample(1, plain()), sample(2, stale), sample(3, plain())]);
    assert_eq!(chunks.len(), 3);
    let decoded = chunks::decode_float_histograms(&chunks[1].data).unwrap();
    let expected = ReadHistogram { sum: STALE_NAN, ..ReadHistogram::default() };
    assert_eq!((decoded[0].0, decoded[0].1.sum.to_bits()), (2, expected.sum.to_bits()));
    assert!(decoded[0].1.positive.is_empty());
}

#[test]
fn bucket_layouts_round_trip() {
    for zero_threshold in [0.0, 0.001, 2f64.powi(-128), 2f64.powi(-243), 2f64.powi(-244), 1024.0, 2048.0] {
        let h = FloatHistogram { zero_threshold, ..histogram(CounterResetHint::Unknown, &[1.0]) };
        let chunk = encode_chunks(vec![sample(1, h)]).remove(0);
        assert_eq!(chunks::decode_float_histograms(&chunk.data).unwrap()[0].1.zero_threshold, zero_threshold);
    }
    let custom_values = vec![-1.0, 0.0, 0.005, 0.1, 33_554.43, 33_554.431, 1e300];
    let h = FloatHistogram {
        schema: tricord_model::CUSTOM_BUCKETS_SCHEMA,
        zero_threshold: 0.0,
        zero_count: 0.0,
        custom_values: custom_values.clone(),
        ..histogram(CounterResetHint::Unknown, &[1.0, 5.0])
    };
    let chunk = encode_chunks(vec![sample(1, h)]).remove(0);
    let decoded = chunks::decode_float_histograms(&chunk.data).unwrap().remove(0).1;
    assert_eq!((decoded.schema, decoded.custom_values), (-53, custom_values));
}

/// Generates typical values and edge cases.
fn value() -> impl Strategy<Value = f64> {
    prop_oneof![
        any::<u64>().prop_map(f64::from_bits),
        (0..1000i32).prop_map(f64::from),
        Just(f64::NAN),
        Just(STALE_NAN),
        Just(f64::INFINITY),
        Just(-0.0),
    ]
}

/// Generates intervals between samples, from regular scrapes to large gaps.
fn step() -> impl Strategy<Value = i64> {
    prop_oneof![Just(15_000), 1..10i64, 14_990..15_010i64, 1..100_000_000i64, Just(1i64 << 40)]
}

proptest! {
    #[test]
    fn floats_round_trip_bit_for_bit(
        first in -1i64 << 50..1i64 << 50,
        samples in proptest::collection::vec((step(), value()), 1..400),
    ) {
        let mut t_ms = first;
        let samples: Vec<Sample> = samples
            .into_iter()
            .map(|(step, value)| {
                t_ms += step;
                Sample::float(t_ms, value)
            })
            .collect();
        let expected: Vec<(i64, u64)> = samples
            .iter()
            .map(|sample| match sample.value {
                SampleValue::Float(value) => (sample.t_ms, value.to_bits()),
                SampleValue::Histogram(_) => (0, 0),
            })
            .collect();
        let mut read = Vec::new();
        for chunk in encode_chunks(samples) {
            let samples = chunks::decode_floats(&chunk.data).unwrap();
            prop_assert!(samples.len() <= MAX_CHUNK_SAMPLES);
            prop_assert_eq!((samples[0].0, samples[samples.len() - 1].0), (chunk.min_time_ms, chunk.max_time_ms));
            read.extend(samples.into_iter().map(|(t_ms, value)| (t_ms, value.to_bits())));
        }
        prop_assert_eq!(read, expected);
    }

    #[test]
    fn histograms_round_trip(
        samples in proptest::collection::vec(
            (step(), proptest::collection::vec(0..50u32, 1..4), 0..4u8, -2..3i32),
            1..60,
        ),
    ) {
        let mut t_ms = 0;
        let samples: Vec<Sample> = samples
            .into_iter()
            .map(|(step, bucket_counts, hint, offset)| {
                t_ms += step;
                let bucket_counts: Vec<f64> = bucket_counts.into_iter().map(f64::from).collect();
                let mut h = histogram(CounterResetHint::from_number(hint), &bucket_counts);
                h.negative_spans = vec![BucketSpan { offset, length: 1 }, BucketSpan { offset: 2, length: 1 }];
                h.negative_buckets = vec![1.0, f64::from(hint)];
                sample(t_ms, h)
            })
            .collect();
        let mut read = Vec::new();
        for chunk in encode_chunks(samples.clone()) {
            let decoded = chunks::decode_float_histograms(&chunk.data).unwrap();
            for pair in decoded.windows(2) {
                // Decoders assume that there is no reset within a chunk.
                let has_decreased = pair[1].1.hint != 3
                    && pair[0].1.positive.iter().zip(&pair[1].1.positive).any(|(a, b)| b.1 < a.1);
                prop_assert!(!has_decreased, "{:?}", pair);
            }
            read.extend(decoded);
        }
        prop_assert_eq!(read.len(), samples.len());
        for (sample, (t_ms, actual)) in samples.iter().zip(read) {
            let SampleValue::Histogram(h) = &sample.value else { continue };
            prop_assert_eq!((sample.t_ms, h.count, h.sum, h.schema), (t_ms, actual.count, actual.sum, actual.schema));
            let bucket_counts: Vec<f64> = actual.positive.iter().map(|(_, count)| *count).collect();
            prop_assert_eq!(&bucket_counts, &h.positive_buckets);
            prop_assert_eq!(actual.positive[0].0, -3);
            let first = h.negative_spans[0].offset;
            prop_assert_eq!(actual.negative, vec![(first, 1.0), (first + 3, h.negative_buckets[1])]);
            prop_assert_eq!(actual.hint == 3, h.counter_reset_hint == CounterResetHint::Gauge);
        }
    }
}
