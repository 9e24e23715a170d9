//! Uniform access to spans in memory, in blocks and in rollups.

use std::borrow::Cow;
use std::ops::{ControlFlow, Range};
use std::slice::from_ref;

use tricord_model::{HeadSampling, SpanRecord, TraceId, protobuf};
use tricord_storage::traces::{
    BlockPredicate, ContextVisitor, LongTraces, SpanBatch, SpanBlock, SpanContext, SpanRollup, column,
};
use tricord_storage::{self as storage, StoreReader};
use tricord_traceql::SpanFilter;
use tricord_traceql::ast::{Attribute, Intrinsic, Scope};
use tricord_traceql::columns::{DictionaryColumn, SpanColumns, time_value};
use tricord_traceql::rows::RowSet;
use tricord_traceql::spans::AttributeValues;
use tricord_traceql::value::{Kind, Status, Value};

use super::records::{RecordSpans, decode_any_value, owned_context_values, owned_scope_field};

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
pub(super) type BatchVisitor<'v> = &'v mut dyn FnMut(
    ScanBatch<'_>,
    Range<u64>,
    IsTraceCompleteFn<'_>,
) -> Result<ControlFlow<()>, storage::Error>;

/// Read access to stored spans. Tests implement it in memory.
pub(super) trait SpanReader {
    /// Visits the spans of one trace that start in `range`, a few megabytes at a time. A span may be visited
    /// twice.
    fn visit_trace(
        &self,
        id: &TraceId,
        range: (u64, u64),
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), storage::Error>,
    ) -> Result<(), storage::Error>;

    /// Visits the batches that may contain spans that start in `range` and satisfy `predicate`, newest window
    /// first. `reach_ns` extends the range for [`LookupRange::Nearby`].
    fn visit_batches(
        &self,
        range: (u64, u64),
        reach_ns: u64,
        predicate: &BlockPredicate,
        visit: BatchVisitor<'_>,
    ) -> Result<(), storage::Error>;

    /// Returns the traces that have a span which is longer than `TRACE_REACH_NS` and crosses the start or the
    /// end of the range.
    fn long_traces(&self, range: (u64, u64)) -> Result<LongTraces, storage::Error>;

    /// Visits the resource and scope of the spans that start in `range`. A context may be visited more than
    /// once.
    fn visit_contexts(&self, range: (u64, u64), visit: ContextVisitor<'_>) -> Result<(), storage::Error>;
}

impl SpanReader for StoreReader {
    fn visit_trace(
        &self,
        id: &TraceId,
        (start_ns, end_ns): (u64, u64),
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), storage::Error>,
    ) -> Result<(), storage::Error> {
        self.visit_trace_spans(id, start_ns, end_ns, visit)
    }

    fn visit_batches(
        &self,
        range: (u64, u64),
        reach_ns: u64,
        predicate: &BlockPredicate,
        visit: BatchVisitor<'_>,
    ) -> Result<(), storage::Error> {
        self.scan_span_batches(range, reach_ns, predicate, &mut |batch, neighbors| {
            let batch = match batch {
                SpanBatch::Records(spans) => ScanBatch::Records(spans),
                SpanBatch::Block(block) => ScanBatch::Block(block),
                SpanBatch::Rollup(rollup) => ScanBatch::Rollup(rollup),
            };
            visit(batch, neighbors.window_ns(), &|id, lookup| match lookup {
                LookupRange::SameWindow => neighbors.is_only_in_batch(id, false),
                LookupRange::Nearby => neighbors.is_only_in_batch(id, true),
                LookupRange::Older => neighbors.has_older_spans(id).map(|has_older| !has_older),
            })
        })
    }

    fn long_traces(&self, range: (u64, u64)) -> Result<LongTraces, storage::Error> {
        StoreReader::long_traces(self, range)
    }

    fn visit_contexts(&self, range: (u64, u64), visit: ContextVisitor<'_>) -> Result<(), storage::Error> {
        self.visit_span_contexts(range, visit)
    }
}

/// Returns the predicate that a block must satisfy to contain a span that passes `filter`.
pub(super) fn block_predicate(filter: Option<&SpanFilter>) -> BlockPredicate {
    BlockPredicate::new(filter.map(SpanFilter::required_strings).unwrap_or_default())
}

/// A batch of spans that are stored together.
pub(super) enum ScanBatch<'a> {
    /// Sorted by trace ID.
    Records(&'a [SpanRecord]),
    Block(Box<SpanBlock<'a>>),
    /// Span counts without rows. Returned only if the predicate permits rollups.
    Rollup(&'a SpanRollup),
}

impl ScanBatch<'_> {
    /// Returns the number of spans. For a rollup, returns the number of cells, which is its read cost.
    pub(super) fn count(&self) -> usize {
        match self {
            Self::Records(spans) => spans.len(),
            Self::Block(block) => block.rows(),
            Self::Rollup(rollup) => rollup.cell_count(),
        }
    }

    /// Returns each trace ID with its row range.
    pub(super) fn traces(&self) -> Vec<(TraceId, Range<usize>)> {
        match self {
            Self::Records(spans) => {
                let mut end = 0;
                let chunks = spans.chunk_by(|a, b| a.trace_id == b.trace_id);
                let trace = |spans: &[SpanRecord]| {
                    end += spans.len();
                    (spans[0].trace_id, end - spans.len()..end)
                };
                chunks.map(trace).collect()
            }
            Self::Block(block) => block.traces().to_vec(),
            Self::Rollup(_) => Vec::new(),
        }
    }

    /// Returns each trace's sampling weight: the number of traces that it represents, including itself.
    /// Returns `None` if the batch was not sampled.
    pub(super) fn trace_weights(&self) -> Option<&[u32]> {
        if let Self::Block(block) = self { block.weights() } else { None }
    }

    /// Returns the start time of the span in `row`.
    pub(super) fn start_ns(&self, row: usize) -> u64 {
        match self {
            Self::Records(spans) => spans[row].start_ns,
            Self::Block(block) => block.headers()[row].start_ns,
            Self::Rollup(_) => 0,
        }
    }

    /// Returns the complete spans in `rows`.
    pub(super) fn spans(&mut self, rows: Range<usize>) -> Result<Cow<'_, [SpanRecord]>, storage::Error> {
        match self {
            Self::Records(spans) => Ok(Cow::Borrowed(&spans[rows])),
            Self::Block(block) => {
                let mut spans = Vec::with_capacity(rows.len());
                block.decode_spans(rows, &mut spans)?;
                Ok(Cow::Owned(spans))
            }
            Self::Rollup(_) => Ok(Cow::Borrowed(&[])),
        }
    }

    /// Returns the rows that start in the range and pass `filter`. The filter must not depend on other spans
    /// of the trace.
    pub(super) fn matching_rows(
        &mut self,
        filter: Option<&SpanFilter>,
        (start_ns, end_ns): (u64, u64),
    ) -> Result<RowSet, storage::Error> {
        let range = start_ns..=end_ns;
        match self {
            Self::Records(spans) => Ok(RowSet::from_predicate(spans.len(), |row| {
                let span = from_ref(&spans[row]);
                range.contains(&span[0].start_ns)
                    && filter.is_none_or(|filter| filter.matches_locally(&RecordSpans(span), 0))
            })),
            Self::Block(block) => {
                let headers = block.headers();
                let start_range = block.start_range();
                let mut rows = match range.contains(&start_range.0) && range.contains(&start_range.1) {
                    true => RowSet::all(headers.len()),
                    false => {
                        RowSet::from_predicate(headers.len(), |row| range.contains(&headers[row].start_ns))
                    }
                };

                if let Some(filter) = filter {
                    rows.intersect_with(&filter_block(block, filter)?);
                }
                Ok(rows)
            }
            Self::Rollup(_) => Ok(RowSet::none(0)),
        }
    }
}

/// Returns the rows of a block that pass `filter`.
fn filter_block(block: &mut SpanBlock<'_>, filter: &SpanFilter) -> Result<RowSet, storage::Error> {
    let (mut rows, is_exact) = filter.matching_rows(&mut BlockColumns(block))?;
    // Decode the rows that the columns could not decide, and the rows that are stored verbatim.
    let undecided: Vec<usize> = if is_exact { Vec::new() } else { rows.iter().collect() };
    let mut span = Vec::new();
    for row in undecided.into_iter().chain(block.verbatim_rows()?) {
        span.clear();
        block.decode_spans(row..row + 1, &mut span)?;
        rows.set(row, filter.matches_locally(&RecordSpans(&span), 0));
    }
    Ok(rows)
}

/// Exposes a span block to the TraceQL evaluator as columns.
pub(super) struct BlockColumns<'b, 'a>(pub(super) &'b mut SpanBlock<'a>);

impl BlockColumns<'_, '_> {
    /// Reads a string column and converts each distinct string with `value`. Rows without a value use the
    /// empty string.
    fn string_column(
        &mut self,
        name: &str,
        value: impl Fn(&str) -> Value<'static>,
    ) -> Result<DictionaryColumn, storage::Error> {
        let Some(strings) = self.0.column(name)? else {
            return Ok(DictionaryColumn { codes: vec![0; self.0.rows()], values: vec![value("").into()] });
        };
        let values = std::iter::once("").chain(strings.values.iter().map(String::as_str));
        Ok(DictionaryColumn { codes: strings.codes, values: values.map(|text| value(text).into()).collect() })
    }

    /// Merges the per-type columns of a span attribute. Code 0 means that the attribute is absent.
    fn attribute_column(&mut self, key: &str) -> Result<DictionaryColumn, storage::Error> {
        let mut merged =
            DictionaryColumn { codes: vec![0; self.0.rows()], values: vec![AttributeValues::default()] };
        for kind in [column::TEXT, column::INT, column::FLOAT, column::BOOL, column::OTHER] {
            let Some(strings) = self.0.column(&format!("{}{key}", char::from(kind)))? else { continue };
            let offset = merged.values.len() as u32 - 1;
            for (code, typed_code) in
                merged.codes.iter_mut().zip(&strings.codes).filter(|(_, typed_code)| **typed_code > 0)
            {
                *code = offset + typed_code;
            }
            merged.values.extend(strings.values.into_iter().map(|text| attribute_value(kind, text)));
        }
        Ok(merged)
    }

    /// Builds a column from each row's resource and scope.
    fn context_column(&self, value: impl Fn(&[u8], &[u8]) -> AttributeValues<'static>) -> DictionaryColumn {
        let codes = self.0.headers().iter().map(|header| header.context).collect();
        let contexts = self.0.contexts().iter();
        DictionaryColumn {
            codes,
            values: contexts.map(|context| value(&context.resource, &context.scope)).collect(),
        }
    }

    /// Builds a column of resource or scope schema URLs.
    fn schema_column(&self, url: impl Fn(&SpanContext) -> &str) -> DictionaryColumn {
        let codes = self.0.headers().iter().map(|header| header.context).collect();
        let value = |context| Value::Text(url(context).to_owned().into()).into();
        DictionaryColumn { codes, values: self.0.contexts().iter().map(value).collect() }
    }

    /// Builds a column with a separate value for each row.
    fn per_row_column(&self, value: impl Fn(usize) -> Value<'static>) -> DictionaryColumn {
        let rows = 0..self.0.rows();
        DictionaryColumn {
            codes: rows.clone().map(|row| row as u32).collect(),
            values: rows.map(|row| value(row).into()).collect(),
        }
    }
}

fn attribute_value(kind: u8, text: String) -> AttributeValues<'static> {
    match kind {
        column::TEXT => Value::Text(text.into()).into(),
        column::INT => Value::Int(text.parse().unwrap_or(0)).into(),
        column::FLOAT => Value::Float(text.parse().unwrap_or(0.0)).into(),
        column::BOOL => Value::Bool(text != "0").into(),
        _ => {
            let key_value = hex::decode(&text).unwrap_or_default();
            decode_any_value(protobuf::bytes(&key_value, 2)).into_owned()
        }
    }
}

fn id_value(bytes: &[u8]) -> Value<'static> {
    Value::Text(hex::encode(bytes).into())
}

impl SpanColumns for BlockColumns<'_, '_> {
    type Error = storage::Error;

    fn row_count(&self) -> usize {
        self.0.rows()
    }

    fn column(&mut self, attribute: &Attribute) -> Result<Option<DictionaryColumn>, storage::Error> {
        let text = |text: &str| Value::Text(text.to_owned().into());
        let number = |text: &str| text.parse().unwrap_or(0);

        Ok(Some(match attribute {
            Attribute::Intrinsic(field) => match field {
                Intrinsic::Name => self.string_column(column::NAME, text)?,
                Intrinsic::StatusMessage => self.string_column(column::MESSAGE, text)?,
                Intrinsic::TraceState => self.string_column(column::STATE, text)?,
                Intrinsic::StartTime => self.per_row_column(|row| time_value(self.0.headers()[row].start_ns)),
                Intrinsic::EndTime => self.per_row_column(|row| time_value(self.0.headers()[row].end_ns)),
                Intrinsic::Status => {
                    self.string_column(column::CODE, |text| Value::Status(Status::of_number(number(text))))?
                }
                Intrinsic::Kind => {
                    self.string_column(column::KIND, |text| Value::Kind(Kind::of_number(number(text))))?
                }
                Intrinsic::SpanId => self.per_row_column(|row| id_value(&self.0.headers()[row].id)),
                Intrinsic::ParentId => {
                    self.per_row_column(|row| id_value(&self.0.headers()[row].parent.unwrap_or_default()))
                }
                Intrinsic::Duration => self.per_row_column(|row| Value::Duration(duration(self.0, row))),
                Intrinsic::TraceId => {
                    let traces = self.0.traces();
                    let rows = traces
                        .iter()
                        .zip(0u32..)
                        .flat_map(|((_, rows), index)| rows.clone().map(move |_| index));
                    let trace = |(id, _): &(TraceId, _)| {
                        Value::Text(id.to_string().trim_start_matches('0').to_owned().into()).into()
                    };
                    DictionaryColumn { codes: rows.collect(), values: traces.iter().map(trace).collect() }
                }
                Intrinsic::ScopeName | Intrinsic::ScopeVersion => {
                    self.context_column(|_, scope| owned_scope_field(*field, scope))
                }
                Intrinsic::ResourceSchema => self.schema_column(|context| &context.resource_schema_url),
                Intrinsic::ScopeSchema => self.schema_column(|context| &context.scope_schema_url),
                _ => return Ok(None),
            },
            Attribute::Named(Scope::Span, key) => self.attribute_column(key)?,
            Attribute::Named(Scope::Any, key) => {
                let mut merged = self.attribute_column(key)?;
                let resources =
                    self.context_column(|resource, _| owned_context_values(Scope::Any, key, resource));
                let offset = merged.values.len() as u32;
                for (code, resource) in
                    merged.codes.iter_mut().zip(resources.codes).filter(|(code, _)| **code == 0)
                {
                    *code = offset + resource;
                }
                merged.values.extend(resources.values);
                merged
            }
            Attribute::Named(scope @ (Scope::Resource | Scope::Instrumentation), key) => {
                self.context_column(|resource, scope_message| {
                    owned_context_values(
                        *scope,
                        key,
                        if *scope == Scope::Resource { resource } else { scope_message },
                    )
                })
            }
            Attribute::Named(Scope::Event | Scope::Link, _) | Attribute::OfParent(_) => return Ok(None),
        }))
    }

    fn roots(&self) -> RowSet {
        let headers = self.0.headers();
        RowSet::from_predicate(headers.len(), |row| headers[row].parent.is_none_or(|parent| parent == [0; 8]))
    }

    fn durations(&self) -> Vec<i64> {
        (0..self.0.rows()).map(|row| duration(self.0, row)).collect()
    }

    fn start_times(&self) -> Vec<u64> {
        self.0.headers().iter().map(|header| header.start_ns).collect()
    }

    fn end_times(&self) -> Vec<u64> {
        self.0.headers().iter().map(|header| header.end_ns).collect()
    }

    fn weights(&mut self) -> Result<Option<Vec<u64>>, storage::Error> {
        let Some(states) = self.0.column(column::STATE)? else { return Ok(None) };
        let sampling: Vec<HeadSampling> =
            states.values.iter().map(|state| HeadSampling::from_trace_state(state)).collect();
        if sampling.iter().all(|head_sampling| head_sampling.keeps_all()) {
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

fn duration(block: &SpanBlock<'_>, row: usize) -> i64 {
    let header = &block.headers()[row];
    i64::try_from(header.end_ns.saturating_sub(header.start_ns)).unwrap_or(i64::MAX)
}
