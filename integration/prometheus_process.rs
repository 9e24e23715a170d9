//! Starts Debian's Prometheus.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use tricord_testkit::{START_TIMEOUT, TestClient, eventually, free_ports};

/// A running instance of Debian's Prometheus, killed when dropped.
pub(crate) struct PrometheusProcess {
    child: Child,
    pub(crate) client: TestClient,
}

impl PrometheusProcess {
    pub(crate) async fn start(dir: &Path, name: &str, config: &str, flags: &[&str]) -> Result<Self> {
        let [port] = free_ports::<1>()?;
        let file = dir.join(format!("{name}.yml"));
        std::fs::write(&file, config)?;
        let log = std::fs::File::create(dir.join(format!("{name}.log")))?;
        let child = Command::new("prometheus")
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.tsdb.path={}", dir.join(name).display()))
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .arg("--enable-feature=native-histograms")
            .args(flags)
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .context("prometheus is not installed; `make test-all` installs it")?;
        let prometheus = Self { child, client: TestClient::new(&format!("127.0.0.1:{port}")) };
        let ready = || async { prometheus.client.get("/-/ready", &[]).await?.success() };
        eventually(START_TIMEOUT, ready).await?;
        Ok(prometheus)
    }
}

impl Drop for PrometheusProcess {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
