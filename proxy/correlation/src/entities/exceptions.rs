//! Groups the exceptions of services by their type and top application frame.
//!
//! Spans are counted by operation and exception type, and one example of each supplies the frame. A service whose
//! spans record no exceptions is counted from the `exception.type` of its log records.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, stream};
use tricord_fragment::operation_stats::SpanExample;
use tricord_model::Signal;
use tricord_model::text::quote;
use tricord_proxy_engine::Error;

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
}

/// Where an example of an exception is.
enum ExampleSource {
    Span(SpanExample),
    Log,
}

/// A group without its frame and message.
type CountedException = (ExceptionGroup, ExampleSource);

fn count_in_spans(operations: &[Operation], request: &CatalogRequest) -> Vec<CountedException> {
    let mut groups: BTreeMap<_, (f64, SpanExample)> = BTreeMap::new();
    for operation in operations.iter().filter(|operation| request.accepts_service(operation.service())) {
        let OperationSource::Spans { key, example: Some(example) } = &operation.source else { continue };
        if !key.exception.is_empty() {
            let site = (operation.service(), &key.exception, &operation.endpoint);
            let (count, newest) = groups.entry((site, operation.role.is_inbound())).or_default();
            *count += operation.cells.iter().map(|cell| cell.count).sum::<f64>();
            *newest = *example.max(newest);
        }
    }

    // An exception that propagates from a call to its request is recorded twice.
    let distinct =
        groups.iter().filter(|((site, is_inbound), _)| *is_inbound || !groups.contains_key(&(*site, true)));
    let counted = distinct.map(|(((service, exception, _), _), (count, example))| {
        let service = (*service).clone();
        let group = ExceptionGroup {
            service,
            name: exception.to_string(),
            message: String::new(),
            signal: Signal::Traces,
            count: *count,
        };
        (group, ExampleSource::Span(*example))
    });
    counted.collect()
}

async fn count_in_logs(
    reader: &SystemReader<'_>,
    is_wanted: impl Fn(&ServiceId) -> bool,
) -> Result<Vec<CountedException>, Error> {
    let counts = reader.count_logged_exceptions(is_wanted).await?;
    let counted = counts.into_iter().map(|((service, name), count)| {
        let group = ExceptionGroup { service, name, message: String::new(), signal: Signal::Logs, count };
        (group, ExampleSource::Log)
    });
    Ok(counted.collect())
}

/// Returns the exceptions of the requested services.
pub(super) async fn find(
    reader: &SystemReader<'_>,
    operations: &[Operation],
    request: &CatalogRequest,
) -> Result<Vec<ExceptionGroup>, Error> {
    let session = reader.session;
    let mut counted = count_in_spans(operations, request);
    let traced: BTreeSet<ServiceId> = counted.iter().map(|(group, _)| group.service.clone()).collect();
    let logged =
        count_in_logs(reader, |service| request.accepts_service(service) && !traced.contains(service)).await;
    counted.extend(session.skip_over_limit("logged exceptions", logged)?.unwrap_or_default());
    counted.sort_by(|a, b| b.0.count.total_cmp(&a.0.count));

    let complete = async |(rank, (mut group, source)): (usize, CountedException)| {
        let example = match source {
            _ if rank >= MAX_EXAMPLES => FailureExample::default(),
            ExampleSource::Span(span) => load_span_example(session, span).await?,
            ExampleSource::Log => {
                let selectors = reader.log_selectors(|service| *service == group.service);
                let Some(selector) = selectors.first() else { return Ok(group) };
                let query = format!("{selector} | exception_type={}", quote(&group.name));
                load_log_example(session, &query, request.window).await?.unwrap_or_default()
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
