//! Tests that the lists from operation indexes equal the lists from scans.

use tricord_fragment::trace::TraceqlValues;

use super::super::indexed_lists;
use super::rollup::{T0, TestShard};
use super::*;

const T0_NS: u64 = T0 * 1_000_000_000;

#[test]
fn indexed_lists_match_scans() {
    let numeric_service =
        Resource { attributes: vec![attribute("service.name", Value::IntValue(7))], ..Resource::default() };
    let spans = InMemorySpans(vec![
        with_service("shop", &Span { kind: 2, ..span(1, 1, 0, T0_NS) }),
        with_service("shop", &Span { kind: 3, ..span(2, 1, 0, T0_NS + 1) }),
        with_service("pay", &span(3, 2, 0, T0_NS + 2)),
        with_service("pay", &Span { kind: 9, ..span(4, 2, 0, T0_NS + 3) }),
        record(&numeric_service, vec![], &Span { name: "n".repeat(600), ..span(5, 3, 0, T0_NS + 4) }),
    ]);
    let shard = TestShard::new();
    shard.write(&spans.0);
    let reader = shard.reader();

    let operations = indexed_lists::operations(&reader, "", (0, T0_NS + 3)).unwrap().items;
    let operations: Vec<_> = operations.iter().map(|item| [&item.service, &item.name, &item.kind]).collect();
    assert_eq!(operations, [["pay", "op-2", ""], ["shop", "op-1", "client"], ["shop", "op-1", "server"]]);
    assert_eq!(indexed_lists::operations(&reader, "pay", (0, 0)).unwrap().items.len(), 1);

    let check = |attribute: &str, filter: &str, end_ns: u64, limit: u64, is_indexed: bool| {
        let query =
            TraceqlValues { attribute: attribute.into(), query: filter.into(), start_ns: 0, end_ns, limit };
        let scanned = lists::traceql_values(&spans, &query, &AtomicBool::new(false)).unwrap();
        let indexed = indexed_lists::values(&reader, &query).unwrap();

        let expected = is_indexed.then_some((scanned.items, scanned.truncated));
        assert_eq!(indexed.map(|list| (list.items, list.truncated)), expected, "{attribute} of {filter}");
    };
    check("name", "{}", 0, 0, true);
    check("name", "{}", 0, 1, true);
    check("name", r#"{ resource.service.name = "pay" }"#, 0, 0, true);
    check("name", r#"{ resource.service.name != "pay" }"#, 0, 0, false);
    check("name", r#"{ resource.service.name = "shop" && kind = producer }"#, 0, 0, false);
    check("rootName", "{}", 0, 0, false);
    check("resource.service.name", "{}", T0_NS + 3, 0, true);
    check("resource.service.name", "{}", 0, 0, false);
}
