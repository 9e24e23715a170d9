//! Reduces spans to the service, start, duration and outcome of each request.

use std::ops::ControlFlow;

use bytes::Bytes;
use foldhash::HashMap;
use tricord_fragment::operation_stats::service_labels;
use tricord_model::captures::is_capture_resource;
use tricord_model::duration_buckets::bucket_index;
use tricord_model::{Labels, SpanRecord, span_weight};

use super::rollup::RollupFields;
use super::{DistinctSpans, DistinctSpansVisitor, LazySpanBlock, column};
use crate::generation::CacheWeight;
use crate::{Error, resource_labels};

/// Values of OTLP's enumerations.
const KIND_SERVER: u64 = 2;
const KIND_CONSUMER: u64 = 5;
const OUTBOUND_KINDS: [u64; 2] = [3, 4];
const STATUS_ERROR: u64 = 2;
/// The approximate size of a service's labels.
const SERVICE_BYTES: usize = 160;

/// A server span, a consumer span, or a root span that is not a call.
#[derive(Clone, Copy, Debug)]
pub struct RequestRow {
    /// The start time.
    pub start_ns: u64,
    /// The number of requests that the span represents after sampling.
    pub weight: u64,
    /// The index in the accompanying list of services.
    pub service: u32,
    /// The [bucket](tricord_model::duration_buckets) of the duration.
    pub bucket: u16,
    /// Whether the span has the status `error`.
    pub is_failed: bool,
}

/// The requests among some spans, without DeepFlow's captures.
#[derive(Debug, Default)]
pub(crate) struct RequestSummary {
    /// The distinct [`service_labels`] of their resources.
    pub(crate) services: Vec<Labels>,
    /// The requests, ordered by start time.
    pub(crate) requests: Vec<RequestRow>,
}

impl CacheWeight for RequestSummary {
    fn weight(&self) -> usize {
        self.services.len() * SERVICE_BYTES + size_of_val(self.requests.as_slice())
    }
}

fn is_request(kind: u64, is_root: bool) -> bool {
    matches!(kind, KIND_SERVER | KIND_CONSUMER) || (is_root && !OUTBOUND_KINDS.contains(&kind))
}

/// Returns the number that each of `rows` has in a column, or 0.
fn read_numbers(block: &mut LazySpanBlock<'_>, name: &str, rows: &[u32]) -> Result<Vec<u64>, Error> {
    let Some(column) = block.column(name, rows)? else { return Ok(vec![0; rows.len()]) };
    let numbers: Vec<u64> =
        [0].into_iter().chain(column.values.iter().map(|text| text.parse().unwrap_or(0))).collect();
    Ok(column.codes.iter().map(|code| numbers[*code as usize]).collect())
}

/// Builds one summary after another.
#[derive(Default)]
pub(crate) struct RequestSummaryBuilder {
    /// The inclusive range of start times to summarize.
    pub(crate) range: (u64, u64),
    /// The service of each encoded resource, or `None` for a capture.
    resources: HashMap<Bytes, Option<Labels>>,
    service_indexes: HashMap<Labels, u32>,
    summary: RequestSummary,
}

impl RequestSummaryBuilder {
    /// Returns the summary of the spans that were visited since the previous call.
    pub(crate) fn finish(&mut self) -> RequestSummary {
        self.service_indexes.clear();
        self.summary.requests.sort_unstable_by_key(|request| request.start_ns);
        self.summary.requests.shrink_to_fit();
        std::mem::take(&mut self.summary)
    }

    fn service_index(&mut self, resource: &Bytes) -> Option<u32> {
        let identify = || service_labels(&resource_labels(resource));
        let service = self
            .resources
            .entry(resource.clone())
            .or_insert_with(|| (!is_capture_resource(resource)).then(identify));

        Some(*self.service_indexes.entry(service.clone()?).or_insert_with_key(|service| {
            self.summary.services.push(service.clone());
            self.summary.services.len() as u32 - 1
        }))
    }

    fn add_record(&mut self, span: &SpanRecord, trace_weight: u64) {
        let fields = RollupFields::parse(&span.span, &span.trace_id);
        if is_request(fields.kind, fields.is_root)
            && let Some(service) = self.service_index(&span.resource)
        {
            self.summary.requests.push(RequestRow {
                start_ns: span.start_ns,
                weight: fields.weight.saturating_mul(trace_weight),
                service,
                bucket: bucket_index(span.end_ns.saturating_sub(span.start_ns)),
                is_failed: fields.status == STATUS_ERROR,
            });
        }
    }

    fn add_block(&mut self, block: &mut LazySpanBlock<'_>, mut rows: Vec<u32>) -> Result<(), Error> {
        let traces = Vec::from_iter(block.traces());
        let trace_of = |row: u32| traces.partition_point(|(_, rows)| rows.end <= row as usize);
        let trace_weights =
            if block.has_weights() { block.decoded()?.weights().map(<[u32]>::to_vec) } else { None };
        let trace_weight =
            |row: u32| trace_weights.as_ref().map_or(1, |weights| u64::from(weights[trace_of(row)]));

        let all_verbatim = block.verbatim_rows()?;
        let verbatim: Vec<u32> = rows.extract_if(.., |row| all_verbatim.binary_search(row).is_ok()).collect();
        for (row, span) in verbatim.iter().zip(block.spans(&verbatim)?) {
            self.add_record(&span, trace_weight(*row));
        }

        let parents = block.parent_ids();
        let mut kinds = read_numbers(block, column::KIND, &rows)?.into_iter();
        rows.retain(|row| {
            is_request(kinds.next().unwrap_or(0), parents[*row as usize].unwrap_or_default() == [0; 8])
        });

        let start_times = block.start_times()?;
        let durations = block.durations(&rows)?;
        let statuses = read_numbers(block, column::CODE, &rows)?;
        let states = block.column(column::STATE, &rows)?.unwrap_or_default();
        let mut services = vec![None; block.contexts().len()];

        for (index, context) in block.context_indexes(&rows).into_iter().enumerate() {
            let resource = &block.contexts()[context as usize].resource;
            let Some(service) =
                *services[context as usize].get_or_insert_with(|| self.service_index(resource))
            else {
                continue;
            };

            let row = rows[index];
            let state = states.codes.get(index).and_then(|code| code.checked_sub(1));
            let weight = state
                .map_or(1, |state| span_weight(&traces[trace_of(row)].0, &states.values[state as usize]));
            self.summary.requests.push(RequestRow {
                start_ns: start_times[row as usize],
                weight: weight.saturating_mul(trace_weight(row)),
                service,
                bucket: bucket_index(durations[index]),
                is_failed: statuses[index] == STATUS_ERROR,
            });
        }
        Ok(())
    }
}

impl DistinctSpansVisitor for RequestSummaryBuilder {
    fn time_range(&self) -> (u64, u64) {
        self.range
    }

    fn prefers_oldest(&self) -> bool {
        true
    }

    fn visit(&mut self, spans: DistinctSpans<'_>) -> Result<ControlFlow<()>, Error> {
        match spans {
            DistinctSpans::Records(spans) => spans.iter().for_each(|span| self.add_record(span, 1)),
            DistinctSpans::Block(mut block, rows) => self.add_block(&mut block, rows)?,
            // The scan allows no roll-ups.
            DistinctSpans::Counts(_) => {}
        }
        Ok(ControlFlow::Continue(()))
    }
}
