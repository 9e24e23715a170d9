//! Uniform access to spans in memory, in blocks and in rollups.

use std::borrow::Cow;
use std::ops::{ControlFlow, Range};
use std::slice::from_ref;

use tricord_model::{HeadSampling, SpanRecord, TraceId, protobuf};
use tricord_storage::traces::{
    ContextVisitor, LongTraces, Rollup, SpanBlock, SpanContext, SpanPart, Wanted, column,
};
use tricord_storage::{self as storage, Reader};
use tricord_traceql::Filter;
use tricord_traceql::ast::{Attribute, Intrinsic, Scope};
use tricord_traceql::columns::{Column, Columns};
use tricord_traceql::rows::Rows;
use tricord_traceql::spans::Values;
use tricord_traceql::value::{Kind, Status, Value};

use super::records::{Records, any_values, field_of_context, of_context};

/// The range in which to search for other spans of a trace.
#[derive(Clone, Copy)]
pub(super) enum LookupRange {
    /// The window of the current batch.
    SameWindow,
    /// The scanned time range, extended by `reach_ns` on both sides.
    Nearby,
    /// All retained data before `Nearby`.
    Older,
}

/// Returns whether a trace has no spans outside the current batch in the given range.
pub(super) type IsTraceCompleteFn<'a> = &'a dyn Fn(&TraceId, LookupRange) -> Result<bool, storage::Error>;

/// Callback that receives a batch and the time range of its window in nanoseconds, and returns whether to
/// continue the scan.
pub(super) type Visitor<'v> = &'v mut dyn FnMut(
    SpanSource<'_>,
    Range<u64>,
    IsTraceCompleteFn<'_>,
) -> Result<ControlFlow<()>, storage::Error>;

/// Read access to stored spans. Tests implement it in memory.
pub(super) trait Spans {
    /// Visits the spans of one trace that start in `range`, a few megabytes at a time. A span may be visited
    /// twice.
    fn trace_parts(
        &self,
        id: &TraceId,
        range: (u64, u64),
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), storage::Error>,
    ) -> Result<(), storage::Error>;

    /// Visits the batches that may contain spans that start in `range` and satisfy `predicate`, newest window
    /// first. `reach_ns` extends the range for [`LookupRange::Nearby`].
    fn parts(
        &self,
        range: (u64, u64),
        reach_ns: u64,
        wanted: &Wanted,
        visit: Visitor<'_>,
    ) -> Result<(), storage::Error>;

    /// Returns the traces with a long span that crosses the start or the end of the range.
    fn long_traces(&self, range: (u64, u64)) -> Result<LongTraces, storage::Error>;

    /// Visits the resource and scope of the spans that start in `range`. A context may be visited more than
    /// once.
    fn contexts(&self, range: (u64, u64), visit: ContextVisitor<'_>) -> Result<(), storage::Error>;
}

impl Spans for Reader {
    fn trace_parts(
        &self,
        id: &TraceId,
        (start_ns, end_ns): (u64, u64),
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), storage::Error>,
    ) -> Result<(), storage::Error> {
        self.trace_parts(id, start_ns, end_ns, visit)
    }

    fn parts(
        &self,
        range: (u64, u64),
        reach_ns: u64,
        wanted: &Wanted,
        visit: Visitor<'_>,
    ) -> Result<(), storage::Error> {
        self.span_parts(range, reach_ns, wanted, &mut |part, beside| {
            let part = match part {
                SpanPart::Records(spans) => SpanSource::Records(spans),
                SpanPart::Block(block) => SpanSource::Block(block),
                SpanPart::Rollup(rollup) => SpanSource::Rollup(rollup),
            };
            visit(part, beside.window_ns(), &|id, lookup| match lookup {
                LookupRange::SameWindow => beside.is_alone(id, false),
                LookupRange::Nearby => beside.is_alone(id, true),
                LookupRange::Older => beside.has_older_spans(id).map(|has_older| !has_older),
            })
        })
    }

    fn long_traces(&self, range: (u64, u64)) -> Result<LongTraces, storage::Error> {
        Reader::long_traces(self, range)
    }

    fn contexts(&self, range: (u64, u64), visit: ContextVisitor<'_>) -> Result<(), storage::Error> {
        self.span_contexts(range, visit)
    }
}

/// Returns the predicate that a block must satisfy to contain a span that passes `filter`.
pub(super) fn wanted(filter: Option<&Filter>) -> Wanted {
    Wanted::new(filter.map(Filter::texts).unwrap_or_default())
}

/// A batch of spans that are stored together.
pub(super) enum SpanSource<'a> {
    /// Sorted by trace ID.
    Records(&'a [SpanRecord]),
    Block(Box<SpanBlock<'a>>),
    /// Span counts without rows. Returned only if the predicate permits rollups.
    Rollup(&'a Rollup),
}

impl SpanSource<'_> {
    /// Returns the number of spans. For a rollup, returns the number of cells, which is its read cost.
    pub(super) fn count(&self) -> usize {
        match self {
            Self::Records(spans) => spans.len(),
            Self::Block(block) => block.rows(),
            Self::Rollup(rollup) => rollup.cells(),
        }
    }

    /// Returns each trace ID with its row range.
    pub(super) fn traces(&self) -> Vec<(TraceId, Range<usize>)> {
        match self {
            Self::Records(spans) => {
                let mut end = 0;
                let chunks = spans.chunk_by(|a, b| a.trace_id == b.trace_id);
                let trace = |of: &[SpanRecord]| {
                    end += of.len();
                    (of[0].trace_id, end - of.len()..end)
                };
                chunks.map(trace).collect()
            }
            Self::Block(block) => block.traces().to_vec(),
            Self::Rollup(_) => Vec::new(),
        }
    }

    /// Returns the number of traces that each trace represents, including itself. Returns `None` if the batch
    /// was not sampled.
    pub(super) fn counts(&self) -> Option<&[u32]> {
        if let Self::Block(block) = self { block.counts() } else { None }
    }

    /// Returns the start time of the span in `row`.
    pub(super) fn start_ns(&self, row: usize) -> u64 {
        match self {
            Self::Records(spans) => spans[row].start_ns,
            Self::Block(block) => block.heads()[row].start_ns,
            Self::Rollup(_) => 0,
        }
    }

    /// Returns the complete spans in `rows`.
    pub(super) fn spans(&mut self, rows: Range<usize>) -> Result<Cow<'_, [SpanRecord]>, storage::Error> {
        match self {
            Self::Records(spans) => Ok(Cow::Borrowed(&spans[rows])),
            Self::Block(block) => {
                let mut spans = Vec::with_capacity(rows.len());
                block.spans(rows, &mut spans)?;
                Ok(Cow::Owned(spans))
            }
            Self::Rollup(_) => Ok(Cow::Borrowed(&[])),
        }
    }

    /// Returns the rows that start in the range and pass `filter`. The filter must not depend on other spans
    /// of the trace.
    pub(super) fn matching(
        &mut self,
        filter: Option<&Filter>,
        (start_ns, end_ns): (u64, u64),
    ) -> Result<Rows, storage::Error> {
        let range = start_ns..=end_ns;
        match self {
            Self::Records(spans) => Ok(Rows::of(spans.len(), |row| {
                let span = from_ref(&spans[row]);
                range.contains(&span[0].start_ns)
                    && filter.is_none_or(|filter| filter.holds_alone(&Records(span), 0))
            })),
            Self::Block(block) => {
                let (heads, starts) = (block.heads(), block.starts());
                let mut rows = match range.contains(&starts.0) && range.contains(&starts.1) {
                    true => Rows::all(heads.len()),
                    false => Rows::of(heads.len(), |row| range.contains(&heads[row].start_ns)),
                };
                if let Some(filter) = filter {
                    rows.and(&passing(block, filter)?);
                }
                Ok(rows)
            }
            Self::Rollup(_) => Ok(Rows::none(0)),
        }
    }
}

/// Returns the rows of a block that pass `filter`.
fn passing(block: &mut SpanBlock<'_>, filter: &Filter) -> Result<Rows, storage::Error> {
    let (mut rows, is_sure) = filter.rows(&mut Columnar(block))?;
    // Decode the rows that the columns could not decide, and the rows that are stored verbatim.
    let unsure: Vec<usize> = if is_sure { Vec::new() } else { rows.iter().collect() };
    let mut span = Vec::new();
    for row in unsure.into_iter().chain(block.whole()?) {
        span.clear();
        block.spans(row..row + 1, &mut span)?;
        rows.set(row, filter.holds_alone(&Records(&span), 0));
    }
    Ok(rows)
}

/// Exposes a span block to the TraceQL evaluator as columns.
pub(super) struct Columnar<'b, 'a>(pub(super) &'b mut SpanBlock<'a>);

impl Columnar<'_, '_> {
    /// Reads a string column and converts each distinct string with `value`. Rows without a value use the
    /// empty string.
    fn texts(
        &mut self,
        name: &str,
        value: impl Fn(&str) -> Value<'static>,
    ) -> Result<Column, storage::Error> {
        let Some(texts) = self.0.column(name)? else {
            return Ok(Column { codes: vec![0; self.0.rows()], values: vec![value("").into()] });
        };
        let values = std::iter::once("").chain(texts.values.iter().map(String::as_str));
        Ok(Column { codes: texts.codes, values: values.map(|text| value(text).into()).collect() })
    }

    /// Merges the per-type columns of a span attribute. Code 0 means that the attribute is absent.
    fn attribute(&mut self, key: &str) -> Result<Column, storage::Error> {
        let mut all = Column { codes: vec![0; self.0.rows()], values: vec![Values::default()] };
        for kind in [column::TEXT, column::INT, column::FLOAT, column::BOOL, column::OTHER] {
            let Some(texts) = self.0.column(&format!("{}{key}", char::from(kind)))? else { continue };
            let before = all.values.len() as u32 - 1;
            for (code, own) in all.codes.iter_mut().zip(&texts.codes).filter(|(_, own)| **own > 0) {
                *code = before + own;
            }
            all.values.extend(texts.values.into_iter().map(|text| attribute_value(kind, text)));
        }
        Ok(all)
    }

    /// Builds a column from each row's resource and scope.
    fn of_contexts(&self, value: impl Fn(&[u8], &[u8]) -> Values<'static>) -> Column {
        let codes = self.0.heads().iter().map(|head| head.context).collect();
        let contexts = self.0.contexts().iter();
        Column { codes, values: contexts.map(|of| value(&of.resource, &of.scope)).collect() }
    }

    /// Builds a column of resource or scope schema URLs.
    fn schemas(&self, url: impl Fn(&SpanContext) -> &str) -> Column {
        let codes = self.0.heads().iter().map(|head| head.context).collect();
        let value = |context| Value::Text(url(context).to_owned().into()).into();
        Column { codes, values: self.0.contexts().iter().map(value).collect() }
    }

    /// Builds a column with a separate value for each row.
    fn each(&self, value: impl Fn(usize) -> Value<'static>) -> Column {
        let rows = 0..self.0.rows();
        Column {
            codes: rows.clone().map(|row| row as u32).collect(),
            values: rows.map(|row| value(row).into()).collect(),
        }
    }
}

fn attribute_value(kind: u8, text: String) -> Values<'static> {
    match kind {
        column::TEXT => Value::Text(text.into()).into(),
        column::INT => Value::Int(text.parse().unwrap_or(0)).into(),
        column::FLOAT => Value::Float(text.parse().unwrap_or(0.0)).into(),
        column::BOOL => Value::Bool(text != "0").into(),
        _ => {
            let key_value = hex::decode(&text).unwrap_or_default();
            any_values(protobuf::bytes(&key_value, 2)).into_owned()
        }
    }
}

fn id(bytes: &[u8]) -> Value<'static> {
    Value::Text(hex::encode(bytes).into())
}

impl Columns for Columnar<'_, '_> {
    type Error = storage::Error;

    fn count(&self) -> usize {
        self.0.rows()
    }

    fn column(&mut self, attribute: &Attribute) -> Result<Option<Column>, storage::Error> {
        let text = |text: &str| Value::Text(text.to_owned().into());
        let number = |text: &str| text.parse().unwrap_or(0);
        Ok(Some(match attribute {
            Attribute::Intrinsic(field) => match field {
                Intrinsic::Name => self.texts(column::NAME, text)?,
                Intrinsic::StatusMessage => self.texts(column::MESSAGE, text)?,
                Intrinsic::TraceState => self.texts(column::STATE, text)?,
                Intrinsic::StartTime => self.each(|row| time(self.0.heads()[row].start_ns)),
                Intrinsic::EndTime => self.each(|row| time(self.0.heads()[row].end_ns)),
                Intrinsic::Status => {
                    self.texts(column::CODE, |text| Value::Status(Status::of_number(number(text))))?
                }
                Intrinsic::Kind => {
                    self.texts(column::KIND, |text| Value::Kind(Kind::of_number(number(text))))?
                }
                Intrinsic::SpanId => self.each(|row| id(&self.0.heads()[row].id)),
                Intrinsic::ParentId => self.each(|row| id(&self.0.heads()[row].parent.unwrap_or_default())),
                Intrinsic::Duration => self.each(|row| Value::Duration(duration(self.0, row))),
                Intrinsic::TraceId => {
                    let traces = self.0.traces();
                    let rows =
                        traces.iter().zip(0u32..).flat_map(|((_, rows), at)| rows.clone().map(move |_| at));
                    let trace = |(id, _): &(TraceId, _)| {
                        Value::Text(id.to_string().trim_start_matches('0').to_owned().into()).into()
                    };
                    Column { codes: rows.collect(), values: traces.iter().map(trace).collect() }
                }
                Intrinsic::ScopeName | Intrinsic::ScopeVersion => {
                    self.of_contexts(|_, scope| field_of_context(*field, scope))
                }
                Intrinsic::ResourceSchema => self.schemas(|context| &context.resource_schema_url),
                Intrinsic::ScopeSchema => self.schemas(|context| &context.scope_schema_url),
                _ => return Ok(None),
            },
            Attribute::Named(Scope::Span, key) => self.attribute(key)?,
            Attribute::Named(Scope::Any, key) => {
                let (mut own, resources) = (
                    self.attribute(key)?,
                    self.of_contexts(|resource, _| of_context(Scope::Any, key, resource)),
                );
                let before = own.values.len() as u32;
                for (code, resource) in
                    own.codes.iter_mut().zip(resources.codes).filter(|(code, _)| **code == 0)
                {
                    *code = before + resource;
                }
                own.values.extend(resources.values);
                own
            }
            Attribute::Named(scope @ (Scope::Resource | Scope::Instrumentation), key) => {
                self.of_contexts(|resource, of| {
                    of_context(*scope, key, if *scope == Scope::Resource { resource } else { of })
                })
            }
            Attribute::Named(Scope::Event | Scope::Link, _) | Attribute::OfParent(_) => return Ok(None),
        }))
    }

    fn roots(&self) -> Rows {
        let heads = self.0.heads();
        Rows::of(heads.len(), |row| heads[row].parent.is_none_or(|parent| parent == [0; 8]))
    }

    fn durations(&self) -> Vec<i64> {
        (0..self.0.rows()).map(|row| duration(self.0, row)).collect()
    }

    fn starts(&self) -> Vec<u64> {
        self.0.heads().iter().map(|head| head.start_ns).collect()
    }

    fn weights(&mut self) -> Result<Option<Vec<u64>>, storage::Error> {
        let Some(states) = self.0.column(column::STATE)? else { return Ok(None) };
        let sampling: Vec<HeadSampling> =
            states.values.iter().map(|state| HeadSampling::read(state)).collect();
        if sampling.iter().all(|of| of.is_of_all()) {
            return Ok(None);
        }
        let rows = self.0.traces().iter().flat_map(|(id, rows)| rows.clone().map(move |row| (id, row)));
        let weight = |(id, row): (&TraceId, usize)| {
            // Code 0 means that the span has no trace state.
            let code = states.codes[row].checked_sub(1);
            code.map_or(1, |code| sampling[code as usize].weight(id))
        };
        Ok(Some(rows.map(weight).collect()))
    }
}

fn time(nanos: u64) -> Value<'static> {
    Value::Int(i64::try_from(nanos).unwrap_or(i64::MAX))
}

fn duration(block: &SpanBlock<'_>, row: usize) -> i64 {
    let head = &block.heads()[row];
    i64::try_from(head.end_ns.saturating_sub(head.start_ns)).unwrap_or(i64::MAX)
}
