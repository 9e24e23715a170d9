//! Collects the records of a storage scan into blocks and pushes them into a sink.

use foldhash::HashMap;
use tricord_fragment::sql::{ScanColumn, TableColumn, TableScan, ValueTest};
use tricord_model::{Labels, LogRow};
use tricord_sql::rows::{RowBlock, RowSink, TARGET_BLOCK_ROWS};
use tricord_storage as storage;
use tricord_storage::logs::{LogsVisitor, RecordInfo, RecordRun};
use tricord_wire::Error;

use super::super::columns::unknown_column;
use super::LogField;
use super::rows::LogRows;

/// The size of the first block. Blocks start small and double, so that a query with a limit ends early.
const FIRST_BLOCK_ROWS: usize = 64;
/// A block is full when its strings reach this size.
const MAX_BLOCK_BYTES: usize = 4 << 20;
/// A block is also pushed after it has been open for one stream or storage block per this many rows of its
/// capacity. Otherwise, rare matches would narrow the time range too late.
const ROWS_PER_STREAM: usize = 8;

/// A visitor that turns log records into rows.
pub(super) struct RowCollector<'a> {
    sink: &'a mut dyn RowSink,
    fields: Vec<LogField<'a>>,
    metadata_tests: Vec<(LogField<'a>, &'a ValueTest)>,
    reads_lines: bool,
    counts_rows: bool,
    rows: LogRows<'a>,
    max_block_rows: usize,
    /// The number of streams and storage blocks that were started since `rows` got its first row.
    block_age: usize,
    stream: Labels,
    /// Whether the last row belongs to `stream`.
    is_same_stream: bool,
    /// For each run key of the current stream, its first row, or `None` if its records violate the conditions.
    rows_by_run_key: HashMap<u64, Option<usize>>,
    /// The run key of the record that storage is visiting.
    offered_run_key: Option<u64>,
    wanted_times: (i64, i64),
    lines_read: u64,
    /// The current line, with only the members that the query reads.
    reduced_line: String,
    /// Set once the sink has failed or needs no further rows.
    outcome: Option<Result<(), Error>>,
}

impl<'a> RowCollector<'a> {
    pub(super) fn new(scan: &'a TableScan, sink: &'a mut dyn RowSink) -> Result<Self, Error> {
        let mut fields = Vec::new();
        let mut counts_rows = false;
        let mut has_time = false;
        for column in &scan.columns {
            match column {
                ScanColumn::RowCount => counts_rows = true,
                ScanColumn::Table(TableColumn::Time | TableColumn::TimeNs) => has_time = true,
                _ => fields.push(LogField::from_column(column).ok_or_else(|| unknown_column(column))?),
            }
        }

        let metadata_tests = scan.conditions.iter().filter_map(|condition| {
            let field =
                LogField::from_column(&condition.column).filter(|field| field.metadata_name().is_some())?;
            Some((field, &condition.test))
        });
        let wanted_times = sink.wanted_times();
        let reads_lines = fields.contains(&LogField::Line);

        Ok(Self {
            sink,
            metadata_tests: metadata_tests.collect(),
            reads_lines,
            counts_rows: counts_rows && !has_time && !reads_lines,
            rows: LogRows::new(&fields),
            fields,
            max_block_rows: FIRST_BLOCK_ROWS,
            block_age: 0,
            stream: Labels::empty(),
            is_same_stream: false,
            rows_by_run_key: HashMap::default(),
            offered_run_key: None,
            wanted_times,
            lines_read: 0,
            reduced_line: String::new(),
            outcome: None,
        })
    }

    /// Returns whether records with the same labels and metadata are combined into one row.
    pub(super) fn counts_rows(&self) -> bool {
        self.counts_rows
    }

    /// Pushes the last block and returns the number of lines that were read.
    pub(super) fn finish(mut self, scan_result: Result<(), storage::Error>) -> Result<u64, Error> {
        // If there is an outcome, it is the reason why the scan was cancelled.
        if self.outcome.is_none() {
            scan_result?;
            self.flush();
        }
        self.outcome.unwrap_or(Ok(()))?;
        Ok(self.lines_read)
    }

    fn is_full(&self) -> bool {
        self.rows.row_count() >= self.max_block_rows || self.rows.text_bytes() >= MAX_BLOCK_BYTES
    }

    fn flush(&mut self) {
        if self.rows.row_count() == 0 || self.outcome.is_some() {
            return;
        }
        let mut rows = std::mem::replace(&mut self.rows, LogRows::new(&self.fields));
        self.rows_by_run_key.clear();
        (self.max_block_rows, self.block_age) = ((2 * self.max_block_rows).min(TARGET_BLOCK_ROWS), 0);
        self.outcome = match self.sink.push(&mut rows) {
            Ok(flow) => flow.is_break().then_some(Ok(())),
            Err(error) => Some(Err(error)),
        };
        self.wanted_times =
            if self.outcome.is_some() { (i64::MAX, i64::MIN) } else { self.sink.wanted_times() };
    }

    /// Returns the key that equivalent records share. Without per-record columns, all records of a stream are
    /// equivalent.
    fn equivalence_key(&self, run_key: Option<u64>) -> Option<u64> {
        match self.supports_runs() {
            true if self.rows.has_record_columns() => run_key,
            true => Some(0),
            false => None,
        }
    }

    /// Adds records that are equivalent to an earlier one with the same key, and returns whether there is one.
    fn add_run(&mut self, key: Option<u64>, time_ns: i64, records: u64) -> bool {
        match key.and_then(|key| self.rows_by_run_key.get(&key).copied()) {
            None => return false,
            Some(None) => {}
            Some(Some(row)) if self.counts_rows => self.rows.add_records(row, records),
            Some(Some(_)) if self.is_full() => return false,
            Some(Some(row)) => self.rows.repeat(row, time_ns),
        }
        true
    }
}

impl LogsVisitor for RowCollector<'_> {
    fn time_range(&mut self) -> (i64, i64) {
        self.block_age += usize::from(self.rows.row_count() > 0);
        if self.block_age >= self.max_block_rows / ROWS_PER_STREAM {
            self.flush();
        }
        self.wanted_times
    }

    fn start_stream(&mut self, labels: &Labels) {
        (self.stream, self.is_same_stream) = (labels.clone(), false);
        self.rows_by_run_key.clear();
        self.offered_run_key = None;
    }

    fn is_equivalent_stream(&mut self, labels: &Labels) -> bool {
        self.fields.iter().all(|field| {
            *field != LogField::AllLabels
                && field.label_name().is_none_or(|name| labels.get(name) == self.stream.get(name))
        })
    }

    fn accepts(&mut self, time_ns: i64, _order: u64) -> bool {
        self.lines_read += 1;
        self.offered_run_key = None;
        (self.wanted_times.0..=self.wanted_times.1).contains(&time_ns)
    }

    fn matches_metadata(&mut self, metadata: &[(&str, &str)]) -> bool {
        let is_match =
            self.metadata_tests.iter().all(|(field, test)| test.accepts(field.value(&self.stream, metadata)));
        if let Some(key) = self.offered_run_key.filter(|_| !is_match && self.rows.has_record_columns()) {
            self.rows_by_run_key.insert(key, None);
        }
        is_match
    }

    fn supports_runs(&self) -> bool {
        !self.reads_lines
    }

    fn visit_run(&mut self, run_key: u64, run: RecordRun) -> bool {
        // Storage offers a run before it tests the metadata, so a record that only shares the stream of an
        // earlier row may violate the conditions. A scan is allowed to return such records.
        self.offered_run_key = Some(run_key);
        self.add_run(self.equivalence_key(Some(run_key)), run.time_ns, run.records)
    }

    fn visit_row(&mut self, record: &LogRow<'_>, info: RecordInfo) -> Result<(), storage::Error> {
        let key = self.equivalence_key(info.run_key);
        if self.add_run(key, record.time_ns, 1) {
            return Ok(());
        }
        // Flush before appending, because storage relies on the next run with this key being accepted.
        if self.is_full() {
            self.flush();
        }
        if self.outcome.is_some() {
            return Err(storage::Error::Cancelled);
        }
        if let Some(key) = key {
            self.rows_by_run_key.insert(key, Some(self.rows.row_count()));
        }

        let line = info.fields.map_or(record.line, |members| write_object(members, &mut self.reduced_line));
        self.rows.push(&self.stream, self.is_same_stream, &LogRow { line, ..*record });
        self.is_same_stream = true;
        Ok(())
    }
}

/// Returns a JSON object with these keys and values, which are JSON text. The keys need no escaping.
fn write_object<'b>(members: &[(&str, &str)], buffer: &'b mut String) -> &'b str {
    buffer.clear();
    buffer.push('{');
    for (index, (key, value)) in members.iter().enumerate() {
        buffer.extend([if index == 0 { "\"" } else { ",\"" }, key, "\":", value]);
    }
    buffer.push('}');
    buffer
}
