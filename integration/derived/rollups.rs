//! Generates the input of roll-ups. The group `history` reads 80 minutes with gaps of up to an hour, and groups by a tag.
//! The group `live` runs throughout the batch, and gets each sample after its period.

use anyhow::Result;
use rand::Rng;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tricord_model::time_units::MINUTE_MS;
use tricord_runtime::now_ms;
use tricord_testkit::{TestClient, eventually};

use super::check::Check;
use super::ledger::{Ledger, Target};
use super::samples::{Samples, scrape_times, with_gap};
use super::{HISTORY_ROUND, TIMEOUT};
use crate::rules::rollups::wait_for_progress;

const TENANT: &str = "rollups";
/// Each service with its team.
const OWNERS: [(&str, &str); 3] = [("cart", "shop"), ("search", "shop"), ("billing", "money")];
/// The rounds that start with late samples. A restart follows each but the last.
const LATE_ROUNDS: [usize; 3] = [0, 2, 4];
const LIVE_RULE: &str = "live:orders";

pub(super) fn generate(seed: u64, rng: &mut StdRng, ledger: &mut Ledger) {
    let target = Target::local(TENANT);
    // The last sample is in a period that is due, and the first is well within the backfill.
    let start_ms = ledger.now_ms - 91 * MINUTE_MS;

    for (service, team) in OWNERS {
        let check = |query: &str, expected: f64| {
            let check = Check::promql(TENANT, &format!("sum by (seed, tag_team) ({query})"));
            check.expecting(format!("seed={seed} tag_team={team}"), expected)
        };
        let times = scrape_times(rng, start_ms, MINUTE_MS, 80);

        let labels = format!("job=\"{service}\",instance=\"{service}-{seed}\",seed=\"{seed}\"");
        let counter_times = with_gap(rng, times.clone(), 0..60);
        let counter = Samples::counter(rng, counter_times);
        for (name, bound) in [
            ("requests_total", ""),
            ("latency_bucket", ",le=\"+Inf\""),
            ("latency_count", ""),
            ("latency_sum", ""),
        ] {
            counter.send(rng, ledger, &target, "", &format!("{name}{{{labels}{bound}}}"));
            ledger.expect(check(&format!("last_over_time(team:{name}[1d])"), counter.increase()));
        }

        // Only `target_info` names the service of this target, and it ends before the gauge does.
        let labels = format!("job=\"apps\",instance=\"{service}-{seed}.example:9464\"");
        let info_times = times[..rng.random_range(1..times.len())].to_vec();
        let info = Samples { values: vec![1.0; info_times.len()], times: info_times };
        info.send(rng, ledger, &target, "", &format!("target_info{{{labels},service_name=\"{service}\"}}"));

        let gauge = Samples::gauge(rng, times);
        gauge.send(rng, ledger, &target, "", &format!("queue{{{labels},seed=\"{seed}\"}}"));
        ledger.expect(check("sum_over_time(team:queue_sum[1d])", gauge.sum()));
        ledger.expect(check("sum_over_time(team:queue_count[1d])", gauge.count()));
        ledger.expect(check("histogram_sum(sum_over_time(team:queue:histogram[1d]))", gauge.sum()));
        ledger.expect(check("histogram_count(sum_over_time(team:queue:histogram[1d]))", gauge.count()));

        let orders = Samples::counter(rng, vec![0; LATE_ROUNDS.len()]);
        for (round, value) in LATE_ROUNDS.into_iter().zip(&orders.values) {
            ledger.late_samples[round]
                .push(format!("orders_total{{job=\"{service}\",seed=\"{seed}\"}} {value}"));
        }
        let total = Check::promql(TENANT, &format!("sum by (seed) (last_over_time({LIVE_RULE}[1d]))"));
        ledger.expect(total.expecting(format!("seed={seed}"), orders.increase()));
    }
}

/// Creates the rules that start in a round, and sends its late samples.
pub(super) async fn prepare_round(client: &TestClient, ledger: &Ledger, round: usize) -> Result<()> {
    let client = client.clone().with_tenant(TENANT);

    if round == 0 {
        let rule =
            json!({"rollup": LIVE_RULE, "selector": "orders_total", "type": "counter", "by": ["seed"]});
        create_group(&client, "live", "2s", &[rule]).await?;
        // A sample before the rule's first period would not count.
        wait_for_progress(&client, LIVE_RULE, 0).await?;
    } else if round == HISTORY_ROUND {
        create_history_group(&client).await?;
    }

    if LATE_ROUNDS.contains(&round) {
        let time_ms = now_ms();
        wait_for_progress(&client, LIVE_RULE, time_ms).await?;

        let lines =
            Vec::from_iter(ledger.late_samples[round].iter().map(|line| format!("{line} {time_ms}\n")));
        let body = lines.concat();
        eventually(TIMEOUT, || client.import(&body)).await?;
    }
    Ok(())
}

async fn create_history_group(client: &TestClient) -> Result<()> {
    let rows = OWNERS.map(|(service, team)| format!("{service},{team}\n"));
    let table = format!("service,team\n{}", rows.concat());
    eventually(TIMEOUT, || async {
        client.request("PUT", "/api/v1/tags/owners", table.as_str()).await?.success()
    })
    .await?;

    let mut rules = [
        json!({"rollup": "team:requests_total", "selector": "requests_total", "type": "counter"}),
        json!({"rollup": "team:latency", "selector": "latency", "type": "histogram"}),
        json!({"rollup": "team:queue", "selector": "queue", "type": "gauge"}),
        json!({"rollup": "team:queue:histogram", "selector": "queue", "type": "gauge", "output": "histogram"}),
    ];
    for rule in &mut rules {
        rule["by"] = json!(["seed", "tag_team"]);
        rule["backfill"] = json!("2h");
    }
    create_group(client, "history", "10m", &rules).await
}

async fn create_group(client: &TestClient, name: &str, interval: &str, rules: &[Value]) -> Result<()> {
    let group = json!({"name": name, "interval": interval, "query_offset": "0s", "rules": rules});
    let path = "/prometheus/config/v1/rules/rollups";

    eventually(TIMEOUT, || async { client.request("POST", path, group.to_string()).await?.success() })
        .await?;
    Ok(())
}
