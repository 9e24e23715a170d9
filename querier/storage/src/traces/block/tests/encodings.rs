//! Tests that a block depends only on the content of its spans.

use proptest::test_runner::Config;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{Rng, SeedableRng};
use tricord_model::protobuf::{ProtoFields, WireValue, put};
use tricord_otlp::schema::{ANY_VALUE, FieldKind, MessageSchema, RESOURCE, SCOPE};

use super::super::{BlockPredicate, convert, may_have_verbatim_rows};
use super::*;

const UNKNOWN_FIELD: u32 = 99;

/// Generates a message in which any field at any depth may be present, including an unknown one.
fn random_message(schema: &MessageSchema, depth: u32, rng: &mut StdRng) -> Vec<u8> {
    let mut fields = Vec::from_iter(schema.fields);
    if std::ptr::eq(schema, &ANY_VALUE) {
        fields = vec![fields[rng.random_range(0..fields.len())]];
    }

    let mut out = Vec::new();
    for field in fields {
        for _ in 0..rng.random_range(0..=if field.repeated { 3 } else { 1 }) {
            let (number, small) = (field.number, rng.random_range(0..3u64));
            match field.kind {
                FieldKind::Message(_) if depth == 0 => {}
                FieldKind::Message(inner) => {
                    put::bytes(number, &random_message(inner, depth - 1, rng), &mut out)
                }
                FieldKind::Str | FieldKind::Bytes => {
                    put::bytes(number, "é".repeat([0, 1, 100][small as usize]).as_bytes(), &mut out);
                }
                FieldKind::Id => put::bytes(number, &vec![7; [0, 8, 5][small as usize]], &mut out),
                FieldKind::Fixed64 | FieldKind::Double => {
                    put::fixed64(number, (small as f64).to_bits(), &mut out)
                }
                FieldKind::Fixed32 => put::fixed32(number, small as u32, &mut out),
                _ => put::varint(number, small, &mut out),
            }
        }
    }

    if rng.random_ratio(1, 8) {
        put::varint(UNKNOWN_FIELD, 1, &mut out);
    }
    out
}

fn random_span(id: u8, rng: &mut StdRng) -> SpanRecord {
    let mut span = record(1 + id / 3, id, None, 1_000, &[], &[]);
    let mut message = Vec::new();
    let is_header = |number: &u32| [1, 2, 7, 8].contains(number);

    let content = random_message(&SPAN, 4, rng);
    let header = ProtoFields(&span.span).filter(|(number, _)| is_header(number));
    for (number, value) in header.chain(ProtoFields(&content).filter(|(number, _)| !is_header(number))) {
        put::field(number, value, &mut message);
    }

    span.span = message.into();
    span.resource = random_message(&RESOURCE, 3, rng).into();
    span.scope = random_message(&SCOPE, 3, rng).into();
    span
}

/// Encodes a message in another way: in any field order, with explicit defaults, overwritten values and padded varints.
fn reencode(schema: &MessageSchema, message: &[u8], rng: &mut StdRng) -> Vec<u8> {
    let mut by_number = vec![Vec::new(); UNKNOWN_FIELD as usize + 1];
    for (number, value) in ProtoFields(message) {
        let (field, mut out) = (schema.field_by_number(number), Vec::new());
        match (field.map(|field| field.kind), value) {
            (Some(FieldKind::Message(inner)), _) => {
                put::bytes(number, &reencode(inner, value.bytes(), rng), &mut out)
            }
            (Some(_), WireValue::Varint(small)) if rng.random() => {
                put::varint(number, 5, &mut out);
                put::tag(number, 0, &mut out);
                out.extend([0x80 | small as u8, 0]);
            }
            _ => put::field(number, value, &mut out),
        }
        by_number[number as usize].push(out);
    }

    for field in schema.fields.iter().filter(|field| !field.repeated && !std::ptr::eq(schema, &ANY_VALUE)) {
        let (number, mut out) = (field.number, Vec::new());
        match field.kind {
            FieldKind::Str | FieldKind::Id | FieldKind::Message(_) => put::bytes(number, &[], &mut out),
            FieldKind::Fixed64 => put::fixed64(number, 0, &mut out),
            FieldKind::Fixed32 => put::fixed32(number, 0, &mut out),
            _ => put::varint(number, 0, &mut out),
        }
        if rng.random() {
            by_number[number as usize].insert(0, out);
        }
    }

    // The occurrences of one field keep their order.
    let mut numbers =
        Vec::from_iter((0..by_number.len()).flat_map(|number| vec![number; by_number[number].len()]));
    numbers.shuffle(rng);
    numbers.into_iter().flat_map(|number| by_number[number].remove(0)).collect()
}

fn reencode_span(span: &SpanRecord, rng: &mut StdRng) -> SpanRecord {
    SpanRecord {
        span: reencode(&SPAN, &span.span, rng).into(),
        resource: reencode(&RESOURCE, &span.resource, rng).into(),
        scope: reencode(&SCOPE, &span.scope, rng).into(),
        ..span.clone()
    }
}

/// Counts the unknown fields of a message at all depths.
fn count_unknown_fields(schema: &MessageSchema, message: &[u8]) -> usize {
    let count = |(number, value): (u32, WireValue<'_>)| match schema
        .field_by_number(number)
        .map(|field| field.kind)
    {
        Some(FieldKind::Message(inner)) => count_unknown_fields(inner, value.bytes()),
        Some(_) => 0,
        None => 1,
    };
    ProtoFields(message).map(count).sum()
}

/// Decodes a span with an independent implementation of protobuf. Empty messages count as missing.
fn decode(span: &SpanRecord) -> (String, usize) {
    use opentelemetry_proto::tonic::{
        common::v1::InstrumentationScope, resource::v1::Resource, trace::v1::Span,
    };
    use prost::Message as _;

    let messages = (
        Span::decode(&span.span[..]).unwrap(),
        Resource::decode(&span.resource[..]).unwrap(),
        InstrumentationScope::decode(&span.scope[..]).unwrap(),
    );
    let text = format!("{messages:?}").replace("Some(AnyValue { value: None })", "None");
    let parts = [(&SPAN, &span.span), (&RESOURCE, &span.resource), (&SCOPE, &span.scope)];
    (
        text.replace(r#"Some(Status { message: "", code: Unset })"#, "None"),
        parts.into_iter().map(|(schema, message)| count_unknown_fields(schema, message)).sum(),
    )
}

/// Returns the value of each row in some columns of each scope.
fn column_values(block: &[u8]) -> String {
    use AttributeScope as Scope;

    let block = SpanBlock::read(block).unwrap();
    let values = |id: ColumnId<'_>, rows: &[u32]| {
        let column = block.column(id).unwrap();
        let is_field = !matches!(id, ColumnId::Attribute(..));
        let value = |cell| match cell {
            CellValue::Text("") | CellValue::Int(0) if is_field => CellValue::Absent,
            CellValue::Bytes(_) => CellValue::Bytes(&[]),
            other => other,
        };
        format!("{:?}", column.map_rows(rows, value))
    };

    let events = Vec::from_iter(0..block.member_rows(Scope::Event).unwrap().len() as u32);
    let span_columns = [ColumnId::Name, ColumnId::Kind, ColumnId::Attribute(Scope::Span, "é")];
    let mut names = block.attribute_names().unwrap().to_vec();
    names.sort();
    format!(
        "{:?}",
        (span_columns.map(|id| values(id, block.rows())), values(ColumnId::EventTime, &events), names)
    )
}

proptest! {
    #![proptest_config(Config::with_cases(64))]

    #[test]
    fn encodings_of_the_same_spans_give_the_same_block(seed: u64) {
        let rng = &mut StdRng::seed_from_u64(seed);
        let spans = Vec::from_iter((1..12).map(|id| random_span(id, rng)));
        let reencoded = Vec::from_iter(spans.iter().map(|span| reencode_span(span, rng)));

        let [first, second] = [&spans, &reencoded].map(|spans| encode(spans, BoundaryFlags::default()).unwrap());
        prop_assert!(!may_have_verbatim_rows(&second.block).unwrap());
        prop_assert_eq!((&first.block, &first.filter), (&second.block, &second.filter));

        let returned = sorted(round_trip(&reencoded));
        prop_assert_eq!(Vec::from_iter(returned.iter().map(decode)), Vec::from_iter(spans.iter().map(decode)));
    }

    #[test]
    fn verbatim_blocks_are_read_and_converted(seed: u64) {
        let rng = &mut StdRng::seed_from_u64(seed);
        let spans = Vec::from_iter((1..12).map(|id| random_span(3 * id, rng)));
        let expected = encode(&spans, BoundaryFlags::default()).unwrap();

        let verbatim = encode_verbatim(&Vec::from_iter(spans.iter().map(|span| reencode_span(span, rng))));
        prop_assert_eq!(column_values(&verbatim), column_values(&expected.block));

        let converted = convert(&verbatim).unwrap();
        prop_assert!(may_have_verbatim_rows(&verbatim).unwrap());
        prop_assert_eq!((converted.block, converted.filter), (expected.block, expected.filter));
    }
}

#[test]
fn a_span_without_columns_does_not_disable_the_filter() {
    let span = |id: u8, value: &str| record(id, id, None, 10, &[string_attribute("user", value)], &[]);
    let spans = [span(1, "ann"), SpanRecord { end_ns: 0, ..span(2, "bob") }];

    let encoded = encode(&spans, BoundaryFlags::default()).unwrap();
    assert!(may_have_verbatim_rows(&encoded.block).unwrap());

    let may_match = |user: &str| BlockPredicate::new([("user", user)]).may_match(&encoded.filter);
    assert_eq!(["ann", "bob", "eve"].map(may_match), [true, true, false]);
}
