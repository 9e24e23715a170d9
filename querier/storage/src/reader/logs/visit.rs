//! Passes the records of a block to a visitor, decoding only the parts that the query needs.

use std::sync::Arc;

use parking_lot::Mutex;
use tricord_logql::pipeline::TextUsage;
use tricord_logql::pipeline::fields::{FieldMatch, StreamFieldQuery};
use tricord_model::logs::PATTERN_LABEL;
use tricord_model::{Labels, LogRow};

use super::select::{BlockLocation, SelectedBlock};
use crate::event_columns::metadata::{MetadataBuffer, MetadataPairs, MetadataReader, NameSet};
use crate::generation::CacheKeyKind;
use crate::log_block::{
    BlockMatcher, FieldPairs, FieldReader, LineLengths, LineReader, MatchResult, PatternCache, RowTimes,
    StreamSummary, TemplateFieldCache, line_as_str, line_pattern,
};
use crate::logs::cache::CachedLogColumns;
use crate::logs::query::wants_pattern;
use crate::logs::{LogDeleteFilter, LogsQuery, LogsVisitor, RecordInfo, RecordRun};
use crate::{Error, StoreReader};

/// A scan caches a block's columns only if the block has this many rows for each line that the scan has built. Otherwise,
/// decompression is a small part of its cost.
const MIN_ROWS_PER_CACHED_LINE: usize = 4;

impl StoreReader {
    pub(super) fn visit_log_block(
        &self,
        query: &LogsQuery,
        block: &SelectedBlock,
        field_cache: &mut TemplateFieldCache,
        visitor: &mut dyn LogsVisitor,
    ) -> Result<(), Error> {
        if lacks_filtered_metadata(query, block, visitor) {
            self.skip_log_block(block);
            return Ok(());
        }

        self.read_log_block(block, true, |row_times, texts| {
            let mut scanner =
                BlockScanner::new(query, block, (row_times, texts), field_cache, visitor.supports_runs())?;

            let cache_key = self.column_cache_key(query, block);
            if let Some(cached) = cache_key.and_then(|key| self.core.cache.get::<CachedLogColumns>(key)) {
                let columns = std::mem::take(&mut *cached.0.lock());
                scanner.lines.reuse_columns(columns)?;
            }

            block.streams().try_for_each(|stream| scanner.visit_stream(stream, visitor))?;

            let is_sparse_read = scanner.built_lines * MIN_ROWS_PER_CACHED_LINE <= block.header.row_count();
            if let Some(key) = cache_key.filter(|_| is_sparse_read) {
                let columns = scanner.lines.into_columns()?;
                if columns.iter().any(Option::is_some) {
                    self.core.cache.put(key, Arc::new(CachedLogColumns(Mutex::new(columns))));
                }
            }
            Ok(())
        })
    }

    /// Returns the key of a block's decompressed columns, if the query lists lines without a filter. Such a query needs
    /// all columns of one block per shard, and clients repeat it to detect fields, list their values and turn pages.
    fn column_cache_key(&self, query: &LogsQuery, block: &SelectedBlock) -> Option<u128> {
        let BlockLocation::Disk { generation, number } = block.location else { return None };
        let lists_lines =
            query.reads.text == TextUsage::Full && query.line_filters.is_empty() && query.fields.is_none();

        lists_lines.then(|| {
            let mut key = self.generation_reader(generation, block.shard).cache_key(CacheKeyKind::LogColumns);
            key.number(u64::from(number)).finish()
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
    fields: FieldReader,
    /// The query's parser and filters for the current stream.
    field_query: Option<StreamFieldQuery<'a>>,
    /// Whether the codes of a row's fields determine its series in the current stream.
    uses_field_codes: bool,
    /// `None` unless the query reads patterns.
    patterns: Option<PatternCache>,
    line: Vec<u8>,
    /// The number of lines that were built for the visitor.
    built_lines: usize,
    values: MetadataBuffer,
}

impl<'a> BlockScanner<'a> {
    fn new(
        query: &'a LogsQuery,
        block: &SelectedBlock,
        (row_times, texts): (&[u8], &'a [u8]),
        field_cache: &mut TemplateFieldCache,
        supports_runs: bool,
    ) -> Result<Self, Error> {
        let header = &block.header;
        let reads = &query.reads;
        let metadata = MetadataReader::read(header, texts)?;
        let mut lines = LineReader::read(header, texts)?;

        let mut templates = Vec::new();
        if !query.line_filters.is_empty() || query.fields.is_some() {
            templates = lines.templates_of(block.streams().flat_map(|stream| stream.rows.clone()));
        }
        let matcher = BlockMatcher::new(&query.line_filters, &mut lines, &templates)?;

        templates.retain(|template| matcher.may_match_template(*template));
        let fields = match &query.fields {
            Some(fields) => FieldReader::new(fields, field_cache, &mut lines, &templates)?,
            None => FieldReader::default(),
        };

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
            lines,
            matcher,
            supports_runs,
            deletes: LogDeleteFilter::new(&block.tombstones)?,
            fields,
            field_query: None,
            uses_field_codes: false,
            patterns: wants_pattern(reads).then(PatternCache::default),
            line: Vec::new(),
            built_lines: 0,
            values: MetadataBuffer::default(),
        })
    }

    fn visit_stream(&mut self, stream: &StreamSummary, visitor: &mut dyn LogsVisitor) -> Result<(), Error> {
        let query = self.query;
        let (from_ns, until_ns) = visitor.time_range();
        let range_ns = query.start_ns.max(from_ns)..query.end_ns.min(until_ns.saturating_add(1));
        let rows = self.row_times.rows_in_range(stream, range_ns);
        if rows.is_empty() {
            return Ok(());
        }

        visitor.start_stream(&stream.labels);
        self.deletes.set_stream(&stream.labels);

        let is_shadowed = |name: &str| {
            stream.labels.get(name).is_some() || self.metadata.has_name(name) || name == PATTERN_LABEL
        };
        self.field_query = query.fields.as_deref().map(|fields| fields.for_stream(is_shadowed));
        self.uses_field_codes = self.supports_runs
            && query.reads.text == TextUsage::Full
            && self.read_names.is_empty()
            && self.patterns.is_none()
            && self
                .field_query
                .is_some_and(|fields| fields.replaces_parser() && fields.unwraps_only_numbers());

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
                _ => self.visit_row(row, line_match, visitor)?,
            }
        }
        Ok(())
    }

    /// Returns whether all rows that pass the line filters are equivalent, so that their run key is 0.
    fn only_counts(&self) -> bool {
        self.supports_runs
            && self.query.reads.text == TextUsage::Unused
            && self.read_names.is_empty()
            && self.patterns.is_none()
            && self.deletes.is_empty()
    }

    /// Visits an accepted row that may pass the line filters.
    fn visit_row(
        &mut self,
        row: usize,
        line_match: MatchResult,
        visitor: &mut dyn LogsVisitor,
    ) -> Result<(), Error> {
        let time_ns = self.row_times.times[row];
        if !self.deletes.is_empty() && self.is_deleted(row, time_ns)? {
            return Ok(());
        }

        if let Some(query) = &self.field_query
            && self.fields.is_rejected(query, &mut self.lines, row, time_ns)?
        {
            return Ok(());
        }

        let order = self.first_order | row as u64;
        let line_bytes = self.lengths.as_ref().map_or(0, |lengths| lengths.get(row));
        let to_run =
            |value: f64| RecordRun { time_ns, records: 1, line_bytes: line_bytes as u64, order, value };

        let has_run_key = self.supports_runs && line_match == MatchResult::Yes;
        let coded = if has_run_key && self.uses_field_codes {
            self.fields.read_codes(&mut self.lines, row)?
        } else {
            None
        };
        if coded.is_some_and(|coded| visitor.visit_run(coded.run_key, to_run(coded.value))) {
            return Ok(());
        }

        let field_match = self.match_fields(row, time_ns)?;
        if field_match == Some(FieldMatch::Dropped) {
            return Ok(());
        }

        // The query for the fields, if they replace the line.
        let (field_query, value) = match field_match {
            Some(FieldMatch::Passed(value)) => {
                (self.field_query.filter(StreamFieldQuery::replaces_parser), value)
            }
            _ => (None, None),
        };

        let run_key = match coded {
            Some(coded) if field_query.is_some() => Some(coded.run_key),
            _ if has_run_key => self.run_key(row, time_ns, field_query)?,
            _ => None,
        };
        if run_key.is_some_and(|run_key| visitor.visit_run(run_key, to_run(value.unwrap_or(0.0)))) {
            return Ok(());
        }

        let reads = &self.query.reads;
        if !reads.filter_labels.is_empty() {
            self.metadata.load(row, &self.filtered_names, &mut self.values)?;
            if !visitor.matches_metadata(&self.metadata.pairs(&self.values)?) {
                return Ok(());
            }
        }

        let pattern = self.row_pattern(row, time_ns)?;
        let needs_line = reads.text == TextUsage::Full && field_query.is_none();
        self.line.clear();
        if needs_line || line_match == MatchResult::Maybe {
            self.lines.append_line(row, time_ns, &mut self.line)?;
            self.built_lines += 1;
        }

        let line = line_as_str(&self.line)?;
        if line_match == MatchResult::Maybe && !self.query.line_filters.matches(line) {
            return Ok(());
        }

        let mut metadata = MetadataPairs::new();
        if !self.read_names.is_empty() {
            self.metadata.load(row, &self.read_names, &mut self.values)?;
            metadata = self.metadata.pairs(&self.values)?;
        }
        metadata.extend(pattern.as_deref().map(|pattern| (PATTERN_LABEL, pattern)));

        let fields = field_query.map(|query| self.fields.pairs(query.names())).transpose()?;
        visitor.visit_row(
            &LogRow { time_ns, line: if needs_line { line } else { "" }, metadata: &metadata },
            RecordInfo { line_bytes, order, run_key, has_value: value.is_some(), fields: fields.as_deref() },
        )
    }

    /// Loads a row's fields and applies the query's filters to them. Returns `None` if the line must be parsed.
    #[inline]
    fn match_fields(&mut self, row: usize, time_ns: i64) -> Result<Option<FieldMatch>, Error> {
        let Some(query) = self.field_query else { return Ok(None) };
        if !self.fields.load(&mut self.lines, row, time_ns)? {
            return Ok(None);
        }

        let pairs =
            if query.has_conditions() { self.fields.pairs(query.names())? } else { FieldPairs::new() };
        Ok(Some(query.evaluate(&pairs)))
    }

    /// Returns the key that a row shares with equivalent rows. `field_query` is set if its fields replace its line.
    #[inline]
    fn run_key(
        &mut self,
        row: usize,
        time_ns: i64,
        field_query: Option<StreamFieldQuery<'_>>,
    ) -> Result<Option<u64>, Error> {
        let Some(metadata_code) = self.metadata.value_code(row, &self.read_names)? else { return Ok(None) };
        let reads_text = self.query.reads.text == TextUsage::Full;

        Ok(match (self.patterns.is_some(), reads_text) {
            (false, false) => Some(metadata_code),
            (false, true) => field_query.and_then(|query| self.fields.run_key(&query, metadata_code)),
            (true, false) if self.template_pattern(row, time_ns)?.is_some() => {
                PatternCache::run_key(&self.lines, row, metadata_code)
            }
            (true, _) => None,
        })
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
