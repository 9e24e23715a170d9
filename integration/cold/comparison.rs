//! Compares a server that has cold storage with a reference server that has the same data on its local disk.

use anyhow::{Context, Result, ensure};
use tricord_model::format_timestamp;
use tricord_testkit::{SingleProcess, TestClient};

use super::BINARY;
use super::batch::{ARCHIVE_TENANT, DEFAULT_TENANT, TestBatch};

const QUERIES: &str = include_str!("queries.txt");
/// The number of bytes that an error shows around the first difference of two responses.
const EXCERPT_BYTES: usize = 300;

pub(super) struct ServerComparison {
    pub(super) reference: SingleProcess,
    reference_client: TestClient,
    /// The ingester of the tested server.
    pub(super) writer: TestClient,
    /// The proxy of the tested server.
    pub(super) reader: TestClient,
    /// The number of consecutive times that each query is sent to `reader`.
    pub(super) repetitions: usize,
}

impl ServerComparison {
    /// Starts the reference server with `flags` and two shards.
    pub(super) async fn start(flags: &[String], writer: TestClient, reader: TestClient) -> Result<Self> {
        let builder = SingleProcess::builder(BINARY).flags(flags.iter().cloned()).flags(["--shards=2"]);
        let reference = builder.start().await?;
        Ok(Self { reference_client: reference.client(), reference, writer, reader, repetitions: 1 })
    }

    /// Writes batches to both servers.
    pub(super) async fn write(&self, batches: &[TestBatch]) -> Result<()> {
        for batch in batches {
            tokio::try_join!(batch.write(&self.writer), batch.write(&self.reference_client))?;
        }
        Ok(())
    }

    /// Deletes one series and some log records in the time range of `batch` from both servers. `number`, from 1 to
    /// 3, selects them. The first and last record of each stream stay, because the catalog's `first_seen` and
    /// `last_seen` depend on whether a record was flushed before its delete.
    pub(super) async fn delete(&self, batch: &TestBatch, number: u32) -> Result<()> {
        let (start, end) = (format_timestamp(batch.start_ms), format_timestamp(batch.end_ms()));
        let series = format!("temperature{{instance=\"host-{number}\"}}");
        let records = format!("{{service_name=\"shop\"}} |= \"card={number}\"");
        let deletes = [
            ("/api/v1/admin/tsdb/delete_series", "match[]", series.as_str()),
            ("/loki/api/v1/delete", "query", records.as_str()),
        ];
        for client in [self.reader.clone(), self.reference_client.clone()] {
            let client = client.with_tenant(batch.tenant);
            for (path, name, selector) in deletes {
                let form = [(name, selector), ("start", start.as_str()), ("end", end.as_str())];
                client.post_form(path, &form).await?.success().context(path)?;
            }
        }
        Ok(())
    }

    /// Checks that both servers return the same bytes for all queries over the time range of `batches`, which must
    /// be sorted by time within each tenant.
    pub(super) async fn check(&self, batches: &[TestBatch]) -> Result<()> {
        for tenant in [DEFAULT_TENANT, ARCHIVE_TENANT] {
            let mut own = batches.iter().filter(|batch| batch.tenant == tenant);
            let Some(first) = own.next() else { continue };
            let last = own.next_back().unwrap_or(first);
            let lines = QUERIES.lines().filter(|line| line.starts_with('/'));
            for line in lines.filter(|line| cfg!(feature = "sql") || !line.starts_with("/api/v1/sql")) {
                self.check_query(line, first, last).await.with_context(|| format!("{tenant}: {line}"))?;
            }
        }
        Ok(())
    }

    async fn check_query(&self, line: &str, first: &TestBatch, last: &TestBatch) -> Result<()> {
        let (start_s, end_s) = (first.start_ms / 1_000 - 1, last.end_ms() / 1_000);
        let [from, until] = [start_s, end_s].map(|time_s| format_timestamp(time_s * 1_000));
        let line = line
            .replace("TRACE_ID", &first.trace_id(1))
            .replace("TIME_RANGE", &format!("{}s", end_s - start_s))
            .replace("SQL_TIME", &format!("time BETWEEN '{from}' AND '{until}'"));
        let mut fields = line.splitn(3, ' ');
        let (path, word) = fields.next().zip(fields.next()).context("the line has no word")?;
        let mut parameters: Vec<(&str, &str)> =
            fields.next().unwrap_or_default().split(" & ").filter_map(|pair| pair.split_once('=')).collect();
        let [start, end, step] = [start_s, end_s, (end_s - start_s) / 20].map(|seconds| seconds.to_string());
        if path == "/api/v1/query" {
            parameters.push(("time", end.as_str()));
        } else if path.starts_with("/api/v1/profiles/") {
            parameters.extend([("start", start.as_str()), ("end", end.as_str())]);
        } else if path != "/api/v1/sql" && !path.contains("/traces/") {
            parameters.extend([("start", start.as_str()), ("end", end.as_str()), ("step", step.as_str())]);
        }

        let [reference, reader] = [self.reference_client.clone(), self.reader.clone()]
            .map(|client| client.with_tenant(first.tenant));
        let expected = reference.get(path, &parameters).await?.success()?;
        ensure!(expected.text().contains(word), "the reference lacks {word:?}: {:.1000}", expected.text());
        for _ in 0..self.repetitions {
            let found = reader.get(path, &parameters).await?.success()?;
            let missing_shards = found.headers.get("x-tricord-missing-shards");
            ensure!(
                missing_shards.is_none(),
                "shards {missing_shards:?} are missing: {:.1000}",
                found.text()
            );
            check_same_bytes(&expected.body, &found.body)?;
        }
        Ok(())
    }
}

fn check_same_bytes(expected: &[u8], found: &[u8]) -> Result<()> {
    let offset = expected.iter().zip(found).take_while(|(left, right)| left == right).count();
    let excerpt = |body: &[u8]| {
        let range = offset.saturating_sub(EXCERPT_BYTES)..body.len().min(offset + EXCERPT_BYTES);
        String::from_utf8_lossy(&body[range]).into_owned()
    };
    ensure!(
        expected == found,
        "the responses differ at byte {offset}\nexpected: {}\nfound:    {}",
        excerpt(expected),
        excerpt(found)
    );
    Ok(())
}
