//! Tests of the Jaeger decoders. `testdata` has the messages that the scripts `jaeger_exporter.py` and
//! `jaeger_client.cjs` of the end-to-end tests send.

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::Event;
use tricord_ingest_types::Error;
use tricord_model::protobuf::put;

use super::convert::{JaegerProcess, add_batch, reference_link};
use super::{decode_datagram, decode_http_body, decode_post_spans};
use crate::otlp_builder::{OtlpBuilder, string_attribute};

type Decoder = fn(&[u8], &mut OtlpBuilder) -> Result<(), Error>;

const HTTP: &[u8] = include_bytes!("testdata/http.bin");
const GRPC: &[u8] = include_bytes!("testdata/grpc.bin");
const COMPACT: &[u8] = include_bytes!("testdata/udp_compact.bin");
const BINARY: &[u8] = include_bytes!("testdata/udp_binary.bin");

fn first_span(add: impl FnOnce(&mut OtlpBuilder) -> Result<(), Error>) -> Result<Span, Error> {
    let mut out = OtlpBuilder::new(1 << 20);
    add(&mut out)?;
    Ok(out.resource_spans()[0].scope_spans[0].spans[0].clone())
}

fn decode(decoder: Decoder, input: &[u8]) -> Result<Span, Error> {
    first_span(|out| decoder(input, out))
}

fn convert(span: Span) -> Span {
    first_span(|out| add_batch(JaegerProcess::default(), vec![span], out)).unwrap()
}

fn tags(pairs: &[(&str, &str)]) -> Vec<KeyValue> {
    pairs.iter().filter_map(|(key, value)| string_attribute(key, value)).collect()
}

fn field(number: u32, value: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    put::bytes(number, value, &mut out);
    out
}

/// Adds fields at the end of a message's outermost struct.
fn with_fields(message: &[u8], fields: &[u8]) -> Vec<u8> {
    [&message[..message.len() - 1], fields, &[0]].concat()
}

#[test]
fn decodes_captured_messages_and_rejects_their_prefixes() {
    let cases: [(Decoder, &[u8]); 4] = [
        (decode_http_body, HTTP),
        (decode_post_spans, GRPC),
        (decode_datagram, COMPACT),
        (decode_datagram, BINARY),
    ];
    for (decoder, message) in cases {
        let span = decode(decoder, message).unwrap();
        assert_eq!(span.start_time_unix_nano, 1_800_000_000_700_000_000);
        assert_eq!(hex::encode(span.parent_span_id), "f000000000000001");
        for length in 1..message.len() {
            assert!(matches!(decode(decoder, &message[..length]), Err(Error::Invalid(_))), "{length}");
        }
    }
}

#[test]
fn skips_unknown_fields() {
    // A boolean, a list of booleans, a map from bytes to strings, and an empty map.
    let compact = b"\x01\x40\x19\x21\x01\x02\x1b\x01\x38\x07\x01x\x1b\0".as_slice();
    // A set of 16-bit integers, and a map from bytes to structs.
    let binary = b"\x0e\0\x20\x06\0\0\0\x01\x77\x77\x0d\0\x21\x03\x0c\0\0\0\x01\x07\0".as_slice();
    for (message, fields) in [(COMPACT, compact), (BINARY, binary)] {
        let extended = decode(decode_datagram, &with_fields(message, fields));
        assert_eq!(extended.unwrap(), decode(decode_datagram, message).unwrap());
    }
}

#[test]
fn reports_oversized_and_unsupported_messages() {
    let cases: [(Decoder, Vec<u8>, &str); 6] = [
        (decode_datagram, with_fields(COMPACT, &[0x1c; 1000]), "nested deeper"),
        (decode_datagram, b"\x82\x81\0\x0femitZipkinBatch\0".to_vec(), "emitZipkinBatch"),
        (decode_http_body, vec![0], "no process"),
        (decode_http_body, b"\x0f\0\x02\x0c\xff\xff\xff\xff".to_vec(), "end of input"),
        (decode_http_body, [b"\x0f\0\x02\x0c\0\0\x10\0".as_slice(), &[0; 4097]].concat(), "after decoding"),
        (decode_post_spans, field(1, &field(1, &field(8, b"").repeat(10_000))), "after decoding"),
    ];
    for (decoder, input, expected) in cases {
        let error = decode(decoder, &input).unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn span_process_overrides_batch_process() {
    let batch = [field(1, b""), field(1, &field(10, &field(1, b"own"))), field(2, &field(1, b"shared"))];
    let mut out = OtlpBuilder::new(1 << 20);
    decode_post_spans(&field(1, &batch.concat()), &mut out).unwrap();
    let resources = out.resource_spans().into_iter().flat_map(|spans| spans.resource.unwrap().attributes);
    assert_eq!(resources.collect::<Vec<_>>(), tags(&[("service.name", "shared"), ("service.name", "own")]));
}

#[test]
fn parent_is_a_reference_within_the_trace() {
    let child = reference_link(0, &[1; 16], &[2; 8]);
    let follows = reference_link(1, &[1; 16], &[3; 8]);
    let foreign = reference_link(0, &[9; 16], &[4; 8]);
    for (links, parent, link_count) in [
        (vec![foreign.clone(), follows.clone(), child], vec![2u8; 8], 2),
        (vec![follows], vec![3; 8], 1),
        (vec![foreign, reference_link(1, &[1; 16], &[0; 8])], Vec::new(), 1),
    ] {
        let span =
            convert(Span { trace_id: vec![1; 16], parent_span_id: vec![0; 8], links, ..Span::default() });
        assert_eq!((span.parent_span_id, span.links.len()), (parent, link_count));
    }
}

#[test]
fn keeps_tags_and_log_fields_that_have_no_otlp_field() {
    let span = Span {
        attributes: tags(&[
            ("error", "false"),
            ("span.kind", "job"),
            ("db.type", "sql"),
            ("db.system", "mysql"),
        ]),
        events: vec![Event { attributes: tags(&[("message", "cache miss")]), ..Event::default() }],
        ..Span::default()
    };
    assert_eq!(convert(span.clone()), span);
}
