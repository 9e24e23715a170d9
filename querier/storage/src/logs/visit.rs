//! Passes the records of a chunk or block to a visitor, decoding only the parts that the query needs.

use tricord_logql::pipeline::{LineProjector, NumericLabel, NumericMatch, RequiredColumns, TextUsage};
use tricord_model::logs::{LogsChunk, PATTERN_LABEL};
use tricord_model::{Labels, LogRow};

use super::minute_counts::MinuteTotals;
use super::reader::{RecordLocation, RecordSource, SelectedBlock, is_within_window};
use super::{LogDeleteFilter, LogsQuery, LogsVisitor, RecordInfo, RecordRun};
use crate::columns::metadata::{MetadataBuffer, MetadataPairs, MetadataReader, NameSet};
use crate::log_block::{
    BlockMatcher, BlockProjection, LineLengths, LineReader, MatchResult, PatternCache, ProjectionCache,
    RowTimes, line_as_str, line_pattern,
};
use crate::window::keys::{self, KeySection};
use crate::{Error, StoreReader};

impl StoreReader {
    pub(super) fn visit_source(
        &self,
        query: &LogsQuery,
        window: (i64, i64),
        source: RecordSource<'_>,
        (projections, minute_totals): (&mut ProjectionCache<'_>, &mut MinuteTotals),
        visitor: &mut dyn LogsVisitor,
    ) -> Result<(), Error> {
        match source.location {
            RecordLocation::Chunk(chunk, selected) => {
                minute_totals.emit(visitor)?;
                visit_chunk(query, window, (&chunk, &selected), source.order, visitor)
            }
            RecordLocation::Block(block) => match &block.minute_counts {
                Some(minute_counts)
                    if query.uses_minute_counts()
                        && !minute_counts.other_names.iter().any(|name| query.reads.needs_metadata(name)) =>
                {
                    let reader = self.generation_reader(block.generation, block.handle.id);
                    reader.attribute_corruption(minute_totals.add(query, &block, minute_counts, visitor))
                }
                _ => {
                    minute_totals.emit(visitor)?;
                    if lacks_filtered_metadata(query, &block, visitor) {
                        block
                            .streams()
                            .for_each(|stream| self.record_skipped(stream.rows.len() as u64, stream.bytes));
                        return Ok(());
                    }
                    self.visit_block(query, &block, source.order, (projections, visitor))
                }
            },
        }
    }

    fn visit_block(
        &self,
        query: &LogsQuery,
        block: &SelectedBlock<'_>,
        order: u64,
        (projections, visitor): (&mut ProjectionCache<'_>, &mut dyn LogsVisitor),
    ) -> Result<(), Error> {
        let SelectedBlock { handle, generation, number, header, tombstones, .. } = block;
        let reader = self.generation_reader(*generation, handle.id);
        let reads = &query.reads;

        let row_times = reader.required_block(keys::DATA, KeySection::LogHeads, *number)?;
        let texts = reader.required_block(keys::DATA, KeySection::LogTexts, *number)?;
        let metadata = reader.attribute_corruption(MetadataReader::read(header, &texts))?;
        let lengths = match reads.text {
            TextUsage::Length => Some(reader.attribute_corruption(LineLengths::read(header, &row_times))?),
            _ => None,
        };
        let read_names = metadata.select_names(|name| reads.needs_metadata(name));
        let row_times = reader.attribute_corruption(RowTimes::read(header, &row_times))?;

        let mut scanner = BlockScanner {
            query,
            all_names: metadata.select_names(|_| true),
            read_names,
            filtered_names: metadata
                .select_names(|name| reads.filter_labels.iter().any(|filtered| filtered == name)),
            metadata,
            lengths,
            lines: reader.attribute_corruption(LineReader::read(header, &texts))?,
            matcher: BlockMatcher::new(&query.line_filters),
            supports_runs: visitor.supports_runs(),
            deletes: LogDeleteFilter::new(tombstones)?,
            numeric_label: None,
            block_projection: BlockProjection::default(),
            patterns: wants_pattern(reads).then(PatternCache::default),
            line: Vec::new(),
            values: MetadataBuffer::default(),
        };

        for stream in block.streams() {
            let times = &row_times.times[stream.rows.clone()];
            let visitor_range = visitor.time_range();
            let from_ns = query.start_ns.max(visitor_range.0);
            let until_ns = query.end_ns.min(visitor_range.1.saturating_add(1));
            let first = stream.rows.start + times.partition_point(|time_ns| *time_ns < from_ns);
            let end = stream.rows.start + times.partition_point(|time_ns| *time_ns < until_ns);
            if first >= end {
                continue;
            }

            visitor.start_stream(&stream.labels);
            scanner.deletes.set_stream(&stream.labels);
            // A stream label or metadata with the same name takes precedence over the parsed label, which
            // disables the numeric fast path.
            scanner.numeric_label =
                query.projector.as_ref().and_then(LineProjector::numeric_label).filter(|numeric_label| {
                    stream.labels.get(numeric_label.label()).is_none()
                        && !scanner.metadata.has_name(numeric_label.label())
                });

            scanner.metadata.seek(first..end);
            scanner.lines.seek(first..end);
            for row in in_scan_order(first..end, query.forward) {
                reader.attribute_corruption(scanner.visit_row(
                    row,
                    row_times.times[row],
                    order | row as u64,
                    projections,
                    visitor,
                ))?;
            }
        }
        Ok(())
    }
}

/// Returns whether no record of a block can pass the visitor's filters, because the block has none of the
/// metadata that they read.
fn lacks_filtered_metadata(
    query: &LogsQuery,
    block: &SelectedBlock<'_>,
    visitor: &mut dyn LogsVisitor,
) -> bool {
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

impl BlockScanner<'_> {
    fn visit_row(
        &mut self,
        row: usize,
        time_ns: i64,
        order: u64,
        projections: &mut ProjectionCache<'_>,
        visitor: &mut dyn LogsVisitor,
    ) -> Result<(), Error> {
        if !visitor.accepts(time_ns, order) || (!self.deletes.is_empty() && self.is_deleted(row, time_ns)?) {
            return Ok(());
        }

        let reads = &self.query.reads;
        let line_bytes = self.lengths.as_ref().map_or(0, |lengths| lengths.get(row));
        let line_match = self.matcher.match_row(&mut self.lines, row, time_ns)?;
        if line_match == MatchResult::No {
            return Ok(());
        }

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

        self.metadata.load(row, &self.read_names, &mut self.values)?;
        let mut metadata = self.metadata.pairs(&self.values)?;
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

/// Returns whether the query explicitly reads the pattern label.
pub(super) fn wants_pattern(reads: &RequiredColumns) -> bool {
    reads.metadata.as_ref().is_some_and(|names| names.iter().any(|name| name == PATTERN_LABEL))
}

fn visit_chunk(
    query: &LogsQuery,
    window: (i64, i64),
    (chunk, selected): (&LogsChunk, &[bool]),
    order: u64,
    visitor: &mut dyn LogsVisitor,
) -> Result<(), Error> {
    let reads = &query.reads;
    let mut streams = chunk.streams().iter().zip(selected).filter(|(_, is_selected)| **is_selected);
    if query.uses_metadata_names()
        && !wants_pattern(reads)
        && !chunk.has_any_metadata(&reads.filter_labels)?
        && streams.all(|(stream, _)| needs_metadata_to_pass(&stream.labels, visitor))
    {
        return Ok(());
    }

    let rows = chunk.decompress()?;
    let mut pairs = Vec::new();
    // Group the rows by stream, because visitors do setup work for each stream.
    let mut row_refs: Vec<(u32, u32)> = Vec::new();
    for ((stream, time_ns), row) in rows.row_keys().iter().zip(0..) {
        let is_selected = selected[*stream as usize] && query.covers(*time_ns, *time_ns);
        if is_selected && is_within_window(window, *time_ns, *time_ns) {
            row_refs.push((*stream, row));
        }
    }
    row_refs.sort_unstable();

    for stream_rows in row_refs.chunk_by(|a, b| a.0 == b.0) {
        visitor.start_stream(&chunk.streams()[stream_rows[0].0 as usize].labels);
        for row in in_scan_order(stream_rows.iter().map(|(_, row)| *row), query.forward) {
            let is_read = |name: &str| reads.needs_metadata(name);
            let (_, LogRow { time_ns, line, metadata }) = rows.row(row as usize, is_read, &mut pairs);
            let derived_pattern = wants_pattern(reads).then(|| line_pattern(line));
            let with_pattern: MetadataPairs<'_>;
            let metadata = match &derived_pattern {
                Some(derived_pattern) => {
                    with_pattern =
                        metadata.iter().copied().chain([(PATTERN_LABEL, derived_pattern.as_str())]).collect();
                    &with_pattern
                }
                None => metadata,
            };

            let order = order | u64::from(row);
            if visitor.accepts(time_ns, order)
                && (reads.filter_labels.is_empty() || visitor.matches_metadata(metadata))
                && query.line_filters.matches(line)
            {
                let visible_line = if reads.text == TextUsage::Full { line } else { "" };
                let info = RecordInfo { line_bytes: line.len(), order, run_key: None, has_value: false };
                visitor.visit_row(&LogRow { time_ns, line: visible_line, metadata }, info)?;
            }
        }
    }
    Ok(())
}

/// Iterates over rows in the query's direction, so that the visitor sees the first results early.
fn in_scan_order<T>(rows: impl DoubleEndedIterator<Item = T>, forward: bool) -> impl Iterator<Item = T> {
    let mut from_start = None;
    let mut from_end = None;
    if forward {
        from_start = Some(rows)
    } else {
        from_end = Some(rows.rev())
    }
    from_start.into_iter().flatten().chain(from_end.into_iter().flatten())
}
