//! Imports Prometheus blocks with Debian's `vmctl`.

use std::fmt::Write;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use tempfile::TempDir;
use tricord_testkit::SingleProcess;

use crate::BINARY;
use crate::client_scripts::run;

/// Five hours of samples, which span several blocks and windows.
const MINUTES: u64 = 300;

#[tokio::test]
#[ignore = "needs Prometheus and vmctl"]
async fn vmctl_imports_prometheus_blocks() -> Result<()> {
    let end_s = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() - 86_400;
    let mut text = String::new();
    for minute in 1..=MINUTES {
        let time_s = end_s - (MINUTES - minute) * 60;
        writeln!(text, "orders_total{{shop=\"k\\\"ü\"}} {} {time_s}", minute * 1_000_000)?;
    }
    for value in ["+Inf", "-Inf", "NaN"] {
        writeln!(text, "special{{value=\"{value}\"}} {value} {end_s}")?;
    }
    // vmctl 1.79 can exit without sending the last eight series in its queue. These series sort last.
    for index in 0..16 {
        writeln!(text, "trailing{{index=\"{index}\"}} 1 {end_s}")?;
    }
    let dir = TempDir::new()?;
    let (input, blocks) = (dir.path().join("input.txt"), dir.path().join("blocks"));
    std::fs::write(&input, text + "# EOF\n")?;
    run(Command::new("promtool")
        .args(["tsdb", "create-blocks-from", "openmetrics"])
        .arg(&input)
        .arg(&blocks))?;

    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let time = Some(end_s as f64);
    let vmctl = format!(
        "vmctl prometheus -s --prom-snapshot=blocks --vm-extra-label=source=old --vm-addr=http://{}",
        server.http()
    );
    // Repeating the import changes nothing.
    for _ in 0..2 {
        // vmctl's progress bar requires a terminal, which `script` provides.
        run(Command::new("script")
            .args(["--quiet", "--return", "--command", vmctl.as_str(), "/dev/null"])
            .current_dir(dir.path()))?;
        let sum = client.value(r#"sum_over_time(orders_total{shop="k\"ü",source="old"}[6h])"#, time).await?;
        ensure!(sum == (MINUTES * (MINUTES + 1) / 2 * 1_000_000) as f64, "{sum}");
    }
    for value in ["+Inf", "-Inf", "NaN"] {
        let results = client.query(&format!("special{{value=\"{value}\"}}"), time).await?;
        ensure!(results.len() == 1 && results[0].1 == value, "{value}: {results:?}");
    }

    let line = format!(r#"{{"metric":{{"__name__":"old"}},"values":[1,2],"timestamps":[1000,{end_s}000]}}"#);
    let response = client.post("/api/v1/import", &[], line).await?;
    let message = response.text();
    ensure!(response.status == 400 && message.starts_with("1 samples were written, 1 rejected"), "{message}");
    Ok(())
}
