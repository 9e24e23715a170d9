//! Tests of trace erasure. Queries stop returning the traces immediately, and their bytes then leave all files.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use tricord_testkit::{
    ClusterTopology, LocalCluster, SingleProcess, SpanKind, TestClient, TestSpan, eventually, now_ns,
};

use crate::BINARY;
use crate::faults::{replace_data_node, run_tricord};

const TIMEOUT: Duration = Duration::from_secs(120);
const ERASE_PATH: &str = "/api/v1/admin/traces/erase";
const SECOND_NS: u64 = 1_000_000_000;
const DAY_S: u64 = 86_400;
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The attribute value, span name and service of the traces that the tests erase.
const ERASED: &str = "qzErased7Kx9w";
/// The same for the traces that must remain.
const KEPT: &str = "vjKept4Hm2Ty8";
/// Enough traces for a generation to have roll-ups and an operation index.
const KEPT_TRACES: u64 = 600;

fn flags(cold_dir: &Path) -> Vec<String> {
    let flags = [
        "--own-telemetry=false",
        "--proxy-enable-admin-api=true",
        "--retention=30d",
        "--cold-after=7d",
        "--querier-cold-delete-delay=2s",
        // Span metrics would keep the span name and the service.
        "--querier-span-metrics-enabled=false",
    ];
    flags.map(str::to_owned).into_iter().chain([format!("--cold-storage={}", cold_dir.display())]).collect()
}

/// Writes traces with one span each, whose IDs are the given numbers.
async fn write(client: &TestClient, marker: &str, ids: std::ops::Range<u64>, start_s: u64) -> Result<()> {
    let span = |id: u64| {
        TestSpan::new(id, id, marker, start_s * SECOND_NS + id, (start_s + 1) * SECOND_NS)
            .with_kind(SpanKind::Server)
            .with_error(id.is_multiple_of(10))
            .with_attributes(&[("user.id", marker)])
    };

    let spans: Vec<TestSpan> = ids.map(span).collect();
    client.export_spans(&[("service.name", marker)], &spans).await
}

/// Returns whether `bytes`, or a zstd frame at any offset and depth in them, contain `marker`.
fn contains_marker(bytes: &[u8], marker: &str) -> bool {
    let has_marker_in_frame = |offset: usize| {
        let mut content = Vec::new();
        if let Ok(decoder) = zstd::Decoder::with_buffer(&bytes[offset..]) {
            // The magic number can also occur by chance.
            let _ = decoder.single_frame().read_to_end(&mut content);
        }
        contains_marker(&content, marker)
    };

    let mut frames = bytes.windows(ZSTD_MAGIC.len()).enumerate().filter(|(_, window)| **window == ZSTD_MAGIC);
    bytes.windows(marker.len()).any(|window| window == marker.as_bytes())
        || frames.any(|(offset, _)| has_marker_in_frame(offset))
}

/// Returns the files below `dir` that contain `marker`. Skips the ballast, which has only zeros.
fn find_files(dir: &Path, marker: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            found.extend(find_files(&path, marker));
        } else if !path.to_string_lossy().to_lowercase().ends_with("ballast")
            && std::fs::read(&path).is_ok_and(|bytes| contains_marker(&bytes, marker))
        {
            found.push(path);
        }
    }
    found
}

/// Two erased traces and many others in each of cold storage, RocksDB and memory.
struct Fixture {
    /// The time of the traces in each of these tiers.
    starts_s: [u64; 3],
}

impl Fixture {
    async fn write(writer: &TestClient, reader: &TestClient, cold_dir: &Path) -> Result<Self> {
        let now_s = now_ns() / SECOND_NS;
        let starts_s = [now_s - 10 * DAY_S, now_s - 2 * DAY_S, now_s - 120];

        for (tier, start_s) in (1..).zip(starts_s) {
            write(writer, ERASED, tier * 10..tier * 10 + 2, start_s).await?;
            write(writer, KEPT, tier * 1000..tier * 1000 + KEPT_TRACES, start_s).await?;
            if tier == 2 {
                eventually(TIMEOUT, || async {
                    reader.admin("merge").await?;
                    ensure!(!find_files(cold_dir, ERASED).is_empty(), "no cold object has the marker");
                    Ok(())
                })
                .await?;
            }
        }
        Ok(Self { starts_s })
    }

    /// Checks which traces each query API returns.
    async fn check_queries(&self, client: &TestClient, has_erased: bool) -> Result<()> {
        for (tier, start_s) in (1..).zip(self.starts_s) {
            let (start, end) = ((start_s / 60 * 60 - 60).to_string(), (start_s / 60 * 60 + 120).to_string());
            for (path, query) in [
                ("/tempo/api/search", "{ status = error }"),
                ("/tempo/api/metrics/query_range", "{} | count_over_time() by (name)"),
                ("/tempo/api/v2/search/tag/span.user.id/values", "{}"),
                ("/tempo/api/v2/search/tag/resource.service.name/values", "{}"),
                ("/jaeger/api/services", ""),
            ] {
                let parameters =
                    [("q", query), ("start", &start), ("end", &end), ("step", "60s"), ("limit", "100")];
                let text = client.get(path, &parameters).await?.success()?.text();
                ensure!(
                    text.contains(KEPT) && text.contains(ERASED) == has_erased,
                    "{path} in tier {tier}: {text}"
                );
            }

            let lookup = client.get(&format!("/tempo/api/v2/traces/{:032x}", tier * 10), &[]).await?;
            ensure!(lookup.text().contains(ERASED) == has_erased, "lookup in tier {tier}: {}", lookup.text());
        }

        if cfg!(feature = "sql") {
            let sql = "SELECT count(*) FROM spans WHERE time > now() - INTERVAL '20 days'";
            let count = client.api("/api/v1/sql", &[("query", sql)]).await?["rows"][0][0].clone();
            ensure!(count == 3 * KEPT_TRACES + if has_erased { 6 } else { 0 }, "SQL counts {count} spans");
        }
        Ok(())
    }
}

/// Checks that the byte search finds the marker in both the WAL and RocksDB of a data directory.
fn check_marker_is_stored(dir: &Path) -> Result<()> {
    let files = find_files(dir, ERASED);
    let has_extension =
        |name: &str| files.iter().any(|file| file.extension().is_some_and(|other| other == name));
    ensure!(has_extension("log") && has_extension("sst"), "the marker is only in {files:?}");
    Ok(())
}

async fn erasure_status(client: &TestClient) -> Result<Value> {
    Ok(client.get_json("/api/v1/admin/traces/erasure_status", &[]).await?["data"].take())
}

/// Waits until the erasure is reported as complete. No file may have the marker from then on.
async fn check_bytes_disappear(client: &TestClient, dirs: &[PathBuf]) -> Result<()> {
    eventually(TIMEOUT, || async {
        client.admin("tsdb/clean_tombstones").await?;
        let status = erasure_status(client).await?;
        ensure!(status["complete"] == true, "{status}");
        Ok(())
    })
    .await?;

    for dir in dirs {
        let files = find_files(dir, ERASED);
        ensure!(files.is_empty(), "the marker is still in {files:?}");
        ensure!(!find_files(dir, KEPT).is_empty(), "the search finds nothing in {}", dir.display());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn erases_by_attribute_from_all_tiers_and_snapshots() -> Result<()> {
    let cold = tempfile::tempdir()?;
    let builder = SingleProcess::builder(BINARY).flags(flags(cold.path()));
    let mut server = builder.flags(["--shards=2"]).start().await?;
    let client = server.client().with_result_cache();
    let other_tenant = server.client().with_tenant("other");

    let fixture = Fixture::write(&client, &client, cold.path()).await?;
    write(&other_tenant, KEPT, 30..31, fixture.starts_s[2]).await?;
    fixture.check_queries(&client, true).await?;
    check_marker_is_stored(&server.data_dir())?;

    // The snapshot selects another service of the same trace, so that its description has no marker.
    let snapshot_start = (fixture.starts_s[2] + 70).to_string();
    write(&client, "front", 31..32, fixture.starts_s[2] + 71).await?;
    let snapshot = [("name", "outage"), ("service", "front"), ("start", &snapshot_start)];
    client.post_form("/api/v1/snapshots", &snapshot).await?.success()?;
    let deleted = [("name", "deleted"), snapshot[1], snapshot[2]];
    client.post_form("/api/v1/snapshots", &deleted).await?.success()?;
    client.request("DELETE", "/api/v1/snapshots/deleted", "").await?.success()?;
    ensure!(erasure_status(&client).await?["complete"] == false, "the status ignores the deleted snapshot");

    let attribute = format!("user.id={ERASED}");
    for typo in [("dryrun", "true"), ("dry_run", ""), ("trace_id", "1")] {
        ensure!(
            client.post_form(ERASE_PATH, &[("attribute", &attribute), typo]).await?.status == 400,
            "{typo:?}"
        );
    }

    let query = format!("{{ span.user.id = \"{ERASED}\" }}");
    let report =
        client.post_form(ERASE_PATH, &[("q", &query), ("dry_run", "true")]).await?.success()?.json()?;
    ensure!(report["data"]["trace_count"] == 6, "{report}");

    let command = ["traces", "erase", "--url", server.http(), "--attribute", &attribute];
    let preview = run_tricord(&[&command[..], &["--dry-run"]].concat()).await?;
    ensure!(preview.contains("Would erase 6 traces") && preview.contains("outage"), "{preview}");
    ensure!(run_tricord(&[&command[..], &["--yes"]].concat()).await?.contains("Erased 6 traces"));
    fixture.check_queries(&client, false).await?;

    let copy = client.get(&format!("/jaeger/api/traces/{:032x}", 31), &[("snapshot", "outage")]).await?;
    ensure!(copy.status == 404, "{}", copy.text());
    other_tenant.get(&format!("/jaeger/api/traces/{:032x}", 30), &[]).await?.success()?;
    ensure!(erasure_status(&client).await?["complete"] == false);
    ensure!(server.log().contains("attribute=user.id") && !server.log().contains(ERASED), "{}", server.log());

    server.kill().await?;
    server.restart().await?;
    fixture.check_queries(&client, false).await?;
    check_bytes_disappear(&client, &[server.data_dir(), cold.path().to_owned()]).await?;
    fixture.check_queries(&client, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn erases_from_a_former_replica_and_one_that_was_offline() -> Result<()> {
    let cold = tempfile::tempdir()?;
    let topology =
        ClusterTopology { metadata: 1, shards: 2, flags: flags(cold.path()), ..Default::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let proxy = cluster.proxy()?;

    let fixture = Fixture::write(&cluster.ingester()?, &proxy, cold.path()).await?;
    let mut dirs: Vec<PathBuf> =
        (1..=3).map(|node| cluster.data_dir().join(format!("querier-{node}"))).collect();
    eventually(TIMEOUT, || async { dirs.iter().try_for_each(|dir| check_marker_is_stored(dir)) }).await?;

    replace_data_node(&mut cluster, "querier-1").await?;
    let former_dir = std::mem::replace(&mut dirs[0], cluster.data_dir().join("querier-4"));
    ensure!(!find_files(&former_dir, ERASED).is_empty(), "the former replica has no marker");
    dirs.push(cold.path().to_owned());

    cluster.kill("querier-3").await?;
    let query = format!("{{ span.user.id = \"{ERASED}\" && status = error }}");
    for selection in
        [&[("q", query.as_str())][..], &[("trace_id", "b"), ("trace_id", "15"), ("trace_id", "1f")]]
    {
        eventually(TIMEOUT, || async { proxy.post_form(ERASE_PATH, selection).await?.success() }).await?;
    }
    fixture.check_queries(&proxy, false).await?;
    ensure!(erasure_status(&proxy).await?["unverified_nodes"] != 0);

    cluster.restart("querier-3").await?;
    check_bytes_disappear(&proxy, &dirs).await?;
    let files = find_files(&former_dir, ERASED);
    ensure!(files.is_empty(), "the former replica still has the marker in {files:?}");
    fixture.check_queries(&proxy, false).await
}
