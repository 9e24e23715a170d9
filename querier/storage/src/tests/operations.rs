//! Tests of the lists of services and operations.

use std::collections::BTreeSet;

use tricord_model::protobuf;

use super::compaction::{DAY_START_MS, LATER_MS};
use super::sampling::{SHARD, sample};
use super::*;
use crate::traces::{Operation, OperationFields, OperationList, OperationQuery};

const ALL_TIME: (u64, u64) = (0, u64::MAX);

fn time_ns(offset_ms: i64) -> u64 {
    (DAY_START_MS + offset_ms) as u64 * 1_000_000
}

/// Returns a server span. Every third trace has messages without IDs, which blocks store verbatim.
fn operation_span(trace: u8, service: &str, name: &str, offset_ms: i64) -> SpanRecord {
    let record =
        SpanRecord { span_id: time_ns(offset_ms).to_be_bytes(), ..span(trace, 0, DAY_START_MS + offset_ms) };

    let mut message = Vec::new();
    if !trace.is_multiple_of(3) {
        put::bytes(1, &record.trace_id.0, &mut message);
        put::bytes(2, &record.span_id, &mut message);
    }
    put::bytes(5, name.as_bytes(), &mut message);
    put::varint(6, 2, &mut message);
    put::fixed64(7, record.start_ns, &mut message);
    put::fixed64(8, record.end_ns, &mut message);

    SpanRecord { resource: encode_resource(&[("service.name", service)]), span: message.into(), ..record }
}

fn write_spans(node: &TestNode, shard: u32, spans: impl IntoIterator<Item = SpanRecord>) {
    let counts = node.write(shard, Batch { spans: spans.into_iter().collect(), ..Batch::default() });
    assert_eq!(counts.rejected_spans, 0);
}

/// Writes 600 spans of 7 services, half a second apart.
fn write_traffic(node: &TestNode, shard: u32, start_ms: i64) {
    let traffic_span = |index: i64| {
        let service = format!("service-{}", index % 7);
        operation_span((index % 97 + 1) as u8, &service, &format!("op-{}", index % 5), start_ms + index * 500)
    };
    write_spans(node, shard, (0..600).map(traffic_span));
}

fn list(
    reader: &StoreReader,
    fields: OperationFields,
    service: Option<&str>,
    range: (u64, u64),
) -> OperationList {
    let query = OperationQuery { fields, service, range, max_items: 10_000, max_scanned_spans: u64::MAX };
    reader.list_operations(query).unwrap()
}

/// Compares lists over several ranges with the spans that a scan returns.
#[track_caller]
fn check_lists(node: &TestNode) {
    let to_operation = |span: &SpanRecord| Operation {
        service: protobuf::attribute_text(&span.resource, 1, "service.name").unwrap().into_owned(),
        name: protobuf::text(&span.span, 5).to_owned(),
        kind: 2,
    };
    let spans: Vec<_> = node.spans().iter().map(|span| (span.start_ns, to_operation(span))).collect();
    let offsets_ms = [(0, 0), (1, 1_499), (100_000, 101_500), (298_001, WINDOW_MS + 600), (0, 2 * WINDOW_MS)];

    for range in offsets_ms.map(|(start_ms, end_ms)| (time_ns(start_ms), time_ns(end_ms))) {
        for service in [None, Some("service-1")] {
            let in_range = spans.iter().filter(|(start_ns, _)| (range.0..=range.1).contains(start_ns));
            let mut expected: BTreeSet<&Operation> = in_range.map(|(_, operation)| operation).collect();
            expected.retain(|operation| service.is_none_or(|service| operation.service == service));
            let items = |fields| list(&node.reader(), fields, service, range).items;

            let services: BTreeSet<_> = expected.iter().map(|item| &item.service).collect();
            let names: BTreeSet<_> = expected.iter().map(|item| &item.name).collect();
            assert!(
                items(OperationFields::Service).iter().map(|item| &item.service).eq(services),
                "{range:?}"
            );
            assert!(items(OperationFields::Name).iter().map(|item| &item.name).eq(names), "{range:?}");
            assert!(items(OperationFields::All).iter().eq(expected), "{range:?} {service:?}");
        }
    }
}

#[test]
fn operation_lists_match_the_spans_wherever_they_are_stored() {
    let node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();
    write_traffic(&node, 0, 0);
    write_traffic(&node, 1, WINDOW_MS);
    write_spans(
        &node,
        0,
        [operation_span(200, "dropped", "a", 5_000), operation_span(201, "kept", "b", 5_001)],
    );
    check_lists(&node);

    node.store().flush().unwrap();
    write_spans(&node, 1, [operation_span(202, "service-1", "late", 100_250)]);
    check_lists(&node);

    sample(&node, (DAY_START_MS, DAY_START_MS + WINDOW_MS - 1));
    assert_eq!(list(&node.reader(), OperationFields::All, Some("dropped"), ALL_TIME).items, []);
    check_lists(&node);

    node.store().flush().unwrap();
    assert!(node.store().compact(LATER_MS, true, &|_| true).unwrap().windows > 0);
    check_lists(&node);
}

#[test]
fn operation_lists_read_only_indexes() {
    let node = TestNode::new();
    let bytes_read = || {
        let reader = node.reader();
        let found =
            list(&reader, OperationFields::All, None, (time_ns(100_000), time_ns(WINDOW_MS + 100_000)));
        assert_eq!((found.items.len(), found.scanned_spans), (35, 0));
        reader.bytes_read()
    };

    write_traffic(&node, 0, 0);
    write_traffic(&node, 0, WINDOW_MS);
    assert_eq!(bytes_read(), 0, "buffered");
    assert_eq!(node.spans().len(), 1_200);
    assert_eq!(bytes_read(), 0, "sealed");

    node.store().flush().unwrap();
    assert!((1..1_000).contains(&bytes_read()), "flushed");
    assert_eq!(bytes_read(), 0, "cached");

    node.store().compact(LATER_MS, true, &|_| true).unwrap();
    let reader = node.reader();
    assert_eq!(list(&reader, OperationFields::All, None, ALL_TIME).items.len(), 35);
    assert!((1..500).contains(&reader.bytes_read()), "compacted");
}

#[test]
fn operation_lists_omit_expired_spans_and_other_tenants() {
    let node = TestNode::new();
    write_spans(&node, 0, [operation_span(1, "old", "a", 100), operation_span(2, "new", "a", 200)]);
    let services = |tenant: &Tenant| -> Vec<String> {
        let reader = node.store().reader(&[SHARD], tenant, DAY_START_MS + 200);
        let found = list(&reader, OperationFields::Service, None, ALL_TIME);
        found.items.into_iter().map(|item| item.service).collect()
    };

    for _ in 0..2 {
        assert_eq!(services(&Tenant::default()), ["new"]);
        assert!(services(&Tenant::new("other").unwrap()).is_empty());
        node.store().flush().unwrap();
    }
}

#[test]
fn operation_lists_include_names_that_exceed_the_index() {
    let node = TestNode::new();
    let long_name = |index: i64| format!("{index:04000}");
    let scanned_spans =
        |service| list(&node.reader(), OperationFields::All, Some(service), ALL_TIME).scanned_spans;

    write_spans(
        &node,
        0,
        (0..20).map(|index| operation_span(1, "service-1", &long_name(index), index * 100)),
    );
    write_spans(&node, 0, [operation_span(2, "ordinary", "a", 5)]);
    node.store().flush().unwrap();
    assert!(scanned_spans("service-1") > 0);
    assert_eq!(scanned_spans("ordinary"), 0);

    write_spans(&node, 1, (0..70).map(|index| operation_span(4, &long_name(index), "a", WINDOW_MS + index)));
    node.store().flush().unwrap();
    check_lists(&node);
}

#[test]
fn operation_lists_survive_merges_of_large_segments() {
    let node = TestNode::new();
    for trace in 1..=3 {
        let name = format!("{trace:04000}");
        write_spans(&node, 0, (0..50).map(|index| operation_span(trace, "service-1", &name, index * 100)));
        assert_eq!(node.spans().len(), usize::from(trace) * 50);
        // Only the first segment has an index before the merge.
        if trace == 1 {
            check_lists(&node);
        }
    }

    let reader = node.reader();
    let shard = reader.lock_shard(&reader.handles[0]).unwrap();
    let memtable = shard.windows.values().flat_map(|window| window.memtables()).next().unwrap();
    let segments = Arc::clone(memtable.tables.traces.lists().next().unwrap());
    drop(shard);

    assert!(segments.merge(|sizes| Some(0..sizes.len())).unwrap());
    check_lists(&node);
}
