//! Generates the heap and CPU profiles of pods that come and go.

use rand::Rng;
use rand::rngs::StdRng;
use serde_json::Value;
use tricord_model::time_units::{MINUTE_MS, NANOS_PER_MS};
use tricord_testkit::{TestProfile, TestSpan, profile_push_body, resource_spans};

use super::check::{Check, Figures, number};
use super::ledger::{Ledger, Payload, ROUNDS, Target};

/// The upload interval, which equals the duration of a [`TestProfile`].
const INTERVAL_MS: i64 = 10_000;
const UPLOADS: i64 = 30;

pub(super) fn generate(seed: u64, rng: &mut StdRng, ledger: &mut Ledger) {
    let target = Target::local(&format!("profiles-seed-{seed}"));
    let start_ms = ledger.now_ms - rng.random_range(6 * MINUTE_MS..60 * MINUTE_MS);

    generate_heap(rng, ledger, &target, start_ms);
    generate_cpu(rng, ledger, &target, start_ms);
}

/// The first pod runs throughout. The others stop for a while, and may return under another name.
fn generate_heap(rng: &mut StdRng, ledger: &mut Ledger, target: &Target, start_ms: i64) {
    let identity_label = if rng.random_bool(0.5) { "pod" } else { "__session_id__" };
    let queues = rng.random_range(1..4_i64);

    let mut sum = 0;
    for pod in 0..rng.random_range(1..4_u32) {
        let first_ms = start_ms + rng.random_range(0..INTERVAL_MS);
        let leaves_at = if pod == 0 { UPLOADS } else { rng.random_range(3..UPLOADS) };
        let absence = leaves_at..leaves_at + rng.random_range(6..15_i64);
        let is_replaced = rng.random_bool(0.5);

        for upload in (0..UPLOADS).filter(|upload| !absence.contains(upload)) {
            let mut profile = TestProfile::heap(first_ms + upload * INTERVAL_MS);
            for queue in [upload % queues, (upload + 1) % queues] {
                let bytes = rng.random_range(500..1000_i64);
                let queue = queue.to_string();
                profile =
                    profile.with_labeled_stacks(&format!("main;cache {bytes}"), &[("queue", queue.as_str())]);
                sum += bytes;
            }

            let name = format!("{pod}-{}", is_replaced && upload > leaves_at);
            send(rng, ledger, target, &[("service_name", "shop"), (identity_label, name.as_str())], profile);
        }
    }

    // The pods upload at different moments, so the range is longer than `UPLOADS` intervals by up to one.
    let average = flame_graph(target, TestProfile::HEAP, start_ms).with_tolerance(0.04);
    ledger.expect(average.expecting("total", sum as f64 / UPLOADS as f64));
}

/// Samples have a span ID but no trace ID, as in JFR. The stored trace has the first two of three spans.
fn generate_cpu(rng: &mut StdRng, ledger: &mut Ledger, target: &Target, start_ms: i64) {
    let trace_id: u128 = rng.random();
    let span_ids: [u64; 3] = rng.random();
    let mut total = flame_graph(target, TestProfile::CPU, start_ms);
    let mut of_trace =
        flame_graph(target, TestProfile::CPU, start_ms).with("trace_id", format!("{trace_id:032x}"));

    for (upload, span_id) in (0_i64..).zip(span_ids) {
        let time_ms = start_ms + upload * INTERVAL_MS;
        let [in_span, idle] = [(); 2].map(|()| rng.random_range(1..1_000_000_u32));
        let profile = TestProfile::cpu(time_ms)
            .with_labeled_stacks(&format!("main;work {in_span}"), &[("span_id", &format!("{span_id:016x}"))])
            .with_stacks(&format!("main;idle {idle}"));
        send(rng, ledger, target, &[("service_name", "shop")], profile);
        total.add("total", f64::from(in_span + idle));

        if upload < 2 {
            let start_ns = time_ms * NANOS_PER_MS;
            let span =
                TestSpan::new(trace_id, span_id, "work", start_ns, start_ns + INTERVAL_MS * NANOS_PER_MS);
            let resource = resource_spans(&[("service.name", "shop")], &[span]);
            ledger.add(rng, target, 0..ROUNDS, Payload::Spans(vec![resource]));
            of_trace.add("total", f64::from(in_span));
        }
    }
    ledger.expect(total);
    ledger.expect(of_trace);
}

fn send(
    rng: &mut StdRng,
    ledger: &mut Ledger,
    target: &Target,
    labels: &[(&str, &str)],
    profile: TestProfile,
) {
    let id = format!("00000000-0000-4000-8000-{:012x}", rng.random::<u64>() >> 16);
    let body = profile_push_body(labels, &profile.with_id(&id));
    ledger.add(rng, target, 0..ROUNDS, Payload::Profile(body));
}

fn flame_graph(target: &Target, query: &str, start_ms: i64) -> Check {
    Check::new(&target.tenant, "/api/v1/profiles/flamegraph", read_total)
        .with("query", query)
        .with_time("start", start_ms)
        .with_time("end", start_ms + (UPLOADS + 1) * INTERVAL_MS)
}

fn read_total(response: &Value) -> Figures {
    Figures::from([("total".to_owned(), number(&response["data"]["total"]))])
}
