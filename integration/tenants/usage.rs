//! Tests of the usage API in a cluster, where the proxy learns about writes only through heartbeats.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, eventually};

use crate::BINARY;
use crate::faults::run_tricord;

const TIMEOUT: Duration = Duration::from_secs(60);
const USAGE_PATH: &str = "/api/v1/status/usage";

#[tokio::test(flavor = "multi_thread")]
async fn reports_usage_limits_and_rejections_of_all_ingesters() -> Result<()> {
    let topology = ClusterTopology { ingesters: 2, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let metadata = cluster.metadata_addresses();
    for tenant in ["shop", "idle"] {
        run_tricord(&["tenant", "limits", tenant, "--max-series", "500", "--metadata", &metadata]).await?;
    }
    for name in ["ingester-1", "ingester-2"] {
        // The proxy does not have this setting.
        cluster.kill(name).await?;
        cluster.restart_with(name, &[], &["--ingester-limits-named-max-labels=3"]).await?;
        let shop = TestClient::new(&cluster.member(name)?.http).with_tenant("shop");
        eventually(TIMEOUT, || shop.import("orders 1\n")).await?;
        shop.post("/api/v1/import/prometheus", &[], "wide{a=\"1\",b=\"2\",c=\"3\"} 1\n").await?;
    }

    let proxy = cluster.proxy()?;
    let shop = proxy.clone().with_tenant("shop");
    let usage = eventually(TIMEOUT, async || {
        let usage = shop.get_data(USAGE_PATH, &[]).await?;
        ensure!(usage["series"] == 1 && usage["rejected"][0]["items"] == 2, "{usage}");
        ensure!(usage["limits"]["max_series"] == 500, "{usage}");
        Ok(usage)
    })
    .await?;
    let (rates, limits, rejected) = (&usage["rates"], &usage["limits"], &usage["rejected"][0]);
    ensure!(rates["samples"].as_f64() > Some(0.0) && rates["spans"] == 0.0, "{rates}");
    ensure!(limits["max_labels"] == 3 && limits["max_query_ms"] == 120_000, "{limits}");
    ensure!(usage["retention"] == json!({"class": "default", "period_ms": 2_592_000_000_u64}), "{usage}");
    ensure!(rejected["reason"] == "labels" && rejected["samples"] == 2, "{rejected}");
    ensure!(rejected["message"].to_string().contains("max_labels"), "{rejected}");

    let other = proxy.clone().with_tenant("other").get_data(USAGE_PATH, &[]).await?;
    ensure!(other["series"] == 0 && other["rejected"] == json!([]), "{other}");
    ensure!(other["limits"]["max_labels"] == 256 && other["limits"]["max_series"] == 0, "{other}");
    let several = proxy.clone().with_tenant("shop|other").get(USAGE_PATH, &[]).await?;
    ensure!(several.status == 400, "{}", several.text());

    eventually(TIMEOUT, async || {
        let all = proxy.get_data("/api/v1/admin/usage", &[]).await?;
        let tenants = all["tenants"].as_array().context("no tenants")?;
        for (name, series) in [("shop", 1), ("idle", 0)] {
            ensure!(
                tenants.iter().any(|usage| usage["tenant"] == name && usage["series"] == series),
                "{all}"
            );
        }
        Ok(())
    })
    .await
}
