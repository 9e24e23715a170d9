//! Tests of remote read. Debian's Prometheus must return Tricord's results when it reads from Tricord, and
//! the streamed chunks must be byte-identical to those of Prometheus.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use tricord_testkit::remote_read::{
    ReadFrame, ReadHistogram, ReadQuery, ReadSeries, STREAMED_XOR_CHUNKS, decode_frames, decode_samples,
    remote_read_body, remote_write_body_with_histograms,
};
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient, eventually};

use crate::BINARY;
use crate::prometheus_process::PrometheusProcess;

const TIMEOUT: Duration = Duration::from_secs(60);
const STALE_MARKER: f64 = f64::from_bits(0x7ff0_0000_0000_0002);

fn label_set(name: &str, extra: &[(&str, String)]) -> Vec<(String, String)> {
    let mut labels = vec![("__name__".to_owned(), name.to_owned())];
    labels.extend(extra.iter().map(|(name, value)| ((*name).to_owned(), value.clone())));
    labels.sort();
    labels
}

/// Start of the previous two-hour block. All samples fall into this block, so no block boundary makes
/// Prometheus cut a chunk.
fn start_ms() -> i64 {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
    let block_ms = 2 * 3600 * 1000;
    now_ms / block_ms * block_ms - block_ms
}

/// Returns 20 minutes of scrape timestamps at 15 s intervals, with a few milliseconds of jitter.
fn timestamps() -> impl Iterator<Item = i64> {
    let start_ms = start_ms();
    (0..80i64).map(move |index| start_ms + index * 15_000 + if index == 0 { 0 } else { index * index % 7 })
}

/// Counters with resets, gauges with gaps, NaN, infinities and stale markers, and native histograms.
fn test_series() -> Vec<ReadSeries> {
    let mut all_series = Vec::new();
    for target in 0..6i64 {
        let target_labels = [("instance", format!("host-{target}")), ("job", format!("job-{}", target % 2))];
        let counter =
            |(index, t_ms): (usize, i64)| (t_ms, ((index as i64 * (target + 3)) % 211) as f64 * 1.25);
        all_series.push(ReadSeries {
            labels: label_set("requests_total", &target_labels),
            floats: timestamps().enumerate().map(counter).collect(),
            histograms: vec![],
        });
        let gauge = |(index, t_ms): (usize, i64)| {
            let value = match index as i64 % 20 {
                3 => f64::NAN,
                7 => f64::INFINITY,
                11 => -0.0,
                15 => STALE_MARKER,
                // Thirds and powers of ten give consecutive values very different bit patterns.
                step => (step - 9) as f64 / 3.0 * 10f64.powi((step % 5) as i32),
            };
            (t_ms, value)
        };
        let is_present = |(index, _): &(usize, i64)| index % 13 < 10;
        all_series.push(ReadSeries {
            labels: label_set("temperature", &target_labels),
            floats: timestamps().enumerate().filter(is_present).map(gauge).collect(),
            histograms: vec![],
        });
    }
    all_series.extend((0..3).map(native_histogram_series));
    all_series
}

/// Returns a latency histogram whose counts only increase.
fn native_histogram_series(target: i64) -> ReadSeries {
    let histogram = |(index, t_ms): (usize, i64)| {
        let n = index as f64 + 1.0;
        let positive = vec![(-2, n * 2.0), (-1, n), (2, (n / 2.0).floor()), (5, n * (target + 1) as f64)];
        let negative = vec![(0, n), (1, n * 3.0)];
        let zero_count = (n / 3.0).floor();
        let buckets = positive.iter().chain(&negative).map(|(_, population)| population);
        let h = ReadHistogram {
            schema: 1,
            zero_threshold: 0.001,
            count: zero_count + buckets.sum::<f64>(),
            zero_count,
            sum: n * 3.7,
            positive,
            negative,
            ..ReadHistogram::default()
        };
        (t_ms, h)
    };
    ReadSeries {
        labels: label_set("latency", &[("instance", format!("host-{target}")), ("job", "job-n".to_owned())]),
        floats: vec![],
        histograms: timestamps().enumerate().map(histogram).collect(),
    }
}

async fn write_test_series(client: &TestClient) -> Result<()> {
    let headers = [
        ("Content-Type", "application/x-protobuf"),
        ("Content-Encoding", "snappy"),
        ("X-Prometheus-Remote-Write-Version", "0.1.0"),
    ];
    client
        .post("/api/v1/write", &headers, remote_write_body_with_histograms(&test_series())?)
        .await?
        .success()
        .map(|_| ())
}

async fn remote_read(client: &TestClient, queries: &[ReadQuery], response_types: &[i32]) -> Result<Vec<u8>> {
    let body = remote_read_body(queries, response_types)?;
    let headers = [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy")];
    Ok(client.post("/api/v1/read", &headers, body).await?.success()?.body)
}

/// These queries read only floats, because Prometheus supports native histograms in remote read only since
/// 2.44 and Debian has 2.42. The chunk test below covers histograms.
const QUERIES: [&str; 10] = [
    "requests_total",
    "temperature",
    "rate(requests_total[2m])",
    "sum by (job) (increase(requests_total{instance=~\"host-[0-3]\"}[5m]))",
    "resets(requests_total[10m])",
    "max_over_time(temperature{job!=\"job-0\"}[3m])",
    "count_over_time(temperature[4m] offset 2m)",
    "temperature > 0 and on (instance) requests_total",
    // The offset moves the subquery's steps away from the sample timestamps.
    "max_over_time(sum by (job) (rate(requests_total[1m] offset 513ms))[5m:30s])",
    "absent(nothing)",
];

/// Formats the series of a result, sorted, with values rounded to hide differences in the last digits.
fn format_result(data: &Value) -> Vec<String> {
    let number = |value: &Value| match value.as_str().and_then(|text| text.parse::<f64>().ok()) {
        Some(number) => format!("{number:.9e}"),
        None => value.to_string(),
    };
    let points = |series: &Value| -> Vec<String> {
        let floats = series["values"].as_array().into_iter().flatten();
        floats.map(|pair| format!("{}={}", pair[0], number(&pair[1]))).collect()
    };
    let series = data["result"].as_array().into_iter().flatten();
    let mut formatted: Vec<String> =
        series.map(|series| format!("{} {:?}", series["metric"], points(series))).collect();
    formatted.sort();
    formatted
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn prometheus_queries_tricord_through_remote_read() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    // Debian's 2.42 does not send custom headers with remote reads, so it reads the default tenant.
    let client = tricord.client();
    write_test_series(&client).await?;
    let dir = TempDir::new()?;
    let config =
        format!("remote_read:\n- {{url: 'http://{}/api/v1/read', read_recent: true}}\n", tricord.http());
    let prometheus = PrometheusProcess::start(dir.path(), "reader", &config, &[]).await?;
    // Avoid evaluating exactly at a sample timestamp, because ranges are left-open in Prometheus 3 but closed
    // in Debian's 2.42.
    let start = start_ms() as f64 / 1000.0 + 300.513;
    let (start, end) = (format!("{start:.3}"), format!("{:.3}", start + 800.0));
    let mut series_count = 0;
    for query in QUERIES {
        let parameters = [("query", query), ("start", start.as_str()), ("end", end.as_str()), ("step", "50")];
        let ours = client.api("/api/v1/query_range", &parameters).await.with_context(|| query)?;
        let theirs =
            prometheus.client.api("/api/v1/query_range", &parameters).await.with_context(|| query)?;
        let (ours, theirs) = (format_result(&ours), format_result(&theirs));
        ensure!(ours == theirs, "{query}: Tricord:\n{ours:#?}\nPrometheus:\n{theirs:#?}");
        ensure!(!ours.is_empty(), "{query}: nothing to compare");
        series_count += ours.len();
    }
    ensure!(series_count > 30, "only {series_count} series were compared");

    // The series API also works through remote read.
    let window = [("match[]", "{job=\"job-1\"}"), ("start", start.as_str()), ("end", end.as_str())];
    let ours = client.api("/api/v1/series", &window).await?;
    let theirs = prometheus.client.api("/api/v1/series", &window).await?;
    ensure!(
        ours == theirs && ours.as_array().is_some_and(|list| list.len() == 6),
        "Tricord has {ours}, Prometheus has {theirs}"
    );

    // Another tenant sees no series.
    let queries = [ReadQuery::for_metric("requests_total", 0, i64::MAX / 2)];
    let other_tenant =
        decode_samples(&remote_read(&client.clone().with_tenant("shop"), &queries, &[]).await?)?;
    ensure!(other_tenant == [vec![]], "{other_tenant:?}");
    Ok(())
}

/// The labels of a series, and each chunk's minimum time, maximum time, encoding and bytes.
type ChunkedSeries = (Vec<(String, String)>, Vec<(i64, i64, i32, Vec<u8>)>);

fn chunks_by_series(frames: &[ReadFrame], name: &str) -> Vec<ChunkedSeries> {
    let mut chunked: Vec<ChunkedSeries> = Vec::new();
    for frame in frames.iter().filter(|frame| frame.labels.iter().any(|(_, value)| value == name)) {
        let chunks = frame.chunks.iter().map(|c| (c.min_ms, c.max_ms, c.encoding, c.data.clone()));
        match chunked.last_mut().filter(|(labels, _)| *labels == frame.labels) {
            Some((_, series_chunks)) => series_chunks.extend(chunks),
            None => chunked.push((frame.labels.clone(), chunks.collect())),
        }
    }
    chunked
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn streamed_chunks_are_identical_to_prometheus() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let dir = TempDir::new()?;
    let prometheus =
        PrometheusProcess::start(dir.path(), "store", "{}\n", &["--web.enable-remote-write-receiver"])
            .await?;
    let client = tricord.client();
    write_test_series(&client).await?;
    write_test_series(&prometheus.client).await?;
    let (from_ms, until_ms) = (start_ms() - 1, start_ms() + 3_600_000);
    let names = ["requests_total", "temperature", "latency"];
    let queries = names.map(|name| ReadQuery::for_metric(name, from_ms, until_ms));
    for flushed in [false, true] {
        if flushed {
            client.flush().await?;
        }
        let ours = decode_frames(&remote_read(&client, &queries, &[STREAMED_XOR_CHUNKS]).await?)?;
        let theirs =
            decode_frames(&remote_read(&prometheus.client, &queries, &[STREAMED_XOR_CHUNKS]).await?)?;
        for (index, name) in names.iter().enumerate() {
            let (our_chunks, their_chunks) = (chunks_by_series(&ours, name), chunks_by_series(&theirs, name));
            ensure!(
                our_chunks.len() == if index == 2 { 3 } else { 6 },
                "{} series of {name}",
                our_chunks.len()
            );
            ensure!(
                our_chunks == their_chunks,
                "{name}, flushed: {flushed}: Tricord:\n{our_chunks:?}\nPrometheus:\n{their_chunks:?}"
            );
            let frame_count = ours.iter().filter(|frame| frame.query_index == index as i64).count();
            ensure!(frame_count == our_chunks.len(), "{frame_count} frames for query {index}");
        }
        // Histograms round-trip exactly in both response types.
        let sample_results = decode_samples(&remote_read(&client, &queries, &[]).await?)?;
        for (read, written) in sample_results[2].iter().zip((0..3).map(native_histogram_series)) {
            let without_hint = |(t, h): (i64, ReadHistogram)| (t, ReadHistogram { hint: 0, ..h });
            let read: Vec<_> = read.histograms.iter().cloned().map(without_hint).collect();
            ensure!(read == written.histograms, "{read:?}");
        }
        ensure!(sample_results.iter().map(Vec::len).eq([6, 6, 3]), "{} results", sample_results.len());
        let histograms = ours.iter().filter(|frame| frame.query_index == 2).map(ReadFrame::histograms);
        for (read, written) in histograms.zip((0..3).map(native_histogram_series)) {
            let read: Vec<_> = read?.into_iter().map(|(t, h)| (t, ReadHistogram { hint: 0, ..h })).collect();
            ensure!(read == written.histograms, "{read:?}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_shard_fails_remote_read() -> Result<()> {
    let topology = ClusterTopology { replicas: 1, min_insync: 1, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy) = (cluster.ingester()?, cluster.proxy()?);
    eventually(TIMEOUT, || write_test_series(&ingester)).await?;
    let queries = [ReadQuery::for_metric("requests_total", 0, i64::MAX / 2)];
    let results = decode_samples(&remote_read(&proxy, &queries, &[]).await?)?;
    ensure!(results[0].len() == 6, "{} series", results[0].len());
    cluster.kill("querier-1").await?;
    let body = remote_read_body(&queries, &[STREAMED_XOR_CHUNKS])?;
    let is_rejected = || async {
        let response = proxy.post("/api/v1/read", &[], body.clone()).await?;
        let text = response.text();
        ensure!(response.status == 503 && text.contains("no live replica"), "{}: {text}", response.status);
        Ok(())
    };
    eventually(TIMEOUT, is_rejected).await
}
