//! Tests of the Prometheus API that need real data nodes: exemplars, query limits, statistics and
//! cancellation.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{ClusterTopology, LocalCluster, RemoteSeries, SingleProcess, TestClient, eventually};

use crate::BINARY;
use crate::faults::oracle::now_ms;

const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn exemplar_query_accepts_any_expression() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    let now_s = now_ms() / 1000;
    client
        .import(&format!(
            "latency_bucket{{le=\"0.5\"}} 3 # {{trace_id=\"aa01\",span_id=\"01\"}} 0.25 {now_s}.125\n\
             latency_bucket{{le=\"+Inf\"}} 4 # {{trace_id=\"aa02\"}} 0.75 {now_s}\n\
             other 1 # {{trace_id=\"aa03\"}} 1 {now_s}\n"
        ))
        .await?;
    let exemplar = |labels: Value, value: &str, time: Value| json!({"labels": labels, "value": value, "timestamp": time});
    let first = exemplar(json!({"trace_id": "aa01", "span_id": "01"}), "0.25", json!(now_s as f64 + 0.125));
    let second = exemplar(json!({"trace_id": "aa02"}), "0.75", json!(now_s));
    let series = |le: &str| json!({"__name__": "latency_bucket", "le": le});
    let expected = json!([
        {"seriesLabels": series("+Inf"), "exemplars": [second]},
        {"seriesLabels": series("0.5"), "exemplars": [first]},
    ]);
    let (start, end) = ((now_s - 60).to_string(), (now_s + 60).to_string());
    let query = "histogram_quantile(0.9, sum by (le) (rate(latency_bucket[5m])))";
    for flushed in [false, true] {
        if flushed {
            client.flush().await?;
        }
        let found = client
            .api("/api/v1/query_exemplars", &[("query", query), ("start", &start), ("end", &end)])
            .await?;
        ensure!(found == expected, "{found}");
        // Without `start` and `end`, the query covers all time. It may have several selectors.
        let two_selectors = "latency_bucket{le=\"0.5\"} + on () other";
        let found = client.api("/api/v1/query_exemplars", &[("query", two_selectors)]).await?;
        let names: Vec<&Value> =
            found.as_array().into_iter().flatten().map(|s| &s["seriesLabels"]["__name__"]).collect();
        ensure!(names == [&json!("latency_bucket"), &json!("other")], "{found}");
        let early = (now_s - 1).to_string();
        let earlier_range = [("query", query), ("start", start.as_str()), ("end", early.as_str())];
        let empty = client.api("/api/v1/query_exemplars", &earlier_range).await?;
        ensure!(empty == json!([]), "{empty}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn data_node_limit_error_names_the_setting() -> Result<()> {
    let flags = ["--proxy-max-samples=50", "--proxy-max-series=5"];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    let start = now_ms() - 100_000;
    let series: Vec<RemoteSeries> = (0..10i64)
        .map(|n| {
            let series = RemoteSeries::new("m", &[("n", &n.to_string())]);
            (0..20).fold(series, |series, index| series.with_sample(start + index * 1000, index as f64))
        })
        .collect();
    client.remote_write(&series).await?;
    client.import(&(0..10).map(|n| format!("once{{n=\"{n}\"}} 1\n")).collect::<String>()).await?;
    for (path, query, setting) in [
        ("/api/v1/query", "rate(m[5m])", "max_samples"),
        ("/api/v1/query", "m[5m]", "max_samples"),
        ("/api/v1/query", r#"sum(rate(m{n=~"1|2"}[5m])) + sum(rate(m{n="3"}[5m]))"#, "max_samples"),
        ("/api/v1/query", "m{n=\"1\"}[5m]", ""),
        ("/api/v1/query", "once", "max_series"),
        ("/api/v1/query", "once[5m]", "max_series"),
        ("/api/v1/query", "count(once)", "max_series"),
        ("/api/v1/series", "once", "max_series"),
        ("/api/v1/labels", "once", ""),
        ("/api/v1/label/n/values", "once", "max_series"),
    ] {
        let parameters = [("query", query), ("match[]", query)];
        let response = client.get(path, &parameters).await?;
        let text = response.text();
        if setting.is_empty() {
            ensure!(response.status == 200, "{query}: {text}");
            continue;
        }
        ensure!(
            response.status == 422 && text.contains("\"execution\""),
            "{query}: {} {text}",
            response.status
        );
        ensure!(text.contains(setting), "{query}: {text}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn data_nodes_cancel_fragments_on_disconnect_and_timeout() -> Result<()> {
    let cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = (cluster.ingester()?, cluster.proxy()?);
    let queriers: Vec<TestClient> = cluster
        .members()
        .filter(|member| member.role == "querier")
        .map(|member| TestClient::new(&member.http))
        .collect();
    ensure!(queriers.len() == 3, "{} data nodes", queriers.len());
    let start_ms = now_ms() - 3_600_000;
    let series: Vec<RemoteSeries> = (0..200i64)
        .map(|n| {
            let series = RemoteSeries::new("load", &[("n", &n.to_string())]);
            (0..1000).fold(series, |series, index| {
                series.with_sample(start_ms + index * 3000, (index * n % 977) as f64)
            })
        })
        .collect();
    eventually(TIMEOUT, || ingester.remote_write(&series)).await?;
    let sum = |name: &'static str| {
        let queriers = queriers.clone();
        async move {
            let mut sum = 0.0;
            for querier in &queriers {
                sum += querier.sum_metric(name).await?;
            }
            Ok::<_, anyhow::Error>(sum)
        }
    };
    const RUNNING: &str = "tricord_pool_queries_running";
    const CANCELLED: &str = "tricord_querier_fragments_cancelled_total";
    ensure!(sum(CANCELLED).await? == 0.0, "fragments were canceled before the client disconnected");

    // This query takes minutes: it sorts 1,000 values for each of 200 series at each of 11,000 steps.
    let start = (start_ms / 1000 + 3000).to_string();
    let end = (start_ms / 1000 + 3000 + 11_000).to_string();
    let slow_query = [
        ("query", "quantile_over_time(0.9, load[5h])"),
        ("start", start.as_str()),
        ("end", end.as_str()),
        ("step", "1"),
    ];
    let request = tokio::spawn({
        let (proxy, slow_query) = (proxy.clone(), slow_query.map(|(name, value)| (name, value.to_owned())));
        async move {
            let slow_query: Vec<(&str, &str)> =
                slow_query.iter().map(|(name, value)| (*name, value.as_str())).collect();
            proxy.post_form("/api/v1/query_range", &slow_query).await
        }
    });
    let all_running = || async {
        let running = sum(RUNNING).await?;
        ensure!(running >= 3.0, "only {running} fragments are running");
        Ok(())
    };
    eventually(TIMEOUT, all_running).await?;
    // Aborting the request closes its connection.
    request.abort();
    ensure!(
        request.await.is_err_and(|error| error.is_cancelled()),
        "the query finished before it was aborted"
    );
    let stopped = || async {
        let (running, cancelled) = (sum(RUNNING).await?, sum(CANCELLED).await?);
        ensure!(
            running == 0.0 && cancelled >= 3.0,
            "{running} fragments are running, {cancelled} were canceled"
        );
        ensure!(
            proxy.sum_metric("tricord_proxy_queries_running").await? == 0.0,
            "the query still holds its admission slot"
        );
        Ok(())
    };
    eventually(TIMEOUT, stopped).await.context("after the client disconnected")?;

    // A query timeout also cancels the fragments.
    let mut with_timeout = slow_query.to_vec();
    with_timeout.push(("timeout", "300ms"));
    let response = proxy.post_form("/api/v1/query_range", &with_timeout).await?;
    ensure!(response.status == 503 && response.json()?["errorType"] == "timeout", "{}", response.text());
    let stopped = || async {
        let (running, cancelled) = (sum(RUNNING).await?, sum(CANCELLED).await?);
        ensure!(
            running == 0.0 && cancelled >= 6.0,
            "{running} fragments are running, {cancelled} were canceled"
        );
        Ok(())
    };
    eventually(TIMEOUT, stopped).await.context("after the query timeout")
}

#[tokio::test(flavor = "multi_thread")]
async fn query_stats_count_samples_of_all_shards() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    let lines = (0..40).map(|host| format!("load{{instance=\"host-{host}\",job=\"j\"}} {host}\n"));
    client.import(&lines.collect::<String>()).await?;
    for query in ["load", "sum(load)", "load + on (instance) group_left () load"] {
        let data = client.api("/api/v1/query", &[("query", query), ("stats", "all")]).await?;
        let samples = &data["stats"]["samples"];
        let expected = 40 * query.matches("load").count();
        ensure!(samples["totalQueryableSamples"] == expected, "{query}: {samples}");
        ensure!(samples["totalQueryableSamplesPerStep"][0][1] == expected, "{query}: {samples}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_query_sees_every_write_and_flush() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    let mut hosts = Vec::new();
    for round in 0..6 {
        hosts.push(format!("h{round}"));
        client.import(&format!("up{{instance=\"h{round}\"}} 1\n")).await?;
        if round % 2 == 1 {
            client.flush().await?;
        }
        for _ in 0..5 {
            let values = client.get_json("/api/v1/label/instance/values", &[]).await?;
            ensure!(values["data"] == json!(hosts), "{values} in round {round}");
            let count = client.value("count(up)", None).await?;
            ensure!(count == hosts.len() as f64, "{count} in round {round}");
        }
    }
    Ok(())
}
