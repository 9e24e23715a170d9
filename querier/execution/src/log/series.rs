//! Aggregates log lines into the series of a LogQL metric query.

use std::collections::HashMap;

use tricord_logql::metric::{PartialSeries, RangeAggregator, SeriesIndex};
use tricord_logql::pipeline::{Pipeline, PipelineInput, TextUsage};
use tricord_model::{Labels, LogRow};
use tricord_storage as storage;
use tricord_storage::logs::{LogsVisitor, RecordInfo, RecordRun, order_across_streams};

use crate::{Error, invalid, too_many_bytes};

/// The number of lines between checks of the result size limit.
const SIZE_CHECK_INTERVAL_LINES: u64 = 1 << 10;
/// The maximum number of line classes that are cached per stream.
const MAX_LINE_CLASSES: usize = 4096;

/// Aggregates the lines that pass a pipeline into series.
pub(super) struct SeriesAggregator {
    pipeline: Pipeline,
    accumulator: RangeAggregator,
    max_bytes: u64,
    lines_read: u64,
    /// The value of `lines_read` at which the size limit is checked next.
    next_size_check: u64,
    error: Option<Error>,
    /// Whether the query uses only the length of a line, not its text.
    reads_length: bool,
    /// The stream labels that determine a line's series. `None` if the series depends on more than stream
    /// labels.
    series_key_labels: Option<Vec<String>>,
    /// The values of those labels in the current stream.
    series_key_values: Vec<Option<String>>,
    /// A hash of the current stream, which orders the unwrapped values of streams with equal timestamps.
    stream_hash: u16,
    classes: HashMap<u64, LineClass, foldhash::fast::RandomState>,
}

/// The cached pipeline result for lines of a stream that storage reports as equivalent. They all belong to
/// one series.
struct LineClass {
    /// The series of the lines, or `None` if the pipeline drops them.
    series: Option<SeriesIndex>,
    /// Runs of lines that have not been aggregated yet, as (timestamp, line count, bytes).
    pending_runs: Vec<(i64, u64, u64)>,
}

impl SeriesAggregator {
    pub(super) fn new(
        pipeline: Pipeline,
        accumulator: RangeAggregator,
        max_bytes: u64,
        series_key_labels: Option<Vec<String>>,
    ) -> Self {
        let reads_length = pipeline.required_columns().text == TextUsage::Length;
        Self {
            pipeline,
            accumulator,
            max_bytes,
            lines_read: 0,
            next_size_check: SIZE_CHECK_INTERVAL_LINES,
            error: None,
            reads_length,
            series_key_labels,
            series_key_values: Vec::new(),
            stream_hash: 0,
            classes: HashMap::default(),
        }
    }

    /// Returns the aggregation states of all series, and the number of lines that were read.
    pub(super) fn finish(mut self, scan_result: Result<(), Error>) -> Result<(PartialSeries, u64), Error> {
        // This error is the cause of the scan's cancellation, so it takes precedence.
        if let Some(error) = self.error {
            return Err(error);
        }
        scan_result?;
        self.flush_pending_runs();
        Ok((self.accumulator.finish(), self.lines_read))
    }

    /// Aggregates the pending runs of the current stream, and clears its line classes.
    fn flush_pending_runs(&mut self) {
        for (_, class) in self.classes.drain() {
            if let Some(series) = class.series {
                self.accumulator.add_counts(series, &class.pending_runs);
            }
        }
    }

    fn fail(&mut self, error: Error) -> Result<(), storage::Error> {
        self.error = Some(error);
        Err(storage::Error::Cancelled)
    }
}

impl LogsVisitor for SeriesAggregator {
    fn start_stream(&mut self, labels: &Labels) {
        self.flush_pending_runs();
        self.pipeline.set_stream(labels);

        if self.pipeline.has_unwrap() {
            self.stream_hash = labels.fingerprint() as u16;
        }
        if let Some(names) = &self.series_key_labels {
            self.series_key_values = names.iter().map(|name| labels.get(name).map(str::to_owned)).collect();
        }
    }

    fn is_equivalent_stream(&mut self, labels: &Labels) -> bool {
        let Some(names) = &self.series_key_labels else { return false };
        names.iter().map(|name| labels.get(name)).eq(self.series_key_values.iter().map(Option::as_deref))
    }

    fn accepts(&mut self, _time_ns: i64, _order: u64) -> bool {
        self.lines_read += 1;
        true
    }

    fn matches_metadata(&mut self, metadata: &[(&str, &str)]) -> bool {
        self.pipeline.may_pass(metadata)
    }

    fn supports_runs(&self) -> bool {
        true
    }

    fn visit_run(&mut self, run_key: u64, run: RecordRun) -> bool {
        let Some(class) = self.classes.get_mut(&run_key) else { return false };
        match class.series {
            Some(series) if self.pipeline.has_unwrap() => {
                let order = order_across_streams(run.order, self.stream_hash);
                self.accumulator.add_value(series, run.time_ns, order, run.value);
            }
            Some(_) => class.pending_runs.push((run.time_ns, run.records, run.line_bytes)),
            None => {}
        }
        true
    }

    fn visit_row(&mut self, row: &LogRow<'_>, info: RecordInfo) -> Result<(), storage::Error> {
        let RecordInfo { line_bytes, order, run_key, has_value, fields } = info;
        let order = order_across_streams(order, self.stream_hash);
        let record = PipelineInput { time_ns: row.time_ns, line: row.line, metadata: row.metadata };
        let output = match fields {
            Some(fields) => self.pipeline.run_with_fields(&record, fields),
            None => self.pipeline.run(&record),
        };
        let push_result = output.map(|output| {
            let bytes = if self.reads_length { line_bytes } else { output.line.len() };
            self.accumulator.push(output.labels, row.time_ns, order, bytes, output.value)
        });

        let cacheable_series = match push_result.transpose() {
            Err(error) => return self.fail(invalid(error.to_string())),
            // The line's timestamp is outside the range of every step. Other lines of its class may be inside
            // a range, so do not cache this result.
            Ok(Some(None)) => None,
            Ok(series) => Some(series.flatten()),
        };
        if let (Some(series), Some(run_key)) = (cacheable_series, run_key)
            && (has_value || series.is_none() || !self.pipeline.has_unwrap())
            && self.classes.len() < MAX_LINE_CLASSES
        {
            self.classes.insert(run_key, LineClass { series, pending_runs: Vec::new() });
        }

        if self.lines_read >= self.next_size_check {
            self.next_size_check = self.lines_read + SIZE_CHECK_INTERVAL_LINES;
            if self.accumulator.memory_bytes() as u64 > self.max_bytes {
                return self.fail(too_many_bytes(self.max_bytes));
            }
        }
        Ok(())
    }
}
