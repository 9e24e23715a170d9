//! Builds the part of a search result that does not depend on the query.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};

use foldhash::fast::RandomState;
use tricord_fragment::trace::TraceSummary;
use tricord_model::TraceId;
use tricord_traceql::ast::{Attribute, Intrinsic};
use tricord_traceql::spans::{SpanHeader, SpanSource, find_root, service_name};
use tricord_traceql::value::{Status, Value};

/// Builds the query-independent fields of a trace summary. Returns `None` if the trace has no spans because
/// they were deleted since the scan.
pub(in super::super) fn summarize_trace(id: &TraceId, spans: &dyn SpanSource) -> Option<TraceSummary> {
    let headers: Vec<SpanHeader> = (0..spans.span_count()).map(|index| spans.header(index)).collect();
    let start_ns = headers.iter().map(|header| header.start_ns).min()?;
    let end_ns = headers.iter().map(|header| header.end_ns).max()?;

    let service = service_name();
    let status = Attribute::Intrinsic(Intrinsic::Status);
    let text = |index: usize, attribute: &Attribute| match spans
        .values(index, attribute, 0)
        .items
        .into_iter()
        .next()
    {
        Some(Value::Text(text)) => text,
        _ => Cow::Borrowed(""),
    };

    let mut services: BTreeMap<Cow<'_, str>, (u32, u32)> = BTreeMap::new();
    let mut errors = 0;
    for index in 0..headers.len() {
        let error_status = Value::Status(Status::Error);
        let failed = u32::from(spans.values(index, &status, 0).items.first() == Some(&error_status));
        let counts = services.entry(text(index, &service)).or_default();
        *counts = (counts.0 + 1, counts.1 + failed);
        errors += failed;
    }

    let ids: HashSet<[u8; 8], RandomState> = headers.iter().map(|header| header.id).collect();
    let is_root = |header: &SpanHeader| header.parent_id == [0; 8];
    let orphans =
        headers.iter().filter(|header| !is_root(header) && !ids.contains(&header.parent_id)).count();

    let root = find_root(&headers);
    let name = Attribute::Intrinsic(Intrinsic::Name);
    let root_text = |attribute| root.map_or_else(String::new, |root| text(root, attribute).into_owned());

    Some(TraceSummary {
        trace_id: id.0,
        root_service: root_text(&service),
        root_name: root_text(&name),
        start_ns,
        duration_ns: end_ns.saturating_sub(start_ns),
        spans: u32::try_from(headers.len()).unwrap_or(u32::MAX),
        errors,
        orphans: u32::try_from(orphans).unwrap_or(u32::MAX),
        services: services
            .into_iter()
            .map(|(name, (spans, errors))| (name.into_owned(), spans, errors))
            .collect(),
        ..TraceSummary::default()
    })
}
