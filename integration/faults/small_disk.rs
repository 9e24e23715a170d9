//! A small in-memory file system that tests can fill without affecting the machine's disk.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use tempfile::TempDir;
use tricord_testkit::{LocalCluster, TestProcess, eventually};

use super::TIMEOUT;

/// Mounts a tmpfs, then sleeps to keep its mount namespace alive.
const MOUNT_SCRIPT: &str = r#"mount -t tmpfs -o "size=$2m" tmpfs "$1" && exec sleep infinity"#;
const FILLER_FILE: &str = "filler";

/// A tmpfs in its own mount namespace. It survives restarts of the process that uses it.
pub(crate) struct SmallDisk {
    mount_holder: TestProcess,
    mount_point: TempDir,
    size_mib: usize,
}

impl SmallDisk {
    pub(crate) async fn mount(size_mib: usize) -> Result<Self> {
        let mount_point = tempfile::tempdir()?;
        let path = mount_point.path().display().to_string();
        let size = size_mib.to_string();
        let args =
            ["--map-root-user", "--mount", "sh", "-c", MOUNT_SCRIPT, "sh", &path, &size].map(str::to_owned);
        let log = mount_point.path().join("mount.log");
        let mount_holder = TestProcess::start_with_exact_args("disk", Path::new("unshare"), &args, &log)?;

        let mounts = format!("/proc/{}/mounts", mount_holder.pid());
        eventually(TIMEOUT, || async {
            ensure!(fs::read_to_string(&mounts)?.contains(&path), "{path} is not mounted yet");
            Ok(())
        })
        .await?;
        Ok(Self { mount_holder, mount_point, size_mib })
    }

    /// Returns the command-line prefix that runs a program in the mount namespace.
    pub(crate) fn wrapper(&self) -> Vec<String> {
        let pid = self.mount_holder.pid().to_string();
        ["nsenter", "--user", "--mount", "--preserve-credentials", "--target", &pid]
            .map(str::to_owned)
            .to_vec()
    }

    /// Returns the flag that makes this disk the data directory of a process in the mount namespace.
    pub(crate) fn data_dir_flag(&self) -> String {
        format!("--data-dir={}", self.mount_point.path().display())
    }

    /// Restarts a stopped member with this disk as its data directory, without waiting until it is ready.
    pub(crate) fn respawn_member(&self, cluster: &mut LocalCluster, name: &str) -> Result<()> {
        let wrapper = self.wrapper();
        let wrapper: Vec<&str> = wrapper.iter().map(String::as_str).collect();
        cluster.respawn(name, &wrapper, &[&self.data_dir_flag()])
    }

    /// Returns the disk's path outside the mount namespace.
    pub(crate) fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{}", self.mount_holder.pid(), self.mount_point.path().display()))
    }

    /// Uses up the free space.
    pub(crate) fn fill(&self) -> Result<()> {
        let mut filler = File::create(self.path().join(FILLER_FILE))?;
        let block = vec![1; 1 << 20];

        for _ in 0..=self.size_mib {
            match filler.write_all(&block) {
                Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
                result => result?,
            }
        }
        bail!("the disk is larger than {} MiB", self.size_mib)
    }

    /// Uses up the space of an empty disk, except for `free_kib`.
    pub(crate) fn fill_except(&self, free_kib: usize) -> Result<()> {
        let filler_kib = self.size_mib * 1024 - free_kib;
        Ok(fs::write(self.path().join(FILLER_FILE), vec![1; filler_kib * 1024])?)
    }

    /// Frees the space that [`SmallDisk::fill`] has used.
    pub(crate) fn free(&self) -> Result<()> {
        Ok(fs::remove_file(self.path().join(FILLER_FILE))?)
    }
}
