//! Tests that different OTLP inputs get their own series, and which clusters derive `instance`.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use tricord_runtime::now_ms;
use tricord_testkit::{START_TIMEOUT, SingleProcess, TestClient, eventually, otlp_attributes};

use crate::BINARY;
use crate::backup::{backup, restore};
use crate::storage::released::{archive_path, start_from_archive};

/// The data format of release 0.2.0, the last one whose new clusters do not derive `instance`.
const LAST_FORMAT_WITHOUT_DERIVATION: u32 = 8;

/// The parts of an input in which generated senders differ. Only the first becomes a label of its own.
const DIFFERENCES: [&str; 11] = [
    "service.instance.id",
    "faas.instance",
    "service.version",
    "scope version",
    "unit",
    "start time",
    "scope",
    "name",
    "attribute name",
    "overridden job",
    "faas.instance and name",
];
/// A new version of a sender can differ in this many of the first `DIFFERENCES`.
const VERSIONED_DIFFERENCES: usize = 6;

const SENDERS: usize = 3;
const POINTS_PER_SENDER: usize = 6;
const INTERVAL_MS: i64 = 15_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum MetricType {
    Gauge,
    Cumulative,
    Delta,
    /// A classic histogram. Each sender has a different bound.
    Histogram,
}

/// How a sender that is not a delta sender reports its start time.
#[derive(Clone, Copy, Debug, PartialEq)]
enum StartTime {
    Stable,
    /// Computed from an uptime, and off by up to two seconds.
    Jittering,
    PreviousExport,
}

/// Sends a request, of which no data point may be rejected.
async fn export(client: &TestClient, request: &Value) -> Result<()> {
    let response =
        eventually(START_TIMEOUT, || async { client.post_json("/v1/metrics", request).await?.success() })
            .await?;
    let partial_success = &response.json()?["partialSuccess"];
    assert_eq!(partial_success["rejectedDataPoints"].as_str().unwrap_or("0"), "0", "{partial_success}");
    Ok(())
}

/// Sends a new metric from two alternating pods. Returns the number of its series that have an `instance`.
async fn count_instances(server: &SingleProcess, metric: &str) -> Result<f64> {
    let client = server.client();
    for (pod, age_ms) in [("a", 3_000), ("b", 2_000), ("a", 1_000)] {
        let attributes = otlp_attributes(&[("service.name", "cart"), ("k8s.pod.name", pod)]);
        let point = json!({"timeUnixNano": format!("{}000000", now_ms() - age_ms), "asDouble": 1});
        let scope = json!({"metrics": [{"name": metric, "gauge": {"dataPoints": [point]}}]});
        let request =
            json!({"resourceMetrics": [{"resource": {"attributes": attributes}, "scopeMetrics": [scope]}]});
        export(&client, &request).await?;
    }

    assert_eq!(client.value(&format!("count({metric})"), None).await?, 2.0);
    client.value(&format!(r#"count({metric}{{instance!=""}}) or vector(0)"#), None).await
}

/// Senders of one service, which differ in one part of their input.
struct GeneratedSenders {
    job: String,
    difference: &'static str,
    metric_type: MetricType,
    start_time: StartTime,
    /// The start time of each sender. It exports at the end of each following interval.
    starts_ms: [i64; SENDERS],
}

impl GeneratedSenders {
    /// Returns a request with some of a sender's points. Every value is `1000.pow(sender)`.
    fn request(&self, rng: &mut StdRng, sender: usize, steps: &[i64]) -> Value {
        let is_different = |part: &str| self.difference.split(" and ").any(|difference| difference == part);
        let text = |part: &str| if is_different(part) { ["甲", "乙", "丙"][sender] } else { "同" };

        // Without an instance, all labels determine the shard.
        let keys = &DIFFERENCES[usize::from(!is_different(DIFFERENCES[0]))..3];
        let mut resource: Vec<_> = keys.iter().map(|key| (*key, text(key))).collect();
        resource.push(("service.name", &self.job));
        resource.shuffle(rng);

        let key = format!("zone.{}", text("attribute name"));
        let attributes = otlp_attributes(&[(&key, "a"), ("job", text("overridden job"))]);
        let point = |step: &i64| {
            let start_offset_ms = match (self.metric_type, self.start_time) {
                (MetricType::Delta, _) | (_, StartTime::PreviousExport) => step * INTERVAL_MS,
                (_, StartTime::Jittering) => step * 1700 % 4000 - 2000,
                (_, StartTime::Stable) => 0,
            };
            let value = 1000_u64.pow(sender as u32);
            let mut point = json!({
                "startTimeUnixNano": format!("{}000000", self.starts_ms[sender] + start_offset_ms),
                "timeUnixNano": format!("{}000000", self.starts_ms[sender] + (step + 1) * INTERVAL_MS),
                "attributes": attributes,
            });
            if self.metric_type == MetricType::Histogram {
                point["count"] = json!(value);
                point["explicitBounds"] = json!([sender]);
                point["bucketCounts"] = json!([value, 0]);
            } else {
                point["asInt"] = json!(value);
            }
            point
        };
        let points: Value = steps.iter().map(point).collect();

        let mut metric =
            json!({"name": format!("shop.{}", text("name")), "unit": format!("{{{}}}", text("unit"))});
        let sum = |temporality| json!({"aggregationTemporality": temporality, "isMonotonic": true, "dataPoints": points});
        match self.metric_type {
            MetricType::Gauge => metric["gauge"] = json!({"dataPoints": points}),
            MetricType::Delta => metric["sum"] = sum(1),
            MetricType::Cumulative => metric["sum"] = sum(2),
            MetricType::Histogram => {
                metric["histogram"] = json!({"aggregationTemporality": 2, "dataPoints": points})
            }
        }

        let scope =
            json!({"scope": {"name": text("scope"), "version": text("scope version")}, "metrics": [metric]});
        json!({"resourceMetrics": [{"resource": {"attributes": otlp_attributes(&resource)}, "scopeMetrics": [scope]}]})
    }

    /// Returns the requests with the points of `steps`, in random order and with some retries.
    fn requests(&self, rng: &mut StdRng, steps: &[i64]) -> Vec<Value> {
        let mut requests = Vec::new();
        for sender in 0..SENDERS {
            for chunk in steps.chunks(rng.random_range(2..=POINTS_PER_SENDER)) {
                let copies = if rng.random_bool(0.25) { 2 } else { 1 };
                requests.extend(std::iter::repeat_n(self.request(rng, sender, chunk), copies));
            }
        }
        requests.shuffle(rng);
        requests
    }

    /// Checks that each point is stored once, and that concurrent senders share no series.
    async fn check(&self, client: &TestClient, is_concurrent: bool) -> Result<()> {
        let selector = format!(r#"{{__name__=~"shop.*", job={:?}, le=""}}[1h]"#, self.job);
        let data = client.api("/api/v1/query", &[("query", &selector)]).await?;
        let all_series = data["result"].as_array().context("no result")?;

        let has_instances = self.difference == DIFFERENCES[0];
        let is_separated = |series: &&Value| series["metric"]["otel_collision"].is_string();
        let expected = if has_instances {
            (SENDERS, 0)
        } else if is_concurrent {
            (SENDERS, SENDERS - 1)
        } else {
            (1, 0)
        };
        assert_eq!((all_series.len(), all_series.iter().filter(is_separated).count()), expected, "{data}");

        let mut total = 0;
        for series in all_series {
            let samples = series["values"].as_array().context("no samples")?;
            let values = samples.iter().map(|sample| Ok(sample[1].as_str().context("no value")?.parse()?));
            let values: Vec<u64> = values.collect::<Result<_>>()?;

            let is_delta = self.metric_type == MetricType::Delta;
            total += if is_delta { values[values.len() - 1] } else { values.iter().sum() };
            let senders: BTreeSet<u32> = values.iter().filter_map(|value| value.checked_ilog(1000)).collect();
            assert!(!is_concurrent || senders.len() == 1, "senders share {series}");
            assert_eq!(values[0] == 0, is_delta, "{series}");
        }
        assert_eq!(total, POINTS_PER_SENDER as u64 * 1_001_001, "{data}");

        if self.metric_type == MetricType::Histogram {
            let buckets = format!(r#"last_over_time(shop_bucket{{job={:?}}}[1h])"#, self.job);
            let per_sender = format!("count by (otel_collision) ({buckets})");
            assert_eq!(client.value(&format!("count({per_sender} == 2)"), None).await?, SENDERS as f64);
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn different_inputs_are_separated_only_if_they_are_concurrent() -> Result<()> {
    let mut server = SingleProcess::start(BINARY).await?;
    let rng = &mut StdRng::seed_from_u64(1);
    let start_ms = now_ms() - 600_000;

    let mut concurrent = Vec::new();
    for metric_type in [MetricType::Gauge, MetricType::Cumulative, MetricType::Delta] {
        for (index, difference) in DIFFERENCES.into_iter().enumerate() {
            let job = format!("{metric_type:?} {difference}");
            // The metrics of one resource are exported together, and so are those of forked workers.
            let has_offsets = difference.contains('.');
            let starts_ms = [0, 1, 2].map(|sender| match difference {
                "start time" => start_ms + sender,
                _ => start_ms + if has_offsets { rng.random_range(0..3) * 5_000 } else { 0 },
            });
            let start_time = StartTime::Stable;
            let senders =
                GeneratedSenders { job: job.clone(), difference, metric_type, start_time, starts_ms };
            match (difference, metric_type) {
                // Deltas of identical resources add up.
                ("start time", MetricType::Delta) => {
                    for request in senders.requests(rng, &[0, 1]) {
                        export(&server.client(), &request).await?;
                    }
                    let query = format!("last_over_time(shop_total{{job={job:?}}}[1h])");
                    assert_eq!(server.client().value(&format!("max({query})"), None).await?, 2_002_002.0);
                }
                _ => concurrent.push(senders),
            }

            if index < VERSIONED_DIFFERENCES {
                let starts_ms =
                    [0, 1, 2].map(|sender| start_ms + sender * POINTS_PER_SENDER as i64 * INTERVAL_MS);
                let job = format!("{job} in turn");
                let versions = GeneratedSenders { job, difference, metric_type, start_time, starts_ms };
                for request in versions.requests(rng, &[0, 1, 2, 3, 4, 5]) {
                    export(&server.client(), &request).await?;
                }
                versions.check(&server.client(), false).await?;
            }
        }
    }

    concurrent.push(GeneratedSenders {
        job: "histogram workers".to_owned(),
        difference: "start time",
        metric_type: MetricType::Histogram,
        start_time: StartTime::Stable,
        starts_ms: [0, 1, 2].map(|sender| start_ms + sender),
    });

    // A sender that restarts with another scope name follows its predecessor.
    for metric_type in [MetricType::Gauge, MetricType::Cumulative] {
        let client = server.client();
        let job = format!("{metric_type:?} renamed scope");
        let starts_ms =
            [0, 1, 2].map(|sender| start_ms + sender * (POINTS_PER_SENDER as i64 * INTERVAL_MS + 1));
        let start_time = StartTime::Stable;
        let senders = GeneratedSenders { job, difference: "scope", metric_type, start_time, starts_ms };
        for sender in 0..SENDERS {
            export(&client, &senders.request(rng, sender, &[0, 1, 2, 3, 4, 5])).await?;
        }
        senders.check(&client, false).await?;
    }

    // A start time that changes with each export creates no series.
    for start_time in [StartTime::Jittering, StartTime::PreviousExport] {
        for metric_type in [MetricType::Gauge, MetricType::Cumulative] {
            let job = format!("{metric_type:?} {start_time:?}");
            let starts_ms = [0, 1, 2].map(|sender| start_ms + sender * 100_000);
            let senders =
                GeneratedSenders { job, difference: "start time", metric_type, start_time, starts_ms };
            for sender in 0..SENDERS {
                for steps in [[0, 1, 2], [3, 4, 5], [0, 1, 2]] {
                    export(&server.client(), &senders.request(rng, sender, &steps)).await?;
                }
            }
            senders.check(&server.client(), false).await?;
        }
    }

    // The senders must keep their series, although another one may be the first after the restart.
    for steps in [[0, 1], [2, 3], [4, 5]] {
        if steps[0] == 4 {
            server.kill().await?;
            server.restart().await?;
        }
        for senders in &concurrent {
            for request in senders.requests(rng, &steps) {
                export(&server.client(), &request).await?;
            }
        }
    }
    for senders in &concurrent {
        senders.check(&server.client(), true).await?;
    }
    Ok(())
}

async fn restore_copy(source: &SingleProcess, flags: &[String]) -> Result<SingleProcess> {
    let location = source.dir().join("backup");
    backup(source.rpc(), &location, &[]).await?;

    let target = SingleProcess::builder(BINARY).flags(flags).start().await?;
    restore(target.rpc(), &location).await?;
    Ok(target)
}

#[tokio::test(flavor = "multi_thread")]
async fn new_cluster_and_its_restore_separate_the_pods() -> Result<()> {
    let mut server = SingleProcess::start(BINARY).await?;
    assert_eq!(count_instances(&server, "created").await?, 2.0);

    server.kill().await?;
    server.restart().await?;
    assert_eq!(count_instances(&server, "restarted").await?, 2.0);
    assert_eq!(count_instances(&restore_copy(&server, &[]).await?, "restored").await?, 2.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn upgraded_cluster_and_its_restore_derive_no_instance() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let config = dir.path().join("tricord.yaml");
    let archive = archive_path(LAST_FORMAT_WITHOUT_DERIVATION);
    let (mut server, _) = start_from_archive(&archive, &config).await?;

    assert_eq!(count_instances(&server, "upgraded").await?, 0.0);

    let restored = restore_copy(&server, &[format!("--config={}", config.display())]).await?;
    assert_eq!(count_instances(&restored, "restored").await?, 0.0);

    server.kill().await?;
    server.restart_with(&["--ingester-otlp-derive-instance=always"]).await?;
    assert_eq!(count_instances(&server, "opted_in").await?, 2.0);
    Ok(())
}
