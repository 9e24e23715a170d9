//! Copies the selected data into an archive in bounded batches.
//!
//! Each batch is an ordinary query of the tenant, with its own permit and timeout. A missing shard fails it.

mod logs;
mod metrics;
mod profiles;
mod time_slices;
mod traces;

use std::collections::BTreeSet;

use futures::future::join4;
use parking_lot::Mutex;
use tricord_engine::{Engine, Error, QueryContext};
use tricord_model::Tenant;
use tricord_runtime::now_ms;

use super::selection::DataSelection;
use super::{COPY_TIMEOUT_MS, SnapshotSize};

/// A write ends with the series, trace or profile chunk that reaches this size.
const TARGET_WRITE_BYTES: u64 = 2 << 20;

/// The state that the copies of the signals share.
pub(super) struct CopyJob<'a> {
    engine: &'a Engine,
    source: &'a Tenant,
    archive: Tenant,
    max_bytes: u64,
    deadline_ms: i64,
    size: Mutex<SnapshotSize>,
    warnings: Mutex<BTreeSet<String>>,
    /// The first error of any signal.
    failure: Mutex<Option<Error>>,
}

impl<'a> CopyJob<'a> {
    pub(super) fn new(
        engine: &'a Engine,
        source: &'a Tenant,
        archive: Tenant,
        max_bytes: u64,
        deadline_ms: i64,
    ) -> Self {
        let (size, warnings, failure) = Default::default();
        Self { engine, source, archive, max_bytes, deadline_ms, size, warnings, failure }
    }

    /// Pins the traces and copies all signals. Returns the size and the sorted warnings.
    pub(super) async fn run(self, selection: &DataSelection) -> Result<(SnapshotSize, Vec<String>), Error> {
        self.warnings.lock().extend(selection.warnings.iter().cloned());
        traces::pin(&self, selection).await?;
        // After an error, the other signals stop before their next write. Canceling them instead would leave
        // writes in flight that could arrive after the archive has been deleted.
        join4(
            self.record_failure(metrics::copy(&self, selection)),
            self.record_failure(logs::copy(&self, selection)),
            self.record_failure(traces::copy(&self, selection)),
            self.record_failure(profiles::copy(&self, selection)),
        )
        .await;
        self.check_running()?;
        Ok((self.size.into_inner(), self.warnings.into_inner().into_iter().collect()))
    }

    async fn record_failure(&self, copy: impl Future<Output = Result<(), Error>>) {
        if let Err(error) = copy.await {
            self.failure.lock().get_or_insert(error);
        }
    }

    /// Fails if another signal has failed or the copy has timed out.
    fn check_running(&self) -> Result<(), Error> {
        if let Some(error) = self.failure.lock().as_ref() {
            return Err(error.clone());
        }
        if now_ms() > self.deadline_ms {
            return Err(Error::Timeout(format!(
                "the copy exceeded its timeout of {} minutes; select fewer services or a shorter range",
                COPY_TIMEOUT_MS / 60_000
            )));
        }
        Ok(())
    }

    /// Returns the context of the next query.
    fn next_context(&self) -> Result<QueryContext, Error> {
        self.check_running()?;
        Ok(self.engine.context(self.source.clone().into(), now_ms()))
    }

    /// Counts a batch against the quota. It must be called immediately before the batch is written.
    fn charge(&self, batch: SnapshotSize) -> Result<(), Error> {
        self.check_running()?;
        let mut size = self.size.lock();
        size.samples += batch.samples;
        size.lines += batch.lines;
        size.spans += batch.spans;
        size.profiles += batch.profiles;
        size.bytes += batch.bytes;
        if size.bytes > self.max_bytes { Err(quota_exceeded(self.max_bytes)) } else { Ok(()) }
    }

    fn warn(&self, warning: String) {
        self.warnings.lock().insert(warning);
    }
}

pub(super) fn quota_exceeded(available_bytes: u64) -> Error {
    Error::Execution(format!(
        "the snapshot exceeds the {available_bytes} bytes that are left of the tenant's quota; select less data, \
         delete a snapshot or raise the proxy's max_snapshot_bytes"
    ))
}
