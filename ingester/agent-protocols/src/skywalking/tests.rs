//! Tests of the mappings and limits of the SkyWalking decoders.

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use prost::Message as _;
use tricord_ingest_types::{Error, Rejections};
use tricord_model::agent_ids::{self, skywalking_span_id};
use tricord_model::protobuf::value_text;
use tricord_testkit::RawMessage;
use tricord_testkit::skywalking::{TRACE_ID, collection, histogram, reference, segment, segments, with_tags};

use super::*;
use crate::otlp_builder::OtlpBuilder;

const BUDGET_BYTES: usize = 1 << 20;

fn decode_spans(segments: Vec<RawMessage>) -> (Vec<Span>, Rejections) {
    let mut out = OtlpBuilder::new(BUDGET_BYTES);
    decode_segment_collection(&collection(segments).0, &mut out).unwrap();
    let scopes = out.resource_spans().into_iter().flat_map(|resource| resource.scope_spans);
    (scopes.flat_map(|scope| scope.spans).collect(), out.rejected)
}

fn decode_span(span: RawMessage) -> Span {
    decode_spans(vec![segment("own", vec![span])]).0.remove(0)
}

fn format_attributes(attributes: &[KeyValue]) -> String {
    let format = |pair: &KeyValue| format!("{}={}", pair.key, value_text(&pair.encode_to_vec()).unwrap());
    let mut pairs: Vec<String> = attributes.iter().map(format).collect();
    pairs.sort();
    pairs.join(" ")
}

#[test]
fn maps_spans_to_semantic_conventions() {
    let (spans, _) = decode_spans(segments(1000));
    let kinds: Vec<_> = spans.iter().map(Span::kind).collect();
    assert_eq!(kinds, [SpanKind::Consumer, SpanKind::Client, SpanKind::Producer, SpanKind::Server]);
    assert_eq!(
        format_attributes(&spans[1].attributes),
        "db.namespace=sales db.query.text=COMMIT db.system.name=mysql server.address=db server.port=3306 \
         skywalking.component.id=33 skywalking.layer=database"
    );
    assert_eq!(
        format_attributes(&spans[1].events[0].attributes),
        "exception.message=deadlock exception.stacktrace=at save exception.type=SQLException"
    );
    assert!(format_attributes(&spans[2].attributes).starts_with("messaging.destination.name=paid "));
    assert_eq!(
        format_attributes(&spans[3].attributes),
        format!(
            "agent.trace_id={TRACE_ID} client.address=10.0.0.7 http.response.status_code=500 \
             skywalking.layer=http skywalking.segment.id=orders skywalking.segment.truncated=true"
        )
    );
}

#[test]
fn first_reference_in_the_trace_is_the_parent_of_a_segment() {
    let check = |parent_number, references: &[(&str, &str)], parent: Option<&str>, links: &[(&str, &str)]| {
        let span = RawMessage::default().int(1, 1).int(2, parent_number);
        let span = decode_span(
            references.iter().fold(span, |span, (trace, id)| span.nested(5, reference(trace, id, 0))),
        );
        let span_id = |segment: &str| skywalking_span_id(segment, 0).to_vec();
        assert_eq!(span.parent_span_id, parent.map(span_id).unwrap_or_default(), "{references:?}");
        let expected = links.iter().map(|&(trace, id)| (agent_ids::trace_id(trace).0.to_vec(), span_id(id)));
        assert!(
            span.links.into_iter().map(|link| (link.trace_id, link.span_id)).eq(expected),
            "{references:?}"
        );
    };
    check(-1, &[(TRACE_ID, "")], None, &[]);
    check(1, &[], None, &[]);
    check(-1, &[("", "a"), (TRACE_ID, "a"), (TRACE_ID, "b")], Some("a"), &[(TRACE_ID, "b")]);
    check(-1, &[("other", "a"), (TRACE_ID, "b")], Some("b"), &[("other", "a")]);
    check(0, &[(TRACE_ID, "a")], Some("own"), &[(TRACE_ID, "a")]);
}

#[test]
fn reads_the_exception_from_a_stack_trace() {
    let frames = "Traceback (most recent call last):\n  File \"a.py\", line 1\n";
    let chained = format!("{frames}KeyError: 1\n\nDuring handling:\n\n{frames}TypeError: bad: id\nmore\n");
    for (key, stack_trace) in
        [("Traceback", chained.as_str()), ("Stack", "TypeError: bad: id\n    at f (a.js:1:1)")]
    {
        let log = with_tags(RawMessage::default(), 2, &[(key, stack_trace)]);
        let event = decode_span(RawMessage::default().int(3, 5).nested(13, log)).events.remove(0);
        assert_eq!((event.name.as_str(), event.time_unix_nano), ("exception", 5_000_000));
        let expected =
            format!("exception.message=bad: id exception.stacktrace={stack_trace} exception.type=TypeError");
        assert_eq!(format_attributes(&event.attributes), expected);
    }
}

#[test]
fn invalid_spans_and_segments_do_not_affect_the_others() {
    let (valid, truncated) = (RawMessage::default(), RawMessage(vec![0x08]));
    let (spans, rejected) = decode_spans(vec![
        segment(&"x".repeat(300), vec![valid.clone(); 2]),
        truncated.clone(),
        segment("a", vec![truncated, valid]),
    ]);
    assert_eq!((spans.len(), rejected.spans), (1, 4));
    assert_eq!(rejected.reasons[0], "SkyWalking segment ID has 300 bytes; expected 1 to 256");
}

#[test]
fn small_repeated_items_exhaust_the_budget() {
    let repeat =
        |field| vec![RawMessage(with_tags(RawMessage::default(), field, &[("k", "v")]).0.repeat(10_000))];
    let logs = vec![RawMessage(RawMessage::default().text(13, "").0.repeat(10_000))];
    for spans in [vec![RawMessage::default(); 10_000], repeat(5), repeat(12), logs] {
        let result = decode_segment(&segment("a", spans).0, &mut OtlpBuilder::new(BUDGET_BYTES));
        assert!(matches!(result, Err(Error::TooLarge(_))), "{result:?}");
    }
}

#[test]
fn converts_lower_bounds_to_upper_bounds() {
    let convert = |buckets: &[(f64, i64)]| {
        let mut out = OtlpBuilder::new(BUDGET_BYTES);
        MeterDecoder::new(1).decode(&histogram(buckets).text(3, "a").0, &mut out).ok()?;
        let data = out.resource_metrics()[0].scope_metrics[0].metrics[0].data.clone();
        let Some(Data::Histogram(mut histogram)) = data else { panic!("not a histogram") };
        histogram.data_points.pop().map(|point| (point.explicit_bounds, point.bucket_counts, point.count))
    };
    assert_eq!(convert(&[(5.0, 1), (10.0, 2)]), Some((vec![5.0, 10.0], vec![0, 1, 2], 3)));
    assert_eq!(convert(&[(3.0, 1), (f64::NEG_INFINITY, 4), (3.0, 2)]), Some((vec![3.0], vec![4, 3], 7)));
    assert_eq!(convert(&[(f64::NAN, 1)]), None);
    assert_eq!(convert(&[(0.0, -1)]), None);
}

#[test]
fn stream_inherits_an_instance_only_within_its_service() {
    let (mut decoder, mut out) = (LogDecoder::default(), OtlpBuilder::new(BUDGET_BYTES));
    assert!(matches!(decoder.decode(&[], &mut out), Err(Error::Invalid(_))));
    for (service, instance, expected) in [
        ("a", "1", "service.instance.id=1 service.name=a"),
        ("a", "", "service.instance.id=1 service.name=a"),
        ("", "2", "service.instance.id=2 service.name=a"),
        ("b", "", "service.name=b"),
    ] {
        decoder.decode(&RawMessage::default().text(2, service).text(3, instance).0, &mut out).unwrap();
        let resource = out.resource_logs().pop().unwrap().resource.unwrap();
        assert_eq!(format_attributes(&resource.attributes), expected);
    }
}
