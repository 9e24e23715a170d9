//! Tests of the encodings that Debian's Prometheus cannot write, with chunks given as bit strings.

use tricord_model::{CounterResetHint, STALE_NAN};

use super::*;

#[derive(Default)]
struct Collector {
    floats: Vec<(i64, i64, u64)>,
    histograms: Vec<(i64, i64, FloatHistogram)>,
}

impl SampleSink for Collector {
    fn push_float(&mut self, t_ms: i64, start_ms: i64, value: f64) {
        self.floats.push((t_ms, start_ms, value.to_bits()));
    }

    fn push_histogram(&mut self, t_ms: i64, start_ms: i64, histogram: &FloatHistogram) {
        self.histograms.push((t_ms, start_ms, histogram.clone()));
    }
}

fn pack(lines: &[&str]) -> Vec<u8> {
    let bits: Vec<u8> = lines.concat().bytes().filter(|bit| *bit != b' ').map(|bit| bit - b'0').collect();
    let byte = |bits: &[u8]| bits.iter().enumerate().map(|(index, bit)| bit << (7 - index)).sum::<u8>();
    bits.chunks(8).map(byte).collect()
}

fn xor2_chunk() -> Vec<u8> {
    pack(&[
        // Six samples. The first has a start timestamp, which changes from index 4 on.
        "00000000 00000110 1 0000100",
        &format!("00010100 {:064b} 00000110", 2f64.to_bits()),
        // 5 ms later, with the lowest exponent bit flipped.
        "00000101 110 01011 000001 1",
        "11111",
        "10 0 1",
        // The interval shrinks by 1 ms, and the start timestamp is 2 ms before the previous sample.
        "110 1111111111111 0 10 010",
        "0 0",
    ])
}

fn custom_buckets_chunk() -> Vec<u8> {
    pack(&[
        // Two gauge samples with a constant start timestamp.
        "11 000000 00000010 1 0000000",
        // No zero bucket, schema -53, one span of two positive buckets, and the bound 0.005.
        "00000000 1110 111001011 10 001 10 010 0 0 10 001 10 110",
        &format!("10 100 10 011 0 {:064b} 10 001 10 001 00000010", 1.5f64.to_bits()),
        "10 010 10 001 0 0 10 001 10 111",
    ])
}

#[test]
fn decodes_xor2_with_staleness_markers_and_start_timestamps() {
    let mut samples = Collector::default();
    decode(4, &xor2_chunk(), &mut samples).unwrap();
    let expected =
        [(10, 7, 2.0), (15, 7, 4.0), (20, 7, STALE_NAN), (25, 7, 2.0), (29, 23, 2.0), (33, 27, 2.0)];
    assert_eq!(samples.floats, expected.map(|(t_ms, start_ms, value)| (t_ms, start_ms, value.to_bits())));
}

#[test]
fn decodes_custom_buckets_with_start_timestamps() {
    let mut samples = Collector::default();
    decode(5, &custom_buckets_chunk(), &mut samples).unwrap();
    let expected = |count: f64, buckets: [f64; 2]| FloatHistogram {
        counter_reset_hint: CounterResetHint::Gauge,
        schema: -53,
        count,
        sum: 1.5,
        positive_spans: vec![tricord_model::BucketSpan { offset: 0, length: 2 }],
        positive_buckets: buckets.to_vec(),
        custom_values: vec![0.005],
        ..FloatHistogram::default()
    };
    assert_eq!(samples.histograms, [(4, 3, expected(3.0, [1.0, 2.0])), (6, 3, expected(4.0, [2.0, 2.0]))]);
}

#[test]
fn malformed_chunks_never_panic() {
    for (encoding, chunk) in [(4, xor2_chunk()), (5, custom_buckets_chunk())] {
        for len in 0..chunk.len() {
            assert!(decode(encoding, &chunk[..len], &mut Collector::default()).is_err(), "{len} bytes");
        }
        for bit in 0..chunk.len() * 8 {
            let mut flipped = chunk.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            for encoding in 1..=6 {
                let _ = decode(encoding, &flipped, &mut Collector::default());
            }
        }
    }
}

#[test]
fn names_an_unsupported_encoding() {
    let error = decode(255, &[0, 0], &mut Collector::default()).unwrap_err();
    assert!(error.to_string().starts_with("unsupported chunk encoding 255"), "{error}");
}
