//! The directory to which sorts and aggregations spill.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use datafusion::error::Result;
use datafusion::execution::disk_manager::DiskManagerMode;
use datafusion::execution::runtime_env::RuntimeEnv;
use tricord_runtime::MemoryBudget;
use tricord_sql::memory::with_memory_budget;
use tricord_sql::session::runtime_environment;

/// Spill files may take the free disk space divided by this value, so that they cannot make writes fail.
const FREE_SPACE_DIVISOR: u64 = 2;

/// The spill files of all queries, and their quota.
pub(crate) struct SpillDirectory {
    path: PathBuf,
    max_bytes: u64,
    environment: Arc<RuntimeEnv>,
}

impl SpillDirectory {
    /// Empties and uses `path`, or uses the system's temporary directory.
    pub(crate) fn open(path: Option<&Path>, max_bytes: u64) -> Result<Self> {
        let environment = match path {
            _ if max_bytes == 0 => runtime_environment(DiskManagerMode::Disabled)?,
            None => runtime_environment(DiskManagerMode::OsTmpDirectory)?,
            Some(path) => {
                // The directory does not exist at the first start.
                let _ = std::fs::remove_dir_all(path);
                let mode = std::fs::create_dir_all(path)
                    .map(|()| DiskManagerMode::Directories(vec![path.to_owned()]));
                // A process with a full disk must still start.
                mode.map_err(Into::into).and_then(runtime_environment).or_else(|error| {
                    tracing::warn!(%error, path = %path.display(), "SQL queries cannot spill to disk");
                    runtime_environment(DiskManagerMode::Disabled)
                })?
            }
        };
        Ok(Self { path: path.map_or_else(std::env::temp_dir, Path::to_owned), max_bytes, environment })
    }

    /// Returns the runtime environment of a new query, and adjusts the quota to the free disk space.
    pub(crate) fn query_environment(
        &self,
        memory: &MemoryBudget,
        partitions: usize,
    ) -> Result<Arc<RuntimeEnv>> {
        let disk = &self.environment.disk_manager;
        if disk.tmp_files_enabled() {
            let free =
                rustix::fs::statvfs(&self.path).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
            let usable = disk.used_disk_space().saturating_add(free) / FREE_SPACE_DIVISOR;
            disk.set_max_temp_directory_size(self.max_bytes.min(usable))?;
        }
        Ok(with_memory_budget(&self.environment, memory, partitions))
    }
}
