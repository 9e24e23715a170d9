//! Runs queries over spans on the data nodes and merges their partials.

mod metrics;
mod summaries;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use tricord_fragment::FragmentBody;
use tricord_fragment::trace::{
    SearchQuery, ServiceOperation, SpanField, TraceById, TraceSummary, TraceqlSearch, TraceqlValues,
};
use tricord_model::time_units::NANOS_PER_MS;
use tricord_model::{Signal, SpanRecord, TagMapping, TraceId};
use tricord_traceql::ast::{Attribute, Scope};
use tricord_traceql::spans::SERVICE_NAME;

use crate::catalog::CatalogQuery;
use crate::cluster_name::ClusterName;
use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::execution_stats::{ExecutionRecorder, ExecutionStats};
use crate::merge;
use crate::resources::QueryResources;
use crate::scatter::{MissingReason, MissingShard, ReplicaSelection, ShardSelection, describe_missing};
use crate::session::QuerySession;
use crate::tags::mentions::TagMentions;
use crate::tags::traceql::rewrite_query;
use crate::tags::{QueryTags, reject_tags};
use crate::tenant_fanout::fetch;
pub use metrics::MetricHints;

/// One trace may use the memory budget divided by this value, which leaves memory for rendering it.
const TRACE_MEMORY_DIVISOR: u64 = 4;
/// A search also returns the spans outside its range if their trace overlaps the range. Their tags are
/// resolved up to this far from the range.
const SEARCH_TAG_MARGIN_MS: i64 = 3_600_000;
/// The warning for a result that counts stored spans in a time range that trace rules have sampled.
pub const SAMPLING_NOTICE: &str = "the sampling rules have processed a part of this time range, so counts are \
     estimated from the kept traces, and omit the traces of rules that keep none";

/// A list that may be incomplete.
pub struct PartialList<T> {
    /// The merged items.
    pub items: Vec<T>,
    /// Shards that the items do not cover completely.
    pub missing: Vec<MissingShard>,
}

/// A search for traces.
#[derive(Clone, Debug, PartialEq)]
pub enum TraceSearchRequest {
    /// A search with a TraceQL query.
    Traceql(TraceqlSearch),
    /// A search by conditions, as in Jaeger's API and Tempo's `tags`.
    Conditions(SearchQuery),
}

impl TraceSearchRequest {
    /// Returns the matching traces, newest first.
    #[tricord_runtime::boxed_future]
    pub async fn run(self, executor: &TraceQueryExecutor<'_>) -> Result<PartialList<TraceSummary>, Error> {
        match self {
            Self::Traceql(query) => executor.search_traceql(query).await,
            Self::Conditions(query) => executor.search(query).await,
        }
    }

    /// Like [`Self::run`], for a caller that returns the summaries. They also cover the members of a federation in which
    /// no span matches.
    #[tricord_runtime::boxed_future]
    pub async fn summarize(
        self,
        executor: &TraceQueryExecutor<'_>,
    ) -> Result<PartialList<TraceSummary>, Error> {
        let mut found = self.run(executor).await?;
        summaries::complete(&executor.session, &mut found.items, &found.missing).await;
        Ok(found)
    }
}

/// A trace, truncated if it exceeds the size limit.
pub struct LoadedTrace {
    /// The spans, sorted by start time.
    pub spans: Vec<SpanRecord>,
    /// The number of omitted spans.
    pub omitted_spans: u64,
    /// The clusters in which sampling dropped spans of the trace. `None` is the local cluster.
    sampled_out_in: BTreeSet<Option<ClusterName>>,
}

impl LoadedTrace {
    /// Returns a warning if the trace is truncated, or if sampling dropped a part of it.
    pub fn warning(&self) -> Option<String> {
        let Self { spans, omitted_spans, sampled_out_in } = self;
        let id = spans.first().map(|span| span.trace_id);
        let dropped = sampled_out_in.iter().filter_map(|cluster| {
            let place = cluster.map(|name| format!(" in cluster {name}")).unwrap_or_default();
            Some(format!("partial result: the sampling rules{place} dropped a part of trace {}", id?))
        });

        let truncated = (*omitted_spans > 0).then(|| {
            let total = spans.len() as u64 + omitted_spans;
            format!(
                "partial result: the trace has {total} spans; returned the first {} and omitted \
                 {omitted_spans} because of the response size limit; raise the proxy's max_partial_bytes \
                 and memory_limit",
                spans.len()
            )
        });
        truncated.into_iter().chain(dropped).reduce(|all, next| format!("{all}; {next}"))
    }
}

/// An admitted query over spans. Its methods fail if they exceed a limit or the deadline, or if a shard is
/// missing and partial results are not allowed.
pub struct TraceQueryExecutor<'a> {
    session: QuerySession<'a>,
    stale_shards: Mutex<Vec<MissingShard>>,
    /// The number of spans omitted from truncated traces.
    omitted_spans: AtomicU64,
    /// Whether a requested trace was dropped by sampling.
    is_sampled_out: AtomicBool,
    /// Whether any series counts the spans of a sampled time range.
    is_estimated: AtomicBool,
    /// Whether a data node stopped a TraceQL search or a tag list at one of its own limits.
    is_truncated: AtomicBool,
    recorder: Mutex<ExecutionRecorder>,
}

impl From<TraceQueryExecutor<'_>> for QueryResources {
    fn from(executor: TraceQueryExecutor<'_>) -> Self {
        executor.session.into_resources()
    }
}

impl<'a> TraceQueryExecutor<'a> {
    /// Waits for a permit, which all queries of this executor share.
    ///
    /// # Errors
    /// Fails if the admission queue is full or the deadline passes.
    #[tricord_runtime::boxed_future]
    pub async fn start(engine: &'a Engine, context: QueryContext) -> Result<Self, Error> {
        Ok(Self {
            session: QuerySession::start(engine, context).await?,
            stale_shards: Mutex::default(),
            omitted_spans: AtomicU64::new(0),
            is_sampled_out: AtomicBool::new(false),
            is_estimated: AtomicBool::new(false),
            is_truncated: AtomicBool::new(false),
            recorder: Mutex::default(),
        })
    }

    /// Releases the permit and returns the memory reservation, so that other queries need not wait for the
    /// client.
    pub fn into_memory(self) -> QueryResources {
        let mut resources = QueryResources::from(self);
        resources.release_permit();
        resources
    }

    /// Holds a memory reservation for as long as the executor's own resources.
    pub fn hold(&self, resources: QueryResources) {
        self.session.hold(resources);
    }

    /// Returns the stored spans of a trace, or no spans if it does not exist, and their memory reservation.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the trace's shard is missing, or if no span is found and the shard is
    /// possibly stale.
    #[tricord_runtime::boxed_future]
    pub async fn load_trace_with_memory(&self, id: TraceId) -> Result<(LoadedTrace, QueryResources), Error> {
        let body = FragmentBody::TraceById(TraceById { trace_id: id.0, start_ns: 0, end_ns: 0 });
        // Leave memory for rendering the trace and for other queries.
        let engine = self.session.engine;
        let mut context = self.session.context.clone();
        context.limits.max_bytes =
            context.limits.max_bytes.min(engine.memory().limit() / TRACE_MEMORY_DIVISOR);

        let scattered =
            fetch(engine, &context, ShardSelection::Trace(id), ReplicaSelection::Few, body).await?;
        let is_truncated = scattered.partials.iter().any(|partial| partial.truncated);
        let total: u64 = scattered.calls.iter().map(|call| call.stats.spans).sum();
        let spans = merge::trace::merge_spans(scattered.partials)?;
        let sampled_out_in: BTreeSet<_> = scattered
            .calls
            .iter()
            .filter(|call| call.stats.is_sampled_out)
            .map(|call| call.cluster)
            .collect();
        if spans.is_empty() && !sampled_out_in.is_empty() {
            self.is_sampled_out.store(true, Ordering::Relaxed);
        }

        // Other members of a federation may have returned their part of the trace.
        let is_fatal = |missing: &&MissingShard| {
            spans.is_empty() || (missing.reason != MissingReason::PossiblyStale && missing.cluster.is_none())
        };
        if let Some(MissingShard { shard, reason, cluster }) = scattered.missing.iter().find(is_fatal) {
            let reason = match reason {
                _ if cluster.is_some() => return Err(incomplete_lookup(id, &scattered.missing)),
                MissingReason::Member(_) | MissingReason::ColdUnavailable { .. } => {
                    return Err(incomplete_lookup(id, &scattered.missing));
                }
                MissingReason::NoReplica => "has no live replica",
                MissingReason::Corrupt => "is corrupt on all live replicas",
                MissingReason::PossiblyStale => {
                    "may be missing the newest writes because too few replicas are live"
                }
            };
            return Err(Error::Unavailable(format!(
                "cannot look up trace {id}: shard {shard} {reason}; retry later"
            )));
        }
        self.stale_shards.lock().extend(self.session.context.check_missing(scattered.missing)?);

        let omitted_spans = if is_truncated { total.saturating_sub(spans.len() as u64) } else { 0 };
        if omitted_spans > 0 && !context.allows_partial() {
            return Err(Error::Execution(format!(
                "the trace has {total} spans, which exceed the response size limit; set partial_response=allow \
                 to get the first {}, or raise the proxy's max_partial_bytes and memory_limit",
                spans.len()
            )));
        }
        self.omitted_spans.fetch_add(omitted_spans, Ordering::Relaxed);
        Ok((LoadedTrace { spans, omitted_spans, sampled_out_in }, scattered.resources))
    }

    /// Returns `missing` plus the possibly stale shards from which traces were loaded.
    pub fn missing_shards(&self, mut missing: Vec<MissingShard>) -> Vec<MissingShard> {
        missing.extend(self.stale_shards.lock().iter());
        missing.sort_unstable();
        missing.dedup();
        missing
    }

    /// Returns the error for a trace that was not found. Uses `default_message` unless sampling dropped the
    /// trace.
    pub fn trace_not_found(&self, id: &TraceId, default_message: impl FnOnce() -> String) -> Error {
        Error::NotFound(if self.is_sampled_out.load(Ordering::Relaxed) {
            format!("trace {id} was dropped by the sampling rules")
        } else {
            default_message()
        })
    }

    /// Returns a message for the client if any series may lack spans that sampling dropped.
    pub fn extrapolation_notice(&self) -> Option<&'static str> {
        self.is_estimated.load(Ordering::Relaxed).then_some(SAMPLING_NOTICE)
    }

    /// Returns whether a TraceQL search stopped at the limit of scanned spans, or a tag list is incomplete.
    pub fn is_truncated(&self) -> bool {
        self.is_truncated.load(Ordering::Relaxed)
    }

    /// Returns the number of spans omitted from truncated traces.
    pub fn omitted_spans(&self) -> u64 {
        self.omitted_spans.load(Ordering::Relaxed)
    }

    /// Returns the traces that match the conditions of `query`, newest first.
    #[tricord_runtime::boxed_future]
    pub async fn search(&self, query: SearchQuery) -> Result<PartialList<TraceSummary>, Error> {
        let mut mentions = TagMentions::default();
        for condition in &query.conditions {
            if let SpanField::Resource(name) | SpanField::Anywhere(name) = &condition.field {
                mentions.add(name);
            }
        }
        reject_tags(self.session.engine, &self.session.context, &mentions, "a search without TraceQL")
            .await?;

        let limit = query.limit as usize;
        let scattered = self
            .session
            .run(ShardSelection::All, ReplicaSelection::Even, FragmentBody::TraceSearch(query))
            .await?;
        self.session.hold(scattered.resources);

        let items = merge::trace::merge_traces(scattered.partials, limit)?;
        Ok(PartialList { items, missing: self.session.context.check_missing(scattered.missing)? })
    }

    /// Returns the traces that match a TraceQL query, newest first.
    #[tricord_runtime::boxed_future]
    pub async fn search_traceql(&self, mut query: TraceqlSearch) -> Result<PartialList<TraceSummary>, Error> {
        let range = search_range(query.start_ns, query.end_ns);
        let catalog_missing = self.rewrite_tags(&mut query.query, range).await?;
        let limit = query.limit as usize;
        let scattered = self
            .session
            .run(ShardSelection::All, ReplicaSelection::Even, FragmentBody::Traceql(query))
            .await?;
        self.recorder.lock().add(0, scattered.calls);
        let is_truncated = scattered.partials.iter().any(|partial| partial.truncated);
        self.is_truncated.fetch_or(is_truncated, Ordering::Relaxed);
        self.session.hold(scattered.resources);
        let items = merge::trace::merge_traces(scattered.partials, limit)?;
        Ok(PartialList { items, missing: self.check_missing(scattered.missing, catalog_missing)? })
    }

    /// Returns the cost of the queries run since `started`.
    pub fn take_execution_stats(&self, started: Instant) -> ExecutionStats {
        self.recorder.lock().take(started)
    }

    /// Returns the names of all services. The empty name represents spans without a service.
    #[tricord_runtime::boxed_future]
    pub async fn list_services(&self) -> Result<PartialList<String>, Error> {
        let values = TraceqlValues {
            attribute: format!("resource.{SERVICE_NAME}"),
            query: "{}".to_owned(),
            start_ns: 0,
            end_ns: u64::MAX,
            limit: 0,
        };
        let pairs = self.list_tag_pairs(values).await?;
        let names = pairs.items.into_iter().filter(|(kind, _)| kind == "string").map(|(_, name)| name);
        Ok(PartialList { items: names.collect(), missing: pairs.missing })
    }

    /// Returns the operations of `service`, or of all services if it is empty.
    #[tricord_runtime::boxed_future]
    pub async fn list_operations(&self, service: &str) -> Result<PartialList<ServiceOperation>, Error> {
        let body = FragmentBody::Operations { service: service.to_owned(), start_ns: 0, end_ns: u64::MAX };
        let scattered = self.session.run(ShardSelection::All, ReplicaSelection::Even, body).await?;
        let items = merge::trace::merge_operations(scattered.partials)?;
        Ok(PartialList { items, missing: self.session.context.check_missing(scattered.missing)? })
    }

    /// Returns the `(type, value)` pairs of an attribute, or `(scope, tag)` pairs if `query` names no
    /// attribute. The values of a tag table's column are not restricted by the query's filter.
    #[tricord_runtime::boxed_future]
    pub async fn list_tag_pairs(
        &self,
        mut query: TraceqlValues,
    ) -> Result<PartialList<(String, String)>, Error> {
        let limit = query.limit;
        let range = search_range(query.start_ns, query.end_ns);
        if let Ok(Attribute::Named(Scope::Resource | Scope::Any, name)) =
            tricord_traceql::parse_attribute(&query.attribute)
            && let (Some(tags), missing) = self.resolve_tags(&name, range).await?
            && tags.is_tag(&name)
        {
            let count = if limit == 0 { usize::MAX } else { limit as usize };
            let values = tags.values(&name).into_iter().take(count);
            return Ok(PartialList {
                items: values.map(|value| ("string".to_owned(), value)).collect(),
                missing,
            });
        }

        let catalog_missing = self.rewrite_tags(&mut query.query, range).await?;
        let body = FragmentBody::TraceqlValues(query);
        let scattered = self.session.run(ShardSelection::All, ReplicaSelection::Even, body).await?;

        let names = merge::lists::merge_names(scattered.partials, limit)?;
        self.is_truncated.fetch_or(names.truncated, Ordering::Relaxed);
        let pairs = names.items.iter().filter_map(|name| name.split_once('\0'));
        let items = pairs.map(|(first, second)| (first.to_owned(), second.to_owned())).collect();
        Ok(PartialList { items, missing: self.check_missing(scattered.missing, catalog_missing)? })
    }

    /// Resolves the tags that the TraceQL `text` mentions. Also returns the shards that the catalog lacks.
    async fn resolve_tags(
        &self,
        text: &str,
        range: CatalogQuery,
    ) -> Result<(Option<Arc<TagMapping>>, Vec<MissingShard>), Error> {
        let mut mentions = TagMentions::default();
        mentions.add_words(text);
        let engine = self.session.engine;
        let context = &self.session.context;
        let tags = QueryTags::resolve(engine, context, Signal::Traces, &mentions, range).await?;
        self.session.hold(tags.resources);
        Ok((tags.mapping, context.check_missing(tags.missing)?))
    }

    /// Replaces the tag comparisons in `query`. Returns the shards that the catalog lacks.
    async fn rewrite_tags(
        &self,
        query: &mut String,
        range: CatalogQuery,
    ) -> Result<Vec<MissingShard>, Error> {
        let (tags, missing) = self.resolve_tags(query, range).await?;
        if let Some(tags) = tags {
            *query = rewrite_query(query, &tags)?;
        }
        Ok(missing)
    }

    /// Returns the sorted union of two lists of missing shards. Fails if partial results are not allowed.
    fn check_missing(
        &self,
        mut missing: Vec<MissingShard>,
        more: Vec<MissingShard>,
    ) -> Result<Vec<MissingShard>, Error> {
        missing.extend(more);
        missing.sort_unstable();
        missing.dedup();
        self.session.context.check_missing(missing)
    }
}

/// Returns the error for a trace that was not found while members of a federation are missing.
fn incomplete_lookup(id: TraceId, missing: &[MissingShard]) -> Error {
    Error::Unavailable(format!("cannot look up trace {id} in a {}; retry later", describe_missing(missing)))
}

/// Returns the range in which the tags of a search are resolved. An `end_ns` of 0 means unlimited.
fn search_range(start_ns: u64, end_ns: u64) -> CatalogQuery {
    let to_ms = |time_ns: u64| i64::try_from(time_ns).unwrap_or(i64::MAX) / NANOS_PER_MS;
    let end_ms = to_ms(if end_ns == 0 { u64::MAX } else { end_ns });
    CatalogQuery { start_ms: to_ms(start_ns) - SEARCH_TAG_MARGIN_MS, end_ms: end_ms + SEARCH_TAG_MARGIN_MS }
}
