//! Flushes and compacts VictoriaMetrics' data. Its API returns before the work is done, so this module polls
//! for completion.

use anyhow::{Result, bail, ensure};
use tricord_testkit::{Client, eventually};

use super::{SETTLE_LIMIT, Server};
use crate::proc;

/// Flushes and merges all data, and returns the size of the samples and the index in bytes.
///
/// # Errors
/// Fails if the server rejects a request or does not finish in time.
pub(super) async fn settle(server: &Server, client: &Client) -> Result<u64> {
    client.get("/internal/force_flush", &[]).await?.success()?;
    // Wait first, because a forced merge silently skips a partition that is already being merged.
    eventually(SETTLE_LIMIT, || at_rest(client)).await?;
    // The metrics are the same before the merge starts and after it ends, so check the server's log instead.
    let finished = || {
        let log = server.process.log();
        log.lines().filter(|line| line.contains("forced merge") && line.contains("successfully")).count()
    };
    let before = finished();
    client.get("/internal/force_merge", &[]).await?.success()?;
    eventually(SETTLE_LIMIT, || async {
        ensure!(finished() > before, "the forced merge has not finished");
        at_rest(client).await
    })
    .await?;
    // Newer versions keep the index inside `data`, and older versions in `indexdb`. All other directories are
    // caches.
    Ok(["data", "indexdb"].iter().map(|folder| proc::bytes_below(&server.data.join(folder))).sum())
}

/// Fails while a merge is running or any data is only in memory. A forced flush makes data searchable, but
/// the files are written seconds later.
async fn at_rest(client: &Client) -> Result<()> {
    let metrics = client.get("/metrics", &[]).await?.success()?.text();
    let is_work = |line: &str| {
        line.starts_with("vm_active_")
            || line.starts_with("vm_pending_rows")
            || (line.starts_with("vm_parts{") && line.contains("inmemory"))
    };
    match metrics.lines().find(|line| is_work(line) && !line.ends_with(" 0")) {
        Some(line) => bail!("still at work: {line}"),
        None => Ok(()),
    }
}
