//! A dashboard variable with "All" selected lists its values in one pattern, which all languages must accept.

use anyhow::{Result, ensure};
use serde_json::Value;
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient};

use super::depth_limits::write_each_signal;
use crate::BINARY;

const LISTED_PODS: usize = 30_000;

fn pod_name(index: usize) -> String {
    format!("checkout-payment-gateway.v2-7d9f8b6c5d-{index:05}")
}

/// Returns the number of pods that each kind of query selects with an operator and its pattern.
async fn count_pods(client: &TestClient, condition: &str) -> Result<Vec<usize>> {
    let mut counts = Vec::new();
    for (path, parameter, template, results) in [
        ("/api/v1/query", "query", "up{pod CONDITION} / up{pod CONDITION}", "/data/result"),
        ("/loki/api/v1/query_range", "query", r#"{job="a", pod CONDITION}"#, "/data/result"),
        ("/loki/api/v1/query_range", "query", r#"{job="a"} | pod CONDITION"#, "/data/result"),
        ("/tempo/api/search", "q", "{ name CONDITION }", "/traces"),
        ("/tempo/api/metrics/query_range", "q", "{ name CONDITION } | rate() by (name)", "/series"),
    ] {
        let query = template.replace("CONDITION", condition);
        let response = client.post_form(path, &[(parameter, &query)]).await?;
        ensure!(response.status == 200, "{template}: {} {:.300}", response.status, response.text());

        counts.push(response.json()?.pointer(results).and_then(Value::as_array).map_or(0, Vec::len));
    }
    Ok(counts)
}

#[tokio::test(flavor = "multi_thread")]
async fn all_languages_match_a_list_of_30000_pods() -> Result<()> {
    let cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    for index in [0, LISTED_PODS - 1, LISTED_PODS] {
        write_each_signal(&cluster.ingester()?, &pod_name(index)).await?;
    }

    let pods: Vec<String> = (0..LISTED_PODS).map(|index| pod_name(index).replace('.', r"\\.")).collect();
    for (operator, expected) in [("=~", 2), ("!~", 1)] {
        let condition = format!(r#"{operator} "({})""#, pods.join("|"));
        let counts = count_pods(&cluster.proxy()?, &condition).await?;
        ensure!(counts == [expected; 5], "{operator}: {counts:?}");
    }
    Ok(())
}
