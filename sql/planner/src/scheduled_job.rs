//! Runs one period of a job for each kind of sink.

mod samples;
mod sums;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::util::display::array_value_to_string;
use datafusion::scalar::ScalarValue;
use tricord_engine::Error;
use tricord_engine::scheduled_jobs::{JOURNAL_RETENTION_MS, JobStore, MAX_PAYLOAD_BYTES, PeriodResult};
use tricord_model::{ByteSize, Labels, Sample};
use tricord_runtime::now_ms;
use tricord_sql::schema::{NANOS_PER_MS, TIME_ZONE};

use self::samples::to_samples;
pub use self::sums::additive_columns;
use crate::scheduled::result::{decode_error, encode_columns, encode_result, read_batches, read_schema};
use crate::scheduled::table::{PERIOD_COLUMNS, ROWS_STREAM};
use crate::{SqlEngine, SqlQuery};

const MAX_FILE_BYTES: usize = 256 << 20;

/// A scheduled query of a tenant.
pub struct ScheduledJob<'a> {
    /// The engine that runs the query.
    pub sql: &'a Arc<SqlEngine>,
    /// The job's tenant, identity and stored state. The job `table:NAME` writes the table `scheduled.NAME`.
    pub store: JobStore<'a>,
    /// The query, which can use `$start` and `$end`.
    pub query: &'a str,
}

impl ScheduledJob<'_> {
    /// Durably adds a period to the job's table, unless it has a period with that start. Returns the end of
    /// the stored period, which differs from `period.end` if the interval has changed since it was stored.
    ///
    /// # Errors
    /// If the query fails, its result cannot be stored, the tenant's tables would exceed `max_bytes`, or a shard
    /// is unavailable.
    pub async fn write_table(
        &self,
        period: Range<i64>,
        interval_ms: i64,
        retention_ms: i64,
        max_bytes: ByteSize,
    ) -> Result<i64, Error> {
        let result = self.load_or_run(ROWS_STREAM, period).await?;
        let schema = read_schema(result.payload.clone())?;
        if let Some(name) = PERIOD_COLUMNS.iter().find(|name| schema.column_with_name(name).is_some()) {
            return Err(Error::BadData(format!(
                "the table adds the column {name}; remove it from the query"
            )));
        }
        let columns = encode_columns(result.payload.clone())?;
        self.store.save_info(interval_ms, retention_ms, columns).await?;

        // This comes last, so that a shorter retention takes effect while the tables are full.
        let journal = self.store.journal()?;
        if journal.tenant_bytes(ROWS_STREAM).await? + result.payload.len() as u64 > max_bytes.as_u64() {
            return Err(Error::Execution(format!(
                "the tenant's scheduled tables would exceed the limit of {max_bytes}; shorten their retention, or \
                 raise rules.max_table_bytes"
            )));
        }
        Ok(self.store.commit(ROWS_STREAM, &result).await?.end_ms)
    }

    /// Returns the end of a period and its samples. Every call for the same query and start returns the same.
    ///
    /// # Errors
    /// Same as [`Self::write_table`], and if the result is not a valid set of series.
    pub async fn compute_samples(
        &self,
        period: Range<i64>,
        interval_ms: i64,
        metric: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<(i64, Vec<(Labels, Sample)>), Error> {
        let convert = |parquet: Bytes| {
            let (metric, labels) = (metric.to_owned(), labels.clone());
            tricord_runtime::blocking(move || to_samples(parquet, &metric, &labels, |_| true))
        };
        // Each query text has its own stream, so that editing the query replaces samples that storage
        // rejects.
        let stream = format!("samples-{:032x}", Labels::fingerprint_encoded(self.query.as_bytes()));
        let result = self.load_or_run(&stream, period).await?;
        let mut values = convert(result.payload.clone()).await?;
        self.store.save_info(interval_ms, JOURNAL_RETENTION_MS, Bytes::new()).await?;
        let stored = self.store.commit(&stream, &result).await?;
        if stored != result {
            values = convert(stored.payload.clone()).await?;
        }
        let samples = values.into_iter().map(|(labels, value)| (labels, Sample::float(stored.end_ms, value)));
        Ok((stored.end_ms, samples.collect()))
    }

    /// Runs the query for any range, and returns the series of its [`additive_columns`].
    ///
    /// # Errors
    /// If the query fails, or its result is not a valid set of series.
    pub async fn compute_sums(
        &self,
        range_ms: Range<i64>,
        metric: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<BTreeMap<Labels, f64>, Error> {
        let parquet = self.run_query(range_ms, MAX_PAYLOAD_BYTES).await?;
        let columns = additive_columns(self.query);
        let (metric, labels) = (metric.to_owned(), labels.clone());
        tricord_runtime::blocking(move || {
            to_samples(parquet, &metric, &labels, |index| columns.contains(&index))
        })
        .await
    }

    /// Runs the query for a period, and returns a digest of its rows that does not depend on their order.
    ///
    /// # Errors
    /// If the query fails, or its result exceeds the size limit of a table's period.
    pub async fn compute_digest(&self, period: Range<i64>) -> Result<u64, Error> {
        let parquet = self.run_query(period, MAX_PAYLOAD_BYTES).await?;
        tricord_runtime::blocking(move || digest_rows(parquet)).await
    }

    /// Runs the query for a period, and returns the result as a Parquet file.
    ///
    /// # Errors
    /// Same as [`Self::write_table`].
    pub async fn compute_file(&self, period: Range<i64>, interval_ms: i64) -> Result<Bytes, Error> {
        self.store.save_info(interval_ms, JOURNAL_RETENTION_MS, Bytes::new()).await?;
        self.run_query(period, MAX_FILE_BYTES).await
    }

    async fn run_query(&self, period: Range<i64>, max_bytes: usize) -> Result<Bytes, Error> {
        let mut query = SqlQuery::new(self.query);
        for (name, time_ms) in [("start", period.start), ("end", period.end)] {
            let time_ns = time_ms.saturating_mul(NANOS_PER_MS);
            let value = ScalarValue::TimestampNanosecond(Some(time_ns), Some(TIME_ZONE.into()));
            query.parameters.insert(name.to_owned(), value);
        }
        // A job reports no warnings.
        query.checks_span_counts = false;
        query.fixed_now_ns = Some(period.end.saturating_mul(NANOS_PER_MS));
        let context = self.sql.engine().federated_context(self.store.tenant.clone().into(), now_ms(), "");
        let result = self.sql.execute(context, query).await?;
        encode_result(self.sql.engine(), result, max_bytes).await
    }

    /// Returns the result of an earlier attempt, or else runs the query.
    async fn load_or_run(&self, stream: &str, period: Range<i64>) -> Result<PeriodResult, Error> {
        if let Some(stored) = self.store.load(stream, period.start).await? {
            return Ok(stored);
        }
        let payload = self.run_query(period.clone(), MAX_PAYLOAD_BYTES).await?;
        Ok(PeriodResult { start_ms: period.start, end_ms: period.end, payload })
    }
}

fn digest_rows(parquet: Bytes) -> Result<u64, Error> {
    let mut digest = 0u64;
    for batch in read_batches(parquet)? {
        let batch = batch.map_err(decode_error)?;
        for row in 0..batch.num_rows() {
            let mut hasher = DefaultHasher::new();
            for column in batch.columns() {
                array_value_to_string(column.as_ref(), row).map_err(decode_error)?.hash(&mut hasher);
            }
            digest = digest.wrapping_add(hasher.finish());
        }
    }
    Ok(digest)
}
