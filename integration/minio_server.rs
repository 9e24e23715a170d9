//! Runs MinIO, an S3-compatible server, for the tests that need real object storage.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tricord_testkit::{START_TIMEOUT, TestClient, TestProcess, eventually, free_ports};

const USER: &str = "test-user";
pub(crate) const SECRET_KEY: &str = "test-secret-1";

/// A MinIO process on a loopback port.
pub(crate) struct MinioServer {
    _process: TestProcess,
    pub(crate) address: String,
    /// The directory that contains the buckets.
    pub(crate) data: PathBuf,
}

impl MinioServer {
    /// Starts a server with empty `buckets`, and waits until it responds.
    pub(crate) async fn start(dir: &Path, buckets: &[&str]) -> Result<Self> {
        let cache = std::env::var("TRICORD_CACHE")
            .context("TRICORD_CACHE is not set; run `make test-all`, which installs MinIO")?;
        let server = format!("{cache}/s3/bin/minio");
        let [port] = free_ports::<1>()?;
        let (address, data) = (format!("127.0.0.1:{port}"), dir.join("storage"));
        for bucket in buckets {
            std::fs::create_dir_all(data.join(bucket))?;
        }
        let settings =
            [("ROOT_USER", USER), ("ROOT_PASSWORD", SECRET_KEY), ("UPDATE", "off"), ("BROWSER", "off")];
        let mut args: Vec<String> =
            settings.iter().map(|(name, value)| format!("MINIO_{name}={value}")).collect();
        args.extend([
            server,
            "server".to_owned(),
            format!("--address={address}"),
            data.display().to_string(),
        ]);
        let process =
            TestProcess::start_with_exact_args("minio", Path::new("env"), &args, &dir.join("storage.log"))?;
        let client = TestClient::new(&address);
        eventually(START_TIMEOUT, async || {
            client.get("/minio/health/live", &[]).await?.success()?;
            Ok(())
        })
        .await?;
        Ok(Self { _process: process, address, data })
    }
}

/// Returns the environment variables with which an S3 client signs in to the server at `address`.
pub(crate) fn client_variables(address: &str) -> [(&'static str, String); 5] {
    [
        ("AWS_ENDPOINT", format!("http://{address}")),
        ("AWS_REGION", "us-east-1".to_owned()),
        ("AWS_ACCESS_KEY_ID", USER.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.to_owned()),
        ("NO_PROXY", "127.0.0.1".to_owned()),
    ]
}
