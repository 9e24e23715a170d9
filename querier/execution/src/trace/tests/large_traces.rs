//! Tests that queries give the same results on a projected trace as on its full spans.

use tricord_storage::traces::sort_spans;
use tricord_traceql::ast::{Attribute, Body, Scope};
use tricord_traceql::referenced_attributes::stage_attributes;
use tricord_traceql::search::SpansetPipeline;
use tricord_traceql::selected_attributes::SelectedAttributes;
use tricord_traceql::spans::{AttributeValues, SpanSource, TraceTree};

use super::super::large_traces::TraceProjector;
use super::super::projection::Projection;
use super::super::records::RecordSpans;
use super::*;

fn trace() -> Vec<SpanRecord> {
    let make = |id: u8| {
        let mut span = span(1, id, id / 3, 1000 + u64::from(id % 7) * 10);
        span.kind = i32::from(id % 6);
        span.status = Some(Status { message: format!("m{}", id % 2), code: i32::from(id % 3) });
        span.attributes = vec![attribute("size", Value::IntValue(i64::from(id % 5)))];
        if id.is_multiple_of(4) {
            span.attributes.push(attribute("zone", text("us")));
        }
        let event = |index: u8| Event {
            name: format!("event-{index}"),
            time_unix_nano: 2000,
            attributes: vec![attribute("n", Value::IntValue(i64::from(index)))],
            ..Event::default()
        };
        span.events = (0..id % 3).map(event).collect();
        span.links = (0..id % 2).map(|index| Link { span_id: vec![index; 8], ..Link::default() }).collect();
        with_service(["shop", "pay", "stock"][usize::from(id % 3)], &span)
    };
    (1..=60).map(make).collect()
}

#[test]
fn projected_trace_matches_full_spans() {
    let mut spans = trace();
    sort_spans(&mut spans);
    for query in [
        "{}",
        "{ span.size > 2 && resource.service.name = \"pay\" }",
        "{ .zone = \"us\" } | select(.size, name, span:id, span:parentID, statusMessage)",
        "{ .zone = \"eu\" } >> { status = error } | by(resource.service.name)",
        "{ parent.size = 1 } | select(parent.resource.service.name) | avg(duration) > 1ns",
        "{ nestedSetParent < 0 } &> { kind = server || duration > 5ns }",
        "{ event:name = \"event-1\" && event.n = 1 } | select(event:timeSinceStart)",
        "{ some(event, event.n = 0 || event.n = 1) && span.size != nil } | count() > 2",
        "{ link:spanID = \"0000000000000000\" } | select(link:traceID, trace:id, instrumentation:name)",
    ] {
        let Body::Spans(stages) = tricord_traceql::parse(query).unwrap().body else { panic!("{query}") };
        let projection = Projection::new(stage_attributes(&stages));
        let mut projected = TraceProjector::new(&projection);
        let with_duplicates = spans.iter().chain(&spans[7..9]).rev();
        assert_eq!(
            with_duplicates.filter(|span| projected.add(span)).count(),
            spans.len(),
            "duplicates must be skipped"
        );
        let projected = projected.finish();
        let evaluate = |source: &dyn SpanSource| {
            let (tree, selection) = (TraceTree::new(source), SelectedAttributes::new(&stages));
            let selected = |index: usize| -> Vec<(Attribute, AttributeValues<'static>)> {
                selection
                    .values_for_span(source, &tree, index)
                    .map(|(attribute, values)| (attribute.clone(), values.into_owned()))
                    .collect()
            };
            let selected: Vec<_> = (0..source.span_count()).map(selected).collect();
            (
                SpansetPipeline::new(&stages).run(source, &tree),
                selected,
                search::summarize_trace(&spans[0].trace_id, source),
            )
        };
        let expected = evaluate(&RecordSpans(&spans));
        assert!(!expected.0.is_empty(), "{query} finds nothing");
        assert_eq!(evaluate(&projected), expected, "{query}");
        assert_eq!(projected.attribute_names(0, Scope::Span), Vec::<&str>::new());
    }
}
