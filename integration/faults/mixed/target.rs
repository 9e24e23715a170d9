//! The processes of the mixed fault test, each with its own clock and disk, and the faults that apply to them.

use anyhow::{Result, ensure};
use tokio::process::Command;
use tricord_testkit::{FakeClock, LocalCluster};

use crate::faults::TIMEOUT;
use crate::faults::small_disk::SmallDisk;

/// The intended retention, which is longer than the default.
pub(super) const RETENTION_FLAG: &str = "--retention=90d";
const SHORT_RETENTION_FLAG: &str = "--retention=1d";
/// After this jump, all data is older than the retention.
const FORWARD_JUMP_S: i64 = 400 * 86_400;
const BACKWARD_JUMP_S: i64 = -86_400;

/// A fault of one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    Kill,
    OmittedRetention,
    ShortRetention,
    ClockAhead,
    ClockBehind,
    FullDisk,
    /// The process is killed, and starts again while its disk is full.
    StartOnFullDisk,
}

impl FaultKind {
    pub(super) const ALL: [Self; 7] = [
        Self::Kill,
        Self::OmittedRetention,
        Self::ShortRetention,
        Self::ClockAhead,
        Self::ClockBehind,
        Self::FullDisk,
        Self::StartOnFullDisk,
    ];

    /// Returns whether queries may treat data as expired until the fault is undone.
    pub(super) fn may_hide_data(self) -> bool {
        matches!(self, Self::ShortRetention | Self::ClockAhead)
    }
}

/// A process of the cluster.
pub(super) struct FaultTarget {
    pub(super) name: String,
    clock: FakeClock,
    disk: SmallDisk,
}

impl FaultTarget {
    /// Restarts every process with its own clock, and with its data on a disk of `disk_mib` MiB.
    pub(super) async fn prepare_all(cluster: &mut LocalCluster, disk_mib: usize) -> Result<Vec<Self>> {
        cluster.remove_flag(RETENTION_FLAG);
        let names: Vec<String> = cluster.members().map(|member| member.name.clone()).collect();

        let mut targets = Vec::new();
        for name in names {
            let disk = SmallDisk::mount(disk_mib).await?;
            cluster.process(&name)?.terminate(TIMEOUT).await?;

            let data_dir = cluster.data_dir().join(&name);
            if data_dir.exists() {
                let status =
                    Command::new("cp").arg("-R").arg(data_dir.join(".")).arg(disk.path()).status().await?;
                ensure!(status.success(), "cannot copy the data of {name}");
            }

            let target = Self { name, clock: FakeClock::new()?, disk };
            target.spawn(cluster, Some(RETENTION_FLAG))?;
            targets.push(target);
        }
        Ok(targets)
    }

    pub(super) async fn inject(&self, kind: FaultKind, cluster: &mut LocalCluster) -> Result<()> {
        match kind {
            FaultKind::Kill => cluster.kill(&self.name).await,
            FaultKind::OmittedRetention => self.restart(cluster, None).await,
            FaultKind::ShortRetention => self.restart(cluster, Some(SHORT_RETENTION_FLAG)).await,
            FaultKind::ClockAhead => self.clock.set_offset(FORWARD_JUMP_S),
            FaultKind::ClockBehind => self.clock.set_offset(BACKWARD_JUMP_S),
            FaultKind::FullDisk => self.disk.fill(),
            FaultKind::StartOnFullDisk => {
                cluster.kill(&self.name).await?;
                self.disk.fill()?;
                self.spawn(cluster, Some(RETENTION_FLAG))
            }
        }
    }

    /// Removes the cause of a fault. After a clock jump or a full disk, the process must recover automatically.
    pub(super) async fn undo(&self, kind: FaultKind, cluster: &mut LocalCluster) -> Result<()> {
        match kind {
            FaultKind::Kill => self.spawn(cluster, Some(RETENTION_FLAG)),
            FaultKind::OmittedRetention | FaultKind::ShortRetention => {
                self.restart(cluster, Some(RETENTION_FLAG)).await
            }
            FaultKind::ClockAhead | FaultKind::ClockBehind => self.clock.set_offset(0),
            FaultKind::FullDisk | FaultKind::StartOnFullDisk => self.disk.free(),
        }
    }

    async fn restart(&self, cluster: &mut LocalCluster, retention_flag: Option<&str>) -> Result<()> {
        cluster.process(&self.name)?.terminate(TIMEOUT).await?;
        self.spawn(cluster, retention_flag)
    }

    /// Starts the process without waiting, because another fault may keep it from becoming ready.
    fn spawn(&self, cluster: &mut LocalCluster, retention_flag: Option<&str>) -> Result<()> {
        let disk_wrapper = self.disk.wrapper();
        let wrapper: Vec<&str> =
            disk_wrapper.iter().map(String::as_str).chain(self.clock.wrapper()).collect();

        let data_dir_flag = self.disk.data_dir_flag();
        let mut flags = vec![data_dir_flag.as_str()];
        flags.extend(retention_flag);
        cluster.respawn(&self.name, &wrapper, &flags)
    }
}
