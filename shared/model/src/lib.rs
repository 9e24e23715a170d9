//! Tricord's data model: labels, samples, native histograms, spans, log records, and the identifiers of
//! shards, nodes and epochs.
//!
//! The crate also defines the binary encodings that roles share. [`codec`] has the primitives, on which write
//! batches, log chunks and encoded spans are built. The `View` types and [`protobuf`] read encoded data in
//! place, so that the write path does not allocate for each series or span. All decoders check lengths
//! against their input and return an error for malformed data.
//!
//! Label matchers use Go's regular expression syntax and error messages, for compatibility with Prometheus
//! and Loki.
//!
//! Nothing here reads a clock, performs I/O or is async. Every other Tricord crate may depend on this one,
//! and it depends on none of them.

pub mod agent_ids;
pub mod allocation;
mod batch;
pub mod captures;
pub mod codec;
mod credentials;
mod deletion;
pub mod downsampling;
pub mod duration;
pub mod duration_buckets;
mod error;
mod histogram;
mod ids;
mod labels;
mod limits;
pub mod logs;
mod matcher;
mod member_kind;
mod named_enum;
pub mod object_pool;
pub mod period;
pub mod protobuf;
mod query_length;
mod regexp;
mod resource;
mod resource_identity;
mod retention;
pub mod row_list;
mod sample;
mod sample_codec;
mod slow_path;
mod span;
mod span_codec;
pub mod span_edit;
mod span_link_receipt;
mod span_view;
mod span_weight;
mod tag_mapping;
pub mod text;
mod threshold;
pub mod time_units;
mod units;
mod wire_labels;

pub use batch::{
    Batch, BatchView, BatchWriter, COLLISION_LABEL, IdempotencyKeys, LabelsView, Origin, OriginWriter,
    PlainSamples, SamplesView, SeriesBatch, SeriesData, SeriesView, decode_spans_batch, write_spans_batch,
};
pub use credentials::{Permission, SignInRequirement, TokenCredential, TokenCredentials};
pub use deletion::{DeletionSpec, DeletionTarget, RecordedDeletion};
pub use duration::parse_duration_ms;
pub use error::ConfigError;
pub use histogram::{BucketSpan, CUSTOM_BUCKETS_SCHEMA, CounterResetHint, FloatHistogram, HistogramError};
pub use ids::{Epoch, NodeId, Seq, ShardId, Tenant, TenantError};
pub use labels::{Labels, LabelsBuilder, METRIC_NAME};
pub use limits::{LimitOverrides, TenantOverrides};
pub use logs::{ChunkStream, LogRow, LogRows, LogsChunk, LogsWriter};
pub use matcher::{MatchOp, Matcher};
pub use member_kind::{LOCAL_ONLY_WARNING, MemberKind};
pub use query_length::QueryLengthLimit;
pub use regexp::expand::expand_template;
pub use regexp::{
    AnchoredPattern, MatcherError, compile_anchored, compile_search, escape_regexp, parse_search,
    search_checkpoint, should_search, with_regex_budget,
};
pub use resource::{
    ALERT_METRICS, RECORDED_METRICS, ROOT_SAMPLED_METRIC, RULE_MARKER, RULE_MARKER_LABEL, RULE_RESULTS,
    RULE_RESULTS_PATTERN, SERVICE_GRAPH_PREFIX, SPAN_METRICS_PREFIX, Signal, TARGET_INFO, VERSION_LABEL,
    agreed_value, identity_names, is_compatible, is_identity_name, select_image_tag, series_identity,
};
pub use resource_identity::ResourceIdentity;
pub use retention::{
    ExpiredLogs, LogRetention, PreviousClasses, RetentionClass, RetentionPolicy, RetentionSettings,
    SizeCutoff,
};
pub use sample::{
    Exemplar, MetricKind, MetricMetadata, STALE_NAN, Sample, SampleValue, SeriesPoints, is_stale,
};
pub use sample_codec::{
    decode_exemplars, decode_samples, decode_samples_into, encode_exemplars, encode_samples,
};
pub use slow_path::SlowPath;
pub use span::{SpanRecord, TraceId};
pub use span_codec::{SpanContexts, decode_shared_spans, decode_spans, encode_spans};
pub use span_link_receipt::{
    ReceiptReader, ReceiptWriter, SPAN_METRICS_ATTRIBUTE, SpanLinkReceipt, is_span_metrics_opt_out,
};
pub use span_view::{
    SpanContextView, SpanView, SpansView, add_note, encode_spans_with_note, read_span_contexts, span_note,
};
pub use span_weight::{HeadSampling, span_weight};
pub use tag_mapping::{
    TAG_PREFIX, TagInterval, TagMapping, WORKLOAD_LABELS, selected_tag_info_metric, tag_info_metric,
    workload_key,
};
pub use threshold::SamplingThreshold;
pub use units::{ByteSize, DurationError, HumanDuration, SizeError, deserialize_scalar, format_timestamp};
pub use wire_labels::{leading_labels, parse_wire_labels};
