//! Differential tests that compare the hand-written remote write decoders with prost on random requests.

use proptest::prelude::*;
use prost::Message;
use tricord_model::{Labels, Sample, SampleValue};
use tricord_testkit::decoder_fixtures::remote_write::{self as pb, integer_histogram};

use super::DecodedRequest;
use super::tests::{decode_v1, decode_v1_bytes, decode_v2};

/// Generates a label name or value: empty, ASCII, Unicode, invalid UTF-8, or near the 128-byte limit of a
/// one-byte length.
fn any_label_bytes() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        8 => "[a-z_]{0,8}".prop_map(String::into_bytes),
        2 => ".{0,40}".prop_map(String::into_bytes),
        1 => "[ab]{126,130}".prop_map(String::into_bytes),
        1 => prop::collection::vec(any::<u8>(), 0..4),
    ]
}

pub(crate) fn any_series() -> impl Strategy<Value = pb::TimeSeries> {
    let label = (any_label_bytes(), any_label_bytes()).prop_map(|(name, value)| pb::Label { name, value });
    let metric_name = Just(pb::Label { name: b"__name__".to_vec(), value: b"m".to_vec() });
    let labels = prop::collection::vec(prop_oneof![3 => label, 1 => metric_name], 0..6);
    let sample = (any::<i64>(), any::<u64>(), prop_oneof![3 => Just(0), 1 => any::<i64>()]).prop_map(
        |(timestamp, bits, start_timestamp)| pb::Sample {
            value: Some(f64::from_bits(bits)),
            timestamp,
            start_timestamp,
        },
    );
    let histograms = prop::collection::vec(Just(integer_histogram()), 0..2);
    (labels, prop::collection::vec(sample, 0..3), histograms).prop_map(|(labels, samples, histograms)| {
        pb::TimeSeries { labels, samples, histograms, exemplars: vec![] }
    })
}

/// The labels of a series and, for each sample, its timestamp, start timestamp and value bits (`None` for a
/// histogram).
type SeriesSummary = (Labels, Vec<(i64, i64, Option<u64>)>);

/// Reference implementation of the validation rules. Returns `None` if the series must be dropped.
fn expected_series(series: &pb::TimeSeries) -> Option<SeriesSummary> {
    let text = |bytes: &Vec<u8>| String::from_utf8(bytes.clone()).ok();
    let mut pairs: Vec<(String, String)> = Vec::new();
    for label in &series.labels {
        let (name, value) = (text(&label.name)?, text(&label.value)?);
        if name.is_empty() || pairs.iter().any(|(existing, _)| *existing == name) {
            return None;
        }
        pairs.push((name, value));
    }
    let labels = Labels::from_pairs(pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let bits = |sample: &pb::Sample| sample.value.unwrap_or_default().to_bits();
    let floats = series.samples.iter().map(|s| (s.timestamp, s.start_timestamp, Some(bits(s))));
    let histograms = series.histograms.iter().map(|h| (h.timestamp, h.start_timestamp, None));
    let samples: Vec<_> = floats.chain(histograms).collect();
    (!labels.name().is_empty() && !samples.is_empty()).then_some((labels, samples))
}

fn decoded_series(decoded: &DecodedRequest) -> Vec<SeriesSummary> {
    let sample = |sample: &Sample| {
        let bits = match sample.value {
            SampleValue::Float(value) => Some(value.to_bits()),
            SampleValue::Histogram(_) => None,
        };
        (sample.t_ms, sample.start_ms, bits)
    };
    let series = decoded.batch.series.iter();
    series.map(|series| (series.labels.clone(), series.samples.iter().map(sample).collect())).collect()
}

proptest! {
    /// The decoder agrees with prost, and accepts or rejects each series independently.
    #[test]
    fn decodes_requests_like_prost(timeseries in prop::collection::vec(any_series(), 0..5)) {
        let bytes = pb::WriteRequest { timeseries, metadata: vec![] }.encode_to_vec();
        let reference = pb::WriteRequest::decode(&*bytes).unwrap();
        let decoded = decode_v1_bytes(&bytes, 1 << 20).unwrap();
        let accepted: Vec<_> = reference.timeseries.iter().filter_map(expected_series).collect();
        prop_assert_eq!(decoded_series(&decoded), accepted);
        let sent: usize = reference.timeseries.iter().map(|s| s.samples.len() + s.histograms.len()).sum();
        prop_assert_eq!(decoded.batch.sample_count() + decoded.rejected.samples as usize, sent);
    }

    /// If both decoders accept a request with a corrupt byte, they return the same series.
    #[test]
    fn decodes_corrupt_requests_like_prost(
        timeseries in prop::collection::vec(any_series(), 1..3),
        index in any::<prop::sample::Index>(),
        byte in any::<u8>(),
    ) {
        let mut bytes = pb::WriteRequest { timeseries, metadata: vec![] }.encode_to_vec();
        prop_assume!(!bytes.is_empty());
        let index = index.index(bytes.len());
        bytes[index] = byte;
        let (Ok(reference), Ok(decoded)) = (pb::WriteRequest::decode(&*bytes), decode_v1_bytes(&bytes, 1 << 20)) else {
            // The decoders treat groups and unknown fields differently, so there is nothing to compare if
            // either fails.
            return Ok(());
        };
        let has_no_histograms = reference.timeseries.iter().all(|series| series.histograms.is_empty());
        if has_no_histograms && reference.timeseries.iter().all(|series| series.exemplars.is_empty()) {
            let accepted: Vec<_> = reference.timeseries.iter().filter_map(expected_series).collect();
            prop_assert_eq!(decoded_series(&decoded), accepted);
        }
    }

    /// Symbol references in 2.0 resolve to the same labels as inline strings in 1.0.
    #[test]
    fn v1_and_v2_decode_to_same_series(timeseries in prop::collection::vec(any_series(), 0..4)) {
        let (v1_request, v2_request) = in_both_versions(timeseries);
        let (first, second) = (decode_v1(&v1_request), decode_v2(&v2_request));
        prop_assert_eq!(decoded_series(&first), decoded_series(&second));
        prop_assert_eq!(first.rejected.samples, second.rejected.samples);
    }
}

/// Builds equivalent 1.0 and 2.0 requests from the float samples of `timeseries`. Omits labels that are not
/// valid UTF-8.
pub(crate) fn in_both_versions(timeseries: Vec<pb::TimeSeries>) -> (pb::WriteRequest, pb::WriteRequestV2) {
    let mut symbols = vec![String::new()];
    let (mut v1_series, mut v2_series) = (Vec::new(), Vec::new());
    for mut series in timeseries {
        series.labels.retain(|l| [&l.name, &l.value].iter().all(|text| std::str::from_utf8(text).is_ok()));
        series.histograms.clear();
        let mut labels_refs = Vec::new();
        for text in series.labels.iter().flat_map(|label| [&label.name, &label.value]) {
            labels_refs.push(symbols.len() as u32);
            symbols.push(String::from_utf8(text.clone()).unwrap());
        }
        v2_series.push(pb::TimeSeriesV2 {
            labels_refs,
            samples: series.samples.clone(),
            ..Default::default()
        });
        v1_series.push(series);
    }
    let first = pb::WriteRequest { timeseries: v1_series, metadata: vec![] };
    (first, pb::WriteRequestV2 { symbols, timeseries: v2_series })
}
