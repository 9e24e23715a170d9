//! Generates data that is spread over two clusters, and the samples of an HA pair whose replicas both have a gap.

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde_json::{Value, json};
use tricord_model::time_units::{MINUTE_MS, NANOS_PER_MS};
use tricord_testkit::{SingleProcess, TestSpan, resource_spans};

use super::check::Check;
use super::ledger::{Ledger, Payload, ROUNDS, Server, Target};
use super::samples::{Samples, scrape_times, with_gap};

const METRICS_TENANT: &str = "federated";
const PAIR_TENANT: &str = "pair";
const CLUSTERS: [Server; 2] = [Server::EntryPoint, Server::Member];

fn trace_tenant(seed: u64) -> String {
    format!("federated-seed-{seed}")
}

/// Returns the federation file. The HA pair is queried through the Prometheus API.
pub(super) fn config(seeds: &[u64], member: &SingleProcess, replica: &SingleProcess) -> String {
    let names = seeds.iter().copied().map(trace_tenant).chain([METRICS_TENANT.to_owned()]);
    let tenants: Value = names.map(|name| (name.clone(), name)).collect();
    let urls = [member, replica].map(|server| format!("http://{}", server.http()));

    let members = json!([
        {"name": "hq", "local": true, "tenants": tenants},
        {"name": "eu", "urls": [urls[0]], "tenants": tenants},
        {"name": "pair", "kind": "prometheus", "urls": urls, "tenants": {PAIR_TENANT: PAIR_TENANT}},
    ]);
    json!({ "members": members }).to_string()
}

pub(super) fn generate(seed: u64, rng: &mut StdRng, ledger: &mut Ledger) {
    generate_metrics(seed, rng, ledger);
    generate_pair(seed, rng, ledger);
    generate_trace(seed, rng, ledger);
}

fn generate_metrics(seed: u64, rng: &mut StdRng, ledger: &mut Ledger) {
    for pod in 0..4 {
        let target =
            Target { server: CLUSTERS[rng.random_range(0..2_usize)], tenant: METRICS_TENANT.to_owned() };
        let times = scrape_times(rng, ledger.now_ms - 41 * MINUTE_MS, MINUTE_MS, 40);
        let times = with_gap(rng, times, 0..20);
        let counter = Samples::counter(rng, times);
        counter.send(rng, ledger, &target, "", &format!("orders_total{{pod=\"{pod}\",seed=\"{seed}\"}}"));

        for (query, expected) in [
            ("count_over_time(orders_total[1d])", counter.count()),
            ("sum_over_time(orders_total[1d])", counter.sum()),
            ("max_over_time(orders_total[1d])", counter.max()),
        ] {
            let check = Check::promql(METRICS_TENANT, &format!("sum by (seed) ({query})"));
            ledger.expect(check.expecting(format!("seed={seed}"), expected));
        }
    }
}

/// The replicas scrape at different moments. The maximum is in the gap of one, and the minimum in that of the other.
fn generate_pair(seed: u64, rng: &mut StdRng, ledger: &mut Ledger) {
    let mut replicas = [Server::Member, Server::Replica];
    replicas.shuffle(rng);
    let gap_starts = [rng.random_range(0..8_usize), rng.random_range(22..31_usize)];

    let mut values = vec![500.0; 40];
    for (gap_start, function, range) in
        [(gap_starts[0], "max", 600..1000_u32), (gap_starts[1], "min", 1..400)]
    {
        let extreme = f64::from(rng.random_range(range));
        values[gap_start + 4..gap_start + 6].fill(extreme);

        let check = Check::promql(PAIR_TENANT, &format!("sum by (seed) ({function}_over_time(queue[1d]))"));
        ledger.expect(check.expecting(format!("seed={seed}"), extreme));
    }

    for (server, gap_start) in replicas.into_iter().zip(gap_starts) {
        let times = scrape_times(rng, ledger.now_ms - 41 * MINUTE_MS, MINUTE_MS, 40);
        let mut samples = Samples { times, values: values.clone() };
        samples.times.drain(gap_start..gap_start + 10);
        samples.values.drain(gap_start..gap_start + 10);

        let target = Target { server, tenant: PAIR_TENANT.to_owned() };
        samples.send(rng, ledger, &target, "", &format!("queue{{seed=\"{seed}\"}}"));
    }
}

/// Each span goes to either cluster, or to both.
fn generate_trace(seed: u64, rng: &mut StdRng, ledger: &mut Ledger) {
    let tenant = trace_tenant(seed);
    let trace_id: u128 = rng.random();
    let start_ns = (ledger.now_ms - MINUTE_MS) * NANOS_PER_MS;

    let mut lookup = Check::trace(&tenant, trace_id);
    for id in 1..=6_i64 {
        let parent = if id == 1 { 0 } else { rng.random_range(1..id) };
        let parent_name = if id == 1 { String::new() } else { format!("step {parent}") };
        lookup.add(format!("{parent_name} > step {id}"), 1.0);

        let span = TestSpan::new(trace_id, id, &format!("step {id}"), start_ns + id, start_ns + 1000 - id);
        let resource = resource_spans(&[("service.name", "shop")], &[span.with_parent(parent)]);
        let holders = [&CLUSTERS[..1], &CLUSTERS[1..], &CLUSTERS[..]][rng.random_range(0..3_usize)];
        for server in holders {
            let target = Target { server: *server, tenant: tenant.clone() };
            ledger.add(rng, &target, 0..ROUNDS, Payload::Spans(vec![resource.clone()]));
        }
    }
    ledger.expect(lookup);
}
