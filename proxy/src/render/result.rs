//! Renders query results as JSON incrementally, because a result may contain millions of numbers.

use std::borrow::Borrow;
use std::io::Write as _;
use std::sync::Arc;

use tricord_model::{FloatHistogram, Labels, SeriesPoints, is_stale};
use tricord_promql::value::{EvalGrid, QueryValue, SeriesColumn, is_absent};

use super::histogram::write_histogram;
use super::json::write_string;
use super::number::{write_float, write_timestamp};
use super::timestamps::FormattedTimestamps;
use super::value::write_labels;

/// Maximum size of a part, which is the output of one [`ResultWriter::write_part`] call. The last value
/// written may take a part over this limit.
const MAX_PART_BYTES: usize = 16 << 10;

/// Whether a vector is written as one value per series or as a series of values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultShape {
    /// The result of an instant query, with one value per series.
    Instant,
    /// The result of a range query, with a list of values per series.
    Range,
}

/// Appends `"resultType":…,"result":…`. The caller writes the braces of the enclosing object.
pub fn write_result(out: &mut Vec<u8>, value: &QueryValue, grid: EvalGrid, shape: ResultShape) {
    let mut writer = ResultWriter::new(value, grid, shape);
    while writer.write_part(out) {}
}

/// Produces the same output as [`write_result`], one part at a time.
#[derive(Debug)]
pub struct ResultWriter<V> {
    value: V,
    grid: EvalGrid,
    shape: ResultShape,
    timestamps: FormattedTimestamps,
    /// Index of the series that is being written, or [`usize::MAX`] after the last series.
    series_index: usize,
    position: SeriesPosition,
    is_started: bool,
    is_finished: bool,
}

/// The next element to write within a series. `is_open` is set once the array's first item is written; an
/// array without items is omitted.
#[derive(Clone, Copy, Debug)]
enum SeriesPosition {
    Labels,
    Float { index: usize, is_open: bool },
    Histogram { index: usize, is_open: bool },
}

impl<V: Borrow<QueryValue>> ResultWriter<V> {
    /// Creates a writer for `value`, which was evaluated at the steps of `grid`.
    pub fn new(value: V, grid: EvalGrid, shape: ResultShape) -> Self {
        let has_steps =
            matches!((value.borrow(), shape), (QueryValue::Matrix(_), _) | (_, ResultShape::Range));
        let timestamps =
            if has_steps { FormattedTimestamps::new(grid) } else { FormattedTimestamps::default() };
        let position = SeriesPosition::Labels;
        Self {
            value,
            grid,
            shape,
            timestamps,
            series_index: 0,
            position,
            is_started: false,
            is_finished: false,
        }
    }

    /// Appends the next part. Returns `false` if the result was already complete.
    pub fn write_part(&mut self, out: &mut Vec<u8>) -> bool {
        if self.is_finished {
            return false;
        }
        if !self.is_started {
            self.is_started = true;
            self.write_header(out);
        }
        let (max_len, grid, timestamps) = (out.len() + MAX_PART_BYTES, self.grid, &self.timestamps);
        let (index, position) = (&mut self.series_index, &mut self.position);
        match (self.value.borrow(), self.shape) {
            (QueryValue::Vector(columns), ResultShape::Instant) => {
                write_array_part(out, max_len, index, columns, |out, column, separator| {
                    out.push(separator);
                    write_instant(out, column, grid);
                    true
                })
            }
            (QueryValue::Vector(columns), ResultShape::Range) => {
                write_array_part(out, max_len, index, columns, |out, column, separator| {
                    let SeriesColumn { labels, floats, histograms, .. } = column;
                    let grid_series = GridSeries { floats, histograms, grid, timestamps };
                    write_series(out, max_len, position, (separator, labels), &grid_series)
                })
            }
            (QueryValue::Scalar(values), ResultShape::Range) => {
                let single = [values];
                write_array_part(
                    out,
                    max_len,
                    index,
                    &single[..usize::from(!values.is_empty())],
                    |out, floats, separator| {
                        let grid_series = GridSeries { floats, histograms: &[], grid, timestamps };
                        write_series(out, max_len, position, (separator, &Labels::empty()), &grid_series)
                    },
                )
            }
            (QueryValue::Matrix(series), _) => {
                write_array_part(out, max_len, index, series, |out, (labels, points), separator| {
                    write_series(out, max_len, position, (separator, labels), points)
                })
            }
            (QueryValue::Scalar(values), ResultShape::Instant) => {
                write_point(out, grid.start_ms, values.first().copied().unwrap_or(f64::NAN));
                self.is_finished = true;
            }
            (QueryValue::String(text), _) => {
                out.push(b'[');
                write_timestamp(out, grid.start_ms);
                out.push(b',');
                write_string(out, text);
                out.push(b']');
                self.is_finished = true;
            }
        }
        self.is_finished |= self.series_index == usize::MAX;
        true
    }

    fn write_header(&self, out: &mut Vec<u8>) {
        let kind = match (self.value.borrow(), self.shape) {
            (QueryValue::Scalar(_) | QueryValue::Vector(_), ResultShape::Range) => "matrix",
            (QueryValue::Matrix(_), _) => "matrix",
            (QueryValue::Scalar(_), _) => "scalar",
            (QueryValue::Vector(_), _) => "vector",
            (QueryValue::String(_), _) => "string",
        };
        let _ = write!(out, "\"resultType\":\"{kind}\",\"result\":");
    }
}

/// Writes a JSON array, resuming at `index`, until `out` reaches `max_len`. At the end of the array, closes
/// it and sets `index` to [`usize::MAX`].
///
/// `write` receives the separator that precedes the item, and returns whether it finished the item.
fn write_array_part<T>(
    out: &mut Vec<u8>,
    max_len: usize,
    index: &mut usize,
    items: &[T],
    mut write: impl FnMut(&mut Vec<u8>, &T, u8) -> bool,
) {
    while let Some(item) = items.get(*index) {
        let separator = if *index == 0 { b'[' } else { b',' };
        if out.len() >= max_len || !write(out, item, separator) {
            return;
        }
        *index += 1;
    }
    out.extend_from_slice(if items.is_empty() { b"[]" } else { b"]" });
    *index = usize::MAX;
}

/// Indexed access to the points of a series.
trait SeriesValues {
    /// Returns the number of points, including absent ones.
    fn len(&self) -> usize;
    /// Returns the float at `index`, or `None` if the point is absent, stale or a histogram.
    fn float(&self, index: usize) -> Option<f64>;
    /// Appends `[time,"` for the point at `index`.
    fn write_point_prefix(&self, out: &mut Vec<u8>, index: usize);
    /// Returns the histograms, each with the index of its point.
    fn histograms(&self) -> &[(u32, Arc<FloatHistogram>)];
    /// Returns the timestamp at `index`, in milliseconds.
    fn t_ms(&self, index: usize) -> Option<i64>;
}

/// A series with one point per step of a grid.
struct GridSeries<'a> {
    floats: &'a [f64],
    histograms: &'a [(u32, Arc<FloatHistogram>)],
    grid: EvalGrid,
    timestamps: &'a FormattedTimestamps,
}

impl SeriesValues for GridSeries<'_> {
    fn len(&self) -> usize {
        self.floats.len()
    }

    fn float(&self, index: usize) -> Option<f64> {
        self.floats.get(index).copied().filter(|value| !is_absent(*value))
    }

    fn write_point_prefix(&self, out: &mut Vec<u8>, index: usize) {
        self.timestamps.write(out, index);
    }

    fn histograms(&self) -> &[(u32, Arc<FloatHistogram>)] {
        self.histograms
    }

    fn t_ms(&self, index: usize) -> Option<i64> {
        Some(self.grid.time(index))
    }
}

impl SeriesValues for SeriesPoints {
    fn len(&self) -> usize {
        self.t_ms.len()
    }

    fn float(&self, index: usize) -> Option<f64> {
        let value = self.floats.get(index).copied().filter(|value| !is_stale(*value))?;
        self.histogram_at(index).is_none().then_some(value)
    }

    fn write_point_prefix(&self, out: &mut Vec<u8>, index: usize) {
        out.push(b'[');
        write_timestamp(out, self.t_ms[index]);
        out.extend_from_slice(b",\"");
    }

    fn histograms(&self) -> &[(u32, Arc<FloatHistogram>)] {
        &self.histograms
    }

    fn t_ms(&self, index: usize) -> Option<i64> {
        self.t_ms.get(index).copied()
    }
}

/// Writes a series, resuming at `position`, until `out` reaches `max_len`. Returns whether the series is
/// finished.
fn write_series(
    out: &mut Vec<u8>,
    max_len: usize,
    position: &mut SeriesPosition,
    (separator, labels): (u8, &Labels),
    values: &impl SeriesValues,
) -> bool {
    if matches!(position, SeriesPosition::Labels) {
        out.push(separator);
        out.extend_from_slice(b"{\"metric\":");
        write_labels(out, labels);
        *position = SeriesPosition::Float { index: 0, is_open: false };
    }
    if let SeriesPosition::Float { index, is_open } = position {
        while *index < values.len() {
            if out.len() >= max_len {
                return false;
            }
            if let Some(value) = values.float(*index) {
                out.push(b',');
                if !std::mem::replace(is_open, true) {
                    out.extend_from_slice(b"\"values\":[");
                }
                values.write_point_prefix(out, *index);
                write_float(out, value);
                out.extend_from_slice(b"\"]");
            }
            *index += 1;
        }
        if *is_open {
            out.push(b']');
        }
        *position = SeriesPosition::Histogram { index: 0, is_open: false };
    }
    if let SeriesPosition::Histogram { index, is_open } = position {
        while let Some((sample_index, histogram)) = values.histograms().get(*index) {
            if out.len() >= max_len {
                return false;
            }
            if let Some(t_ms) = values.t_ms(*sample_index as usize).filter(|_| !is_stale(histogram.sum)) {
                out.extend_from_slice(if *is_open { b",[" } else { b",\"histograms\":[[" });
                *is_open = true;
                write_timestamp(out, t_ms);
                out.push(b',');
                write_histogram(out, histogram);
                out.push(b']');
            }
            *index += 1;
        }
        out.extend_from_slice(if *is_open { b"]}" } else { b"}" });
    }
    *position = SeriesPosition::Labels;
    true
}

/// Appends `[time,"value"]`.
pub(crate) fn write_point(out: &mut Vec<u8>, t_ms: i64, value: f64) {
    out.push(b'[');
    write_timestamp(out, t_ms);
    out.extend_from_slice(b",\"");
    write_float(out, value);
    out.extend_from_slice(b"\"]");
}

fn write_instant(out: &mut Vec<u8>, column: &SeriesColumn, grid: EvalGrid) {
    out.extend_from_slice(b"{\"metric\":");
    write_labels(out, &column.labels);
    if let Some(histogram) = column.histogram_at(0) {
        out.extend_from_slice(b",\"histogram\":[");
        write_timestamp(out, grid.start_ms);
        out.push(b',');
        write_histogram(out, histogram);
        out.push(b']');
    } else {
        out.extend_from_slice(b",\"value\":");
        write_point(out, grid.start_ms, column.floats.first().copied().unwrap_or(f64::NAN));
    }
    out.push(b'}');
}

#[cfg(test)]
mod tests {
    use tricord_model::Sample;
    use tricord_promql::value::ABSENT;

    use super::*;

    #[track_caller]
    fn check(value: &QueryValue, shape: ResultShape, expected: &str) {
        let grid = EvalGrid { start_ms: 1000, end_ms: 2500, step_ms: 500 };
        let mut out = Vec::new();
        write_result(&mut out, value, grid, shape);
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn matches_prometheus_result_format() {
        let labels = Labels::from_pairs([("__name__", "up"), ("job", "a")]);
        let column = SeriesColumn {
            labels: labels.clone(),
            drop_name: false,
            floats: vec![1.0, ABSENT, f64::NAN],
            histograms: vec![],
        };
        let metric = r#"{"metric":{"__name__":"up","job":"a"}"#;
        let vector = QueryValue::Vector(vec![column]);
        check(
            &vector,
            ResultShape::Range,
            &format!(r#""resultType":"matrix","result":[{metric},"values":[[1,"1"],[2,"NaN"]]}}]"#),
        );
        check(
            &vector,
            ResultShape::Instant,
            &format!(r#""resultType":"vector","result":[{metric},"value":[1,"1"]}}]"#),
        );
        check(
            &QueryValue::Scalar(vec![2.0]),
            ResultShape::Instant,
            r#""resultType":"scalar","result":[1,"2"]"#,
        );
        check(
            &QueryValue::Scalar(vec![2.0, 3.0]),
            ResultShape::Range,
            r#""resultType":"matrix","result":[{"metric":{},"values":[[1,"2"],[1.500,"3"]]}]"#,
        );
        check(
            &QueryValue::String("a\"b".into()),
            ResultShape::Instant,
            r#""resultType":"string","result":[1,"a\"b"]"#,
        );
        let points: SeriesPoints = [Sample::float(5, 0.5)].into_iter().collect();
        check(
            &QueryValue::Matrix(vec![(labels, points)]),
            ResultShape::Instant,
            &format!(r#""resultType":"matrix","result":[{metric},"values":[[0.005,"0.5"]]}}]"#),
        );
    }

    #[test]
    fn writes_floats_and_histograms_of_one_series() {
        let histogram =
            std::sync::Arc::new(tricord_model::FloatHistogram { count: 1.0, ..Default::default() });
        let column = SeriesColumn {
            labels: Labels::empty(),
            drop_name: false,
            floats: vec![1.0, ABSENT],
            histograms: vec![(1, histogram)],
        };
        check(
            &QueryValue::Vector(vec![column]),
            ResultShape::Range,
            r#""resultType":"matrix","result":[{"metric":{},"values":[[1,"1"]],"histograms":[[1.500,{"count":"1","sum":"0"}]]}]"#,
        );
    }

    #[test]
    fn splits_long_series_into_parts_that_form_valid_json() {
        let histogram = |count| Arc::new(FloatHistogram { count, ..FloatHistogram::default() });
        let points: SeriesPoints =
            (0..20_000).map(|index| Sample::float(index * 1000, index as f64 / 7.0)).collect();
        let grid = EvalGrid { start_ms: 0, end_ms: 9_999_000, step_ms: 1000 };
        let column = |job: &str| SeriesColumn {
            labels: Labels::from_pairs([("job", job)]),
            drop_name: false,
            floats: (0..10_000).map(|index| if index < 5000 { f64::from(index) } else { ABSENT }).collect(),
            histograms: (5000..10_000).map(|index| (index, histogram(f64::from(index)))).collect(),
        };
        let series = vec![(Labels::empty(), points.clone()), (Labels::empty(), points)];
        let columns = vec![column("a"), column("b")];
        for (value, values) in [(QueryValue::Matrix(series), 20_000), (QueryValue::Vector(columns), 10_000)] {
            let (mut writer, mut out, mut parts) =
                (ResultWriter::new(&value, grid, ResultShape::Range), vec![], 0);
            loop {
                let start_len = out.len();
                if !writer.write_part(&mut out) {
                    break;
                }
                assert!(out.len() - start_len < MAX_PART_BYTES + 1024, "{}", out.len() - start_len);
                parts += 1;
            }
            assert!(parts > 10, "{parts} parts");
            let json: serde_json::Value = serde_json::from_slice(&[b"{", &out[..], b"}"].concat()).unwrap();
            for series in json["result"].as_array().unwrap() {
                let count = |list: &str| series[list].as_array().map_or(0, Vec::len);
                assert_eq!(count("values") + count("histograms"), values);
            }
        }
    }
}
