//! Passes the records of a block to a visitor, decoding only the parts that the query needs.

use tricord_logql::pipeline::{LineProjector, NumericLabel, NumericMatch, TextUsage};
use tricord_model::logs::PATTERN_LABEL;
use tricord_model::{Labels, LogRow};

use super::select::SelectedBlock;
use crate::columns::metadata::{MetadataBuffer, MetadataPairs, MetadataReader, NameSet};
use crate::log_block::{
    BlockMatcher, BlockProjection, LineLengths, LineReader, MatchResult, PatternCache, ProjectionCache,
    RowTimes, StreamSummary, line_as_str, line_pattern,
};
use crate::logs::query::wants_pattern;
use crate::logs::{LogDeleteFilter, LogsQuery, LogsVisitor, RecordInfo, RecordRun};
use crate::{Error, StoreReader};

impl StoreReader {
    pub(super) fn visit_log_block(
        &self,
        query: &LogsQuery,
        block: &SelectedBlock,
        projections: &mut ProjectionCache<'_>,
        visitor: &mut dyn LogsVisitor,
    ) -> Result<(), Error> {
        if lacks_filtered_metadata(query, block, visitor) {
            self.skip_log_block(block);
            return Ok(());
        }

        self.read_log_block(block, true, |row_times, texts| {
            let mut scanner = BlockScanner::new(query, block, row_times, texts, visitor.supports_runs())?;
            block.streams().try_for_each(|stream| scanner.visit_stream(stream, projections, visitor))
        })
    }
}

/// Returns whether no record of a block can pass the visitor's filters, because the block has none of the
/// metadata that they read.
fn lacks_filtered_metadata(query: &LogsQuery, block: &SelectedBlock, visitor: &mut dyn LogsVisitor) -> bool {
    let Some(counts) = block.minute_counts.as_ref().filter(|_| query.uses_metadata_names()) else {
        return false;
    };
    let mut names = counts.other_names.iter().chain(counts.levels.iter().flatten().map(|(name, _)| name));
    !wants_pattern(&query.reads)
        && !names.any(|name| query.reads.filter_labels.contains(name))
        && block.streams().all(|stream| needs_metadata_to_pass(&stream.labels, visitor))
}

/// Returns whether the visitor's filters reject a stream's records that have no metadata. The stream's labels
/// can satisfy a filter too.
fn needs_metadata_to_pass(labels: &Labels, visitor: &mut dyn LogsVisitor) -> bool {
    visitor.start_stream(labels);
    !visitor.matches_metadata(&[])
}

/// The decoders and buffers for scanning the rows of one block.
struct BlockScanner<'a> {
    query: &'a LogsQuery,
    /// The tiebreaker of the first row.
    first_order: u64,
    row_times: RowTimes,
    metadata: MetadataReader<'a>,
    all_names: NameSet,
    read_names: NameSet,
    filtered_names: NameSet,
    /// `None` unless the query reads only the lengths of lines.
    lengths: Option<LineLengths>,
    lines: LineReader<'a>,
    matcher: BlockMatcher<'a>,
    supports_runs: bool,
    deletes: LogDeleteFilter,
    /// The numeric label that the query unwraps or compares. `None` if there is none, or if a stream label or
    /// metadata has the same name.
    numeric_label: Option<&'a NumericLabel>,
    block_projection: BlockProjection,
    /// `None` unless the query reads patterns.
    patterns: Option<PatternCache>,
    line: Vec<u8>,
    values: MetadataBuffer,
}

impl<'a> BlockScanner<'a> {
    fn new(
        query: &'a LogsQuery,
        block: &SelectedBlock,
        row_times: &[u8],
        texts: &'a [u8],
        supports_runs: bool,
    ) -> Result<Self, Error> {
        let header = &block.header;
        let reads = &query.reads;
        let metadata = MetadataReader::read(header, texts)?;

        Ok(Self {
            query,
            first_order: block.order,
            row_times: RowTimes::read(header, row_times)?,
            all_names: metadata.select_names(|_| true),
            read_names: metadata.select_names(|name| reads.needs_metadata(name)),
            filtered_names: metadata
                .select_names(|name| reads.filter_labels.iter().any(|filtered| filtered == name)),
            metadata,
            lengths: (reads.text == TextUsage::Length)
                .then(|| LineLengths::read(header, row_times))
                .transpose()?,
            lines: LineReader::read(header, texts)?,
            matcher: BlockMatcher::new(&query.line_filters),
            supports_runs,
            deletes: LogDeleteFilter::new(&block.tombstones)?,
            numeric_label: None,
            block_projection: BlockProjection::default(),
            patterns: wants_pattern(reads).then(PatternCache::default),
            line: Vec::new(),
            values: MetadataBuffer::default(),
        })
    }

    fn visit_stream(
        &mut self,
        stream: &StreamSummary,
        projections: &mut ProjectionCache<'_>,
        visitor: &mut dyn LogsVisitor,
    ) -> Result<(), Error> {
        let query = self.query;
        let (from_ns, until_ns) = visitor.time_range();
        let range_ns = query.start_ns.max(from_ns)..query.end_ns.min(until_ns.saturating_add(1));
        let rows = self.row_times.rows_in_range(stream, range_ns);
        if rows.is_empty() {
            return Ok(());
        }

        visitor.start_stream(&stream.labels);
        self.deletes.set_stream(&stream.labels);
        // A stream label or metadata with the same name takes precedence over the parsed label, which
        // disables the numeric fast path.
        self.numeric_label =
            query.projector.as_ref().and_then(LineProjector::numeric_label).filter(|numeric_label| {
                stream.labels.get(numeric_label.label()).is_none()
                    && !self.metadata.has_name(numeric_label.label())
            });

        self.metadata.seek(rows.clone());
        self.lines.seek(rows.clone());

        let only_counts = self.only_counts();
        // Follow the query's direction, so that the visitor sees the first results early.
        for offset in 0..rows.len() {
            let row = if query.forward { rows.start + offset } else { rows.end - 1 - offset };
            let time_ns = self.row_times.times[row];
            let order = self.first_order | row as u64;
            if !visitor.accepts(time_ns, order) {
                continue;
            }

            let line_match = self.matcher.match_row(&mut self.lines, row, time_ns)?;
            let run = RecordRun { time_ns, records: 1, line_bytes: 0, order, value: 0.0 };
            match line_match {
                MatchResult::No => {}
                MatchResult::Yes if only_counts && visitor.visit_run(0, run) => {}
                _ => self.visit_row(row, line_match, projections, visitor)?,
            }
        }
        Ok(())
    }

    /// Returns whether all rows that pass the line filters are equivalent, so that their run key is 0.
    fn only_counts(&self) -> bool {
        self.supports_runs
            && self.query.reads.text == TextUsage::Unused
            && self.read_names.is_empty()
            && self.numeric_label.is_none()
            && self.patterns.is_none()
            && self.deletes.is_empty()
    }

    /// Visits an accepted row that may pass the line filters.
    fn visit_row(
        &mut self,
        row: usize,
        line_match: MatchResult,
        projections: &mut ProjectionCache<'_>,
        visitor: &mut dyn LogsVisitor,
    ) -> Result<(), Error> {
        let time_ns = self.row_times.times[row];
        if !self.deletes.is_empty() && self.is_deleted(row, time_ns)? {
            return Ok(());
        }

        let reads = &self.query.reads;
        let order = self.first_order | row as u64;
        let line_bytes = self.lengths.as_ref().map_or(0, |lengths| lengths.get(row));
        let number_match = match self.numeric_label {
            Some(numeric_label) => self.block_projection.evaluate_number(
                projections,
                &mut self.lines,
                (row, time_ns),
                numeric_label,
            )?,
            None => None,
        };

        let run_key = match line_match {
            _ if number_match == Some(NumericMatch::Dropped) => return Ok(()),
            MatchResult::Yes if self.supports_runs => self.metadata.value_code(row, &self.read_names)?,
            _ => None,
        };
        let run_key = match run_key {
            Some(run_key) if self.patterns.is_some() => {
                let is_shared = self.template_pattern(row, time_ns)?.is_some();
                PatternCache::run_key(&self.lines, row, run_key)
                    .filter(|_| is_shared && reads.text != TextUsage::Full)
            }
            Some(run_key) if reads.text == TextUsage::Full => self.block_projection.run_key(
                projections,
                &mut self.lines,
                row,
                (run_key, number_match.is_some()),
            )?,
            run_key => run_key,
        };

        if let Some(run_key) = run_key {
            let value = if let Some(NumericMatch::Passed(value)) = number_match { value } else { 0.0 };
            let run = RecordRun { time_ns, records: 1, line_bytes: line_bytes as u64, order, value };
            if visitor.visit_run(run_key, run) {
                return Ok(());
            }
        }

        if !reads.filter_labels.is_empty() {
            self.metadata.load(row, &self.filtered_names, &mut self.values)?;
            if !visitor.matches_metadata(&self.metadata.pairs(&self.values)?) {
                return Ok(());
            }
        }

        let pattern = self.row_pattern(row, time_ns)?;
        self.line.clear();
        let is_projected = line_match == MatchResult::Yes
            && reads.text == TextUsage::Full
            && self.block_projection.append_line(
                projections,
                &mut self.lines,
                (row, time_ns),
                &mut self.line,
            )?;
        if !is_projected && (line_match == MatchResult::Maybe || reads.text == TextUsage::Full) {
            self.lines.append_line(row, time_ns, &mut self.line)?;
        }

        let mut line = line_as_str(&self.line)?;
        if line_match == MatchResult::Maybe && !self.query.line_filters.matches(line) {
            return Ok(());
        }
        if reads.text != TextUsage::Full {
            line = "";
        }

        let mut metadata = MetadataPairs::new();
        if !self.read_names.is_empty() {
            self.metadata.load(row, &self.read_names, &mut self.values)?;
            metadata = self.metadata.pairs(&self.values)?;
        }
        metadata.extend(pattern.as_deref().map(|pattern| (PATTERN_LABEL, pattern)));
        let has_value = number_match.is_some();
        visitor.visit_row(
            &LogRow { time_ns, line, metadata: &metadata },
            RecordInfo { line_bytes, order, run_key, has_value },
        )
    }

    /// Returns the pattern that a row shares with all rows of its template, if there is one.
    fn template_pattern(&mut self, row: usize, time_ns: i64) -> Result<Option<&str>, Error> {
        match &mut self.patterns {
            Some(patterns) => patterns.row_pattern(&mut self.lines, row, time_ns),
            None => Ok(None),
        }
    }

    /// Returns a row's log pattern, or `None` if the query does not read patterns.
    fn row_pattern(&mut self, row: usize, time_ns: i64) -> Result<Option<String>, Error> {
        if self.patterns.is_none() {
            return Ok(None);
        }
        if let Some(shared) = self.template_pattern(row, time_ns)? {
            return Ok(Some(shared.to_owned()));
        }
        let mut line = Vec::new();
        self.lines.append_line(row, time_ns, &mut line)?;
        line_as_str(&line).map(|line| Some(line_pattern(line)))
    }

    fn is_deleted(&mut self, row: usize, time_ns: i64) -> Result<bool, Error> {
        self.line.clear();
        self.lines.append_line(row, time_ns, &mut self.line)?;
        self.metadata.load(row, &self.all_names, &mut self.values)?;
        let metadata = &self.metadata.pairs(&self.values)?;
        Ok(self.deletes.is_deleted(&LogRow { time_ns, line: line_as_str(&self.line)?, metadata }))
    }
}
