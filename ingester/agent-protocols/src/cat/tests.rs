//! Tests of CAT's message trees and router responses.

use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind::{Client, Internal, Server};
use tricord_ingest_types::Error;

use super::{decode_tree, router_response};
use crate::otlp_builder::{OtlpBuilder, string_attribute};

/// Encodes strings of fewer than 128 bytes.
fn texts(values: &[&str]) -> String {
    values.iter().flat_map(|value| [char::from(value.len() as u8)].into_iter().chain(value.chars())).collect()
}

fn tree(id: &str, root_id: &str, records: &str) -> String {
    format!("NT1{}{records}", texts(&["shop", "host", "", "", "", "", id, root_id, root_id, ""]))
}

fn transaction(record_type: &str, children: &[String]) -> String {
    format!("t\x01{}{}T{}\x07", texts(&[record_type, "name"]), children.concat(), texts(&["0", ""]))
}

fn event(record_type: &str, name: &str, data: &str) -> String {
    format!("E\x01{}", texts(&[record_type, name, "0", data]))
}

fn decode(message: &str) -> Result<OtlpBuilder, Error> {
    let mut out = OtlpBuilder::new(1 << 20);
    decode_tree(message.as_bytes(), &mut out).map(|()| out)
}

fn spans(message: &str) -> Vec<Span> {
    decode(message).unwrap().resource_spans()[0].scope_spans[0].spans.clone()
}

#[test]
fn every_callee_has_one_calling_span() {
    let call = |callee: &str| event("RemoteCall", "", callee);
    let children = [
        transaction("Method", &[transaction("Encode", &[]), call("only")]),
        transaction("Method", &[call("first"), call("second"), call("only"), call(""), call("root")]),
        transaction("Method", &[event("RemoteCall", "Next", "rest")]),
        call("direct"),
    ];
    let callers = spans(&tree("root", "", &transaction("URL", &children)));
    assert_eq!((callers.len(), callers[0].kind()), (9, Server));
    assert_eq!(callers[2].parent_span_id, callers[1].span_id);
    for (id, name, kind, parent) in [
        ("only", "name", Client, 0),
        ("first", "RemoteCall", Client, 3),
        ("second", "RemoteCall", Client, 3),
        ("rest", "RemoteCall", Internal, 4),
        ("direct", "RemoteCall", Client, 0),
    ] {
        let callee = spans(&tree(id, "root", &transaction("Service", &[]))).remove(0);
        let caller = callers.iter().find(|span| span.span_id == callee.parent_span_id).unwrap();
        assert_eq!((caller.name.as_str(), caller.kind(), &caller.trace_id), (name, kind, &callee.trace_id));
        assert_eq!(caller.parent_span_id, callers[parent].span_id, "{id}");
    }
}

#[test]
fn client_transactions_name_their_peer() {
    for (records, key, value) in [
        (transaction("Cache.redis", &[]), "db.system.name", "redis"),
        (transaction("PigeonCall", &[event("PigeonCall.app", "bank", "")]), "peer.service", "bank"),
    ] {
        let span = spans(&tree("id", "", &records)).remove(0);
        assert_eq!(span.kind(), Client);
        assert!(span.attributes.contains(&string_attribute(key, value).unwrap()), "{span:?}");
    }
}

#[test]
fn system_trees_produce_only_their_exceptions() {
    let heartbeat = format!("H\x01{}", texts(&["Heartbeat", "host", "0", "<status/>"]));
    let children = [heartbeat, event("Reboot", "host", ""), event("Error", "OutOfMemory", "")];
    let out = decode(&tree("id", "", &transaction("System", &children))).unwrap();
    assert!(out.resource_spans().is_empty());
    assert_eq!(out.resource_logs()[0].scope_logs[0].log_records.len(), 1);
}

#[test]
fn reports_malformed_and_oversized_trees() {
    for (message, expected) in [
        ("PT1\tshop".to_owned(), "binary encoder"),
        (tree("", "", ""), "message ID is missing"),
        (tree("id", "", "T"), "without a start"),
        (tree("id", "", "t\0\0\0"), "has no end"),
        (tree("id", "", "E\0\x05ab"), "end of input"),
        (tree("id", "", "?"), "unknown record type"),
        (tree("id", "", &transaction("URL", &[]).repeat(2)), "more than one root"),
        (tree("id", "", &"t\0\0\0".repeat(1000)), "after decoding"),
    ] {
        let error = decode(&message).unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn router_returns_an_address_that_the_client_can_use() {
    for (request, expected) in [
        ("Get http://192.0.2.9:81/cat/s/router?op=json HTTP/1.0", r#"{"kvs":{"routers":"192.0.2.9:81;","#),
        ("Get http://cat:81/cat/s/router?op=json HTTP/1.0", r#""192.0.2.1:2280;""#),
        ("GET /cat/s/router?domain=<a>&op=xml HTTP/1.1\r\nHost: cat:81", r#"id="routers" value="cat:81;""#),
        ("GET /cat/s/router HTTP/1.1\r\nHost: \"<:81", "\r\n\r\n192.0.2.1:2280;"),
        ("GET / HTTP/1.1", "404 Not Found"),
    ] {
        let response = router_response(request.as_bytes(), "[::ffff:192.0.2.1]:2280".parse().unwrap());
        assert!(response.contains(expected), "{request}: {response}");
    }
}
