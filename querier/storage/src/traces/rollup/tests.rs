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
        resource_schema_url: String::new(),
        scope: Bytes::new(),
        scope_schema_url: String::new(),
        span: message.into(),
    }
}

fn count(spans: &[SpanRecord]) -> Rollup {
    let mut counter = Counter::default();
    spans.iter().for_each(|span| counter.add(span));
    sorted(counter.rollup().clone())
}

#[test]
fn a_span_belongs_to_the_second_at_whose_end_or_before_which_it_began() {
    let at = |start_ns| count(&[span("a", "b", 2, 1, start_ns, 1)]).groups[0].cells.clone();
    let second = 1_000_000_000;
    assert_eq!(at(7 * second), [(7, 1)]);
    assert_eq!(at(7 * second + 1), [(8, 1)]);
    let of_duration = |nanos| count(&[span("a", "b", 2, 1, 0, nanos)]).groups[0].power;
    assert_eq!([0, 1, 2, 3, 4, 5, 1024, 1025].map(of_duration), [0, 0, 1, 2, 2, 3, 10, 11]);
    let rollup = count(&[span("a", "b", 2, 1, 0, 1)]);
    let of = Alike { service: "a".into(), name: "b".into(), kind: 2, status: 1, is_root: true };
    assert_eq!(rollup.groups[0].of, of);
}

/// Generates spans for eight services with 20 operations each, some of which are rare.
fn shop(spans: u64) -> Vec<SpanRecord> {
    let mut random = 1u64;
    let mut below = |end: u64| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (random >> 33) % end
    };
    let one = |_| {
        let (service, name) = (below(8), below(20) * below(20) / 20);
        let status = if below(100) == 0 { 2 } else { 0 };
        let duration_ns = (1 + below(4)) * (200_000 + below(800_000));
        let (service, name) = (format!("service-{service}"), format!("GET /api/{name}"));
        span(&service, &name, 2, status, below(1_800_000) * 1_000_000, duration_ns)
    };
    (0..spans).map(one).collect()
}

fn sorted(mut rollup: Rollup) -> Rollup {
    rollup.groups.sort_by(|a, b| (&a.of, a.power).cmp(&(&b.of, b.power)));
    rollup
}

fn spans(rollup: &Rollup) -> u64 {
    rollup.groups.iter().flat_map(|group| &group.cells).map(|(_, spans)| spans).sum()
}

#[test]
fn levels_are_as_fine_as_their_room_allows() {
    // About 5 and 50 spans per second in one shard for 30 minutes.
    for (count_of, details) in [
        (10_000, [Some((1, false)), Some((15, true)), Some((60, false))]),
        (90_000, [Some((1, true)), Some((15, true)), Some((60, false))]),
    ] {
        let (levels, mut bytes) = (encode_all(&count(&shop(count_of)), count_of, false), 0);
        for (level, detail) in levels.iter().zip(details) {
            let found = level.as_ref().map(|stored| decode(stored, None).unwrap());
            assert_eq!(found.as_ref().map(|found| (found.cell_s, found.has_names)), detail);
            assert!(found.is_none_or(|found| spans(&found) == count_of));
            bytes += level.as_ref().map_or(0, |stored| stored.len() as u64);
        }
        assert!(bytes <= count_of * 3, "{bytes} bytes for {count_of} spans");
    }
    assert_eq!(encode_all(&count(&shop(20)), 20, false), [const { None }; 3], "the spans are read as fast");
}

#[test]
fn roll_ups_add_up_in_the_least_detail_of_them() {
    let (all, fine) = (shop(3_000), count(&shop(3_000)[1_000..]));
    let coarse = Rollup::joined([&count(&all[..1_000])], (60, false), None);
    let sum = Rollup::joined([&fine, &coarse], (60, false), None);
    assert_eq!(sorted(sum), sorted(Rollup::joined([&count(&all)], (60, false), None)));
}

#[test]
fn one_service_is_read_alone() {
    let all = count(&shop(3_000));
    let stored = encode(&all);
    let only = "service-3";
    let of_service: Vec<Group> =
        all.groups.iter().filter(|group| group.of.service == only).cloned().collect();
    assert_eq!(decode(&stored, Some(only)).unwrap().groups, of_service);
    assert_eq!(decode(&stored, Some("nobody")).unwrap().groups, []);
    let asked = |unit_ns, names| Detail { unit_ns, names, service: Some(only.to_owned()) };
    let expected = Rollup::joined([&all], (30, true), Some(only));
    assert_eq!(all.of(&asked(30 * SECOND_NS, true)).unwrap(), expected);
    assert!(spans(&expected) > 300);
    assert_eq!(expected.of(&asked(45 * SECOND_NS, true)), None, "a cell would lie in two");
}

proptest! {
    #[test]
    fn a_roll_up_comes_back_as_it_was(
        spans in proptest::collection::vec((0u8..3, "[a-c]{0,2}", 0u64..6, 0u64..3, any::<u32>(), any::<u32>()), 0..60),
    ) {
        let spans: Vec<SpanRecord> = spans
            .into_iter()
            .map(|(service, name, kind, status, start, duration)| {
                let (service, start_ns) = (format!("s{service}"), u64::from(start) * 977);
                span(&service, &name, kind, status, start_ns, duration.into())
            })
            .collect();
        let rollup = count(&spans);
        prop_assert_eq!(decode(&encode(&rollup), None).unwrap(), rollup);
    }

    #[test]
    fn damage_is_an_error_and_no_panic(at in any::<prop::sample::Index>(), flip in 1u8..) {
        let mut stored = encode(&count(&shop(50)));
        let at = at.index(stored.len());
        stored[at] ^= flip;
        prop_assert!(decode(&stored, None).is_err());
    }
}
