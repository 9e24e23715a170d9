//! Aggregates log lines into the series of a LogQL metric query.

use std::collections::HashMap;

use tricord_logql::metric::{Folded, Folder, Place};
use tricord_logql::pipeline::{Pipeline, Record, Text};
use tricord_model::{Labels, LogRow};
use tricord_storage as storage;
use tricord_storage::logs::{Alike, Beside, LogsVisitor};

use crate::execution::{Error, invalid, too_many_bytes};

/// The number of lines between checks of the result size limit.
const CHECK_EVERY: u64 = 1 << 10;
/// The maximum number of line classes that are cached per stream.
const MAX_KINDS: usize = 4096;

/// Aggregates the lines that pass a pipeline into series.
pub(super) struct Series {
    pipeline: Pipeline,
    folder: Folder,
    max_bytes: u64,
    lines: u64,
    /// The value of `lines_read` at which the size limit is checked next.
    next_check: u64,
    failure: Option<Error>,
    /// Whether the query uses only the length of a line, not its text.
    reads_length: bool,
    /// The stream labels that determine a line's series. `None` if the series depends on more than stream
    /// labels.
    told_by: Option<Vec<String>>,
    /// The values of those labels in the current stream.
    told: Vec<Option<String>>,
    kinds: HashMap<u64, Kind, foldhash::fast::RandomState>,
}

/// The cached pipeline result for lines of a stream that storage reports as equivalent. They all belong to
/// one series.
struct Kind {
    /// The series of the lines, or `None` if the pipeline drops them.
    place: Option<Place>,
    /// Runs of lines that have not been aggregated yet, as (timestamp, line count, bytes).
    lines: Vec<(i64, u64, u64)>,
}

impl Series {
    pub(super) fn new(
        pipeline: Pipeline,
        folder: Folder,
        (max_bytes, told_by): (u64, Option<Vec<String>>),
    ) -> Self {
        let reads_length = pipeline.reads().text == Text::Length;
        let (kinds, failure) = (HashMap::default(), None);
        Self {
            pipeline,
            folder,
            max_bytes,
            lines: 0,
            next_check: CHECK_EVERY,
            failure,
            reads_length,
            told_by,
            told: Vec::new(),
            kinds,
        }
    }

    /// Returns the aggregation states of all series, and the number of lines that were read.
    pub(super) fn finish(mut self, scanned: Result<(), Error>) -> Result<(Folded, u64), Error> {
        // This error is the cause of the scan's cancellation, so it takes precedence.
        if let Some(failure) = self.failure {
            return Err(failure);
        }
        scanned?;
        self.count();
        Ok((self.folder.finish(), self.lines))
    }

    /// Aggregates the pending runs of the current stream, and clears its line classes.
    fn count(&mut self) {
        for (_, kind) in self.kinds.drain() {
            if let Some(place) = kind.place {
                self.folder.count(place, &kind.lines);
            }
        }
    }

    fn fail(&mut self, failure: Error) -> Result<(), storage::Error> {
        self.failure = Some(failure);
        Err(storage::Error::Cancelled)
    }
}

impl LogsVisitor for Series {
    fn stream(&mut self, labels: &Labels) {
        self.count();
        self.pipeline.set_stream(labels);
        if let Some(names) = &self.told_by {
            self.told = names.iter().map(|name| labels.get(name).map(str::to_owned)).collect();
        }
    }

    fn is_like_last(&mut self, labels: &Labels) -> bool {
        let Some(names) = &self.told_by else { return false };
        names.iter().map(|name| labels.get(name)).eq(self.told.iter().map(Option::as_deref))
    }

    fn takes(&mut self, _time_ns: i64, _order: u64) -> bool {
        self.lines += 1;
        true
    }

    fn passes(&mut self, metadata: &[(&str, &str)]) -> bool {
        self.pipeline.may_pass(metadata)
    }

    fn knows_alike(&self) -> bool {
        true
    }

    fn again(&mut self, kind: u64, alike: Alike) -> bool {
        let Some(kind) = self.kinds.get_mut(&kind) else { return false };
        match kind.place {
            Some(place) if self.pipeline.unwraps() => {
                self.folder.again(place, alike.time_ns, alike.order, alike.value);
            }
            Some(_) => kind.lines.push((alike.time_ns, alike.records, alike.line_bytes)),
            None => {}
        }
        true
    }

    fn row(&mut self, row: &LogRow<'_>, beside: Beside) -> Result<(), storage::Error> {
        let Beside { line_bytes, order, kind, has_value } = beside;
        let record = Record { time_ns: row.time_ns, line: row.line, metadata: row.metadata };
        let folded = self.pipeline.run(&record).map(|output| {
            let bytes = if self.reads_length { line_bytes } else { output.line.len() };
            self.folder.push(output.labels, row.time_ns, order, bytes, output.value)
        });
        let place = match folded.transpose() {
            Err(error) => return self.fail(invalid(error.to_string())),
            // The line's timestamp is in no step's range. Other lines of its class may be, so cache nothing.
            Ok(Some(None)) => None,
            Ok(place) => Some(place.flatten()),
        };
        if let (Some(place), Some(kind)) = (place, kind)
            && (has_value || place.is_none() || !self.pipeline.unwraps())
            && self.kinds.len() < MAX_KINDS
        {
            self.kinds.insert(kind, Kind { place, lines: Vec::new() });
        }
        if self.lines >= self.next_check {
            self.next_check = self.lines + CHECK_EVERY;
            if self.folder.bytes() as u64 > self.max_bytes {
                return self.fail(too_many_bytes(self.max_bytes));
            }
        }
        Ok(())
    }
}
