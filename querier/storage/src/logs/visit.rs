//! Passes the records of a chunk or block to a visitor, decoding only the parts that the query needs.

use tricord_logql::pipeline::{Amount, Reads, Shortener, Text, Weighed};
use tricord_model::LogRow;
use tricord_model::logs::{LogsChunk, PATTERN};

use super::minutes::Sums;
use super::reader::{Block, Place, Source, within};
use super::{Alike, Beside, Deletes, LogsQuery, LogsVisitor};
use crate::columns::metadata::{Metadata, Names, Pairs, Values};
use crate::events::{BlockShorts, Heads, Lengths, Lines, Passes, Patterns, Searcher, Shorts, pattern, text};
use crate::window::keys::{self, Section};
use crate::{Error, Reader};

impl Reader {
    pub(super) fn visit(
        &self,
        query: &LogsQuery,
        window: (i64, i64),
        source: Source<'_>,
        (shorts, sums): (&mut Shorts<'_>, &mut Sums),
        visitor: &mut dyn LogsVisitor,
    ) -> Result<(), Error> {
        match source.place {
            Place::Chunk(chunk, wanted) => {
                sums.tell(visitor)?;
                visit_chunk(query, window, (&chunk, &wanted), source.order, visitor)
            }
            Place::Block(block) => match &block.minutes {
                Some(minutes) if !minutes.others.iter().any(|name| query.reads.has(name)) => {
                    let disk = self.disk(block.of, block.handle.id);
                    disk.told(sums.add(query, &block, minutes, visitor))
                }
                _ => {
                    sums.tell(visitor)?;
                    self.visit_block(query, &block, source.order, (shorts, visitor))
                }
            },
        }
    }

    fn visit_block(
        &self,
        query: &LogsQuery,
        block: &Block<'_>,
        order: u64,
        (shorts, visitor): (&mut Shorts<'_>, &mut dyn LogsVisitor),
    ) -> Result<(), Error> {
        let Block { handle, of, number, header, tombstones, .. } = block;
        let (disk, reads) = (self.disk(*of, handle.id), &query.reads);
        let heads = disk.block(keys::DATA, Section::LogHeads, *number)?;
        let texts = disk.block(keys::DATA, Section::LogTexts, *number)?;
        let metadata = disk.told(Metadata::read(header, &texts))?;
        let lengths = match reads.text {
            Text::Length => Some(disk.told(Lengths::read(header, &heads))?),
            _ => None,
        };
        let read = metadata.names(|name| reads.has(name));
        let heads = disk.told(Heads::read(header, &heads))?;
        let mut rows = Rows {
            query,
            all: metadata.names(|_| true),
            read,
            filtered: metadata.names(|name| reads.filtered.iter().any(|filtered| filtered == name)),
            metadata,
            lengths,
            lines: disk.told(Lines::read(header, &texts))?,
            search: Searcher::new(&query.lines),
            knows_alike: visitor.knows_alike(),
            deletes: Deletes::new(tombstones)?,
            amount: None,
            shorts: BlockShorts::default(),
            patterns: wants_pattern(reads).then(Patterns::default),
            line: Vec::new(),
            values: Values::default(),
        };
        for stream in block.streams() {
            let (times, wanted) = (&heads.times[stream.rows.clone()], visitor.times());
            let (from_ns, until_ns) =
                (query.start_ns.max(wanted.0), query.end_ns.min(wanted.1.saturating_add(1)));
            let first = stream.rows.start + times.partition_point(|time_ns| *time_ns < from_ns);
            let end = stream.rows.start + times.partition_point(|time_ns| *time_ns < until_ns);
            if first >= end {
                continue;
            }
            visitor.stream(&stream.labels);
            rows.deletes.set_stream(&stream.labels);
            // A stream label or metadata with the same name takes precedence over the parsed label, which
            // disables the numeric fast path.
            rows.amount = query.shortener.as_ref().and_then(Shortener::amount).filter(|amount| {
                stream.labels.get(amount.label()).is_none() && !rows.metadata.has(amount.label())
            });
            rows.metadata.enter(first..end);
            rows.lines.enter(first..end);
            for at in in_order(first..end, query.forward) {
                disk.told(rows.visit(at, heads.times[at], order | at as u64, shorts, visitor))?;
            }
        }
        Ok(())
    }
}

/// The decoders and buffers for scanning the rows of one block.
struct Rows<'a> {
    query: &'a LogsQuery,
    metadata: Metadata<'a>,
    all: Names,
    read: Names,
    filtered: Names,
    /// `None` unless the query reads only the lengths of lines.
    lengths: Option<Lengths>,
    lines: Lines<'a>,
    search: Searcher<'a>,
    knows_alike: bool,
    deletes: Deletes,
    /// The numeric label that the query unwraps or compares. `None` if there is none, or if a stream label or
    /// metadata has the same name.
    amount: Option<&'a Amount>,
    shorts: BlockShorts,
    /// `None` unless the query reads patterns.
    patterns: Option<Patterns>,
    line: Vec<u8>,
    values: Values,
}

impl Rows<'_> {
    fn visit(
        &mut self,
        at: usize,
        time_ns: i64,
        order: u64,
        shorts: &mut Shorts<'_>,
        visitor: &mut dyn LogsVisitor,
    ) -> Result<(), Error> {
        if !visitor.takes(time_ns, order) || (!self.deletes.is_empty() && self.is_deleted(at, time_ns)?) {
            return Ok(());
        }
        let reads = &self.query.reads;
        let line_bytes = self.lengths.as_ref().map_or(0, |lengths| lengths.get(at));
        let passes = self.search.passes(&mut self.lines, at, time_ns)?;
        if passes == Passes::No {
            return Ok(());
        }
        let weighed = match self.amount {
            Some(amount) => self.shorts.weigh(shorts, &mut self.lines, (at, time_ns), amount)?,
            None => None,
        };
        let kind = match passes {
            _ if weighed == Some(Weighed::No) => return Ok(()),
            Passes::Yes if self.knows_alike => self.metadata.kind(at, &self.read)?,
            _ => None,
        };
        let kind = match kind {
            Some(kind) if self.patterns.is_some() => {
                let is_shared = self.template_pattern(at, time_ns)?.is_some();
                Patterns::kind(&self.lines, at, kind).filter(|_| is_shared && reads.text != Text::Whole)
            }
            Some(kind) if reads.text == Text::Whole => {
                self.shorts.kind(shorts, &mut self.lines, at, (kind, weighed.is_some()))?
            }
            kind => kind,
        };
        if let Some(kind) = kind {
            let value = if let Some(Weighed::Yes(value)) = weighed { value } else { 0.0 };
            let alike = Alike { time_ns, records: 1, line_bytes: line_bytes as u64, order, value };
            if visitor.again(kind, alike) {
                return Ok(());
            }
        }
        if !reads.filtered.is_empty() {
            self.metadata.load(at, &self.filtered, &mut self.values)?;
            if !visitor.passes(&self.metadata.pairs(&self.values)?) {
                return Ok(());
            }
        }
        let pattern = self.pattern(at, time_ns)?;
        self.line.clear();
        let is_short = passes == Passes::Yes
            && reads.text == Text::Whole
            && self.shorts.append(shorts, &mut self.lines, (at, time_ns), &mut self.line)?;
        if !is_short && (passes == Passes::Perhaps || reads.text == Text::Whole) {
            self.lines.append(at, time_ns, &mut self.line)?;
        }
        let mut line = text(&self.line)?;
        if passes == Passes::Perhaps && !self.query.lines.passes(line) {
            return Ok(());
        }
        if reads.text != Text::Whole {
            line = "";
        }
        self.metadata.load(at, &self.read, &mut self.values)?;
        let mut metadata = self.metadata.pairs(&self.values)?;
        metadata.extend(pattern.as_deref().map(|pattern| (PATTERN, pattern)));
        let has_value = weighed.is_some();
        visitor.row(
            &LogRow { time_ns, line, metadata: &metadata },
            Beside { line_bytes, order, kind, has_value },
        )
    }

    /// Returns the pattern that a row shares with all rows of its template, if there is one.
    fn template_pattern(&mut self, at: usize, time_ns: i64) -> Result<Option<&str>, Error> {
        match &mut self.patterns {
            Some(patterns) => patterns.of(&mut self.lines, at, time_ns),
            None => Ok(None),
        }
    }

    /// Returns a row's log pattern, or `None` if the query does not read patterns.
    fn pattern(&mut self, at: usize, time_ns: i64) -> Result<Option<String>, Error> {
        if self.patterns.is_none() {
            return Ok(None);
        }
        if let Some(known) = self.template_pattern(at, time_ns)? {
            return Ok(Some(known.to_owned()));
        }
        let mut line = Vec::new();
        self.lines.append(at, time_ns, &mut line)?;
        text(&line).map(|line| Some(pattern(line)))
    }

    fn is_deleted(&mut self, at: usize, time_ns: i64) -> Result<bool, Error> {
        self.line.clear();
        self.lines.append(at, time_ns, &mut self.line)?;
        self.metadata.load(at, &self.all, &mut self.values)?;
        let metadata = &self.metadata.pairs(&self.values)?;
        Ok(self.deletes.hide(&LogRow { time_ns, line: text(&self.line)?, metadata }))
    }
}

/// Returns whether the query explicitly reads the pattern label.
pub(super) fn wants_pattern(reads: &Reads) -> bool {
    reads.metadata.as_ref().is_some_and(|names| names.iter().any(|name| name == PATTERN))
}

fn visit_chunk(
    query: &LogsQuery,
    window: (i64, i64),
    (chunk, wanted): (&LogsChunk, &[bool]),
    order: u64,
    visitor: &mut dyn LogsVisitor,
) -> Result<(), Error> {
    let reads = &query.reads;
    let (rows, mut pairs) = (chunk.open()?, Vec::new());
    // Group the rows by stream, because visitors do setup work for each stream.
    let mut places: Vec<(u32, u32)> = Vec::new();
    for ((stream, time_ns), at) in rows.heads().iter().zip(0..) {
        let is_wanted = wanted[*stream as usize] && query.covers(*time_ns, *time_ns);
        if is_wanted && within(window, *time_ns, *time_ns) {
            places.push((*stream, at));
        }
    }
    places.sort_unstable();
    for of in places.chunk_by(|a, b| a.0 == b.0) {
        visitor.stream(&chunk.streams()[of[0].0 as usize].labels);
        for at in in_order(of.iter().map(|(_, at)| *at), query.forward) {
            let has = |name: &str| reads.has(name);
            let (_, LogRow { time_ns, line, metadata }) = rows.row(at as usize, has, &mut pairs);
            let found = wants_pattern(reads).then(|| pattern(line));
            let with_pattern: Pairs<'_>;
            let metadata = match &found {
                Some(found) => {
                    with_pattern = metadata.iter().copied().chain([(PATTERN, found.as_str())]).collect();
                    &with_pattern
                }
                None => metadata,
            };
            let order = order | u64::from(at);
            if visitor.takes(time_ns, order)
                && (reads.filtered.is_empty() || visitor.passes(metadata))
                && query.lines.passes(line)
            {
                let read = if reads.text == Text::Whole { line } else { "" };
                let beside = Beside { line_bytes: line.len(), order, kind: None, has_value: false };
                visitor.row(&LogRow { time_ns, line: read, metadata }, beside)?;
            }
        }
    }
    Ok(())
}

/// Iterates over rows in the query's direction, so that the visitor sees the first results early.
fn in_order<T>(rows: impl DoubleEndedIterator<Item = T>, forward: bool) -> impl Iterator<Item = T> {
    let (mut from_start, mut from_end) = (None, None);
    if forward {
        from_start = Some(rows)
    } else {
        from_end = Some(rows.rev())
    }
    from_start.into_iter().flatten().chain(from_end.into_iter().flatten())
}
