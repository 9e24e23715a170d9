//! Measures the bytes that a query transfers between the proxy and the data nodes, relative to the samples
//! that it reads.

use std::process::Command;

use anyhow::{Context, Result};
use serde::Serialize;
use tricord_testkit::{LocalCluster, TestClient};

use crate::queries::{self, MetricsQuery};
use crate::report::median;
use crate::server::{ServerKind, fetch_metric};

/// Uncompressed size of a sample: a timestamp and a value.
const RAW_SAMPLE_BYTES: f64 = 16.0;
/// Number of runs per query. Taking their median excludes an outlier, such as a run in which a fragment was
/// sent twice or an unrelated RPC was counted.
const QUERY_RUNS: usize = 3;

/// The samples read and bytes transferred by one query.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct QueryTraffic {
    pub(super) query: &'static str,
    pub(super) samples: f64,
    /// Size of the data nodes' partials, according to the proxy's metric.
    pub(super) partial_bytes: f64,
    /// TCP payload in both directions, according to the kernel. `None` if `ss` is not installed.
    pub(super) socket_bytes: Option<f64>,
}

impl QueryTraffic {
    /// Returns the size of the partials as a percentage of the raw samples.
    pub(super) fn partial_percent(&self) -> f64 {
        100.0 * self.partial_bytes / (self.samples * RAW_SAMPLE_BYTES)
    }

    /// Returns the TCP payload as a percentage of the raw samples.
    pub(crate) fn socket_percent(&self) -> Option<f64> {
        Some(100.0 * self.socket_bytes? / (self.samples * RAW_SAMPLE_BYTES))
    }
}

/// Measures the traffic of a query. The cluster must not serve other queries at the same time.
///
/// # Errors
/// Fails if the query fails or the proxy does not expose the required counters.
pub(super) async fn measure(
    cluster: &LocalCluster,
    proxy: &TestClient,
    query: &MetricsQuery,
) -> Result<QueryTraffic> {
    let read_counters = async || {
        let counter = async |name| {
            fetch_metric(proxy, name)
                .await?
                .with_context(|| format!("the proxy does not expose the metric {name}"))
        };
        let samples = counter("tricord_proxy_samples_read_total").await?;
        anyhow::Ok((samples, counter("tricord_proxy_partial_bytes_total").await?, socket_bytes(cluster)))
    };
    let (mut samples, mut partials, mut sockets) = (Vec::new(), Vec::new(), Vec::new());
    let mut before = read_counters().await?;
    for _ in 0..QUERY_RUNS {
        queries::run_query(proxy, ServerKind::Tricord, query).await?;
        let after = read_counters().await?;
        samples.push(after.0 - before.0);
        partials.push(after.1 - before.1);
        sockets.extend(after.2.zip(before.2).map(|(after, before)| after - before));
        before = after;
    }
    Ok(QueryTraffic {
        query: query.name,
        samples: median(samples).unwrap_or_default(),
        partial_bytes: median(partials).unwrap_or_default(),
        socket_bytes: median(sockets),
    })
}

/// Returns the total bytes sent and received on the proxy's connections to data nodes.
fn socket_bytes(cluster: &LocalCluster) -> Option<f64> {
    let pid_marker = format!("pid={},", cluster.member("proxy-1").ok()?.pid);
    let nodes = cluster.members().filter(|member| member.role == "querier");
    let filter: Vec<String> = nodes.filter_map(|node| Some(format!("dst {}", node.rpc.as_ref()?))).collect();
    let flags = ["--tcp", "--info", "--numeric", "--processes", "--oneline"];
    let output = Command::new("ss").args(flags).arg(filter.join(" or ")).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let fields = text.lines().filter(|line| line.contains(&pid_marker)).flat_map(str::split_whitespace);
    let counts = fields
        .filter_map(|field| field.strip_prefix("bytes_sent:").or(field.strip_prefix("bytes_received:")));
    counts.filter_map(|count| count.parse::<f64>().ok()).reduce(|sum, count| sum + count)
}
