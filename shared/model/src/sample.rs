//! Samples, exemplars and metric metadata.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::downsampling::DownsamplingInfo;
use crate::{FloatHistogram, Labels};

/// Prometheus' staleness marker, the NaN with the bits `0x7ff0000000000002`.
pub const STALE_NAN: f64 = f64::from_bits(0x7ff0_0000_0000_0002);

/// Returns whether `value` is the staleness marker. Any other NaN is an ordinary value.
#[must_use]
#[inline]
pub fn is_stale(value: f64) -> bool {
    value.to_bits() == STALE_NAN.to_bits()
}

/// The value of a sample.
#[derive(Clone, Debug, PartialEq)]
pub enum SampleValue {
    /// A float, which may be the staleness marker.
    Float(f64),
    /// A native histogram.
    Histogram(Arc<FloatHistogram>),
}

/// A timestamped value of a series.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// Milliseconds since the Unix epoch.
    pub t_ms: i64,
    /// Start timestamp of the counter in milliseconds, or 0 if unknown.
    pub start_ms: i64,
    /// The value.
    pub value: SampleValue,
}

impl Sample {
    /// Creates a float sample without a start timestamp.
    #[must_use]
    pub fn float(t_ms: i64, value: f64) -> Self {
        Self { t_ms, start_ms: 0, value: SampleValue::Float(value) }
    }
}

/// The samples of one series in columnar form, sorted by timestamp, with at most one sample per millisecond.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SeriesPoints {
    /// Milliseconds since the Unix epoch.
    pub t_ms: Vec<i64>,
    /// Float values. Histogram samples have a placeholder of 0.
    pub floats: Vec<f64>,
    /// Histogram samples with their indexes in the columns, sorted by index.
    pub histograms: Vec<(u32, Arc<FloatHistogram>)>,
    /// Start timestamps in milliseconds. Empty if none is known; otherwise one per sample, with 0 for
    /// unknown.
    pub start_ms: Vec<i64>,
    /// The downsampled parts of the series, or `None` if all samples are raw.
    pub downsampling: Option<Box<DownsamplingInfo>>,
}

impl SeriesPoints {
    /// Returns the number of samples.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        self.t_ms.len()
    }

    /// Returns whether there are no samples.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.t_ms.is_empty()
    }

    /// Appends a sample, which must be later than the last.
    pub fn push(&mut self, sample: Sample) {
        let index = self.t_ms.len();
        self.t_ms.push(sample.t_ms);
        match sample.value {
            SampleValue::Float(value) => self.floats.push(value),
            SampleValue::Histogram(histogram) => {
                self.floats.push(0.0);
                self.histograms.push((index as u32, histogram));
            }
        }
        if sample.start_ms != 0 || !self.start_ms.is_empty() {
            self.start_ms.resize(index, 0);
            self.start_ms.push(sample.start_ms);
        }
    }

    /// Returns the sample at `index`.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<Sample> {
        let t_ms = *self.t_ms.get(index)?;
        let start_ms = self.start_ms.get(index).copied().unwrap_or(0);
        let value = match self.histogram_at(index) {
            Some(histogram) => SampleValue::Histogram(Arc::clone(histogram)),
            None => SampleValue::Float(self.floats[index]),
        };
        Some(Sample { t_ms, start_ms, value })
    }

    /// Returns the histogram at `index`, or `None` if that sample is a float.
    #[must_use]
    #[inline]
    pub fn histogram_at(&self, index: usize) -> Option<&Arc<FloatHistogram>> {
        if self.histograms.is_empty() {
            return None;
        }
        let position =
            self.histograms.binary_search_by_key(&index, |(sample_index, _)| *sample_index as usize).ok()?;
        Some(&self.histograms[position].1)
    }

    /// Removes the samples outside `[from_ms, until_ms]`, and the downsampling information about them.
    pub fn retain_range(&mut self, from_ms: i64, until_ms: i64) {
        let to = self.t_ms.partition_point(|t_ms| *t_ms <= until_ms);
        let from = self.t_ms.partition_point(|t_ms| *t_ms < from_ms).min(to);
        retain_slice(&mut self.t_ms, from, to);
        retain_slice(&mut self.floats, from, to);
        retain_slice(&mut self.start_ms, from, to);
        self.histograms.retain(|(index, _)| (from..to).contains(&(*index as usize)));
        self.histograms.iter_mut().for_each(|(index, _)| *index -= from as u32);
        if let Some(info) = &mut self.downsampling {
            info.restrict_to(&self.t_ms);
        }
        self.downsampling.take_if(|info| info.ranges.is_empty());
    }

    /// Iterates over the samples in timestamp order.
    pub fn iter(&self) -> impl Iterator<Item = Sample> + '_ {
        (0..self.len()).filter_map(|index| self.get(index))
    }
}

/// Keeps the elements in `from..to` of a column, which may be empty.
fn retain_slice<T>(column: &mut Vec<T>, from: usize, to: usize) {
    column.truncate(to);
    column.drain(..from.min(column.len()));
}

impl FromIterator<Sample> for SeriesPoints {
    fn from_iter<T: IntoIterator<Item = Sample>>(samples: T) -> Self {
        let mut points = Self::default();
        samples.into_iter().for_each(|sample| points.push(sample));
        points
    }
}

/// An individual observation of a metric, with labels such as `trace_id` and `span_id` that link to its
/// source.
#[derive(Clone, Debug, PartialEq)]
pub struct Exemplar {
    /// The exemplar's labels, which are separate from those of the series.
    pub labels: Labels,
    /// Milliseconds since the Unix epoch.
    pub t_ms: i64,
    /// The observed value.
    pub value: f64,
}

/// The type of a metric family, as in OpenMetrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[repr(u8)]
pub enum MetricKind {
    /// The type was not specified.
    #[default]
    Unknown = 0,
    /// A value that only increases or resets.
    Counter = 1,
    /// A value that can increase and decrease.
    Gauge = 2,
    /// Classic or native histogram.
    Histogram = 3,
    /// A histogram of a current distribution rather than of cumulative events.
    #[serde(rename = "gaugehistogram")]
    GaugeHistogram = 4,
    /// Quantiles computed by the client.
    Summary = 5,
    /// A constant 1 whose labels carry the information.
    Info = 6,
    /// One of several named states.
    #[serde(rename = "stateset")]
    StateSet = 7,
}

impl MetricKind {
    /// Converts a remote write 2.0 metric type number. Unrecognized numbers become `Unknown`.
    #[must_use]
    pub fn from_number(number: u8) -> Self {
        match number {
            1 => Self::Counter,
            2 => Self::Gauge,
            3 => Self::Histogram,
            4 => Self::GaugeHistogram,
            5 => Self::Summary,
            6 => Self::Info,
            7 => Self::StateSet,
            _ => Self::Unknown,
        }
    }

    /// Returns the type name used in the exposition format and the HTTP API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
            Self::GaugeHistogram => "gaugehistogram",
            Self::Summary => "summary",
            Self::Info => "info",
            Self::StateSet => "stateset",
        }
    }
}

/// The type, unit and help text of a metric family.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MetricMetadata {
    /// The type.
    pub kind: MetricKind,
    /// The unit, or empty.
    pub unit: String,
    /// The help text, or empty.
    pub help: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_stale_marker_is_stale() {
        assert!(is_stale(STALE_NAN));
        assert!(!is_stale(f64::NAN));
    }

    #[test]
    fn start_timestamps_are_allocated_lazily() {
        let mut points: SeriesPoints = [Sample::float(1, 1.0)].into_iter().collect();
        assert!(points.start_ms.is_empty());
        points.push(Sample { t_ms: 2, start_ms: 1, value: SampleValue::Float(2.0) });
        assert_eq!(points.start_ms, [0, 1]);
        assert_eq!(points.get(1).map(|s| s.start_ms), Some(1));
    }

    #[test]
    fn preserves_order_of_floats_and_histograms() {
        let histogram = Arc::new(FloatHistogram { count: 3.0, ..FloatHistogram::default() });
        let samples = [
            Sample::float(1, 1.0),
            Sample { t_ms: 2, start_ms: 0, value: SampleValue::Histogram(histogram) },
            Sample::float(3, 3.0),
        ];
        let points: SeriesPoints = samples.iter().cloned().collect();
        assert_eq!(points.iter().collect::<Vec<_>>(), samples);
    }
}
