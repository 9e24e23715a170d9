//! Groups the exceptions of services by their type and top application frame.
//!
//! Spans are counted by operation and exception type, and one example of each supplies the frame. A service whose
//! spans record no exceptions is counted from the `exception.type` of its log records.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, stream};
use tricord_api::types::entities::EntityExamples;
use tricord_engine::Error;
use tricord_fragment::operation_stats::SpanExample;
use tricord_model::Signal;
use tricord_model::text::quote;

use super::table::span_examples;
use crate::QueryLanguage;
use crate::period::Period;
use crate::reader::{
    FailureExample, Operation, OperationSource, SystemReader, load_log_example, load_span_example,
};
use crate::resource::ServiceId;
use crate::services::CatalogRequest;

/// Only the most frequent exceptions get a frame and a message.
const MAX_EXAMPLES: usize = 50;
const EXAMPLE_CONCURRENCY: usize = 4;

/// The occurrences of one exception. Several groups may have the same name.
pub(super) struct ExceptionGroup {
    pub(super) service: ServiceId,
    /// The type and the frame, such as `KeyError at checkout (orders.py:42)`.
    pub(super) name: String,
    pub(super) message: String,
    pub(super) signal: Signal,
    pub(super) count: f64,
    /// From the first to the last step with an occurrence.
    pub(super) occurred: Option<Period>,
    pub(super) versions: BTreeSet<String>,
    pub(super) examples: Option<EntityExamples>,
}

impl ExceptionGroup {
    fn new(service: ServiceId, name: String, signal: Signal) -> Self {
        Self {
            service,
            name,
            message: String::new(),
            signal,
            count: 0.0,
            occurred: None,
            versions: BTreeSet::new(),
            examples: None,
        }
    }

    fn add(&mut self, count: f64, step: Period, version: &str) {
        self.count += count;
        self.occurred = Some(self.occurred.map_or(step, |known| span_both(known, step)));
        if !version.is_empty() && !self.versions.contains(version) {
            self.versions.insert(version.to_owned());
        }
    }
}

/// Returns the shortest period that contains both periods.
pub(super) fn span_both(a: Period, b: Period) -> Period {
    Period { start_ms: a.start_ms.min(b.start_ms), end_ms: a.end_ms.max(b.end_ms) }
}

/// Where an example of an exception is.
enum ExampleSource {
    Span(SpanExample),
    Log,
}

/// A group without its frame and message.
type CountedException = (ExceptionGroup, ExampleSource);

fn count_in_spans(
    operations: &[Operation],
    steps: &[Period],
    request: &CatalogRequest,
) -> Vec<CountedException> {
    let mut groups: BTreeMap<_, (ExceptionGroup, SpanExample)> = BTreeMap::new();
    for operation in operations.iter().filter(|operation| request.accepts_service(operation.service())) {
        let OperationSource::Spans { key, example: Some(example) } = &operation.source else { continue };
        if key.exception.is_empty() {
            continue;
        }

        let site = (operation.service(), &key.exception, &operation.endpoint);
        let (group, newest) = groups.entry((site, operation.role.is_inbound())).or_insert_with(|| {
            (
                ExceptionGroup::new(operation.service().clone(), key.exception.to_string(), Signal::Traces),
                *example,
            )
        });
        for cell in &operation.cells {
            group.add(cell.count, steps[usize::from(cell.step)], &operation.process.version);
        }
        if example >= newest {
            *newest = *example;
            group.examples = span_examples(operation, " && status = error");
        }
    }

    // An exception that propagates from a call to its request is recorded twice.
    let inbound: BTreeSet<_> =
        groups.keys().filter(|(_, is_inbound)| *is_inbound).map(|(site, _)| *site).collect();
    groups.retain(|(site, is_inbound), _| *is_inbound || !inbound.contains(site));
    groups.into_values().map(|(group, example)| (group, ExampleSource::Span(example))).collect()
}

async fn count_in_logs(
    reader: &SystemReader<'_>,
    is_wanted: impl Fn(&ServiceId) -> bool,
) -> Result<Vec<CountedException>, Error> {
    let mut groups = BTreeMap::new();
    for logged in reader.count_logged_exceptions(is_wanted).await? {
        let group = groups
            .entry((logged.service.clone(), logged.exception.clone()))
            .or_insert_with(|| ExceptionGroup::new(logged.service, logged.exception, Signal::Logs));
        logged.steps.into_iter().for_each(|(step, lines)| group.add(lines, step, &logged.version));
    }
    Ok(groups.into_values().map(|group| (group, ExampleSource::Log)).collect())
}

/// Returns the exceptions of the requested services.
pub(super) async fn find(
    reader: &SystemReader<'_>,
    operations: &[Operation],
    request: &CatalogRequest,
) -> Result<Vec<ExceptionGroup>, Error> {
    let session = reader.session;
    let mut counted = count_in_spans(operations, &reader.timeline.steps, request);
    let traced: BTreeSet<ServiceId> = counted.iter().map(|(group, _)| group.service.clone()).collect();
    let logged =
        count_in_logs(reader, |service| request.accepts_service(service) && !traced.contains(service)).await;
    counted.extend(session.skip_over_limit("logged exceptions", logged)?.unwrap_or_default());
    counted.sort_by(|a, b| b.0.count.total_cmp(&a.0.count));
    if counted.len() > MAX_EXAMPLES {
        session.warn(format!("only the {MAX_EXAMPLES} most frequent exceptions have a frame and a message"));
    }

    let complete = async |(rank, (mut group, source)): (usize, CountedException)| {
        let example = match source {
            _ if rank >= MAX_EXAMPLES => FailureExample::default(),
            ExampleSource::Span(span) => load_span_example(session, span).await?,
            ExampleSource::Log => {
                let selectors = reader.log_selectors(|service| *service == group.service);
                let Some(selector) = selectors.first() else { return Ok(group) };
                let query = format!("{selector} | exception_type={}", quote(&group.name));
                let example = load_log_example(session, &query, request.window).await?;
                group.examples =
                    Some(EntityExamples { language: QueryLanguage::Logql, query, trace_id: String::new() });
                example.unwrap_or_default()
            }
        };
        if !example.frame.is_empty() {
            group.name = format!("{} at {}", group.name, example.frame);
        }
        Ok::<_, Error>(ExceptionGroup { message: example.message, ..group })
    };
    let loads: Vec<_> = counted.into_iter().enumerate().map(&complete).collect();
    stream::iter(loads).buffered(EXAMPLE_CONCURRENCY).try_collect().await
}
