//! Encodes `SAMPLES` responses: one message with a timestamp and a value for every sample.

use prost::Message;
use tricord_model::{Labels, SeriesPoints};

use super::wire::{self, pb};

/// The protobuf tag of a length-delimited field 1, which is the number of both `timeseries` and `results`.
const FIELD_1_TAG: u8 = 0x0a;

/// Appends one query's result to an encoded response. Each series is dropped after it is encoded, so that the
/// result is not in memory twice.
pub(super) fn append_result(series: Vec<(Labels, SeriesPoints)>, response: &mut Vec<u8>) {
    let start = response.len();
    for (labels, points) in series {
        append_message(&time_series(&labels, &points).encode_to_vec(), response);
    }
    // The length prefix is known only now. Shift the result in place to insert it, which avoids a second
    // buffer.
    let len = response.len() - start;
    let mut header = vec![FIELD_1_TAG];
    prost::encoding::encode_varint(len as u64, &mut header);
    response.resize(response.len() + header.len(), 0);
    response.copy_within(start..start + len, start + header.len());
    response[start..start + header.len()].copy_from_slice(&header);
}

fn append_message(message: &[u8], out: &mut Vec<u8>) {
    out.push(FIELD_1_TAG);
    prost::encoding::encode_varint(message.len() as u64, out);
    out.extend_from_slice(message);
}

fn time_series(labels: &Labels, points: &SeriesPoints) -> pb::TimeSeries {
    let mut series = pb::TimeSeries { labels: wire::to_proto_labels(labels), ..pb::TimeSeries::default() };
    let mut histograms = points.histograms.iter().peekable();
    for (index, (t_ms, value)) in points.t_ms.iter().zip(&points.floats).enumerate() {
        match histograms.next_if(|(sample_index, _)| *sample_index as usize == index) {
            Some((_, histogram)) => series.histograms.push(wire::to_proto_histogram(*t_ms, histogram)),
            None => series.samples.push(pb::Sample { value: wire::nonzero(*value), timestamp: *t_ms }),
        }
    }
    series
}

#[cfg(test)]
mod tests {
    use tricord_model::{FloatHistogram, STALE_NAN, Sample, SampleValue};

    use super::*;

    #[test]
    fn results_round_trip_in_order() {
        let histogram = FloatHistogram { count: 3.0, sum: -0.0, ..FloatHistogram::default() };
        let points: SeriesPoints = [
            Sample::float(1, 0.5),
            Sample { t_ms: 2, start_ms: 0, value: SampleValue::Histogram(histogram.into()) },
            Sample::float(3, STALE_NAN),
        ]
        .into_iter()
        .collect();
        let labels = Labels::from_pairs([("__name__", "m"), ("a", "b")]);
        let mut response = Vec::new();
        append_result(vec![], &mut response);
        append_result(vec![(labels, points), (Labels::empty(), SeriesPoints::default())], &mut response);
        let decoded = pb::ReadResponse::decode(response.as_slice()).unwrap();
        assert_eq!(decoded.results.len(), 2);
        assert!(decoded.results[0].timeseries.is_empty());
        let [series, empty] = decoded.results[1].timeseries.as_slice() else { panic!("expected two series") };
        assert_eq!(series.labels[1], pb::Label { name: "a".into(), value: "b".into() });
        let samples: Vec<_> = series.samples.iter().map(|s| (s.timestamp, s.value().to_bits())).collect();
        assert_eq!(samples, [(1, 0.5f64.to_bits()), (3, STALE_NAN.to_bits())]);
        assert_eq!(series.histograms[0].timestamp, 2);
        assert!(series.histograms[0].sum().is_sign_negative());
        assert!(empty.samples.is_empty() && empty.labels.is_empty());
    }
}
