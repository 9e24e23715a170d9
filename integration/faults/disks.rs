//! A slow disk, simulated by throttling the writes of one process. Requires root and the blkio cgroup
//! controller.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tricord_testkit::{ClusterTopology, LocalCluster, eventually};

use super::oracle::{OracleWriter, check_readable, write_probe};
use super::{BINARY, TIMEOUT, check_healthy, check_not_in_sync, ingester_and_proxy};

/// The IOPS limit of the slow disk. One fsync needs several writes.
const THROTTLED_WRITES_PER_S: u32 = 4;

/// A cgroup that throttles the writes of its processes to one block device.
struct SlowDisk {
    cgroup: PathBuf,
    device: String,
}

impl SlowDisk {
    /// Creates an unthrottled cgroup for the device that holds `dir`.
    fn for_directory(dir: &Path) -> Result<Self> {
        let device_id = fs::metadata(dir)?.dev();
        let device = format!("{}:{}", rustix::fs::major(device_id), rustix::fs::minor(device_id));
        let cgroup = Path::new("/sys/fs/cgroup/blkio").join(format!("tricord-{}", std::process::id()));
        fs::create_dir(&cgroup).with_context(|| cgroup.display().to_string())?;
        let disk = Self { cgroup, device };
        disk.set_limit(THROTTLED_WRITES_PER_S)?;
        disk.set_limit(0)?;
        Ok(disk)
    }

    /// Sets the write IOPS limit. 0 means unlimited.
    fn set_limit(&self, writes_per_s: u32) -> Result<()> {
        let line = format!("{} {writes_per_s}", self.device);
        let file = self.cgroup.join("blkio.throttle.write_iops_device");
        fs::write(&file, line).with_context(|| file.display().to_string())
    }

    fn add_process(&self, pid: u32) -> Result<()> {
        Ok(fs::write(self.cgroup.join("cgroup.procs"), pid.to_string())?)
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        let _ = self.set_limit(0);
        let members = fs::read_to_string(self.cgroup.join("cgroup.procs")).unwrap_or_default();
        for pid in members.lines() {
            let _ = fs::write("/sys/fs/cgroup/blkio/cgroup.procs", pid);
        }
        let _ = fs::remove_dir(&self.cgroup);
    }
}

/// A node with a slow disk still works, but delays every write while it is in sync. It must be removed from
/// all in-sync sets, and rejoin when its disk recovers.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the blkio cgroup controller"]
async fn node_with_a_slow_disk_leaves_in_sync_sets_until_it_recovers() -> Result<()> {
    // Use few shards, so that all of them receive writes continuously. An idle shard cannot detect a slow
    // disk.
    let topology = ClusterTopology { shards: 4, ..ClusterTopology::default() };
    let cluster = LocalCluster::start(BINARY, &topology).await?;
    let disk = SlowDisk::for_directory(&cluster.data_dir())?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = OracleWriter::start(ingester.clone()).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let slow = cluster.member("querier-2")?.clone();
    disk.add_process(slow.pid)?;
    disk.set_limit(THROTTLED_WRITES_PER_S)?;
    eventually(TIMEOUT, || check_not_in_sync(&metadata, slow.id)).await?;
    eventually(TIMEOUT, || write_probe(&ingester)).await?;

    disk.set_limit(0)?;
    eventually(TIMEOUT, || check_healthy(&metadata)).await.context("after the disk recovered")?;
    writer.finish().await?.check_stored_when_leased(&proxy).await
}
