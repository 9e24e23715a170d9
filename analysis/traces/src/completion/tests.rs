//! Tests of the rules that relate and link captures.

use tricord_model::captures::SIGNAL_SOURCE;
use tricord_model::protobuf::{self, attribute_text, put};
use tricord_model::span_edit::SpanEdit;
use tricord_model::{SpanRecord, TraceId};

use super::capture::parent_id;
use super::{link_captures, repair_and_link};
use crate::repair::INFERRED_PARENT;

/// Parses `ID PARENT SERVICE PLACE START_MS END_MS KEY=VALUE…`. The place is a span kind for an application span,
/// and an observation point with underscores for a capture. Each service has its own agent.
fn parse_span(line: &str) -> SpanRecord {
    let words: Vec<&str> = line.split_whitespace().collect();
    let number = |index: usize| words[index].parse::<u64>().unwrap();
    let (mut resource_edit, mut edit) = (SpanEdit::default(), SpanEdit::default());
    resource_edit.add_attribute("service.name", words[2]);
    if words[3].contains('_') {
        resource_edit.add_attribute(SIGNAL_SOURCE, "Packet");
        resource_edit.add_attribute("df.capture_info.agent", words[2]);
        resource_edit.add_attribute("df.capture_info.observation_point", &words[3].replace('_', " "));
    }
    for (key, value) in words[6..].iter().map(|word| word.split_once('=').unwrap()) {
        let key = match key {
            "req" | "resp" => format!("df.transport.{key}_tcp_seq"),
            "sys0" => "df.span.syscall_trace_id_request".to_owned(),
            "sys1" => "df.span.syscall_trace_id_response".to_owned(),
            "id_0" | "id_1" => format!("df.span.x_request_{key}"),
            _ => key.to_owned(),
        };
        edit.add_attribute(&key, value);
    }
    edit.parent_id = Some(number(1).to_be_bytes());
    let (mut resource, mut kind) = (Vec::new(), Vec::new());
    protobuf::messages(&resource_edit.apply(&[]), 9).for_each(|pair| put::bytes(1, pair, &mut resource));
    put::varint(6, if words[3] == "server" { 2 } else { 3 }, &mut kind);
    SpanRecord {
        trace_id: TraceId([1; 16]),
        span_id: number(0).to_be_bytes(),
        start_ns: number(4) * 1_000_000,
        end_ns: number(5) * 1_000_000,
        resource: resource.into(),
        span: edit.apply(&kind).into(),
        ..SpanRecord::default()
    }
}

/// Checks the inferred edges, as `PARENT>CHILD REASON` in the order of the children's IDs.
#[track_caller]
fn check(lines: &[&str], expected: &[&str]) {
    let mut linked = link_captures(lines.iter().copied().map(parse_span).collect());
    assert_eq!(linked, link_captures(lines.iter().copied().rev().map(parse_span).collect()));
    linked.sort_by_key(|span| span.span_id);
    let describe = |span: &SpanRecord| {
        let reason = attribute_text(&span.span, 9, INFERRED_PARENT)?;
        Some(format!("{}>{} {reason}", parent_id(span)?[7], span.span_id[7]))
    };
    assert_eq!(linked.iter().filter_map(describe).collect::<Vec<_>>(), expected, "{lines:?}");
}

#[test]
fn tcp_sequences_join_only_compatible_captures() {
    for (server, is_joined) in [
        ("101 499 req=1 resp=2", true),
        ("400 499 req=1 resp=2", true),
        ("50 440 req=1 resp=2", true),
        ("499 499 resp=2", true),
        ("1101 1499 req=1 resp=2", false),
        ("101 499 req=1 resp=3", false),
        ("101 499 req=2 resp=1", false),
        ("101 499 req=1 resp=2 http.status_code=500", false),
        ("101 499", false),
    ] {
        let client = "1 0 a Client_NIC 100 500 req=1 resp=2 http.status_code=200";
        let expected: &[&str] = if is_joined { &["1>2 tcp_sequence"] } else { &[] };
        check(&[client, &format!("2 0 b Server_NIC {server}")], expected);
    }
}

#[test]
fn sequential_calls_of_a_thread_are_siblings() {
    let spans = [
        "1 0 a Server_Process 0 100 sys0=1 sys1=4",
        "2 0 a Client_Process 10 20 sys0=1 sys1=2",
        "3 0 a Client_Process 30 40 sys0=2 sys1=3",
        "4 0 a Client_Process 50 60 sys0=3 sys1=4",
        "5 0 other Client_Process 10 20 sys0=1",
        "6 0 a Client_Process 110 120 sys0=4",
    ];
    check(&spans, &["1>2 syscall_trace_id", "1>3 syscall_trace_id", "1>4 syscall_trace_id"]);
}

#[test]
fn concurrent_calls_with_one_request_id_are_siblings() {
    let spans = [
        "1 0 gateway Server_NIC 0 100 id_1=r",
        "2 0 gateway Client_NIC 10 90 id_0=r req=1",
        "3 0 a Server_NIC 11 89 id_0=r req=1",
        "4 0 gateway Client_NIC 20 50 id_0=r req=2",
        "5 0 gateway Client_NIC 30 40 id_0=r req=3",
    ];
    check(&spans, &["1>2 request_id", "2>3 tcp_sequence", "1>4 request_id", "1>5 request_id"]);
}

#[test]
fn retries_of_a_gateway_without_an_agent_get_their_own_server_spans() {
    let spans = [
        "1 0 a client 0 100",
        "2 1 a Client_NIC 1 99 req=1",
        "3 1 b Server_NIC 10 20 req=2",
        "4 1 b server 11 19",
        "5 1 b Server_NIC 30 60 req=3",
        "6 1 b server 31 59",
    ];
    check(&spans, &["2>3 trace_header", "3>4 trace_header", "2>5 trace_header", "5>6 trace_header"]);
}

#[test]
fn inferred_edges_do_not_form_a_cycle() {
    check(&["1 2 a Client_NIC 0 10 req=1", "2 0 b Server_NIC 1 9 req=1"], &[]);
}

#[test]
fn repairs_an_application_trace_that_a_capture_leads_to() {
    let lines = [
        "1 0 a Server_Process 0 100 sys0=1",
        "2 2 a server 1 99 rpc=0",
        "3 0 a client 10 20 rpc=0.1",
        "4 3 a Client_Process 11 19 sys0=1",
    ];
    let spans = repair_and_link(lines.into_iter().map(parse_span).collect(), 1, "rpc");
    let parents: Vec<u8> = spans.iter().map(|span| parent_id(span).map_or(0, |id| id[7])).collect();
    assert_eq!(parents, [0, 1, 2, 3]);
}
