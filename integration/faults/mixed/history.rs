//! The test oracle for old samples and log lines, which a wrong retention or clock would expire.

use anyhow::{Result, ensure};
use tricord_testkit::{RemoteSeries, TestClient, TestStream, eventually};

use crate::faults::TIMEOUT;
use crate::faults::oracle::now_ms;

/// The data is older than the default retention, and younger than the intended retention.
const AGE_MS: i64 = 60 * 86_400_000;
/// Number of series and of log streams, each with one record. They cover all shards.
const RECORDS: usize = 60;
/// The paths and queries that count the samples and the lines.
const QUERIES: [(&str, &str); 2] = [
    ("/api/v1/query", "sum(count_over_time(history[1h]))"),
    ("/loki/api/v1/query", r#"sum(count_over_time({app="history"}[1h]))"#),
];
/// A check repeats each query, because consecutive queries may read different replicas.
const READS_PER_CHECK: usize = 6;

/// Acknowledged records that all have the same timestamp.
pub(super) struct HistoryOracle {
    time_ms: i64,
}

impl HistoryOracle {
    pub(super) async fn write(client: &TestClient) -> Result<Self> {
        let time_ms = now_ms() - AGE_MS;
        let series: Vec<RemoteSeries> = (0..RECORDS)
            .map(|n| RemoteSeries::new("history", &[("n", &n.to_string())]).with_sample(time_ms, 1.0))
            .collect();
        eventually(TIMEOUT, || client.remote_write(&series)).await?;

        let streams: Vec<TestStream> = (0..RECORDS)
            .map(|n| TestStream::new(&[("app", "history"), ("n", &n.to_string())]))
            .map(|stream| stream.with_line(time_ms * 1_000_000, "an old line"))
            .collect();
        eventually(TIMEOUT, || client.push_logs(&streams)).await?;

        Ok(Self { time_ms })
    }

    /// Checks that queries succeed and count every record once.
    pub(super) async fn check_complete(&self, client: &TestClient) -> Result<()> {
        for (path, query) in QUERIES.repeat(READS_PER_CHECK) {
            let count = self.count(client, path, query).await?;
            ensure!(count == RECORDS, "{query} counted {count} of {RECORDS} records");
        }
        Ok(())
    }

    /// Checks that each query either fails or counts every record once. With `may_be_hidden`, it may count fewer.
    pub(super) async fn check_during_fault(&self, client: &TestClient, may_be_hidden: bool) -> Result<()> {
        for (path, query) in QUERIES {
            let Ok(count) = self.count(client, path, query).await else { break };
            let is_valid = count == RECORDS || (may_be_hidden && count < RECORDS);
            ensure!(is_valid, "{query} counted {count} of {RECORDS} records without an error");
        }
        Ok(())
    }

    async fn count(&self, client: &TestClient, path: &str, query: &str) -> Result<usize> {
        let time_s = (self.time_ms / 1000 + 60).to_string();
        let parameters = [("query", query), ("time", time_s.as_str()), ("partial_response", "deny")];
        let data = client.api(path, &parameters).await?;
        Ok(data["result"][0]["value"][1].as_str().unwrap_or("0").parse()?)
    }
}
