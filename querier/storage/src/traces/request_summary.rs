//! Reduces spans to the service, start, duration and outcome of each request.

use std::ops::ControlFlow;

use bytes::Bytes;
use foldhash::HashMap;
use tricord_fragment::operation_stats::service_labels;
use tricord_model::captures::is_capture_resource;
use tricord_model::duration_buckets::bucket_index;
use tricord_model::{Labels, SpanRecord};

use super::rollup::RollupFields;
use super::{CellValue, ColumnId, DistinctSpans, DistinctSpansVisitor, SpanBlock};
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

    fn add_record(&mut self, span: &SpanRecord) {
        let fields = RollupFields::parse(&span.span, &span.trace_id);
        if is_request(fields.kind, fields.is_root)
            && let Some(service) = self.service_index(&span.resource)
        {
            self.summary.requests.push(RequestRow {
                start_ns: span.start_ns,
                weight: fields.weight,
                service,
                bucket: bucket_index(span.end_ns.saturating_sub(span.start_ns)),
                is_failed: fields.status == STATUS_ERROR,
            });
        }
    }

    fn add_block(&mut self, block: &SpanBlock<'_>) -> Result<(), Error> {
        let mut rows = block.rows().to_vec();
        let kinds = block.column(ColumnId::Kind)?.map_rows(&rows, CellValue::number);
        let mut kinds_and_parents = kinds.into_iter().zip(block.parent_ids(&rows));
        rows.retain(|_| {
            kinds_and_parents.next().is_some_and(|(kind, parent)| is_request(kind, parent == [0; 8]))
        });

        let start_times = block.start_times(&rows)?;
        let durations = block.durations(&rows)?;
        let statuses = block.column(ColumnId::StatusCode)?.map_rows(&rows, CellValue::number);
        let weights = block.weights(&rows)?;
        let mut services = vec![None; block.contexts().len()];

        for (index, context) in block.context_indexes(&rows).into_iter().enumerate() {
            let resource = &block.contexts()[context as usize].resource;
            let Some(service) =
                *services[context as usize].get_or_insert_with(|| self.service_index(resource))
            else {
                continue;
            };

            self.summary.requests.push(RequestRow {
                start_ns: start_times[index],
                weight: weights[index],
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
            DistinctSpans::Records(spans) => spans.iter().for_each(|span| self.add_record(span)),
            DistinctSpans::Block(block) => self.add_block(&block)?,
            // The scan allows no roll-ups.
            DistinctSpans::Counts(_) | DistinctSpans::DerivedCounts(_) => {}
        }
        Ok(ControlFlow::Continue(()))
    }
}
