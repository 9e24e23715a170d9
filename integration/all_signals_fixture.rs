//! A data set with every signal, and queries whose results must not change after a restore or an upgrade.

mod logs;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{Client, RemoteSeries};

use crate::faults::oracle::now_ms;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// Enough series to cover all shards.
const SERIES: u32 = 60;
/// Bytes of incompressible text in the labels of each series.
pub(crate) const NOISE: usize = 1_500;

/// Writes a configuration file with the default `retention` and a separate retention class for the tenant
/// `archive`.
pub(crate) fn settings(file: &Path, keep: &str, keep_archive: &str) -> Result<()> {
    let text = format!(
        "retention: {keep}\nretention_classes: {{long: {keep_archive}}}\ningester:\n  limits:\n    tenants:\n      archive:\n        \
         retention_class: long\n"
    );
    Ok(std::fs::write(file, text)?)
}

/// A data set that was written to a server. All its timestamps are relative to `time_ms`.
pub(crate) struct Data {
    pub(crate) at_ms: i64,
    /// Whether the data includes log records. Versions with storage format 4 or older do not support logs.
    pub(crate) has_logs: bool,
}

fn load(name: &str, at_ms: i64, noisy: usize) -> Vec<RemoteSeries> {
    let one = |n: u32| {
        let series = RemoteSeries::new(
            name,
            &[("job", "load"), ("instance", &format!("host-{n}")), ("noise", &noise(n, noisy))],
        );
        (0..5).fold(series, |series, i| series.at(at_ms + i * 1_000, f64::from(n) * 0.37 + i as f64))
    };
    (0..SERIES).map(one).collect()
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

fn attributes(instance: &str) -> Value {
    json!({"attributes": [
        {"key": "service.name", "value": {"stringValue": "shop"}},
        {"key": "service.instance.id", "value": {"stringValue": instance}},
    ]})
}

impl Data {
    /// Writes the data set, so that some data is in past windows, some is flushed, and some is only in the
    /// WAL. `noise_bytes` pads each series to increase the size of the data.
    pub(crate) async fn write(writer: &Client, asker: &Client, noisy: usize) -> Result<Self> {
        let at_ms = now_ms() - 60_000;
        let data = Self { at_ms, has_logs: true };
        for (name, at_ms) in
            [("load", at_ms - 5 * HOUR_MS), ("load", at_ms), ("gone", at_ms), ("later", at_ms)]
        {
            writer.remote_write(&load(name, at_ms, noisy)).await?;
        }
        writer.clone().tenant("archive").remote_write(&load("old", at_ms - 100 * DAY_MS, noisy)).await?;
        data.otlp(writer, "early").await?;
        for (app, at_ms) in
            [("shop", at_ms - 5 * HOUR_MS), ("shop", at_ms), ("gone", at_ms), ("later", at_ms)]
        {
            logs::push(writer, app, at_ms, noisy).await?;
        }
        logs::push(&writer.clone().tenant("archive"), "old", at_ms - 100 * DAY_MS, noisy).await?;
        delete(asker, "gone").await?;
        logs::delete(asker, "{app=\"gone\"}").await?;
        asker.post("/api/v1/admin/flush", &[], "").await?.success()?;
        // These samples are already flushed, so a tombstone hides them.
        delete(asker, "later{instance=~\"host-1.*\"}").await?;
        logs::delete(asker, "{app=\"later\"} |= \"card 1\"").await?;
        // Some of these records have the same timestamps as flushed records.
        logs::push(writer, "shop", at_ms + 2, noisy).await?;
        writer.remote_write(&load("gone", at_ms + 10_000, noisy)[..7]).await?;
        writer.remote_write(&load("load", at_ms + 20_000, noisy)).await?;
        data.otlp(writer, "late").await?;
        Ok(data)
    }

    /// Writes a histogram with exemplars, a delta counter, and a trace with its log records.
    async fn otlp(&self, writer: &Client, instance: &str) -> Result<()> {
        let at_ns = |ms: i64| ((self.at_ms + ms) * 1_000_000).to_string();
        let trace: String = format!("{:032x}", instance.bytes().map(u128::from).sum::<u128>() + 0xabc);
        let points = |increment: u64| -> Vec<Value> {
            (0..4)
                .map(|i| {
                    let (start, end) = (at_ns(i * 1_000), at_ns(i * 1_000 + 1_000));
                    json!({"startTimeUnixNano": start, "timeUnixNano": end, "asInt": (increment + i as u64).to_string()})
                })
                .collect()
        };
        let buckets = json!([{
            "startTimeUnixNano": at_ns(0), "timeUnixNano": at_ns(5_000), "count": "7", "sum": 12.5, "scale": 3,
            "zeroCount": "1", "positive": {"offset": 2, "bucketCounts": ["1", "0", "5"]},
            "exemplars": [{"timeUnixNano": at_ns(4_000), "asDouble": 1.25, "traceId": trace, "spanId": "00000000000000aa"}],
        }]);
        let metrics = json!({"resourceMetrics": [{"resource": attributes(instance), "scopeMetrics": [{"metrics": [
            {"name": "took", "unit": "s", "description": "how long it took",
             "exponentialHistogram": {"aggregationTemporality": 2, "dataPoints": buckets}},
            {"name": "sold", "unit": "1", "description": "what was sold",
             "sum": {"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": points(3)}},
        ]}]}]});
        let span = |id: &str, parent: &str, name: &str| {
            json!({"traceId": trace, "spanId": id, "parentSpanId": parent, "name": name, "kind": 2,
                   "startTimeUnixNano": at_ns(1_000), "endTimeUnixNano": at_ns(1_750),
                   "attributes": [{"key": "http.route", "value": {"stringValue": "/cart"}}]})
        };
        let spans =
            [span("00000000000000aa", "", "buy"), span("00000000000000bb", "00000000000000aa", "pay")];
        let traces =
            json!({"resourceSpans": [{"resource": attributes(instance), "scopeSpans": [{"spans": spans}]}]});
        let logs = logs::of_trace(&attributes(instance), &trace, &at_ns);
        for (path, body) in [("/api/v1/otlp/v1/metrics", metrics), ("/v1/traces", traces), ("/v1/logs", logs)]
        {
            let headers = [("content-type", "application/json")];
            let answer = writer.post(path, &headers, body.to_string()).await?;
            answer.success().with_context(|| format!("{path} {instance}"))?;
        }
        Ok(())
    }

    /// Runs all queries and returns each query's name and result.
    pub(crate) async fn answers(&self, client: &Client) -> Result<Vec<(String, Value)>> {
        let time = |ms: i64| ((self.at_ms + ms) as f64 / 1e3).to_string();
        let (start, end) = (time(30_000 - 6 * HOUR_MS), time(30_000));
        let mut answers = Vec::new();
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
            answers.push((format!("{query} over time"), client.api("/api/v1/query_range", &range).await?));
            answers.push((query.to_owned(), client.api("/api/v1/query", &instant).await?));
        }
        let exemplars = [("query", "took_seconds"), ("start", &start), ("end", &end)];
        answers.push(("exemplars".into(), client.api("/api/v1/query_exemplars", &exemplars).await?));
        let get = async |path: &str, parameters: &[(&str, &str)]| -> Result<Value> {
            client.get(path, parameters).await?.success()?.json()
        };
        answers.push(("metadata".into(), get("/api/v1/metadata", &[]).await?));
        answers.push((
            "names".into(),
            get("/api/v1/label/__name__/values", &[("start", &start), ("end", &end)]).await?,
        ));
        let (from, to) = (time(-HOUR_MS), time(HOUR_MS));
        let whole = |text: &str| text.split('.').next().unwrap_or_default().to_owned();
        let (from, to) = (whole(&from), whole(&to));
        let search = [("q", "{ span.http.route = \"/cart\" }"), ("start", &from), ("end", &to)];
        let found = get("/tempo/api/search", &search).await?["traces"].clone();
        let mut ids: Vec<String> =
            found.as_array().into_iter().flatten().map(|one| one["traceID"].to_string()).collect();
        ids.sort();
        ensure!(ids.len() == 2, "two traces: {found}");
        for id in ids {
            let path = format!("/tempo/api/traces/{}", id.trim_matches('"'));
            answers.push((path.clone(), get(&path, &[]).await?));
        }
        let archive = client.clone().tenant("archive");
        let old = [("query", "sum by (instance) (count_over_time(old[200d]))"), ("time", &end)];
        let mut kept = archive.api("/api/v1/query", &old).await?["result"].clone();
        if let Some(rows) = kept.as_array_mut() {
            rows.sort_by_key(|row| row["metric"]["instance"].to_string());
        }
        answers.push(("the archive".into(), kept));
        if self.has_logs {
            let times = [self.at_ms - 6 * HOUR_MS, self.at_ms + 30_000];
            answers.extend(logs::answers(client, times).await?);
            let times = [self.at_ms - 101 * DAY_MS, self.at_ms - 99 * DAY_MS];
            answers.push(("old logs".into(), logs::lines(&archive, "{app=\"old\"}", times).await?));
        }
        for (query, answer) in &answers {
            let list = answer.get("result").or(answer.get("data")).unwrap_or(answer);
            let is_empty = list.as_array().is_some_and(Vec::is_empty) || list.is_null();
            ensure!(!is_empty, "{query} has no answer: {answer}");
        }
        Ok(answers)
    }

    /// Checks that all queries return the `expected` results.
    pub(crate) async fn check(&self, client: &Client, expected: &[(String, Value)]) -> Result<()> {
        let found = self.answers(client).await?;
        for ((query, before), (_, after)) in expected.iter().zip(&found) {
            ensure!(before == after, "{query}\nbefore: {before}\nafter:  {after}");
        }
        ensure!(expected.len() == found.len(), "as many queries");
        Ok(())
    }
}

async fn delete(asker: &Client, selector: &str) -> Result<()> {
    asker.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", selector)]).await?.success()?;
    Ok(())
}
