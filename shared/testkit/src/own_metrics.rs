//! Reads the metrics that a server exposes about itself at `/metrics`.

use anyhow::{Context, Result, ensure};
use tricord_model::SlowPath;

use crate::client::TestClient;
use crate::cluster::LocalCluster;

impl TestClient {
    /// Returns the text of `/metrics`.
    ///
    /// # Errors
    /// Fails on a transport error or an HTTP error status.
    pub async fn metrics_text(&self) -> Result<String> {
        Ok(self.get("/metrics", &[]).await?.success()?.text())
    }

    /// Returns the value of one series, given its name with labels.
    ///
    /// # Errors
    /// Same as [`TestClient::metrics_text`]. Also fails if the series is missing.
    pub async fn metric_value(&self, series: &str) -> Result<f64> {
        find_value(&self.metrics_text().await?, series)
    }

    /// Returns the value of a metric, summed over all label sets.
    ///
    /// # Errors
    /// Same as [`TestClient::metrics_text`]. Also fails if the metric is missing.
    pub async fn sum_metric(&self, name: &str) -> Result<f64> {
        let text = self.metrics_text().await?;

        let lines = text
            .lines()
            .filter(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with([' ', '{'])));
        let values: Vec<f64> = lines.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect();
        ensure!(!values.is_empty(), "no {name} in /metrics");
        Ok(values.iter().sum())
    }

    /// Checks that no input has taken a slow path in a single process. It flushes first, because a span is counted when
    /// it is written to a block.
    ///
    /// # Errors
    /// Same as [`TestClient::flush`]. Also fails if a series of `tricord_slow_path_total` is missing or not zero.
    pub async fn ensure_no_slow_paths(&self) -> Result<()> {
        self.flush().await?;
        ensure_slow_path_counts_are_zero(&self.metrics_text().await?)
    }
}

impl LocalCluster {
    /// Like [`TestClient::ensure_no_slow_paths`], for every member.
    ///
    /// # Errors
    /// Same as [`TestClient::ensure_no_slow_paths`].
    pub async fn ensure_no_slow_paths(&self) -> Result<()> {
        self.proxy()?.flush().await?;

        for member in self.members() {
            let text = TestClient::new(&member.http).metrics_text().await?;
            ensure_slow_path_counts_are_zero(&text).with_context(|| member.name.clone())?;
        }
        Ok(())
    }
}

fn find_value(metrics: &str, series: &str) -> Result<f64> {
    let value = metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    let value = value.with_context(|| format!("no {series} in /metrics"))?;
    value.trim().parse().with_context(|| format!("{series} is not a number: {value}"))
}

fn ensure_slow_path_counts_are_zero(metrics: &str) -> Result<()> {
    for path in SlowPath::ALL {
        let series = format!("tricord_slow_path_total{{path=\"{}\"}}", path.as_str());
        let count = find_value(metrics, &series)?;
        ensure!(count == 0.0, "{series} is {count}");
    }
    Ok(())
}
