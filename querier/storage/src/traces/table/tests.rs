//! Tests that a span table returns its spans unchanged and stays small.

use bytes::Bytes;
use proptest::prelude::*;
use tricord_model::protobuf::put;
use tricord_model::{SpanRecord, SpansView, TraceId, encode_spans, read_span_contexts};

use super::super::block::{self, BoundaryFlags};
use super::super::spans::sort_spans;
use super::*;
use crate::segments::MaintenanceMode;

const TENANT: u32 = 1;
const START_NS: u64 = 1_800_000_000_000_000_000;

/// Returns a resource with a service name and 40 attributes, of which 8 are unique to the pod.
fn resource(pod: u32) -> Bytes {
    let mut attributes = vec![("service.name".to_owned(), format!("service-{}", pod % 5))];
    for number in 0..40_u32 {
        let seed = format!("{number} {}", if number < 8 { pod } else { 0 });
        let value = format!("{:032x}", xxhash_rust::xxh3::xxh3_128(seed.as_bytes()));
        attributes.push((format!("k8s.pod.label.{number}"), value));
    }
    let mut resource = Vec::new();
    for (key, text) in attributes {
        let (mut value, mut attribute) = (Vec::new(), Vec::new());
        put::bytes(1, text.as_bytes(), &mut value);
        put::bytes(1, key.as_bytes(), &mut attribute);
        put::bytes(2, &value, &mut attribute);
        put::bytes(1, &attribute, &mut resource);
    }
    resource.into()
}

/// Returns a span with the usual field order. Every seventh span has an error status.
fn span(trace: u32, id: u32, resource: &Bytes) -> SpanRecord {
    let trace_id = TraceId((u128::from(trace) + 1).to_le_bytes());
    let span_id = (u64::from(id) + 1).to_be_bytes();
    let start_ns = START_NS + u64::from(trace) * 700_000_000 + u64::from(id) * 1000;
    let end_ns = start_ns + 1_000_000 * u64::from(id % 4 + 1);
    let mut message = Vec::new();
    put::bytes(1, &trace_id.0, &mut message);
    put::bytes(2, &span_id, &mut message);
    if id > 0 {
        put::bytes(4, &u64::from(id).to_be_bytes(), &mut message);
    }
    put::bytes(5, format!("GET /api/v1/operation/{}", id % 10).as_bytes(), &mut message);
    put::varint(6, u64::from(id % 2 + 1), &mut message);
    put::fixed64(7, start_ns, &mut message);
    put::fixed64(8, end_ns, &mut message);
    if id.is_multiple_of(7) {
        put::bytes(15, &[3 << 3, 2], &mut message);
    }
    SpanRecord {
        trace_id,
        span_id,
        start_ns,
        end_ns,
        resource: resource.clone(),
        resource_schema_url: "schema".to_owned(),
        scope: Bytes::from_static(b"scope"),
        scope_schema_url: String::new(),
        span: message.into(),
    }
}

/// Returns traces of 50 spans each, with five consecutive spans per resource.
fn traces(count: u32, resources: &[Bytes]) -> Vec<SpanRecord> {
    let ids = (0..count).flat_map(|trace| (0..50_u32).map(move |id| (trace, id)));
    ids.map(|(trace, id)| span(trace, id, &resources[(trace + id / 5) as usize % resources.len()])).collect()
}

fn push(table: &mut SpanTable, spans: &[SpanRecord]) {
    let section = encode_spans(spans);
    let contexts = read_span_contexts(&section).unwrap();
    for span in SpansView::read(&section).unwrap() {
        let span = span.unwrap();
        table.push(
            TENANT,
            &Tenant::default(),
            SpanContext::intern(contexts[span.resource_index].encoded).unwrap(),
            &[span],
        );
    }

    table.spans[&TENANT].seal().unwrap();
    table.refresh_bytes();
}

fn build_table(spans: &[SpanRecord]) -> SpanTable {
    let mut table = SpanTable::default();
    push(&mut table, spans);
    table
}

/// Returns the sorted spans of all segments, including any duplicates.
fn read_all(table: &SpanTable) -> Vec<SpanRecord> {
    let segments = table.spans[&TENANT].contents().segments;
    let blocks = segments.iter().flat_map(|segment| &segment.blocks);
    let mut spans: Vec<SpanRecord> = blocks.flat_map(|block| block.stored().decode().unwrap()).collect();
    spans.sort_by(super::super::spans::compare_spans);
    spans
}

fn sorted(mut spans: Vec<SpanRecord>) -> Vec<SpanRecord> {
    sort_spans(&mut spans);
    spans
}

proptest! {
    #[test]
    fn returns_the_content_of_any_message(
        edits in proptest::collection::vec((0_usize..100, any::<u8>(), 0_u8..4), 1..80),
    ) {
        let resource = Bytes::from_static(b"resource");
        let mut spans = Vec::new();
        for (id, (position, byte, edit)) in (0_u32..).zip(edits) {
            let mut span = span(id % 3, id, &resource);
            let mut message = span.span.to_vec();
            let position = position % message.len();
            match edit {
                0 => message[position] = byte,
                // Blocks cannot represent an empty message. An ingested message has at least its IDs.
                1 => message.truncate(position.max(1)),
                2 => span.end_ns = u64::from(byte),
                _ => {}
            }
            span.span = message.into();
            spans.push(span);
        }

        let mut table = build_table(&spans[..spans.len().div_ceil(2)]);
        push(&mut table, &spans);
        let expected = sorted(block::tests::canonical(spans));
        prop_assert_eq!(&read_all(&table), &expected);

        table.spans[&TENANT].merge(|sizes| Some(0..sizes.len())).unwrap();
        prop_assert_eq!(read_all(&table), expected);
    }
}

#[test]
fn skips_only_exact_duplicates() {
    let mut spans = traces(2, &[resource(0)]);
    let mut table = build_table(&spans);
    push(&mut table, &spans);
    assert_eq!(read_all(&table).len(), 100);
    let variants =
        [span(0, 3, &resource(1)), SpanRecord { span: spans[3].span.slice(..28), ..spans[3].clone() }];
    push(&mut table, &variants);
    spans.extend(variants);
    assert_eq!(read_all(&table), sorted(spans));
}

#[test]
fn trace_in_several_blocks_is_deduplicated() {
    let resource = resource(0);
    let spans: Vec<SpanRecord> = (0..10_000).map(|id| span(0, id, &resource)).collect();
    let mut table = build_table(&spans);
    push(&mut table, &spans);
    assert_eq!(read_all(&table), spans);
    assert!(table.spans[&TENANT].contents().segments[0].blocks.len() > 1);
}

#[test]
fn spans_take_less_memory_than_their_messages() {
    let spans = traces(400, &[resource(0)]);
    let message_bytes: usize = spans.iter().map(|span| span.span.len()).sum();
    let bytes = build_table(&spans).bytes;
    assert!((message_bytes / 8..message_bytes / 3).contains(&bytes), "{bytes} for {message_bytes}");
}

#[test]
fn tables_share_resources() {
    let tables = [0, 1].map(|trace| build_table(&[span(trace, 0, &resource(1000))]));
    let resource_address = |table: &SpanTable| read_all(table)[0].resource.as_ptr();
    assert_eq!(resource_address(&tables[0]), resource_address(&tables[1]));
    assert!(tables[1].bytes < tables[0].bytes);

    let key_address = |table: &SpanTable| table.catalog.records(TENANT).next().unwrap().0.as_ptr();
    assert_eq!(key_address(&tables[0]), key_address(&tables[1]));
}

#[test]
fn resource_attributes_cost_less_than_a_tenth_of_their_size() {
    let resources: Vec<Bytes> = (100..130).map(resource).collect();
    let (spans, bare_spans) = (traces(20, &resources), traces(20, &[Bytes::new()]));
    let max_bytes = spans.iter().map(|span| span.resource.len()).sum::<usize>() / 10;
    let memory_bytes = |spans: &[SpanRecord]| {
        let table = build_table(spans);
        table.bytes + table.catalog.bytes()
    };
    let disk_bytes = |spans: &[SpanRecord]| {
        let encoded = block::encode(spans, BoundaryFlags::default()).unwrap();
        encoded.block.len() + encoded.filter.len()
    };
    assert!(memory_bytes(&spans) - memory_bytes(&bare_spans) < max_bytes);
    assert!(disk_bytes(&spans) - disk_bytes(&bare_spans) < max_bytes);
}

/// Buffers the same 1 KiB message in 100 lists, and returns the average memory usage of a list.
fn bytes_per_small_buffer(tenant_name: impl Fn(u32) -> Tenant) -> usize {
    // The message is incompressible on its own.
    let message: Bytes =
        (0..128_u8).flat_map(|seed| xxhash_rust::xxh3::xxh3_64(&[seed]).to_le_bytes()).collect();
    let mut table = SpanTable::default();

    for tenant in 0..100 {
        let records = [0, 1, 0]
            .map(|trace| SpanRecord { span: message.clone(), ..span(trace, tenant, &resource(2000)) });
        let section = encode_spans(&records);
        let context = SpanContext::intern(read_span_contexts(&section).unwrap()[0].encoded).unwrap();
        let spans: Vec<_> = SpansView::read(&section)
            .unwrap()
            .map(|span| SpanView { resource_index: 0, ..span.unwrap() })
            .collect();
        table.push(tenant, &tenant_name(tenant), context, &spans);

        let buffer = table.spans[&tenant].contents().buffer;
        assert_eq!(buffer[0].decode().unwrap().spans().collect::<Vec<_>>(), spans);
    }
    table.bytes / 100
}

#[test]
fn small_buffers_share_a_dictionary_only_within_a_tenant() {
    assert!(bytes_per_small_buffer(|_| Tenant::default()) < 1024);
    assert!(bytes_per_small_buffer(|number| Tenant::new(&number.to_string()).unwrap()) > 1024);
}

#[test]
fn chunks_that_are_small_after_compression_stay_buffered() {
    let record = SpanRecord { span: vec![0; 1024].into(), ..span(0, 0, &Bytes::new()) };
    let section = encode_spans(&[record]);
    let context = SpanContext::intern(read_span_contexts(&section).unwrap()[0].encoded).unwrap();
    let spans: Vec<_> = SpansView::read(&section).unwrap().map(Result::unwrap).collect();

    let mut table = SpanTable::default();
    for _ in 0..10 {
        table.push(TENANT, &Tenant::default(), Arc::clone(&context), &spans);
    }

    let list = &table.spans[&TENANT];
    list.maintain(MaintenanceMode::Replay).unwrap();
    assert_eq!(list.contents().buffer.len(), 10);
}
