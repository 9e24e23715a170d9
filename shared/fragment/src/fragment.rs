//! Query fragments: the requests that the query engine sends to data nodes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_model::downsampling::{DownsamplingCutoff, INTERVALS_MS};
use tricord_model::{ExpiredLogs, Matcher, TagMapping, with_regex_budget};
use tricord_profile::ProfileQuery;
use tricord_promql::ast::{AggregateOp, Grouping};
use tricord_promql::value::EvalGrid;

use crate::catalog::CatalogQuery;
use crate::changes::ChangeProbe;
use crate::error::Error;
use crate::limits::{QueryLimits, is_default};
use crate::log::{LogLinesQuery, LogSeriesQuery, LogStreamsQuery};
use crate::operation_stats::OperationStatsQuery;
use crate::sql::SqlFragment;
use crate::trace::{SearchQuery, TraceById, TraceqlSearch, TraceqlSeries, TraceqlValues};

/// The fragment format version that this release writes. Adding a field with a default value is compatible;
/// any other change needs a new version.
pub const FRAGMENT_VERSION: u8 = 1;

/// A tenant's downsampling rules, which all batches of a fragment share.
type SharedCutoffs = Arc<Vec<DownsamplingCutoff>>;

/// The part of a query that runs on data nodes. The enclosing request lists the shards to query and their
/// epochs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Fragment {
    /// The query's current time in milliseconds. It is sent because replicas do not read a clock.
    pub now_ms: i64,
    /// Retention horizon in milliseconds: older samples and spans have expired. `i64::MIN` if nothing
    /// expires.
    pub horizon_ms: i64,
    /// Selects the log records that a log retention rule has expired, even if they are newer than
    /// `horizon_ms`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "past_logs")]
    pub expired_logs: Vec<ExpiredLogs>,
    /// Resource limits for running the fragment.
    pub limits: QueryLimits,
    /// The operation to run.
    pub body: FragmentBody,
}

/// The operation that a fragment runs. Each variant names the [`PartialBody`](crate::PartialBody) variant
/// that it returns.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FragmentBody {
    /// A PromQL or log operation for which tags act as labels. Returns the result of `body`.
    Tagged {
        /// The tags of the query.
        tags: Arc<TagMapping>,
        /// The operation.
        body: Box<FragmentBody>,
    },
    /// An operation that reads samples of a tenant with downsampling rules. Returns the result of `body`.
    /// `Tagged` may enclose it.
    Downsampled {
        /// The tenant's rules at the time of the query.
        cutoffs: SharedCutoffs,
        /// The operation.
        body: Box<FragmentBody>,
    },
    /// A PromQL expression that can be evaluated within a shard, optionally aggregated. Returns `Columns` or
    /// `Groups`.
    Promql(PromqlFragment),
    /// Raw samples of a selector, for instant queries of a range selector, exports and remote read. Returns
    /// `Raw`. Without a limit, a downsampled series also has the samples next to the time range, which PromQL
    /// needs for interpolation.
    Raw(LabelQuery),
    /// Label names of matching series. Returns `Names`.
    LabelNames(LabelQuery),
    /// Values of one label. Returns `Names`.
    LabelValues {
        /// The label name.
        name: String,
        /// The series to inspect.
        query: LabelQuery,
    },
    /// Label sets of matching series. Returns `Series`.
    Series(LabelQuery),
    /// Exemplars of matching series. Returns `Exemplars`.
    Exemplars(LabelQuery),
    /// Metadata of metric families. Returns `Metadata`.
    Metadata {
        /// The metric family, or empty for all families.
        family: String,
        /// Maximum number of families; 0 for unlimited.
        limit: u64,
    },
    /// Cardinality statistics for the most recent day. Returns `Cardinality`.
    Cardinality {
        /// Number of entries in each list.
        top: u32,
    },
    /// The cost of reading the matching samples, estimated from the index. Returns `Estimate`.
    Estimate(LabelQuery),
    /// A trace lookup by ID. Returns `Spans`.
    TraceById(TraceById),
    /// A trace search by attributes. Returns `Traces`.
    TraceSearch(SearchQuery),
    /// Service and operation names. Returns `Operations`.
    Operations {
        /// The service, or empty for all services.
        service: String,
        /// Earliest span start time, in nanoseconds.
        start_ns: u64,
        /// Latest span start time, in nanoseconds.
        end_ns: u64,
    },
    /// A TraceQL search. Returns `Traces`.
    Traceql(TraceqlSearch),
    /// A TraceQL metric query. Returns `SpanSeries`.
    TraceqlSeries(TraceqlSeries),
    /// Attribute names or values of the spans that match a TraceQL filter. Returns `Names`. Each entry is a
    /// scope (`resource`, `span`, …) or a type (`string`, `int`, …), a zero byte, and the name or value.
    TraceqlValues(TraceqlValues),
    /// The requests and calls of services, by operation and time. Returns `OperationStats`.
    OperationStats(OperationStatsQuery),
    /// A LogQL log query. Returns `LogLines`.
    LogLines(LogLinesQuery),
    /// A LogQL range aggregation. Returns `LogSeries`.
    LogSeries(LogSeriesQuery),
    /// A log stream lookup. The query's [`StreamDetail`](crate::log::StreamDetail) determines the result
    /// type.
    LogStreams(LogStreamsQuery),
    /// The records of the resource catalog. Returns `Catalog`.
    Catalog(CatalogQuery),
    /// A table scan of a SQL query, with the operators above it. Returns `Sql`.
    Sql(SqlFragment),
    /// A query of profiles. Returns `Profiles`.
    Profiles(ProfileQuery),
    /// A change probe of the result cache. Returns `Changes`.
    Changes(ChangeProbe),
}

/// Selects series by label matchers and a time range.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LabelQuery {
    /// A series is selected if it satisfies all matchers of at least one selector. An empty list selects
    /// every series.
    pub matchers: Vec<Vec<Matcher>>,
    /// Start of the time range in milliseconds, inclusive.
    pub start_ms: i64,
    /// End of the time range in milliseconds, inclusive.
    pub end_ms: i64,
    /// Maximum number of results; 0 to apply only the query limits.
    pub limit: u64,
}

/// A PromQL expression that is pushed down to the data nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PromqlFragment {
    /// The expression as PromQL text, which parses back to the same syntax tree. If `aggregate` is set, the
    /// expression has no enclosing parentheses.
    pub expr: String,
    /// The fragment's evaluation timestamps. Inside a subquery, they differ from those of the query.
    pub grid: EvalGrid,
    /// The top-level query's evaluation timestamps, for `@ start()`, `@ end()`, `step()` and `range()`.
    #[serde(rename = "query")]
    pub query_grid: EvalGrid,
    /// The lookback delta of instant selectors, in milliseconds.
    pub lookback_ms: i64,
    /// The step of subqueries that do not specify one, in milliseconds.
    pub default_subquery_step_ms: i64,
    /// Whether metric names are dropped only at the end of the evaluation.
    pub delayed_name_removal: bool,
    /// Whether start timestamps are used.
    pub start_timestamps: bool,
    /// Whether to collect per-step sample statistics.
    #[serde(default, skip_serializing_if = "is_default")]
    pub count_steps: bool,
    /// Whether the query needs only the count and sum of histograms, so that buckets can be omitted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub histogram_stats: bool,
    /// Return only this many series, the first in label order; 0 returns all series.
    #[serde(default, skip_serializing_if = "is_default")]
    #[serde(rename = "first")]
    pub series_limit: u64,
    /// The aggregation to apply to the resulting series, if any.
    pub aggregate: Option<AggregateSpec>,
    /// If the values of the result need more bytes than this, or the read is much larger than memory allows, the data node
    /// stops and returns an empty, truncated partial. The proxy then requests a shorter range. 0 is unlimited.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_slice_bytes: u64,
    /// Unless this is empty, the root of the expression is a many-to-one join, and this is an encoded partial with the
    /// columns of its "one" side.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "serde_bytes")]
    pub operand: Vec<u8>,
}

/// An aggregation whose first phase runs on the data nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AggregateSpec {
    /// The aggregation operator.
    pub op: AggregateOp,
    /// The `by` or `without` clause.
    pub grouping: Grouping,
    /// The operator's parameter at each step, such as k for `topk`. Empty if there is no parameter; a single
    /// value if it is constant.
    pub param: Vec<f64>,
}

impl Fragment {
    /// Returns whether this is a change probe, which reads no data and whose failure does not fail a query.
    #[must_use]
    pub fn is_change_probe(&self) -> bool {
        matches!(self.body, FragmentBody::Changes(_))
    }

    /// Replaces a [`FragmentBody::Tagged`] body with its operation, and returns the tags separately.
    #[must_use]
    pub fn split_tags(self) -> (Self, Option<Arc<TagMapping>>) {
        match self.body {
            FragmentBody::Tagged { tags, body } => (Self { body: *body, ..self }, Some(tags)),
            _ => (self, None),
        }
    }

    /// Replaces a [`FragmentBody::Downsampled`] body with its operation, and returns the cutoffs separately.
    ///
    /// # Errors
    /// [`Error::Encoding`] if this version does not support the interval of a rule.
    pub fn split_downsampling(self) -> Result<(Self, Option<SharedCutoffs>), Error> {
        match self.body {
            FragmentBody::Downsampled { cutoffs, body } => {
                if cutoffs.iter().any(|cutoff| !INTERVALS_MS.contains(&cutoff.interval_ms)) {
                    return Err(encoding_error(&"unsupported downsampling interval"));
                }
                Ok((Self { body: *body, ..self }, Some(cutoffs)))
            }
            _ => Ok((self, None)),
        }
    }

    /// Encodes the fragment as a version byte followed by MessagePack with named fields.
    ///
    /// # Errors
    /// [`Error::Encoding`] if serialization fails.
    pub fn encode(&self) -> Result<Vec<u8>, Error> {
        let mut bytes = vec![FRAGMENT_VERSION];
        rmp_serde::encode::write_named(&mut bytes, self).map_err(|error| encoding_error(&error))?;
        Ok(bytes)
    }

    /// Decodes the output of [`Fragment::encode`].
    ///
    /// # Errors
    /// [`Error`] if the input is malformed or has a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        match bytes.split_first() {
            Some((&FRAGMENT_VERSION, body)) => {
                let decoded = with_regex_budget(|| rmp_serde::from_slice::<Self>(body));
                decoded.map_err(|error| encoding_error(&error))?.map_err(|error| encoding_error(&error))
            }
            Some((&found, _)) => {
                Err(Error::Version { subject: "fragment", found, supported: FRAGMENT_VERSION })
            }
            None => Err(Error::Encoding { subject: "fragment", reason: "input is empty".to_owned() }),
        }
    }
}

fn encoding_error(error: &dyn std::fmt::Display) -> Error {
    Error::Encoding { subject: "fragment", reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use tricord_model::MatchOp;
    use tricord_profile::{FrameDetail, ProfileId, ProfileOperation, ProfileSelector, ProfileType};

    use super::*;

    fn example() -> Fragment {
        let matcher = Matcher::new("job", MatchOp::Regex, "a|b").unwrap();
        let query = LabelQuery { matchers: vec![vec![matcher]], start_ms: 1, end_ms: 2, limit: 3 };
        let body = FragmentBody::LabelValues { name: "x".into(), query };
        let expired_logs = vec![ExpiredLogs { selector: "{a=\"b\"}".to_owned(), before_ms: 4 }];
        Fragment { now_ms: 5, horizon_ms: i64::MIN, expired_logs, limits: QueryLimits::default(), body }
    }

    #[test]
    fn fragment_round_trips() {
        assert_eq!(Fragment::decode(&example().encode().unwrap()), Ok(example()));
    }

    #[test]
    fn profile_query_round_trips() {
        let selector = ProfileSelector {
            profile_type: Some(ProfileType::cpu()),
            span_ids: [[1; 8]].into(),
            trace_ids: [[2; 16]].into(),
            profile_ids: [ProfileId([3; 16])].into(),
            ..ProfileSelector::new(1, 2)
        };
        let operation = ProfileOperation::Merge { detail: FrameDetail::Line };
        let body = FragmentBody::Profiles(ProfileQuery { selector, operation });
        let fragment = Fragment { body, ..example() };
        assert_eq!(Fragment::decode(&fragment.encode().unwrap()), Ok(fragment));
    }

    #[test]
    fn reports_unsupported_version() {
        let mut bytes = example().encode().unwrap();
        bytes[0] = 9;
        let error = Fragment::decode(&bytes).unwrap_err();
        assert_eq!(error, Error::Version { subject: "fragment", found: 9, supported: 1 });
    }
}
