//! Targets for the formats of scrape responses.

use tricord_ingester::decode::exposition::{
    ExposedSample, ExpositionFormat, ExpositionOptions, ExpositionVisitor, parse_series, scan,
};
use tricord_model::protobuf::put;
use tricord_model::{MetricMetadata, SampleValue, is_stale};

use crate::ingest::{EXPOSITION, OPENMETRICS};
use crate::target::{FuzzTarget, text_seeds};

pub(crate) const TARGETS: &[FuzzTarget] = &[
    FuzzTarget::new(
        "scrape-text",
        || text_seeds(&[EXPOSITION]),
        |input| fuzz_scan(input, ExpositionFormat::Text),
    ),
    FuzzTarget::new(
        "scrape-openmetrics",
        || text_seeds(&[OPENMETRICS]),
        |input| fuzz_scan(input, ExpositionFormat::OpenMetrics),
    ),
    FuzzTarget::new("scrape-protobuf", protobuf_seeds, |input| fuzz_scan(input, ExpositionFormat::Protobuf)),
];

struct SampleChecker;

impl ExpositionVisitor for SampleChecker {
    fn sample(&mut self, sample: ExposedSample<'_>) -> Result<(), String> {
        if let SampleValue::Histogram(histogram) = &sample.value {
            assert!(is_stale(histogram.sum) || histogram.validate().is_ok(), "{histogram:?}");
        }
        parse_series(sample.series).map(drop)
    }

    fn wants_metadata(&self) -> bool {
        true
    }

    fn metadata(&mut self, _family: &str, _metadata: MetricMetadata) {}
}

fn fuzz_scan(input: &[u8], format: ExpositionFormat) {
    let options = ExpositionOptions {
        native_histograms: true,
        always_scrape_classic_histograms: true,
        native_histogram_bucket_limit: 2,
        native_histogram_max_schema: Some(3),
    };
    let _ = scan(input, format, &options, 1, &mut SampleChecker);
}

/// Returns a histogram family with a label, a classic bucket and three native buckets.
fn protobuf_seeds() -> Vec<Vec<u8>> {
    let [mut bucket, mut histogram, mut metric, mut family, mut body]: [Vec<u8>; 5] = Default::default();
    put::varint(1, 2, &mut bucket);
    put::fixed64(2, 0.5f64.to_bits(), &mut bucket);
    put::varint(1, 3, &mut histogram);
    put::bytes(3, &bucket, &mut histogram);
    put::bytes(12, b"\x08\x02\x10\x03", &mut histogram);
    put::bytes(13, &[2, 0, 0], &mut histogram);
    put::bytes(1, b"\x0a\x01k\x12\x01v", &mut metric);
    put::bytes(7, &histogram, &mut metric);
    put::bytes(1, b"latency", &mut family);
    put::varint(3, 4, &mut family);
    put::bytes(4, &metric, &mut family);
    put::raw_varint(family.len() as u64, &mut body);
    body.extend(family);
    vec![body]
}
