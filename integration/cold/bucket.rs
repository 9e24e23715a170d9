//! The cold storage of a test: MinIO behind a proxy, and direct access to the files in a bucket or directory.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use tempfile::TempDir;
use tricord_object_storage::StorageLocation;
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient, eventually};

use super::s3_proxy::S3Proxy;
use super::{BINARY, TIMEOUT, check_moved, shared_flags};
use crate::minio_server::{MinioServer, client_variables};

pub(super) const FIRST_BUCKET: &str = "first";
pub(super) const SECOND_BUCKET: &str = "second";

/// MinIO with two buckets. The servers that it starts reach it through `proxy`.
pub(super) struct TestObjectStorage {
    minio: MinioServer,
    pub(super) proxy: S3Proxy,
    /// A script that runs Tricord with the proxy's address and the credentials.
    launcher: PathBuf,
    /// The result of [`shared_flags`].
    pub(super) flags: Vec<String>,
    pub(super) dir: TempDir,
}

impl TestObjectStorage {
    pub(super) async fn start() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let minio = MinioServer::start(dir.path(), &[FIRST_BUCKET, SECOND_BUCKET]).await?;
        let proxy = S3Proxy::start(&minio.address).await?;
        let launcher = dir.path().join("tricord.sh");
        write_launcher(&launcher, &proxy.address)?;
        Ok(Self { minio, proxy, launcher, flags: shared_flags(dir.path())?, dir })
    }

    /// Starts a cluster whose cold storage is `bucket`.
    pub(super) async fn start_cluster(
        &self,
        bucket: &str,
        topology: ClusterTopology,
        flags: &[&str],
    ) -> Result<LocalCluster> {
        let topology = ClusterTopology { flags: self.server_flags(bucket, flags), ..topology };
        LocalCluster::start(&self.launcher, &topology).await
    }

    /// Starts a single process whose cold storage is `bucket`.
    pub(super) async fn start_single(&self, bucket: &str, flags: &[&str]) -> Result<SingleProcess> {
        SingleProcess::builder(&self.launcher).flags(self.server_flags(bucket, flags)).start().await
    }

    fn server_flags(&self, bucket: &str, flags: &[&str]) -> Vec<String> {
        let mut all = self.flags.clone();
        all.push(format!("--cold-storage=s3://{bucket}/cold"));
        all.extend(flags.iter().map(|flag| (*flag).to_owned()));
        all
    }

    /// Opens a bucket without the proxy.
    pub(super) fn bucket(&self, bucket: &str) -> Result<ColdFiles> {
        let variables = client_variables(&self.minio.address)
            .map(|(name, value)| (OsString::from(name), OsString::from(value)));
        let location = StorageLocation::open(Path::new(&format!("s3://{bucket}/cold")), variables)?;
        Ok(ColdFiles { location })
    }
}

fn write_launcher(path: &Path, endpoint: &str) -> Result<()> {
    // The developer's own S3 settings must not redirect the tests.
    let inherited = std::env::vars().filter(|(name, _)| name.starts_with("AWS_"));
    let mut words: Vec<String> = inherited.map(|(name, _)| format!("-u {name}")).collect();
    words.extend(client_variables(endpoint).map(|(name, value)| format!("{name}={value}")));
    std::fs::write(path, format!("#!/bin/sh\nexec env {} '{BINARY}' \"$@\"\n", words.join(" ")))?;
    Ok(std::fs::set_permissions(path, Permissions::from_mode(0o755))?)
}

/// The files in cold storage. Test objects are small, so each has one file.
pub(super) struct ColdFiles {
    pub(super) location: StorageLocation,
}

impl ColdFiles {
    pub(super) fn from_dir(dir: &Path) -> Result<Self> {
        Ok(Self { location: StorageLocation::open(dir, [])? })
    }

    /// Returns the size of each file by its name, `CLUSTER/SHARD/FILE`.
    pub(super) async fn list(&self) -> Result<BTreeMap<String, u64>> {
        let mut files = BTreeMap::new();
        for cluster_id in self.location.list_names().await? {
            let cluster = self.location.child(&cluster_id);
            for shard in cluster.list_names().await?.iter().filter(|name| name.starts_with("shard-")) {
                for file in cluster.list_files(shard).await? {
                    files.insert(format!("{cluster_id}/{shard}/{}", file.name), file.bytes);
                }
            }
        }
        Ok(files)
    }

    /// Waits until the files are exactly the objects that each of `nodes` refers to, and returns them.
    pub(super) async fn wait_until_no_orphans(&self, nodes: &[TestClient]) -> Result<BTreeMap<String, u64>> {
        eventually(TIMEOUT, || async {
            check_moved(nodes, 1).await?;
            let files = self.list().await?;
            let stored = [files.len() as f64, files.values().sum::<u64>() as f64];
            for node in nodes {
                let used = [
                    node.sum_metric("tricord_cold_objects").await?,
                    node.sum_metric("tricord_cold_bytes").await?,
                ];
                ensure!(used == stored, "{} uses {used:?} objects and bytes of {files:#?}", node.url(""));
            }
            Ok(files)
        })
        .await
    }
}

/// Returns whether a name from [`ColdFiles::list`] belongs to a day.
pub(super) fn is_file_of_day(name: &str, day_ms: i64) -> bool {
    name.contains(&format!("/{day_ms}_"))
}

/// Returns whether a name from [`ColdFiles::list`] belongs to the retention class of the tenant `archive`.
pub(super) fn is_archive_file(name: &str) -> bool {
    name.ends_with("_long.0")
}
