//! Round-trip and corruption tests for span blocks.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use tricord_model::codec::Writer;
use tricord_model::{SpanRecord, TraceId};
use tricord_otlp::canonical_bytes;
use tricord_otlp::schema::SPAN;

use super::write::BlockRows;
use super::{AttributeScope, BlockIndex, BoundaryFlags, CellValue, ColumnId, SpanBlock, SpanRows, encode};

mod encodings;

/// Encodes length-delimited protobuf fields in the given order.
fn message(fields: &[(u64, &[u8])]) -> Vec<u8> {
    let mut out = Vec::new();
    for (number, bytes) in fields {
        let writer = &mut Writer::new(&mut out);
        writer.u64(number << 3 | 2);
        writer.bytes(bytes);
    }
    out
}

fn string_attribute(key: &str, value: &str) -> Vec<u8> {
    message(&[(1, key.as_bytes()), (2, &message(&[(1, value.as_bytes())]))])
}

fn attribute(key: &str, value: &[u8]) -> Vec<u8> {
    message(&[(1, key.as_bytes()), (2, value)])
}

/// Builds a canonically encoded span, with `trailing_fields` after its attributes.
fn record(
    trace: u8,
    id: u8,
    parent: Option<u8>,
    start_ns: u64,
    attributes: &[Vec<u8>],
    trailing_fields: &[u8],
) -> SpanRecord {
    let (trace_id, span_id, end_ns) = ([trace; 16], [id; 8], start_ns + 1_000 * u64::from(id));
    let parent = parent.map(|parent| [parent; 8]);
    let mut fields: Vec<(u64, &[u8])> = vec![(1, &trace_id), (2, &span_id)];
    fields.extend(parent.as_ref().map(|parent| (4, &parent[..])));
    fields.push((5, b"GET /"));
    let mut span = message(&fields);
    span.extend([6 << 3, 2]);
    for (number, time) in [(7, start_ns), (8, end_ns)] {
        span.push(number << 3 | 1);
        span.extend(time.to_le_bytes());
    }
    attributes.iter().for_each(|attribute| span.extend(message(&[(9, attribute)])));
    span.extend(trailing_fields);
    SpanRecord {
        trace_id: TraceId(trace_id),
        span_id,
        start_ns,
        end_ns,
        resource: Bytes::from(message(&[(1, &string_attribute("service.name", "shop"))])),
        resource_schema_url: "https://example.com/1".to_owned(),
        scope: message(&[(1, &[b'a' + trace % 2])]).into(),
        scope_schema_url: String::new(),
        span: span.into(),
    }
}

/// Encodes and decodes a block, and checks that decoding trace by trace gives the same result.
fn round_trip(spans: &[SpanRecord]) -> Vec<SpanRecord> {
    let block = encode(spans, BoundaryFlags::default()).unwrap().block;
    let mut span_block = SpanBlock::read(&block).unwrap();
    let rows = span_block.rows().to_vec();
    let all = span_block.spans(&rows).unwrap();

    let read_trace = |indexes| SpanBlock::read(&block).unwrap().spans(&rows[indexes]).unwrap();
    let by_trace =
        Vec::from_iter(span_block.traces(&rows).into_iter().flat_map(|trace| read_trace(trace.indexes)));
    assert_eq!(by_trace, all);
    all
}

/// Encodes a block in which the spans have no columns, as release 0.3.0 did for the Collector's encoding.
pub(crate) fn encode_verbatim(spans: &[SpanRecord]) -> Vec<u8> {
    let mut source = SpanRows::default();
    for span in spans {
        source.add_records(&[SpanRecord { end_ns: 0, ..span.clone() }]).unwrap();
        source.rows.last_mut().unwrap().header.end_ns = span.end_ns;
    }

    let rows =
        BlockRows { source: &source, traces: source.traces().collect(), boundary: BoundaryFlags::default() };
    rows.encode().block
}

/// Returns the spans as a block must return them.
pub(crate) fn canonical(mut spans: Vec<SpanRecord>) -> Vec<SpanRecord> {
    for span in &mut spans {
        if let Cow::Owned(message) = canonical_bytes(&SPAN, &span.span) {
            span.span = message.into();
        }
    }
    sorted(spans)
}

fn sorted(mut spans: Vec<SpanRecord>) -> Vec<SpanRecord> {
    spans.sort_by(|a, b| (a.trace_id, a.span_id, &a.span).cmp(&(b.trace_id, b.span_id, &b.span)));
    spans
}

#[test]
fn spans_round_trip() {
    const START_NS: u64 = 1_700_000_000_000_000_000;
    let attributes = [
        string_attribute("http.route", "/a"),
        attribute("code", &[3 << 3, 200, 1]),
        attribute("less", &[3 << 3, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1]),
        attribute("is", &[2 << 3, 1]),
        attribute("no", &[2 << 3, 0]),
        attribute("ratio", &[&[4 << 3 | 1][..], &0.25f64.to_le_bytes()].concat()),
        attribute("nan", &[&[4 << 3 | 1][..], &f64::NAN.to_le_bytes()].concat()),
        attribute("list", &message(&[(5, &message(&[(1, &message(&[(1, b"x")]))]))])),
        attribute("none", &[]),
        string_attribute("", "no key"),
        string_attribute("http.route", "twice"),
    ];
    let event = message(&[(11, &message(&[(2, b"exception")]))]);
    let status = message(&[(15, &[&message(&[(2, b"broken")])[..], &[3 << 3, 2]].concat())]);
    let flags = [&[0x85, 1][..], &1u32.to_le_bytes()].concat();
    let overlong_varint = [10 << 3, 0x83, 0]; // an overlong varint
    let spans = vec![
        record(1, 1, None, START_NS, &attributes, &[]),
        record(
            1,
            2,
            Some(1),
            START_NS + 5_000,
            &attributes[..3],
            &[event.clone(), status.clone(), flags].concat(),
        ),
        record(1, 3, Some(2), START_NS + 1_000, &[], &message(&[(15, &[])])),
        record(1, 4, Some(9), START_NS - 3_000, &attributes[2..], &event),
        // Two spans that are each other's parent, and a span that is its own parent.
        record(2, 5, Some(6), START_NS, &[], &[]),
        record(2, 6, Some(5), START_NS, &[], &status),
        record(2, 7, Some(7), START_NS, &attributes[..1], &overlong_varint),
        // A client span and a server span that share an ID.
        record(3, 8, None, START_NS + 123, &[], &[]),
        record(3, 8, Some(8), START_NS + 1, &[], &[]),
        SpanRecord { span: Bytes::from_static(b"\xff"), ..record(4, 9, None, 0, &[], &[]) },
    ];
    assert_eq!(sorted(round_trip(&spans)), canonical(spans));
}

#[test]
fn stores_traces_in_depth_first_order() {
    let spans = [
        record(1, 3, Some(1), 30, &[], &[]),
        record(1, 4, Some(2), 25, &[], &[]),
        record(1, 2, Some(1), 20, &[], &[]),
        record(1, 1, None, 10, &[], &[]),
        record(1, 5, Some(8), 5, &[], &[]),
    ];
    let ids: Vec<u8> = round_trip(&spans).iter().map(|span| span.span_id[0]).collect();
    assert_eq!(ids, [5, 1, 2, 4, 3]);
}

/// The number of distinct values of each attribute in [`sparse_spans`]. The number is also the attribute's key.
const CARDINALITIES: [u32; 5] = [1, 3, 4, 7, 200];

fn sparse_value(cardinality: u32, trace: u32) -> Option<String> {
    (!(trace + cardinality).is_multiple_of(5)).then(|| format!("/é{}", trace % cardinality))
}

/// Returns 200 traces with one span each. Each attribute is missing from a fifth of them.
fn sparse_spans() -> Vec<SpanRecord> {
    let span = |trace: u8| {
        let attributes = CARDINALITIES.iter().filter_map(|cardinality| {
            sparse_value(*cardinality, u32::from(trace))
                .map(|value| string_attribute(&cardinality.to_string(), &value))
        });
        record(trace, 1, None, 10, &attributes.collect::<Vec<_>>(), &[])
    };
    (0..200).map(span).collect()
}

#[test]
fn sparse_columns_have_the_values_of_their_rows() {
    let block = encode(&sparse_spans(), BoundaryFlags::default()).unwrap().block;
    let block = SpanBlock::read(&block).unwrap();

    for cardinality in CARDINALITIES {
        let column =
            block.column(ColumnId::Attribute(AttributeScope::Span, &cardinality.to_string())).unwrap();
        let expected =
            Vec::from_iter((0..200).map(|trace| sparse_value(cardinality, trace).unwrap_or_default()));
        assert_eq!(column.map_rows(block.rows(), CellValue::text), expected);
    }
}

#[test]
fn merging_copies_the_selected_rows_of_sparse_columns() {
    let spans = sparse_spans();
    let block = encode(&spans, BoundaryFlags::default()).unwrap().block;
    let index = Arc::new(BlockIndex::build(&block, None).unwrap());
    let traces: [u32; 6] = [2, 3, 4, 86, 87, 199];

    let mut rows = SpanRows::default();
    rows.add_block(SpanBlock::open_traces(&block, &index, &traces).unwrap()).unwrap();

    let found: Vec<_> = rows.rows().iter().map(|row| rows.record(row)).collect();
    assert_eq!(found, traces.map(|trace| spans[trace as usize].clone()));
}

/// Returns encoded span fields, both canonical and unusual.
fn sample_fields() -> Vec<Vec<u8>> {
    let time = |field: u8, time: u64| [&[field << 3 | 1][..], &time.to_le_bytes()].concat();
    let value = |value: &[u8]| message(&[(9, &attribute("a", value))]);
    let (text_value, key) = (message(&[(1, b"v")]), message(&[(1, b"a")]));
    let value_first = [message(&[(2, &text_value)]), key.clone()].concat();
    vec![
        message(&[(1, &[1; 16])]),
        message(&[(2, &[2; 8])]),
        message(&[(1, &[1; 15])]),
        message(&[(3, b"ot=th:8")]),
        message(&[(3, b"")]),
        message(&[(4, &[3; 8])]),
        message(&[(4, b"")]),
        message(&[(5, b"GET /")]),
        message(&[(5, b"\xff")]),
        vec![6 << 3, 2],
        vec![6 << 3, 0x82, 0],
        vec![0xb0, 0, 2],
        time(7, 5),
        time(8, 9),
        time(7, 0),
        time(8, 8),
        vec![7 << 3, 5],
        value(&text_value),
        value(&message(&[(1, b"\xff")])),
        value(&[2 << 3, 1]),
        value(&[2 << 3, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1]),
        value(&[3 << 3, 200, 1]),
        value(&[3 << 3, 1, 3 << 3, 1]),
        value(&[3 << 3, 0x81, 0]),
        value(&[]),
        message(&[(9, &value_first)]),
        message(&[(9, &[&key[..], &key, &message(&[(2, &text_value)])].concat())]),
        message(&[(9, &message(&[(1, b""), (2, &text_value)]))]),
        message(&[(9, &message(&[(2, &text_value)]))]),
        vec![10 << 3, 3],
        message(&[(11, b"event")]),
        message(&[(13, b"link")]),
        message(&[(15, b"")]),
        message(&[(15, &[3 << 3, 2])]),
        message(&[(15, &[3 << 3, 0])]),
        message(&[(15, &[&message(&[(2, b"m")])[..], &[3 << 3, 2]].concat())]),
        message(&[(15, &[&[3 << 3, 2][..], &message(&[(2, b"m")])].concat())]),
        [&[0x85, 1][..], &1u32.to_le_bytes()].concat(),
        message(&[(17, b"new")]),
        vec![9 << 3, 5],
        vec![15 << 3, 5],
        message(&[(15, &[3 << 3 | 5, 0, 0, 0x40, 0])]),
    ]
}

proptest! {
    #[test]
    fn fields_round_trip_in_any_encoding_and_order(
        messages in proptest::collection::vec(
            (any::<bool>(), proptest::collection::vec(0usize..42, 1..12)), 1..20,
        ),
    ) {
        let fields = sample_fields();
        let spans: Vec<SpanRecord> = messages
            .into_iter()
            .map(|(is_sorted, mut indexes)| {
                if is_sorted {
                    // Resemble a real client: include the required fields and sort.
                    indexes.extend([0, 1, 12, 13]);
                    indexes.sort_unstable();
                    indexes.dedup();
                }
                let span: Vec<u8> = indexes.iter().flat_map(|index| fields[*index].clone()).collect();
                SpanRecord { start_ns: 5, end_ns: 9, span: span.into(), ..record(1, 2, None, 5, &[], &[]) }
            })
            .collect();
        prop_assert_eq!(sorted(round_trip(&spans)), canonical(spans));
    }

    #[test]
    fn arbitrary_bytes_round_trip(
        messages in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..60), 1..20),
        max_len in 0usize..200,
    ) {
        let spans: Vec<SpanRecord> = messages
            .into_iter()
            .zip(1..)
            .map(|(trailing_fields, id)| {
                let mut span = record(1 + id / 7, id, Some(id / 2), 1_000 * u64::from(id), std::slice::from_ref(&trailing_fields), &trailing_fields);
                span.span = span.span.slice(..span.span.len().min(max_len + 40));
                span
            })
            .collect();
        prop_assert_eq!(sorted(round_trip(&spans)), canonical(spans));
    }

    #[test]
    fn corrupt_block_does_not_panic(index in any::<prop::sample::Index>(), flip in 1u8..) {
        let spans: Vec<SpanRecord> =
            (1..40).map(|id| record(1 + id / 9, id, Some(id / 2), 77, &[string_attribute("a", &id.to_string())], &[])).collect();
        let mut block = encode(&spans, BoundaryFlags::default()).unwrap().block;
        let index = index.index(block.len());
        block[index] ^= flip;
        if let Ok(block) = SpanBlock::read(&block) {
            let _ = block.column(ColumnId::Attribute(AttributeScope::Span, "a"));
            let _ = (block.attribute_names(), block.start_times(block.rows()), block.parent_ids(block.rows()));
            let _ = block.into_spans();
        }
    }
}
