//! Starts Debian's Prometheus.

use std::path::Path;

use anyhow::{Context, Result};
use tricord_testkit::{START_TIMEOUT, TestClient, TestProcess, eventually, free_ports};

/// Starts Prometheus without waiting until it is ready. Its data and its log are next to the file `config`.
pub(crate) fn spawn_prometheus(
    config: &Path,
    port: u16,
    flags: &[&str],
) -> Result<(TestProcess, TestClient)> {
    let address = format!("127.0.0.1:{port}");
    let mut args = vec![
        format!("--config.file={}", config.display()),
        format!("--storage.tsdb.path={}", config.with_extension("data").display()),
        format!("--web.listen-address={address}"),
    ];
    args.extend(flags.iter().copied().map(str::to_owned));

    let log = config.with_extension("log");
    let process = TestProcess::start_with_exact_args("prometheus", Path::new("prometheus"), &args, &log)
        .context("prometheus is not installed; `make test-all` installs it")?;
    Ok((process, TestClient::new(&address)))
}

/// A ready instance of Debian's Prometheus with native histograms, killed when dropped.
pub(crate) struct PrometheusProcess {
    _process: TestProcess,
    pub(crate) client: TestClient,
}

impl PrometheusProcess {
    pub(crate) async fn start(dir: &Path, name: &str, config: &str, flags: &[&str]) -> Result<Self> {
        let [port] = free_ports::<1>()?;
        let file = dir.join(format!("{name}.yml"));
        std::fs::write(&file, config)?;

        let flags = [&["--enable-feature=native-histograms"][..], flags].concat();
        let (process, client) = spawn_prometheus(&file, port, &flags)?;
        eventually(START_TIMEOUT, || async { client.get("/-/ready", &[]).await?.success() }).await?;
        Ok(Self { _process: process, client })
    }
}
