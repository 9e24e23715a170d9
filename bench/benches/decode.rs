//! Benchmarks decoding of remote write 1.0 and 2.0 requests with 2,000 series of one sample each, both for
//! cached and for new label sets. Decompression is not timed.
//!
//! Run it with `make bench-parts`. Add `ARGS=--quick` for a minimal number of iterations.

#![expect(missing_docs, reason = "criterion_group generates an undocumented public function")]
#![expect(clippy::expect_used, reason = "a request that does not decode is a bug in the benchmark")]

use std::hint::black_box;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use tricord_ingester::Rejections;
use tricord_ingester::decode::{DecodeBudget, SeriesSink, remote_write, remote_write_v2};
use tricord_model::{Labels, MetricMetadata, Sample, SeriesData, SeriesPoints};
use tricord_testkit::{RemoteSeries, remote_write_body, remote_write_v2_body};

const SERIES_COUNT: usize = 2_000;
const TIMESTAMP_MS: i64 = 1_700_000_000_000;

/// Counts series and samples. With `is_cached`, every label cache lookup is a hit, so labels are never
/// decoded.
#[derive(Default)]
struct CountingSink {
    is_cached: bool,
    series: usize,
    samples: usize,
    rejected: Rejections,
}

impl SeriesSink for CountingSink {
    fn push_series(
        &mut self,
        labels: &[(&str, &str)],
        _encoded_labels: Option<&[u8]>,
        data: &SeriesData<'_>,
    ) {
        self.series += usize::from(!labels.is_empty());
        self.samples += data.samples.len();
    }

    fn try_push_cached(&mut self, encoded_labels: &[u8], data: &SeriesData<'_>) -> bool {
        if self.is_cached {
            self.series += usize::from(!encoded_labels.is_empty());
            self.samples += data.samples.len();
        }
        self.is_cached
    }

    fn push_metadata(&mut self, _family: String, _metadata: MetricMetadata) {}

    fn rejected(&mut self) -> &mut Rejections {
        &mut self.rejected
    }
}

fn labels(index: usize) -> [(&'static str, String); 5] {
    [
        ("cpu", (index % 8).to_string()),
        ("env", "production".to_owned()),
        ("instance", format!("10.0.{}.{}:9100", index / 25_600, index / 100 % 256)),
        ("job", "node".to_owned()),
        ("mode", format!("mode_{}", index % 100 / 8)),
    ]
}

fn request_bodies() -> [(&'static str, Vec<u8>); 2] {
    let pairs = |index| labels(index).map(|(name, value)| (name, value));
    let v1: Vec<RemoteSeries> = (0..SERIES_COUNT)
        .map(|index| {
            let pairs = pairs(index);
            let pairs: Vec<(&str, &str)> =
                pairs.iter().map(|(name, value)| (*name, value.as_str())).collect();
            RemoteSeries::new("node_cpu_seconds_total", &pairs).with_sample(TIMESTAMP_MS, index as f64 + 0.25)
        })
        .collect();
    let v2: Vec<(Labels, SeriesPoints)> = v1
        .iter()
        .map(|series| {
            let labels = Labels::from_pairs(series.labels.iter().map(|(n, v)| (n.as_str(), v.as_str())));
            let samples = series.samples.iter().map(|(t_ms, value)| Sample::float(*t_ms, *value));
            (labels, samples.collect())
        })
        .collect();
    let decompress =
        |body: Vec<u8>| snap::raw::Decoder::new().decompress_vec(&body).expect("invalid Snappy block");
    [
        ("remote write 1.0", decompress(remote_write_body(&v1).expect("cannot encode the request"))),
        ("remote write 2.0", decompress(remote_write_v2_body(&v2).expect("cannot encode the request"))),
    ]
}

fn bench_decode(c: &mut Criterion) {
    let mut group = c.benchmark_group("decode");
    group.throughput(Throughput::Elements(SERIES_COUNT as u64));
    for (name, body) in request_bodies() {
        for (kind, is_cached) in [("known", true), ("new", false)] {
            let decode = || {
                let (mut sink, mut budget) =
                    (CountingSink { is_cached, ..CountingSink::default() }, DecodeBudget::new(64 << 20));
                let body = black_box(&body);
                match name {
                    "remote write 1.0" => remote_write::decode(body, &mut budget, &mut sink),
                    _ => remote_write_v2::decode(body, &mut budget, &mut sink),
                }
                .expect("cannot decode the request");
                (sink.series, sink.samples)
            };
            assert_eq!(decode(), (SERIES_COUNT, SERIES_COUNT));
            group.bench_function(BenchmarkId::new(name, kind), |b| b.iter(decode));
        }
    }
}

criterion_group!(benches, bench_decode);
criterion_main!(benches);
