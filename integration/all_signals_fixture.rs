//! A data set with every signal, and queries whose results must not change after a restore or an upgrade.

mod logs;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_model::time_units::{DAY_MS, HOUR_MS};
use tricord_testkit::{RemoteSeries, SpanKind, TestClient, TestSpan, otlp_attributes, resource_logs};

use crate::faults::oracle::now_ms;

/// Enough series to cover all shards.
const SERIES_PER_METRIC: u32 = 60;
/// Bytes of incompressible text in the labels of each series.
pub(crate) const NOISE_BYTES: usize = 1_500;

/// Writes a configuration file with the default `retention` and a separate retention class for the tenant
/// `archive`.
pub(crate) fn write_config(file: &Path, retention: &str, archive_retention: &str) -> Result<()> {
    let text = format!(
        "retention: {retention}\nretention_classes: {{long: {archive_retention}}}\ningester:\n  limits:\n    tenants:\n      archive:\n        \
         retention_class: long\n"
    );
    Ok(std::fs::write(file, text)?)
}

/// A data set that was written to a server. All its timestamps are relative to `time_ms`.
pub(crate) struct AllSignalsFixture {
    pub(crate) time_ms: i64,
    /// Whether the data includes log records. Versions with storage format 4 or older do not support logs.
    pub(crate) has_logs: bool,
}

fn load_series(name: &str, time_ms: i64, noise_bytes: usize) -> Vec<RemoteSeries> {
    let series_for = |n: u32| {
        let series = RemoteSeries::new(
            name,
            &[("job", "load"), ("instance", &format!("host-{n}")), ("noise", &noise(n, noise_bytes))],
        );
        (0..5)
            .fold(series, |series, i| series.with_sample(time_ms + i * 1_000, f64::from(n) * 0.37 + i as f64))
    };
    (0..SERIES_PER_METRIC).map(series_for).collect()
}

/// Returns pseudo-random text that compresses poorly.
fn noise(seed: u32, bytes: usize) -> String {
    let mut state = u64::from(seed) + 1;
    let mut next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        char::from(b'a' + ((state >> 33) % 26) as u8)
    };
    (0..bytes).map(|_| next()).collect()
}

impl AllSignalsFixture {
    /// Writes the data set, so that some data is in past windows, some is flushed, and some is only in the
    /// WAL. `noise_bytes` pads each series to increase the size of the data.
    pub(crate) async fn write(writer: &TestClient, reader: &TestClient, noise_bytes: usize) -> Result<Self> {
        Self::write_at(now_ms() - 60_000, writer, reader, noise_bytes).await
    }

    /// Like [`Self::write`], with the newest data at about `time_ms`.
    pub(crate) async fn write_at(
        time_ms: i64,
        writer: &TestClient,
        reader: &TestClient,
        noise_bytes: usize,
    ) -> Result<Self> {
        let fixture = Self { time_ms, has_logs: true };
        for (name, time_ms) in
            [("load", time_ms - 5 * HOUR_MS), ("load", time_ms), ("gone", time_ms), ("later", time_ms)]
        {
            writer.remote_write(&load_series(name, time_ms, noise_bytes)).await?;
        }
        writer
            .clone()
            .with_tenant("archive")
            .remote_write(&load_series("old", time_ms - 100 * DAY_MS, noise_bytes))
            .await?;
        fixture.write_otlp(writer, "early").await?;
        for (app, time_ms) in
            [("shop", time_ms - 5 * HOUR_MS), ("shop", time_ms), ("gone", time_ms), ("later", time_ms)]
        {
            logs::push(writer, app, time_ms, noise_bytes).await?;
        }
        logs::push(&writer.clone().with_tenant("archive"), "old", time_ms - 100 * DAY_MS, noise_bytes)
            .await?;
        delete_series(reader, "gone").await?;
        logs::delete(reader, "{app=\"gone\"}").await?;
        reader.flush().await?;
        // These samples are already flushed, so a tombstone hides them.
        delete_series(reader, "later{instance=~\"host-1.*\"}").await?;
        logs::delete(reader, "{app=\"later\"} |= \"card 1\"").await?;
        // Some of these records have the same timestamps as flushed records.
        logs::push(writer, "shop", time_ms + 2, noise_bytes).await?;
        writer.remote_write(&load_series("gone", time_ms + 10_000, noise_bytes)[..7]).await?;
        writer.remote_write(&load_series("load", time_ms + 20_000, noise_bytes)).await?;
        fixture.write_otlp(writer, "late").await?;
        Ok(fixture)
    }

    /// Writes a histogram with exemplars, a delta counter, and a trace with its log records.
    async fn write_otlp(&self, writer: &TestClient, instance: &str) -> Result<()> {
        let time_ns_at = |ms: i64| ((self.time_ms + ms) * 1_000_000).to_string();
        let trace_id: String = format!("{:032x}", instance.bytes().map(u128::from).sum::<u128>() + 0xabc);
        let points = |increment: u64| -> Vec<Value> {
            (0..4)
                .map(|i| {
                    let (start, end) = (time_ns_at(i * 1_000), time_ns_at(i * 1_000 + 1_000));
                    json!({"startTimeUnixNano": start, "timeUnixNano": end, "asInt": (increment + i as u64).to_string()})
                })
                .collect()
        };
        let histogram_points = json!([{
            "startTimeUnixNano": time_ns_at(0), "timeUnixNano": time_ns_at(5_000), "count": "7", "sum": 12.5, "scale": 3,
            "zeroCount": "1", "positive": {"offset": 2, "bucketCounts": ["1", "0", "5"]},
            "exemplars": [{"timeUnixNano": time_ns_at(4_000), "asDouble": 1.25, "traceId": trace_id, "spanId": "00000000000000aa"}],
        }]);
        let resource = [("service.name", "shop"), ("service.instance.id", instance)];
        let metrics = json!({"resourceMetrics": [{"resource": {"attributes": otlp_attributes(&resource)}, "scopeMetrics": [{"metrics": [
            {"name": "took", "unit": "s", "description": "how long it took",
             "exponentialHistogram": {"aggregationTemporality": 2, "dataPoints": histogram_points}},
            {"name": "sold", "unit": "1", "description": "what was sold",
             "sum": {"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": points(3)}},
        ]}]}]});
        let response = writer.post_json("/api/v1/otlp/v1/metrics", &metrics).await?;
        response.success().with_context(|| format!("metrics of {instance}"))?;

        let span = |id: u64, parent: u64, name: &str| {
            TestSpan::new(trace_id.as_str(), id, name, time_ns_at(1_000), time_ns_at(1_750))
                .with_parent(parent)
                .with_kind(SpanKind::Server)
                .with_attributes(&[("http.route", "/cart")])
        };
        let spans = [span(0xaa, 0, "buy"), span(0xbb, 0xaa, "pay")];
        writer.export_spans(&resource, &spans).await.with_context(|| format!("traces of {instance}"))?;

        let logs = resource_logs(&resource, &logs::records_for_trace(&trace_id, &time_ns_at));
        writer.export_logs(&[logs]).await.with_context(|| format!("logs of {instance}"))
    }

    /// Runs all queries and returns each query's name and result.
    pub(crate) async fn run_queries(&self, client: &TestClient) -> Result<Vec<(String, Value)>> {
        let time = |ms: i64| ((self.time_ms + ms) as f64 / 1e3).to_string();
        let (start, end) = (time(30_000 - 6 * HOUR_MS), time(30_000));
        let mut results = Vec::new();
        for query in [
            "sort_by_label(load, \"instance\")",
            "sort_by_label(gone, \"instance\")",
            "sort_by_label(later, \"instance\")",
            "sum by (job) (count_over_time(load[6h]))",
            "histogram_quantile(0.9, took_seconds)",
            "sold_total or sold_ratio_total",
            "count({__name__=~\".+\"}) by (__name__)",
        ] {
            let range = [
                ("query", query),
                ("start", &start),
                ("end", &end),
                ("step", "300"),
                ("partial_response", "deny"),
            ];
            let instant = [("query", query), ("time", &end), ("partial_response", "deny")];
            results.push((format!("{query} over time"), client.api("/api/v1/query_range", &range).await?));
            results.push((query.to_owned(), client.api("/api/v1/query", &instant).await?));
        }
        let exemplars = [("query", "took_seconds"), ("start", &start), ("end", &end)];
        results.push(("exemplars".into(), client.api("/api/v1/query_exemplars", &exemplars).await?));
        let get = async |path: &str, parameters: &[(&str, &str)]| -> Result<Value> {
            client.get_json(path, parameters).await
        };
        let mut metadata = get("/api/v1/metadata", &[]).await?;
        // Data nodes write span metrics periodically, so their metadata and names can appear between two checks.
        let families = metadata["data"].as_object_mut().context("the response has no metadata")?;
        families.retain(|name, _| !name.starts_with("traces_"));
        results.push(("metadata".into(), metadata));

        let time_range = [("start", start.as_str()), ("end", &end)];
        let mut names = get("/api/v1/label/__name__/values", &time_range).await?;
        let list = names["data"].as_array_mut().context("the response has no names")?;
        list.retain(|name| !name.as_str().is_some_and(|name| name.starts_with("traces_")));
        results.push(("names".into(), names));

        let (from, to) = (time(-HOUR_MS), time(HOUR_MS));
        let truncate_to_seconds = |text: &str| text.split('.').next().unwrap_or_default().to_owned();
        let (from, to) = (truncate_to_seconds(&from), truncate_to_seconds(&to));
        let search = [("q", "{ span.http.route = \"/cart\" }"), ("start", &from), ("end", &to)];
        let found = get("/tempo/api/search", &search).await?["traces"].clone();
        let mut ids: Vec<String> =
            found.as_array().into_iter().flatten().map(|trace| trace["traceID"].to_string()).collect();
        ids.sort();
        ensure!(ids.len() == 2, "expected two traces: {found}");
        for id in ids {
            let path = format!("/tempo/api/traces/{}", id.trim_matches('"'));
            results.push((path.clone(), get(&path, &[]).await?));
        }
        let archive = client.clone().with_tenant("archive");
        let archive_query = [("query", "sum by (instance) (count_over_time(old[200d]))"), ("time", &end)];
        let mut archived = archive.api("/api/v1/query", &archive_query).await?["result"].clone();
        if let Some(rows) = archived.as_array_mut() {
            rows.sort_by_key(|row| row["metric"]["instance"].to_string());
        }
        results.push(("the archive".into(), archived));
        if self.has_logs {
            let times = [self.time_ms - 6 * HOUR_MS, self.time_ms + 30_000];
            results.extend(logs::run_queries(client, times).await?);
            let times = [self.time_ms - 101 * DAY_MS, self.time_ms - 99 * DAY_MS];
            results.push(("old logs".into(), logs::query_lines(&archive, "{app=\"old\"}", times).await?));
        }
        for (query, result) in &results {
            let list = result.get("result").or(result.get("data")).unwrap_or(result);
            let is_empty = list.as_array().is_some_and(Vec::is_empty) || list.is_null();
            ensure!(!is_empty, "{query} has an empty result: {result}");
        }
        Ok(results)
    }

    /// Checks that all queries return the `expected` results.
    pub(crate) async fn check(&self, client: &TestClient, expected: &[(String, Value)]) -> Result<()> {
        let found = self.run_queries(client).await?;
        for ((query, before), (_, after)) in expected.iter().zip(&found) {
            ensure!(before == after, "{query}\nbefore: {before}\nafter:  {after}");
        }
        ensure!(expected.len() == found.len(), "the number of queries differs");
        Ok(())
    }
}

async fn delete_series(reader: &TestClient, selector: &str) -> Result<()> {
    reader.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", selector)]).await?.success()?;
    Ok(())
}
