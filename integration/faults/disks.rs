//! A slow disk, simulated by throttling the writes of one process. Requires root and the blkio cgroup
//! controller.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tricord_testkit::{LocalCluster, Shape, eventually};

use super::oracle::{Writer, acknowledges, written};
use super::{BINARY, LIMIT, faces, healthy, left_out};

/// The IOPS limit of the slow disk. One fsync needs several writes.
const WRITES_PER_S: u32 = 4;

/// A cgroup that throttles the writes of its processes to one block device.
struct SlowDisk {
    group: PathBuf,
    device: String,
}

impl SlowDisk {
    /// Creates an unthrottled cgroup for the device that holds `dir`.
    fn under(dir: &Path) -> Result<Self> {
        let of = fs::metadata(dir)?.dev();
        let device = format!("{}:{}", rustix::fs::major(of), rustix::fs::minor(of));
        let group = Path::new("/sys/fs/cgroup/blkio").join(format!("tricord-{}", std::process::id()));
        fs::create_dir(&group).with_context(|| group.display().to_string())?;
        let disk = Self { group, device };
        disk.limit(WRITES_PER_S)?;
        disk.limit(0)?;
        Ok(disk)
    }

    /// Sets the write IOPS limit. 0 means unlimited.
    fn limit(&self, writes_per_s: u32) -> Result<()> {
        let line = format!("{} {writes_per_s}", self.device);
        let file = self.group.join("blkio.throttle.write_iops_device");
        fs::write(&file, line).with_context(|| file.display().to_string())
    }

    fn take_in(&self, pid: u32) -> Result<()> {
        Ok(fs::write(self.group.join("cgroup.procs"), pid.to_string())?)
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        let _ = self.limit(0);
        let members = fs::read_to_string(self.group.join("cgroup.procs")).unwrap_or_default();
        for pid in members.lines() {
            let _ = fs::write("/sys/fs/cgroup/blkio/cgroup.procs", pid);
        }
        let _ = fs::remove_dir(&self.group);
    }
}

/// A node with a slow disk still works, but delays every write while it is in sync. It must be removed from
/// all in-sync sets, and rejoin when its disk recovers.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the control group blkio; make test runs it for root where there is one"]
async fn a_node_with_a_slow_disk_is_left_out_until_it_is_quick() -> Result<()> {
    // Use few shards, so that all of them receive writes continuously. An idle shard cannot detect a slow
    // disk.
    let shape = Shape { shards: 4, ..Shape::default() };
    let cluster = LocalCluster::start(BINARY, &shape).await?;
    let disk = SlowDisk::under(&cluster.data_dir())?;
    let (ingester, proxy) = faces(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = Writer::start(ingester.clone());
    eventually(LIMIT, || written(proxy.clone())).await?;
    let slow = cluster.member("querier-2")?.clone();
    disk.take_in(slow.pid)?;
    disk.limit(WRITES_PER_S)?;
    eventually(LIMIT, || left_out(&metadata, slow.id)).await?;
    eventually(LIMIT, || acknowledges(&ingester)).await?;

    disk.limit(0)?;
    eventually(LIMIT, || healthy(&metadata)).await.context("after the disk is quick again")?;
    writer.finish().await?.check_kept(&proxy).await
}
