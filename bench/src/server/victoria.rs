//! Bringing VictoriaMetrics' data into the form in which it stays on disk. Its own calls return before that is done.

use anyhow::{Result, bail, ensure};
use tricord_testkit::{Client, eventually};

use super::{SETTLE_LIMIT, Server};
use crate::proc;

/// Flushes and merges everything, and answers the bytes of samples and index.
///
/// # Errors
/// When the server refuses, or does not finish.
pub(super) async fn settle(server: &Server, client: &Client) -> Result<u64> {
    client.get("/internal/force_flush", &[]).await?.success()?;
    // A forced merge silently skips a partition in which another merge runs.
    eventually(SETTLE_LIMIT, || at_rest(client)).await?;
    // Its metrics look the same before the merge has begun and after it has ended; its log does not.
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
    // Newer versions have the index below `data`, older ones beside it. The rest is caches, which can be made again.
    Ok(["data", "indexdb"].iter().map(|folder| proc::bytes_below(&server.data.join(folder))).sum())
}

/// Fails while something is merged, or is in memory alone: a forced flush makes it searchable, and files follow seconds later.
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
