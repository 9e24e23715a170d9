//! Tests for building, merging and encoding span roll-ups.

use bytes::Bytes;
use proptest::prelude::*;
use tricord_model::codec::Writer;
use tricord_model::{SpanRecord, TraceId};

use super::encoding::{decode, encode};
use super::*;

/// Builds a canonically encoded root span.
fn span(service: &str, name: &str, kind: u64, status: u64, start_ns: u64, duration_ns: u64) -> SpanRecord {
    let field = |number: u64, bytes: &[u8]| {
        let mut out = Vec::new();
        Writer::new(&mut out).u64(number << 3 | 2);
        Writer::new(&mut out).bytes(bytes);
        out
    };
    let value = field(2, &field(1, service.as_bytes()));
    let code = [&[3 << 3][..], &[status as u8]].concat();
    let message = [field(5, name.as_bytes()), vec![6 << 3, kind as u8], field(15, &code)].concat();
    SpanRecord {
        trace_id: TraceId([1; 16]),
        span_id: [1; 8],
        start_ns,
        end_ns: start_ns + duration_ns,
        resource: Bytes::from(field(1, &[field(1, b"service.name"), value].concat())),
        span: message.into(),
        ..SpanRecord::default()
    }
}

fn build_rollup(spans: &[SpanRecord]) -> SpanRollup {
    let mut builder = RollupBuilder::default();
    spans.iter().for_each(|span| builder.add(span));
    sorted(builder.into_rollup())
}

#[test]
fn cells_and_duration_buckets_include_their_upper_bound() {
    let cells_at = |start_ns| build_rollup(&[span("a", "b", 2, 1, start_ns, 1)]).groups[0].cells.clone();
    let second = 1_000_000_000;
    assert_eq!(cells_at(7 * second), [(7, 1)]);
    assert_eq!(cells_at(7 * second + 1), [(8, 1)]);
    let duration_bucket = |nanos| build_rollup(&[span("a", "b", 2, 1, 0, nanos)]).groups[0].duration_log2;
    assert_eq!([0, 1, 2, 3, 4, 5, 1024, 1025].map(duration_bucket), [0, 0, 1, 2, 2, 3, 10, 11]);
    let rollup = build_rollup(&[span("a", "b", 2, 1, 0, 1)]);
    let key = RollupKey { service: "a".into(), name: "b".into(), kind: 2, status: 1, is_root: true };
    assert_eq!(rollup.groups[0].key, key);
}

/// Generates spans for eight services with 20 operations each, some of which are rare.
fn shop_spans(span_count: u64) -> Vec<SpanRecord> {
    let mut random = 1u64;
    let mut random_below = |end: u64| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (random >> 33) % end
    };
    let random_span = |_| {
        let (service, name) = (random_below(8), random_below(20) * random_below(20) / 20);
        let status = if random_below(100) == 0 { 2 } else { 0 };
        let duration_ns = (1 + random_below(4)) * (200_000 + random_below(800_000));
        let (service, name) = (format!("service-{service}"), format!("GET /api/{name}"));
        span(&service, &name, 2, status, random_below(1_800_000) * 1_000_000, duration_ns)
    };
    (0..span_count).map(random_span).collect()
}

fn sorted(mut rollup: SpanRollup) -> SpanRollup {
    rollup.groups.sort_by(|a, b| (&a.key, a.duration_log2).cmp(&(&b.key, b.duration_log2)));
    rollup
}

fn total_spans(rollup: &SpanRollup) -> u64 {
    rollup.groups.iter().flat_map(|group| &group.cells).map(|(_, spans)| spans).sum()
}

#[test]
fn levels_use_finest_resolution_within_size_limit() {
    // About 5 and 50 spans per second in one shard for 30 minutes.
    for (span_count, resolutions) in [
        (10_000, [Some((1, false)), Some((15, true)), Some((60, false))]),
        (90_000, [Some((1, true)), Some((15, true)), Some((60, false))]),
    ] {
        let (levels, mut bytes) =
            (encode_levels(&build_rollup(&shop_spans(span_count)), span_count, false), 0);
        for (level, resolution) in levels.iter().zip(resolutions) {
            let found = level.as_ref().map(|stored| decode(stored, None).unwrap());
            assert_eq!(found.as_ref().map(|found| (found.cell_s, found.has_names)), resolution);
            assert!(found.is_none_or(|found| total_spans(&found) == span_count));
            bytes += level.as_ref().map_or(0, |stored| stored.len() as u64);
        }
        assert!(bytes <= span_count * 3, "{bytes} bytes for {span_count} spans");
    }
    assert_eq!(
        encode_levels(&build_rollup(&shop_spans(20)), 20, false),
        [const { None }; 3],
        "too few spans for a roll-up"
    );
}

#[test]
fn merges_rollups_at_coarsest_resolution() {
    let (all, fine) = (shop_spans(3_000), build_rollup(&shop_spans(3_000)[1_000..]));
    let coarse = SpanRollup::merge([&build_rollup(&all[..1_000])], (60, false));
    let sum = SpanRollup::merge([&fine, &coarse], (60, false));
    assert_eq!(sorted(sum), sorted(SpanRollup::merge([&build_rollup(&all)], (60, false))));
}

#[test]
fn concatenates_duration_buckets_that_the_query_does_not_need() {
    let spans = [
        span("shop", "a", 2, 0, 9 * NANOS_PER_SECOND, 10),
        span("shop", "a", 2, 0, 5 * NANOS_PER_SECOND, 10_000),
        span("shop", "b", 2, 0, 7 * NANOS_PER_SECOND, 10),
    ];
    let resolution = RollupResolution {
        unit_ns: NANOS_PER_SECOND,
        needs_names: true,
        needs_durations: false,
        service: None,
    };

    let groups = decode(&encode(&build_rollup(&spans)), Some(&resolution)).unwrap().groups;
    let cells: Vec<_> = groups.into_iter().map(|group| group.cells).collect();
    assert_eq!(cells, [vec![(9, 1), (5, 1)], vec![(7, 1)]]);
}

#[test]
fn reads_single_service() {
    let all = build_rollup(&shop_spans(3_000));
    let stored = encode(&all);
    let service = "service-3";
    let service_groups: Vec<RollupGroup> =
        all.groups.iter().filter(|group| group.key.service == service).cloned().collect();
    let resolution = |unit_ns, needs_names| RollupResolution {
        unit_ns,
        needs_names,
        needs_durations: true,
        service: Some(service.to_owned()),
    };
    let other_service = RollupResolution { service: Some("nobody".to_owned()), ..resolution(1, true) };
    assert_eq!(decode(&stored, Some(&resolution(1, true))).unwrap().groups, service_groups);
    assert_eq!(decode(&stored, Some(&other_service)).unwrap().groups, []);

    let levels = [None, Some(encode(&SpanRollup::merge([&all], (30, true)))), None];
    let expected = sorted(SpanRollup::merge([&SpanRollup { groups: service_groups, ..all }], (30, true)));
    assert_eq!(
        sorted(decode_best_level(&levels, &resolution(30 * NANOS_PER_SECOND, true)).unwrap().unwrap()),
        expected
    );
    assert!(total_spans(&expected) > 300);
    assert_eq!(
        decode_best_level(&levels, &resolution(45 * NANOS_PER_SECOND, true)).unwrap(),
        None,
        "30-second cells do not divide a 45-second step"
    );
}

proptest! {
    #[test]
    fn rollup_round_trips(
        spans in proptest::collection::vec((0u8..3, "[a-c]{0,2}", 0u64..6, 0u64..3, any::<u32>(), any::<u32>()), 0..60),
    ) {
        let spans: Vec<SpanRecord> = spans
            .into_iter()
            .map(|(service, name, kind, status, start, duration)| {
                let (service, start_ns) = (format!("s{service}"), u64::from(start) * 977);
                span(&service, &name, kind, status, start_ns, duration.into())
            })
            .collect();
        let rollup = build_rollup(&spans);
        prop_assert_eq!(decode(&encode(&rollup), None).unwrap(), rollup);
    }

    #[test]
    fn corrupt_rollup_returns_error(index in any::<prop::sample::Index>(), flip in 1u8..) {
        let mut stored = encode(&build_rollup(&shop_spans(50)));
        let index = index.index(stored.len());
        stored[index] ^= flip;
        prop_assert!(decode(&stored, None).is_err());
    }
}
