//! Tests that queries give the same results on a projected trace as on its full spans.

use tricord_storage::traces::sort_spans;
use tricord_traceql::asked::of_stages;
use tricord_traceql::ast::{Attribute, Body, Scope};
use tricord_traceql::search::Pipeline;
use tricord_traceql::shown::Shown;
use tricord_traceql::spans::{Spans as Known, Tree, Values};

use super::super::large_traces::ProjectedTrace;
use super::super::records::Records;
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
        let event = |at: u8| Event {
            name: format!("event-{at}"),
            time_unix_nano: 2000,
            attributes: vec![attribute("n", Value::IntValue(i64::from(at)))],
            ..Event::default()
        };
        span.events = (0..id % 3).map(event).collect();
        span.links = (0..id % 2).map(|at| Link { span_id: vec![at; 8], ..Link::default() }).collect();
        by(["shop", "pay", "stock"][usize::from(id % 3)], &span)
    };
    (1..=60).map(make).collect()
}

#[test]
fn what_is_kept_of_a_large_trace_answers_as_its_spans_do() {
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
        let mut large = ProjectedTrace::new(spans[0].trace_id, &of_stages(&stages));
        let twice = spans.iter().chain(&spans[7..9]).rev();
        assert_eq!(twice.filter(|span| large.add(span)).count(), spans.len(), "each is added once");
        let large = large.sorted();
        let answers = |known: &dyn Known| {
            let (tree, shown) = (Tree::new(known), Shown::new(&stages));
            let told = |at: usize| -> Vec<(Attribute, Values<'static>)> {
                shown.of(known, &tree, at).map(|(of, values)| (of.clone(), values.into_owned())).collect()
            };
            let told: Vec<_> = (0..known.count()).map(told).collect();
            (Pipeline::new(&stages).run(known, &tree), told, search::overview(&spans[0].trace_id, known))
        };
        let expected = answers(&Records(&spans));
        assert!(!expected.0.is_empty(), "{query} finds nothing");
        assert_eq!(answers(&large), expected, "{query}");
        assert_eq!(large.names(0, Scope::Span), Vec::<&str>::new());
    }
}
