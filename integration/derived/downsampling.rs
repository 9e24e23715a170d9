//! Generates an hour of old samples, which are downsampled after they have all arrived.

use rand::Rng;
use rand::rngs::StdRng;
use serde_json::Value;
use tricord_model::time_units::HOUR_MS;

use super::check::{Check, Figures};
use super::ledger::{Ledger, Target};
use super::samples::{Samples, scrape_times, with_gap};

pub(super) const CONFIG: &str =
    "retention: 30d\ndownsampling: [{tenant: history, selector: '{job=\"api\"}', after: 1d, interval: 5m}]\n";
const TENANT: &str = "history";

pub(super) fn generate(seed: u64, rng: &mut StdRng, ledger: &mut Ledger) {
    let end_ms = ledger.now_ms / HOUR_MS * HOUR_MS - 72 * HOUR_MS;
    let scrapes = |rng: &mut StdRng| scrape_times(rng, end_ms - HOUR_MS, 15_000, 240);
    let send = |rng: &mut StdRng, ledger: &mut Ledger, name: &str, kind: &str, samples: &Samples| {
        let series = format!("{name}{{job=\"api\",seed=\"{seed}\"}}");
        samples.send(rng, ledger, &Target::local(TENANT), &format!("# TYPE {name} {kind}\n"), &series);
    };
    let check = |query: &str, expected: f64| {
        let check = Check::promql(TENANT, &format!("sum by (seed) ({query})"));
        check.with_time("time", end_ms).expecting(format!("seed={seed}"), expected)
    };

    // The second name of each type suggests the other type.
    for name in ["requests_total", "jobs_done"] {
        let times = scrapes(rng);
        let times = with_gap(rng, times, 0..100);
        let counter = Samples::counter(rng, times);
        send(rng, ledger, name, "counter", &counter);

        // `increase` may extrapolate by one scrape.
        ledger.expect(check(&format!("increase({name}[1h])"), counter.increase()).with_tolerance(0.005));
    }
    for name in ["queue_length", "gateway_requests_sum"] {
        let times = scrapes(rng);
        let times = with_gap(rng, times, 0..100);
        let gauge = Samples::gauge(rng, times);
        send(rng, ledger, name, "gauge", &gauge);

        for (function, expected) in
            [("sum", gauge.sum()), ("count", gauge.count()), ("min", gauge.min()), ("max", gauge.max())]
        {
            ledger.expect(check(&format!("{function}_over_time({name}[1h])"), expected));
        }
    }

    // Without gaps, these subqueries see each raw sample once.
    let times = scrapes(rng);
    let mut up = Samples { values: vec![1.0; times.len()], times: times.clone() };
    for _ in 0..rng.random_range(1..4_u32) {
        let start = rng.random_range(0..210_usize);
        up.values[start..start + rng.random_range(1..30_usize)].fill(0.0);
    }
    send(rng, ledger, "up", "gauge", &up);
    ledger.expect(check("avg_over_time(min by (seed) (up)[1h:15s])", up.sum() / up.count()));

    let noise = Samples::gauge(rng, times);
    send(rng, ledger, "noise", "gauge", &noise);
    ledger.expect(check("sum_over_time(noise[1h:15s])", noise.sum()).or_marked("approximate"));

    // All other checks would also pass on raw samples.
    let query = format!("max_over_time(noise{{seed=\"{seed}\"}}[1h])");
    let resolution = Check::new(TENANT, "/api/v1/query", read_resolution).with("query", query);
    ledger.expect(resolution.with_time("time", end_ms).expecting("is downsampled", 1.0));
}

fn read_resolution(response: &Value) -> Figures {
    let is_downsampled = response["infos"].to_string().contains("downsampled");
    Figures::from([("is downsampled".to_owned(), f64::from(is_downsampled))])
}
