//! Encodes samples as remote write requests.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use tricord_model::{Labels, SampleValue};
use tricord_remote_write::{Label, Sample, TimeSeries, WriteRequest};

/// Encodes samples as a remote write request body. The samples of each series must be in timestamp order.
pub fn encode_request(samples: &[(Labels, tricord_model::Sample)]) -> Result<Vec<u8>> {
    let mut series: BTreeMap<&Labels, Vec<Sample>> = BTreeMap::new();
    for (labels, sample) in samples {
        // Histograms never occur here, because they cannot be rebuilt from JSON query responses.
        if let SampleValue::Float(value) = sample.value {
            series.entry(labels).or_default().push(Sample::new(sample.t_ms, value));
        }
    }
    let series = series.into_iter().map(|(labels, samples)| TimeSeries {
        labels: labels.iter().map(|(name, value)| Label::new(name, value)).collect(),
        samples,
        ..TimeSeries::default()
    });

    let request = WriteRequest { timeseries: series.collect(), metadata: Vec::new() };
    request.to_body().context("cannot compress the remote write request")
}

/// Decodes a request body into the metric name, timestamp and value bits of each sample.
#[cfg(test)]
pub(crate) fn decode_request(body: &[u8]) -> Vec<(String, i64, u64)> {
    use prost::Message;

    let request = WriteRequest::decode(&*snap::raw::Decoder::new().decompress_vec(body).unwrap()).unwrap();
    let series_samples = |series: TimeSeries| {
        let name = series.labels.iter().find(|label| label.name == tricord_model::METRIC_NAME).unwrap();
        let name = name.value.clone();
        series
            .samples
            .into_iter()
            .map(move |sample| (name.clone(), sample.timestamp, sample.value.unwrap().to_bits()))
    };
    request.timeseries.into_iter().flat_map(series_samples).collect()
}

#[cfg(test)]
mod tests {
    use tricord_model::STALE_NAN;

    use super::*;

    #[test]
    fn groups_samples_by_series_and_preserves_float_bits() {
        let labels = |name| Labels::from_pairs([("__name__", name), ("a", "b")]);
        let sample = |name, t_ms, value| (labels(name), tricord_model::Sample::float(t_ms, value));
        let encoded =
            encode_request(&[sample("y", 1, -0.0), sample("x", 1, 2.0), sample("y", 2, STALE_NAN)]).unwrap();
        let expected = [("x", 1, 2.0_f64), ("y", 1, -0.0), ("y", 2, STALE_NAN)];
        assert_eq!(
            decode_request(&encoded),
            expected.map(|(name, t_ms, value)| (name.to_owned(), t_ms, value.to_bits()))
        );
    }
}
