//! The fragment of a SQL query: a table scan, and optionally the operators that run on its rows.
//!
//! The scan has an encoding of its own, so every release can run it. The operators are a serialized DataFusion
//! plan, which only a node with the same plan version can decode.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::named_enum;

/// The part of a SQL query that runs on data nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SqlFragment {
    /// The rows to read.
    pub scan: TableScan,
    /// The operators to apply to the rows. A node that cannot run them says so in its result.
    pub plan: Option<SerializedPlan>,
    /// The name of the federation member, which the rows get as their cluster label. It is empty if they get none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    /// Whether rows that store a cluster label keep it. Otherwise, the stored label is renamed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_stored_cluster: bool,
}

/// A DataFusion physical plan whose only scan is that of its fragment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SerializedPlan {
    /// Identifies the DataFusion version and Tricord's own functions.
    pub version: String,
    /// The protobuf encoding of the plan.
    pub bytes: Vec<u8>,
    /// The time zone of the session. The empty string is UTC.
    pub time_zone: String,
}

/// The result of a [`SqlFragment`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SqlRows {
    /// Whether the node returned no rows because it cannot run the plan. The proxy then requests only the scan.
    pub is_plan_rejected: bool,
    /// Arrow IPC streams.
    pub streams: Vec<Bytes>,
}

named_enum! {
    /// A table whose rows the data nodes read from storage.
    ///
    /// SQL uses the names.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum StoredTable {
        /// One row per span.
        Spans = "spans",
        /// One row per log line.
        Logs = "logs",
        /// One row per sample, without stale markers.
        Samples = "samples",
    }
}

/// Selects the rows and columns of a stored table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableScan {
    /// The table.
    pub table: StoredTable,
    /// The columns to return. It is empty if the query only counts rows.
    pub columns: Vec<ScanColumn>,
    /// The earliest `time` in nanoseconds, inclusive. The scan applies the time range exactly.
    pub start_ns: i64,
    /// The latest `time` in nanoseconds, inclusive.
    pub end_ns: i64,
    /// Conditions that every row of the result satisfies. The scan uses them to skip data and may return
    /// rows that violate them, because the query's filter is applied afterwards.
    pub conditions: Vec<ScanCondition>,
    /// Like `conditions`: strings that every log line of the result contains if case is ignored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub line_substrings: Vec<String>,
    /// Unless it is empty, the query reads only these JSON members of a log line. The scan may remove the others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub line_members: Vec<String>,
}

/// A column that a scan returns.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScanColumn {
    /// A column of the table.
    Table(TableColumn),
    /// The text of one member of a JSON column, as in `attributes->>'key'`.
    Member(TableColumn, String),
    /// The number of rows that this row represents. A scan with this column may combine any rows that are
    /// equal in its other columns. Queries that only count rows use it.
    RowCount,
}

named_enum! {
    /// A column of a stored table. `tricord_sql::schema` lists the columns of each table with their types.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum TableColumn {
        /// The timestamp of a line or sample, or the start of a span.
        Time = "time",
        /// The time as an integer.
        TimeNs = "time_ns",
        /// The trace ID of a span or line, as lowercase hex digits.
        TraceId = "trace_id",
        /// The span ID of a span or line, as lowercase hex digits.
        SpanId = "span_id",
        /// The parent's span ID, or NULL for a root span.
        ParentSpanId = "parent_span_id",
        /// The service of a span or line.
        ServiceName = "service_name",
        /// The name of a span or metric.
        Name = "name",
        /// The span kind, spelled as in TraceQL.
        Kind = "kind",
        /// The span status: `ok`, `error` or `unset`.
        Status = "status",
        /// The message of the span status, or NULL if it is empty.
        StatusMessage = "status_message",
        /// The duration of a span.
        DurationNs = "duration_ns",
        /// The number of spans that a span represents after sampling.
        Weight = "weight",
        /// The attributes of a span.
        Attributes = "attributes",
        /// The resource attributes of a span.
        Resource = "resource",
        /// The instrumentation scope of a span.
        Scope = "scope",
        /// The events of a span.
        Events = "events",
        /// The links of a span.
        Links = "links",
        /// The detected level of a line.
        Level = "level",
        /// The text of a line.
        Line = "line",
        /// The labels of a log stream, or those of a series without the metric name.
        Labels = "labels",
        /// The structured metadata of a line.
        Metadata = "metadata",
        /// The `job` label of a series.
        Job = "job",
        /// The `instance` label of a series.
        Instance = "instance",
        /// The value of a float sample, or NULL for a native histogram.
        Value = "value",
        /// A native histogram, or NULL for a float sample.
        Histogram = "histogram",
    }
}

/// A condition on one column of a scan. The column need not be one that the scan returns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanCondition {
    /// A text column.
    pub column: ScanColumn,
    /// The test that the value passes. NULL passes no test.
    pub test: ValueTest,
}

/// A hash set that iterates in insertion order.
pub type StringSet = indexmap::IndexSet<String, foldhash::fast::RandomState>;

/// A test of a text value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ValueTest {
    /// The value is one of these strings.
    OneOf(Arc<StringSet>),
    /// The value contains this string.
    Contains(String),
}

impl ValueTest {
    /// Returns a test that accepts only `values`.
    pub fn one_of(values: impl IntoIterator<Item = String>) -> Self {
        Self::OneOf(Arc::new(values.into_iter().collect()))
    }

    /// Returns whether `value` passes the test.
    #[must_use]
    pub fn accepts(&self, value: Option<&str>) -> bool {
        value.is_some_and(|value| match self {
            Self::OneOf(values) => values.contains(value),
            Self::Contains(text) => value.contains(text.as_str()),
        })
    }
}

impl SqlRows {
    /// Adds the rows of other shards.
    pub fn append(&mut self, other: Self) {
        self.is_plan_rejected |= other.is_plan_rejected;
        self.streams.extend(other.streams);
    }

    pub(crate) fn encode(&self, out: &mut Writer<'_>) {
        out.u8(u8::from(self.is_plan_rejected));
        out.u64(self.streams.len() as u64);
        self.streams.iter().for_each(|stream| out.bytes(stream));
    }

    /// Decodes rows from `input`, which must read from `buffer`. The streams share that buffer.
    pub(crate) fn decode(input: &mut Reader<'_>, buffer: &Bytes) -> Result<Self, CodecError> {
        let is_plan_rejected = input.u8()? != 0;
        let streams = (0..input.count(1)?).map(|_| input.bytes().map(|stream| buffer.slice_ref(stream)));
        Ok(Self { is_plan_rejected, streams: streams.collect::<Result<_, _>>()? })
    }
}

impl StoredTable {
    /// Returns the JSON column that has the cluster label in a federation.
    #[must_use]
    pub fn cluster_column(self) -> TableColumn {
        match self {
            Self::Spans => TableColumn::Resource,
            Self::Logs | Self::Samples => TableColumn::Labels,
        }
    }
}

impl TableScan {
    /// Returns the sets of strings to which the conditions restrict `column`.
    pub fn allowed_values<'a>(&'a self, column: &'a ScanColumn) -> impl Iterator<Item = &'a StringSet> {
        self.conditions.iter().filter_map(move |condition| match &condition.test {
            ValueTest::OneOf(values) if condition.column == *column => Some(values.as_ref()),
            _ => None,
        })
    }
}

impl fmt::Display for ScanColumn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Table(column) => f.write_str(column.as_str()),
            Self::Member(column, key) => write!(f, "{}->>'{key}'", column.as_str()),
            Self::RowCount => f.write_str("row_count"),
        }
    }
}

impl fmt::Display for ScanCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// Longer lists are shown as their length.
        const MAX_LISTED_VALUES: usize = 5;
        match &self.test {
            ValueTest::OneOf(values) if values.len() > MAX_LISTED_VALUES => {
                write!(f, "{} in {} values", self.column, values.len())
            }
            ValueTest::OneOf(values) => write!(f, "{} in {values:?}", self.column),
            ValueTest::Contains(text) => write!(f, "{} contains {text:?}", self.column),
        }
    }
}
