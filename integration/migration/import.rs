//! Runs `tricord import` against blocks from promtool, Debian's Prometheus and VictoriaMetrics.

mod thanos_recipes;
mod verification;

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tokio::process::Command;
use tricord_model::STALE_NAN;
use tricord_model::time_units::HOUR_MS;
use tricord_testkit::prompb::{Histogram, Label, Sample, Span, TimeSeries, write_request_body};
use tricord_testkit::remote_read::{ReadQuery, ReadSeries, SAMPLES, decode_samples, remote_read_body};
use tricord_testkit::{START_TIMEOUT, SingleProcess, TestClient, TestProcess, eventually, free_ports, gzip};

use crate::BINARY;
use crate::faults::oracle::now_ms;

const SERIES: i64 = 20;
/// One sample per minute for eight hours.
const SAMPLES_PER_SERIES: i64 = 480;

/// The timestamp and value bits of the float samples of each series.
type FloatSamples = BTreeMap<String, Vec<(i64, u64)>>;

fn history_start_ms() -> i64 {
    (now_ms() / HOUR_MS - 24) * HOUR_MS
}

/// Runs a program, and returns whether it succeeded and its output. Arguments are separated by spaces.
async fn run(program: &str, args: &str, dir: &Path) -> Result<(bool, String)> {
    let mut command = Command::new(program);
    let output = command.args(args.split(' ')).current_dir(dir).env("XDG_STATE_HOME", dir).output().await?;
    Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
}

/// Runs an import and checks its exit status and output.
async fn check_import(
    server: &SingleProcess,
    dir: &Path,
    args: &str,
    succeeds: bool,
    expected: &str,
) -> Result<()> {
    let (is_success, output) = run(BINARY, &format!("import {args} --url {}", server.http()), dir).await?;
    ensure!(is_success == succeeds && output.contains(expected), "import {args}: {output}");
    Ok(())
}

/// Writes blocks with irregular timestamps and values to `dir/data`.
async fn create_blocks(dir: &Path, start_ms: i64) -> Result<()> {
    let mut file = std::io::BufWriter::new(std::fs::File::create(dir.join("input.txt"))?);
    for series in 0..SERIES {
        for index in 0..SAMPLES_PER_SERIES {
            let seconds = start_ms / 1000 + index * 60 + (index * series) % 47;
            let value = ((index * series) % 101 - 30) as f64 / 7.0;
            writeln!(file, "history_bucket{{le=\"{series}\"}} {value} {seconds}")?;
        }
    }
    writeln!(file, "# EOF")?;
    file.flush()?;
    let (is_success, output) =
        run("promtool", "tsdb create-blocks-from openmetrics input.txt data", dir).await?;
    ensure!(is_success, "{output}");
    Ok(())
}

/// Returns the samples of `history_bucket` that `promtool tsdb dump` prints.
async fn dump(dir: &Path, data: &str) -> Result<FloatSamples> {
    std::fs::create_dir_all(dir.join(data).join("wal"))?;
    let (is_success, output) = run("promtool", &format!("tsdb dump {data}"), dir).await?;
    ensure!(is_success, "{output}");
    let mut samples = FloatSamples::new();
    for line in output.lines().filter(|line| line.contains("history_bucket")) {
        let (labels, sample) = line.split_once("} ").context("no labels")?;
        let (value, t_ms) = sample.split_once(' ').context("no timestamp")?;
        samples
            .entry(format!("{labels}}}"))
            .or_default()
            .push((t_ms.parse()?, value.parse::<f64>()?.to_bits()));
    }
    ensure!(!samples.is_empty(), "empty dump: {output}");
    Ok(samples)
}

async fn read(server: &SingleProcess, tenant: &str, metric: &str) -> Result<Vec<ReadSeries>> {
    let body = remote_read_body(&[ReadQuery::for_metric(metric, 0, now_ms())], &[SAMPLES])?;
    let headers = [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy")];
    let response =
        server.client().with_tenant(tenant).post("/api/v1/read", &headers, body).await?.success()?;
    Ok(decode_samples(&response.body)?.concat())
}

async fn stored(server: &SingleProcess, tenant: &str) -> Result<FloatSamples> {
    let entry = |series: ReadSeries| -> (String, Vec<(i64, u64)>) {
        let labels: Vec<_> = series.labels.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
        let samples = series.floats.iter().map(|(t_ms, value)| (*t_ms, value.to_bits())).collect();
        (format!("{{{}}}", labels.join(", ")), samples)
    };
    Ok(read(server, tenant, "history_bucket").await?.into_iter().map(entry).collect())
}

fn start(program: &str, args: &str, dir: &Path) -> Result<TestProcess> {
    let args: Vec<String> = args.split(' ').map(str::to_owned).collect();
    TestProcess::start_with_exact_args(program, Path::new(program), &args, &dir.join("process.log"))
}

#[tokio::test]
#[ignore = "needs Prometheus"]
async fn killed_and_resumed_import_equals_promtool_dump() -> Result<()> {
    let temp = TempDir::new()?;
    let (dir, start_ms) = (temp.path(), history_start_ms());
    create_blocks(dir, start_ms).await?;
    let expected = dump(dir, "data").await?;
    // The rate limit keeps the import running until it is killed.
    let limits = ["--ingester-limits-unnamed-rate=500", "--ingester-limits-unnamed-burst=250"];
    let mut server = SingleProcess::builder(BINARY).flags(limits).start().await?;
    let checkpoint = &dir.join("checkpoint.json");
    let args = format!("tsdb {} --checkpoint {}", dir.join("data").display(), checkpoint.display());
    let mut import = start(BINARY, &format!("import {args} --url {}", server.http()), dir)?;
    eventually(START_TIMEOUT, || async move {
        let contents: serde_json::Value = serde_json::from_slice(&std::fs::read(checkpoint)?)?;
        ensure!(contents["state"]["imported"].as_u64() > Some(0), "no progress: {contents}");
        Ok(())
    })
    .await?;
    import.kill().await?;
    ensure!(import.log().contains("/api/v1/admin/tsdb/snapshot"), "{}", import.log());
    assert!(stored(&server, "default").await? != expected, "the import finished before it was killed");

    server.kill().await?;
    server.restart_with(&["--ingester-limits-unnamed-rate=0"]).await?;
    check_import(&server, dir, &format!("{args} --tenant other"), false, "belongs to a different").await?;
    check_import(&server, dir, &args, true, "resuming from the checkpoint").await?;
    assert_eq!(stored(&server, "default").await?, expected);
    assert!(!checkpoint.exists());
    check_import(&server, dir, &args, true, "9600 samples imported, 0 rejected").await?;
    assert_eq!(stored(&server, "default").await?, expected);

    check_options(&server, dir, start_ms).await?;
    check_thanos_bucket(&server, dir, &expected).await?;
    thanos_recipes::check(&server, dir, start_ms).await?;
    check_corrupt_blocks(&server, dir).await
}

/// Copies a block as Thanos would upload it, with external labels.
fn copy_block(block: &Path, copy: &Path, labels: &[(&str, &str)]) -> Result<()> {
    std::fs::create_dir_all(copy.join("chunks"))?;
    for name in ["index", "chunks/000001"] {
        std::fs::copy(block.join(name), copy.join(name))?;
    }

    let labels: BTreeMap<&str, &str> = labels.iter().copied().collect();
    let mut meta: serde_json::Value = serde_json::from_slice(&std::fs::read(block.join("meta.json"))?)?;
    meta["thanos"] = serde_json::json!({"labels": labels});
    Ok(std::fs::write(copy.join("meta.json"), meta.to_string())?)
}

/// Imports two copies of the blocks in `dir/data`, which differ only in an external label.
async fn check_thanos_bucket(server: &SingleProcess, dir: &Path, samples: &FloatSamples) -> Result<()> {
    let entries = std::fs::read_dir(dir.join("data"))?.flatten().map(|entry| entry.path());
    let blocks: Vec<_> = entries.filter(|path| path.join("index").exists()).collect();
    let mut expected = FloatSamples::new();

    for site in ["eu", "us"] {
        for (index, block) in blocks.iter().enumerate() {
            copy_block(block, &dir.join(format!("bucket/{site}{index:024}")), &[("site", site)])?;
        }
        for (labels, values) in samples {
            expected.insert(labels.replace('}', &format!(", site=\"{site}\"}}")), values.clone());
        }
    }

    check_import(server, dir, "tsdb bucket --tenant sites", true, "19200 samples imported").await?;
    assert_eq!(stored(server, "sites").await?, expected);

    let args = "tsdb bucket --tenant one --match {site=\"us\"} --drop-label site";
    check_import(server, dir, args, true, "9600 samples imported").await?;
    assert_eq!(stored(server, "one").await?, *samples);
    Ok(())
}

async fn check_options(server: &SingleProcess, dir: &Path, start_ms: i64) -> Result<()> {
    check_import(server, dir, "tsdb data --tenant dry --dry-run", true, "9600 samples would be").await?;
    assert!(stored(server, "dry").await?.is_empty());
    check_import(server, dir, "tsdb data --checkpoint data/state.json", false, "in the source directory")
        .await?;
    let args = format!(
        "tsdb data --tenant some --match {{le=\"0\"}} --label site=a --normalize-buckets --start {} --end {}",
        start_ms / 1000 + 60,
        start_ms / 1000 + 180
    );
    check_import(server, dir, &args, true, "3 samples imported").await?;
    let series: Vec<String> = stored(server, "some").await?.into_keys().collect();
    assert_eq!(series, [r#"{__name__="history_bucket", le="0.0", site="a"}"#]);
    let args = format!("tsdb data --tenant long --label {}=a", "n".repeat(2000));
    check_import(server, dir, &args, false, "0 samples imported, 9600 rejected").await
}

async fn check_corrupt_blocks(server: &SingleProcess, dir: &Path) -> Result<()> {
    let mut entries = std::fs::read_dir(dir.join("data"))?.flatten().map(|entry| entry.path());
    let block = entries.find(|path| path.join("index").exists()).context("no block")?;
    for (name, offset) in [("meta.json", 0), ("index", 20), ("chunks/000001", 20), ("tombstones", 6)] {
        let original = std::fs::read(block.join(name))?;
        let mut flipped = original.clone();
        flipped[offset] ^= 0x55;
        for contents in [&flipped[..], &original[..original.len() / 2]] {
            std::fs::write(block.join(name), contents)?;
            let (is_success, output) =
                run(BINARY, &format!("import tsdb data --dry-run --url {}", server.http()), dir).await?;
            ensure!(!is_success && output.contains("corrupt") && output.contains(name), "{name}: {output}");
        }
        std::fs::write(block.join(name), original)?;
    }
    Ok(())
}

/// Returns an integer histogram, a float histogram, and a float series that ends with a staleness marker. Of
/// the two series `ovens`, one has the external label as its own.
fn recent_series(start_ms: i64) -> Result<Vec<u8>> {
    let histogram = |index: i64| Histogram {
        sum: Some(index as f64 / 3.0),
        schema: 2,
        zero_threshold: 0.001,
        positive_spans: vec![Span { offset: -2, length: 1 }, Span { offset: 70, length: 1 }],
        negative_spans: vec![Span { offset: 1, length: 1 }],
        timestamp: start_ms + index * index * 10,
        ..Histogram::default()
    };
    let integers = (1..50).map(|index| Histogram {
        count_int: Some((index * index + 3 * index + 1) as u64),
        zero_count_int: Some(1),
        positive_deltas: vec![index * index, index - index * index],
        negative_deltas: vec![2 * index],
        ..histogram(index)
    });
    let floats = (1..50).map(|index| Histogram {
        count_float: Some(index as f64 * 4.0 + 0.5),
        zero_count_float: Some(0.5),
        positive_counts: vec![index as f64 * 1.5, index as f64 * 0.5],
        negative_counts: vec![index as f64 * 2.0],
        ..histogram(index)
    });
    let series = |kind: &str| TimeSeries {
        labels: vec![Label::new("__name__", "recent"), Label::new("kind", kind)],
        ..TimeSeries::default()
    };
    let samples = vec![Sample::new(start_ms, 1.0), Sample::new(start_ms + 1, STALE_NAN)];
    let ovens = |site: Option<Label>| TimeSeries {
        labels: std::iter::once(Label::new("__name__", "ovens")).chain(site).collect(),
        samples: vec![Sample::new(start_ms, 4.0)],
        ..TimeSeries::default()
    };
    let timeseries = vec![
        ovens(None),
        ovens(Some(Label::new("site", "a"))),
        TimeSeries { histograms: integers.collect(), ..series("integer") },
        TimeSeries { histograms: floats.collect(), ..series("float") },
        TimeSeries { samples, ..series("stale") },
    ];
    write_request_body(timeseries)
}

#[tokio::test]
#[ignore = "needs Prometheus"]
async fn snapshot_and_remote_read_keep_histograms_and_apply_tombstones() -> Result<()> {
    let temp = TempDir::new()?;
    let (dir, start_ms) = (temp.path(), history_start_ms());
    create_blocks(dir, start_ms).await?;
    std::fs::write(dir.join("prometheus.yml"), "global: {external_labels: {site: a}}\n")?;
    let [port] = free_ports::<1>()?;
    let args = format!(
        "--config.file={0}/prometheus.yml --storage.tsdb.path={0}/data --web.listen-address=127.0.0.1:{port} \
         --storage.tsdb.max-block-duration=2h --web.enable-admin-api --web.enable-remote-write-receiver \
         --enable-feature=native-histograms",
        dir.display()
    );
    let _process = start("prometheus", &args, dir)?;
    let server = SingleProcess::start(BINARY).await?;
    // Prometheus labels its empty responses as gzip.
    let prometheus = &TestClient::new(&format!("127.0.0.1:{port}")).without_compression();
    eventually(START_TIMEOUT, || async move { prometheus.get("/-/ready", &[]).await?.success() }).await?;
    let body = recent_series(now_ms() - 60_000)?;
    let headers = [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy")];
    prometheus.post("/api/v1/write", &headers, body.clone()).await?.success()?;
    server.client().with_tenant("direct").post("/api/v1/write", &headers, body).await?.success()?;
    let (from, to) = ((start_ms / 1000 + 1000).to_string(), (start_ms / 1000 + 9000).to_string());
    let deletion = [("match[]", r#"{le=~"1.*"}"#), ("start", from.as_str()), ("end", to.as_str())];
    prometheus.post_form("/api/v1/admin/tsdb/delete_series", &deletion).await?.success()?;
    let response = prometheus.post_form("/api/v1/admin/tsdb/snapshot", &[]).await?.success()?.json()?;
    let snapshot = format!("data/snapshots/{}", response["data"]["name"].as_str().context("no snapshot")?);
    let expected = dump(dir, &snapshot).await?;
    assert!(expected.values().any(|samples| samples.len() < SAMPLES_PER_SERIES as usize));

    let remote_read = |url: &str, start_ms: i64| format!("remote-read {url} --start {}", start_ms / 1000);
    let url = prometheus.url("");
    check_import(&server, dir, &remote_read(&url, 0), false, "--skip-expired").await?;
    for (tenant, source) in [
        ("blocks", format!("tsdb {snapshot}")),
        ("remote", format!("{} --drop-external-labels", remote_read(&url, start_ms))),
        ("copy", format!("{} --source-tenant blocks", remote_read(&server.client().url(""), start_ms))),
    ] {
        check_import(&server, dir, &format!("{source} --tenant {tenant}"), true, ", 0 rejected").await?;
        assert_eq!(stored(&server, tenant).await?, expected, "{tenant}");
        let (actual, direct) =
            (read(&server, tenant, "recent").await?, read(&server, "direct", "recent").await?);
        assert_eq!(actual.len(), 3, "{tenant}");
        // NaN is not equal to itself, so compare the text and then the marker's bits.
        assert_eq!(format!("{actual:?}"), format!("{direct:?}"), "{tenant}");
        assert!(
            actual.iter().flat_map(|series| &series.floats).any(|sample| tricord_model::is_stale(sample.1))
        );
        assert_eq!(read(&server, tenant, "ovens").await?.len(), 2, "{tenant}");
    }

    // Prometheus would apply this matcher only to series without their own `site`.
    let args = format!(r#"{} --match ovens{{site="a"}} --tenant site"#, remote_read(&url, start_ms));
    check_import(&server, dir, &format!("{args} --drop-external-labels"), true, "2 samples imported").await?;
    assert_eq!(read(&server, "site", "ovens").await?.len(), 2);
    Ok(())
}

#[tokio::test]
#[ignore = "needs VictoriaMetrics"]
async fn imports_victoriametrics_exports() -> Result<()> {
    let temp = TempDir::new()?;
    let (dir, start_ms) = (temp.path(), history_start_ms());
    let [port] = free_ports::<1>()?;
    let args = format!("-storageDataPath={}/data -httpListenAddr=127.0.0.1:{port}", dir.display());
    let _process = start("victoria-metrics", &args, dir)?;
    let server = SingleProcess::start(BINARY).await?;
    let source = &TestClient::new(&format!("127.0.0.1:{port}"));
    let samples: Vec<(i64, f64)> =
        (0..100).map(|index| (start_ms + index * 300_000, index as f64 * 0.5)).collect();
    let text: String =
        samples.iter().map(|(t_ms, value)| format!("history_bucket{{le=\"1\"}} {value} {t_ms}\n")).collect();
    eventually(START_TIMEOUT, || async move { source.get("/health", &[]).await?.success() }).await?;
    source.post("/api/v1/import/prometheus", &[], text).await?.success()?;
    let last_ms = &(start_ms + 99 * 300_000).to_string();
    let export = eventually(Duration::from_secs(60), || async move {
        source.get("/internal/force_flush", &[]).await?;
        let export = source.get("/api/v1/export", &[("match[]", "history_bucket")]).await?.success()?;
        ensure!(export.text().contains(last_ms.as_str()), "the samples are not visible yet");
        Ok(export.body)
    })
    .await?;
    std::fs::write(dir.join("export.gz"), gzip(&export)?)?;
    std::fs::write(dir.join("truncated.jsonl"), &export[..export.len() - 10])?;

    let bits: Vec<(i64, u64)> = samples.iter().map(|(t_ms, value)| (*t_ms, value.to_bits())).collect();
    let expected = FloatSamples::from([(r#"{__name__="history_bucket", le="1"}"#.to_owned(), bits)]);
    let url = format!("{} --start {}", source.url(""), start_ms / 1000);
    for (tenant, source) in [("file", "export.gz"), ("url", url.as_str())] {
        let args = format!("victoriametrics {source} --tenant {tenant}");
        check_import(&server, dir, &args, true, "100 samples imported").await?;
        assert_eq!(stored(&server, tenant).await?, expected, "{tenant}");
    }
    check_import(&server, dir, "victoriametrics truncated.jsonl", false, "corrupt data: line").await
}
