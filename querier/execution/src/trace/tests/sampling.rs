//! Tests that sampling keeps or drops traces whole, and that a lookup reports the spans that it has dropped.

use tricord_fragment::trace::TraceById;
use tricord_model::time_units::{DAY_MS, HOUR_MS};
use tricord_model::{DeletionSpec, Tenant};
use tricord_storage::traces::SamplingRange;
use tricord_traceql::sampling::{SamplingRule, SamplingRuleConfig, SamplingRules};

use super::super::by_id;
use super::super::sample::evaluate_rules;
use super::rollup::{SHARD, T0, TestShard};
use super::*;
use crate::test_store;

const NOW_MS: i64 = T0 as i64 * 1000;
/// The midnight at which the first day starts.
const START_MS: i64 = (NOW_MS / DAY_MS - 6) * DAY_MS;
/// Spans start at multiples of this time, or one millisecond earlier.
const STEP_MS: i64 = 6 * HOUR_MS;
/// Traces are pinned if they have a span at this time and a second span.
const PINNED_MS: i64 = START_MS + 2 * DAY_MS + 2 * STEP_MS;

fn nanos(ms: i64) -> u64 {
    ms as u64 * 1_000_000
}

/// Creates a span of a trace whose ID ends in a small number, as after an SDK's ratio sampler. Span 1 is the root.
fn test_span(trace: u64, id: u8, start_ms: i64, service: &str, is_failed: bool) -> SpanRecord {
    let mut span = span(1, id, id - 1, nanos(start_ms));
    span.trace_id[8..].copy_from_slice(&trace.to_be_bytes());
    span.status = is_failed.then(|| Status { code: 2, message: String::new() });
    with_service(service, &span)
}

/// Evaluates a range as a primary does, and appends the decision.
fn sample(node: &TestShard, range: SamplingRange, default_keep: f64) {
    let rules = [
        (Some("{ status = error }"), 1.0),
        (Some(r#"{ resource.service.name = "noisy" }"#), 0.0),
        (None, default_keep),
    ];
    let rules = rules.map(|(matching, keep)| {
        let matching = matching.map(str::to_owned);
        SamplingRule::new(SamplingRuleConfig { name: "rule".to_owned(), tenants: vec![], matching, keep })
            .unwrap()
    });

    let store = node.store();
    let tenant = Tenant::default();
    let to_ns = |(first_ms, last_ms): SamplingRange| (nanos(first_ms), nanos(last_ms + 1) - 1);
    let pins = store.pins(SHARD, &tenant, range).unwrap();
    let rules = SamplingRules::for_tenant(&rules, &tenant)
        .with_pins(pins.iter().map(|(pin_range, query)| (to_ns(*pin_range), query.as_str())));

    let change_seq = store.last_change_seq(SHARD, range).unwrap();
    let result = evaluate_rules(&node.reader(), &rules, to_ns(range), &AtomicBool::new(false)).unwrap();
    let validated = store.validate_sampling(SHARD, &tenant, (range, change_seq), result.decision.unwrap());
    test_store::commit(node.store(), SHARD, validated.unwrap());
}

/// Returns the number of spans that a lookup finds, and whether it reports dropped spans.
fn look_up(node: &TestShard, id: TraceId) -> (usize, bool) {
    let query = TraceById { trace_id: id.0, start_ns: 0, end_ns: 0 };
    let partial = by_id(&node.reader(), &query, &QueryLimits::default(), &AtomicBool::new(false)).unwrap();
    (partial.stats.spans as usize, partial.stats.is_sampled_out)
}

struct GeneratedTrace {
    spans: Vec<SpanRecord>,
    /// Whether the trace must be kept, or `None` if that depends on its ID.
    is_kept: Option<bool>,
}

/// Generates a trace of up to 24 hours, whose spans start in any order.
fn generate_trace(random: &mut TestShard, trace: u64) -> GeneratedTrace {
    let first_ms = START_MS + (1 + random.random_below(11) as i64) * STEP_MS - random.random_below(2) as i64;
    let mut spans = Vec::new();
    let mut has_error = false;
    let mut has_noise = false;

    for id in 1..=1 + random.random_below(4) as u8 {
        let start_ms = first_ms + random.random_below(5) as i64 * STEP_MS;
        let is_failed = random.random_below(15) == 0;
        let is_noisy = random.random_below(15) == 0;
        spans.push(test_span(trace, id, start_ms, if is_noisy { "noisy" } else { "shop" }, is_failed));
        has_error |= is_failed;
        has_noise |= is_noisy;
    }

    let is_pinned = spans.len() > 1 && spans.iter().any(|span| span.start_ms() == PINNED_MS);
    let is_kept = if has_error || is_pinned { Some(true) } else { has_noise.then_some(false) };
    GeneratedTrace { spans, is_kept }
}

/// Samples each day, sometimes in two parts. The rules change, and the store is rewritten and reopened in between.
fn sample_all_days(node: &mut TestShard, check: impl Fn(&TestShard)) {
    loop {
        let due = node.store().ranges_to_sample(SHARD, NOW_MS, &|_| true, &mut Default::default()).unwrap();
        let Some(&(first_ms, mut last_ms)) = due.get(&Tenant::default()) else { return };
        if last_ms - first_ms == DAY_MS - 1 && node.random_below(3) == 0 {
            last_ms -= DAY_MS / 2;
        }

        let default_keep = 0.4 + node.random_below(3) as f64 / 10.0;
        sample(node, (first_ms, last_ms), default_keep);
        if (last_ms + 1) % DAY_MS == 0 && node.random_below(2) == 0 {
            node.store().flush().unwrap();
            node.store().clean_tombstones(NOW_MS, &|_| true).unwrap();
            node.reopen();
        }
        check(node);
    }
}

#[test]
fn traces_across_midnight_are_kept_or_dropped_whole() {
    for seed in 0..3 {
        let mut node = TestShard::with_seed(seed);
        let traces: Vec<_> = (0..240).map(|trace| generate_trace(&mut node, seed * 1000 + trace)).collect();
        node.write(&traces.iter().flat_map(|trace| trace.spans.clone()).collect::<Vec<_>>());

        let pin = DeletionSpec {
            start_ms: PINNED_MS,
            end_ms: PINNED_MS,
            pin_query: Some(r#"{ name = "op-2" }"#.to_owned()),
            ..DeletionSpec::default()
        };
        let validated = node.store().validate_delete(SHARD, &Tenant::default(), &pin).unwrap();
        test_store::commit(node.store(), SHARD, validated);
        node.store().flush().unwrap();
        if seed > 0 {
            node.store().compact(NOW_MS, true, &|_| true).unwrap();
        }

        sample_all_days(&mut node, |node| {
            for GeneratedTrace { spans, .. } in &traces {
                let id = spans[0].trace_id;
                let (found, is_reported) = look_up(node, id);
                assert_eq!(is_reported, found < spans.len(), "seed {seed}, trace {id}");
            }
        });

        let mut by_chance = Vec::new();
        for GeneratedTrace { spans, is_kept } in &traces {
            let id = spans[0].trace_id;
            let (found, _) = look_up(&node, id);
            let expected = if is_kept.unwrap_or(found > 0) { spans.len() } else { 0 };
            assert_eq!(found, expected, "seed {seed}, trace {id}");
            by_chance.extend(is_kept.is_none().then_some(found > 0));
        }

        let kept_percent = 100 * by_chance.iter().filter(|is_kept| **is_kept).count() / by_chance.len();
        assert!((25..=75).contains(&kept_percent), "seed {seed}: kept {kept_percent}%");
    }
}

#[test]
fn failed_span_that_arrives_after_the_decision_is_kept() {
    let node = TestShard::new();
    let midnight_ms = START_MS + DAY_MS;
    node.write(&[1, 2].map(|trace| test_span(trace, 1, midnight_ms - 1, "shop", false)));
    node.store().flush().unwrap();
    sample(&node, (START_MS, midnight_ms - 1), 0.0);

    let late = [1, 2].map(|trace| test_span(trace, 2, midnight_ms + STEP_MS, "shop", trace == 1));
    node.write(&late);
    node.store().flush().unwrap();
    sample(&node, (midnight_ms, midnight_ms + DAY_MS - 1), 1.0);

    assert_eq!(late.map(|span| look_up(&node, span.trace_id)), [(1, true), (0, true)]);
}
