//! Flushes and compacts VictoriaMetrics' data. Its API returns before the work is done, so this module polls
//! for completion.

use anyhow::{Result, bail, ensure};
use tricord_testkit::{TestClient, eventually};

use super::{COMPACTION_TIMEOUT, MetricsServer};
use crate::proc;

/// Flushes and merges all data, and returns the size of the samples and the index in bytes.
///
/// # Errors
/// Fails if the server rejects a request or does not finish in time.
pub(super) async fn flush_and_compact(server: &MetricsServer, client: &TestClient) -> Result<u64> {
    client.get("/internal/force_flush", &[]).await?.success()?;
    // Wait first, because a forced merge silently skips a partition that is already being merged.
    eventually(COMPACTION_TIMEOUT, || check_idle(client)).await?;
    // The metrics are the same before the merge starts and after it ends, so check the server's log instead.
    let finished_merges = || {
        let log = server.process.log();
        log.lines().filter(|line| line.contains("forced merge") && line.contains("successfully")).count()
    };
    let merges_before = finished_merges();
    client.get("/internal/force_merge", &[]).await?.success()?;
    eventually(COMPACTION_TIMEOUT, || async {
        ensure!(finished_merges() > merges_before, "the forced merge has not finished");
        check_idle(client).await
    })
    .await?;
    // Newer versions keep the index inside `data`, and older versions in `indexdb`. All other directories are
    // caches.
    Ok(["data", "indexdb"].iter().map(|subdir| proc::dir_size_bytes(&server.data_dir.join(subdir))).sum())
}

/// Fails while a merge is running or any data is only in memory. A forced flush makes data searchable, but
/// the files are written seconds later.
async fn check_idle(client: &TestClient) -> Result<()> {
    let metrics = client.get("/metrics", &[]).await?.success()?.text();
    let is_activity_metric = |line: &str| {
        line.starts_with("vm_active_")
            || line.starts_with("vm_pending_rows")
            || (line.starts_with("vm_parts{") && line.contains("inmemory"))
    };
    match metrics.lines().find(|line| is_activity_metric(line) && !line.ends_with(" 0")) {
        Some(line) => bail!("VictoriaMetrics is still flushing or merging: {line}"),
        None => Ok(()),
    }
}
