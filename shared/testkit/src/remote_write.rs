//! Encodes Prometheus remote write 1.0 requests with float samples.

use anyhow::Result;

use crate::prompb::{Label, Sample, TimeSeries, write_request_body};

/// A series and its samples, to be sent with remote write.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RemoteSeries {
    /// Label names and values, including `__name__`.
    pub labels: Vec<(String, String)>,
    /// The samples, with timestamps in milliseconds.
    pub samples: Vec<(i64, f64)>,
}

impl RemoteSeries {
    /// Creates a series of the metric `name` with additional `labels` and no samples.
    #[must_use]
    pub fn new(name: &str, labels: &[(&str, &str)]) -> Self {
        let mut pairs = vec![("__name__".to_owned(), name.to_owned())];
        pairs.extend(labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        pairs.sort();
        Self { labels: pairs, samples: Vec::new() }
    }

    /// Appends a sample.
    #[must_use]
    pub fn with_sample(mut self, time_ms: i64, value: f64) -> Self {
        self.samples.push((time_ms, value));
        self
    }
}

/// Encodes a remote write 1.0 request as Snappy-compressed protobuf.
///
/// # Errors
/// Fails if the request is too large for Snappy.
pub fn remote_write_body(series: &[RemoteSeries]) -> Result<Vec<u8>> {
    let timeseries = series.iter().map(|series| TimeSeries {
        labels: series.labels.iter().map(|(name, value)| Label::new(name, value)).collect(),
        samples: series.samples.iter().map(|(time_ms, value)| Sample::new(*time_ms, *value)).collect(),
        ..TimeSeries::default()
    });
    write_request_body(timeseries.collect())
}
