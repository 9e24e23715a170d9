//! Code shared by the decoders of all log protocols. A decoder assembles each record from slices of the
//! request body and passes it to a [`RecordSink`], without retaining it.
//!
//! Label and metadata names are valid LogQL identifiers. Every stream gets a `service_name` label and every
//! record a `detected_level` field, following the conventions that Grafana's log views expect.

pub mod bulk;
mod document;
mod document_decoder;
mod field_mapping;
mod fields;
pub mod journald;
pub mod json_documents;
pub(crate) mod level;
pub mod otlp;
pub mod push;
pub mod syslog;
pub(super) mod time;

use tricord_model::LogRow;

use super::labels::truncate_for_message;
use super::{DecodeBudget, Rejections};
use crate::error::Error;

pub(crate) use fields::append_key;
pub use fields::{FieldText, RecordFields, push_name};
pub(crate) use tricord_ingest_types::is_valid_label_name;

/// Parses a UTC offset such as `+01:00` into seconds east of UTC.
pub(crate) fn parse_utc_offset(zone: &str) -> Option<i64> {
    time::parse_utc_offset(zone)
}

/// Labels from which a missing `service_name` is derived, in order of precedence.
const SERVICE_NAME_FALLBACKS: [&str; 15] = [
    "service",
    "app",
    "application",
    "app_name",
    "name",
    "app_kubernetes_io_name",
    "container",
    "container_name",
    "k8s_container_name",
    "component",
    "workload",
    "job",
    "k8s_job_name",
    // Names used by Elasticsearch shippers.
    "kubernetes_labels_app",
    "kubernetes_container_name",
];
pub(crate) const SERVICE_NAME: &str = "service_name";
/// The `service_name` of a stream that has none of the fallback labels.
pub(crate) const UNKNOWN_SERVICE: &str = "unknown_service";
pub(crate) const LEVEL_FIELD: &str = tricord_model::logs::DETECTED_LEVEL;
/// Size of a record in a batch, excluding its line and fields.
const RECORD_OVERHEAD_BYTES: usize = 32;
/// Labels and metadata are charged to the decode budget at their size divided by this value. Thousands of
/// records may share them, in which case they are compared and hashed for each record but stored only once.
const FIELD_COST_DIVISOR: usize = 8;
/// Interval, in bytes of records, at which the charged estimate is compared with the sink's actual memory
/// use.
const SINK_CHECK_INTERVAL_BYTES: usize = 4 << 20;
/// Suffix, followed by a number, that distinguishes the values of fields with the same name.
const DUPLICATE_SUFFIX: &str = "_dup";

/// Name and value pairs of labels or metadata.
pub(crate) type LabelPairs<'a> = Vec<(&'a str, &'a str)>;

/// Clears `pairs` and returns its allocation for reuse with a different lifetime.
pub(crate) fn recycle_pairs<'b>(mut pairs: LabelPairs<'_>) -> LabelPairs<'b> {
    pairs.clear();
    pairs.into_iter().map(|_| ("", "")).collect()
}

/// Sorts pairs by name and keeps the last pair of each name.
pub(crate) fn normalize_pairs(pairs: &mut LabelPairs<'_>) {
    sort_and_dedup(pairs, |_| {});
}

/// Sorts pairs by name and keeps the last pair of each name. Passes overwritten pairs with a different value
/// to `on_displaced`, in order.
fn sort_and_dedup<'a>(pairs: &mut LabelPairs<'a>, mut on_displaced: impl FnMut((&'a str, &'a str))) {
    if pairs.is_sorted_by(|a, b| a.0 < b.0) {
        return;
    }
    pairs.sort_by(|a, b| a.0.cmp(b.0));
    pairs.dedup_by(|later, earlier| {
        let is_same = later.0 == earlier.0;
        if is_same && later.1 != earlier.1 {
            on_displaced(*earlier);
            *earlier = *later;
        }
        is_same
    });
}

/// Sorts fields by name and makes the names unique without losing a value. The last value keeps the name;
/// earlier values become `name_dup1`, `name_dup2` and so on. `duplicate_names` stores the new names.
pub(crate) fn sort_fields<'a>(pairs: &mut LabelPairs<'a>, duplicate_names: &'a mut Vec<String>) {
    let mut displaced: LabelPairs<'a> = Vec::new();
    sort_and_dedup(pairs, |pair| displaced.push(pair));
    if displaced.is_empty() {
        return;
    }
    duplicate_names.clear();
    for group in displaced.chunk_by(|a, b| a.0 == b.0) {
        let candidates = (1usize..).map(|number| format!("{}{DUPLICATE_SUFFIX}{number}", group[0].0));
        let unused =
            candidates.filter(|name| pairs.binary_search_by(|pair| pair.0.cmp(name.as_str())).is_err());
        duplicate_names.extend(unused.take(group.len()));
    }
    let duplicate_names: &'a [String] = duplicate_names;
    pairs.extend(duplicate_names.iter().zip(displaced).map(|(name, (_, value))| (name.as_str(), value)));
    pairs.sort_unstable();
}

/// Returns whether `name` is `field` or the name of one of its duplicates, such as `field_dup1`.
pub(crate) fn is_field_or_duplicate(name: &str, field: &str) -> bool {
    let is_numbered = |rest: &str| rest.starts_with(|c: char| c.is_ascii_digit());
    name.strip_prefix(field)
        .is_some_and(|rest| rest.is_empty() || rest.strip_prefix(DUPLICATE_SUFFIX).is_some_and(is_numbered))
}

/// Returns the total size of the names and values.
fn pair_bytes(pairs: &[(&str, &str)]) -> usize {
    pairs.iter().map(|(name, value)| name.len() + value.len()).sum()
}

/// Inserts a `service_name` derived from [`SERVICE_NAME_FALLBACKS`] if it is missing. `labels` must be
/// sorted.
pub(crate) fn ensure_service_name(labels: &mut LabelPairs<'_>) {
    let find = |name: &str| labels.binary_search_by(|(label, _)| (*label).cmp(name));
    if let Err(index) = find(SERVICE_NAME) {
        let fallback = SERVICE_NAME_FALLBACKS.iter().find_map(|name| find(name).ok());
        let name = fallback.map_or(UNKNOWN_SERVICE, |index| labels[index].1);
        labels.insert(index, (SERVICE_NAME, name));
    }
}

/// The validated labels of a log stream, and the log level that they specify, if any.
#[derive(Clone, Debug)]
pub struct LogStream<'a> {
    labels: LabelPairs<'a>,
    level: Option<&'a str>,
    /// Whether a label is a level key. If `level` is `None`, its value is an unknown number.
    has_level_label: bool,
}

impl<'a> LogStream<'a> {
    /// Creates a stream. Drops labels with empty values and adds `service_name` if it is missing.
    ///
    /// # Errors
    /// A human-readable reason if a label name is invalid or duplicated.
    pub fn new(mut labels: LabelPairs<'a>) -> Result<Self, String> {
        labels.sort_unstable();
        if let Some((name, _)) = labels.iter().find(|(name, _)| !is_valid_label_name(name)) {
            return Err(format!(
                "invalid label name {:?}; use only letters, digits and \"_\", and do not start with a digit",
                truncate_for_message(name)
            ));
        }
        if let Some(duplicate) = labels.windows(2).find(|window| window[0].0 == window[1].0) {
            return Err(format!("duplicate label {:?} in a stream", truncate_for_message(duplicate[0].0)));
        }
        labels.retain(|(_, value)| !value.is_empty());
        ensure_service_name(&mut labels);
        let level = level::level_from_fields(&labels);
        Ok(Self { has_level_label: level::has_level_key(&labels), labels, level })
    }

    /// Replaces an unknown service with the value of the first of `names` that is a label.
    pub(crate) fn derive_service_name(&mut self, names: &[&str]) {
        let find = |name: &&str| self.labels.iter().find(|(label, _)| label == name);
        if let Some(&(_, service)) = names.iter().find_map(find) {
            self.set_default_service_name(service);
        }
    }

    /// Replaces an unknown service with `service`.
    pub fn set_default_service_name(&mut self, service: &'a str) {
        if let Some(label) = self.labels.iter_mut().find(|label| **label == (SERVICE_NAME, UNKNOWN_SERVICE)) {
            label.1 = service;
        }
    }
}

/// A log record as the client sent it, before any rule changed it.
#[derive(Clone, Copy, Debug)]
pub struct SentRecord<'a> {
    pub(crate) stream: &'a [(&'a str, &'a str)],
    pub(crate) row: &'a LogRow<'a>,
}

/// Receives log records one at a time from a decoder.
pub trait RecordSink {
    /// Adds a record and returns whether it was accepted. The `stream` labels are sorted by name and have no
    /// empty values.
    fn push_record(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool;

    /// Announces that `text`, a string in the following records, is the base64 encoding of bytes that were sent.
    fn mark_base64(&mut self, _text: &str) {}

    /// Announces that `name`, in the following records, is `outer_bytes` of an outer name and the sanitized `key`.
    fn mark_key(&mut self, _name: &str, _outer_bytes: usize, _key: &str) {}

    /// Removes secrets from the reason for a rejection, which can quote the input and which the usage API shows.
    fn mask_reason(&mut self, _reason: &mut String) {}

    /// Like [`RecordSink::push_record`], for a record that rules changed. The original must not be stored.
    fn push_changed(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>, _sent: SentRecord<'_>) -> bool {
        self.push_record(stream, row)
    }

    /// Returns the memory that the accepted records use, or 0 if the sink does not track it.
    fn buffered_bytes(&self) -> usize {
        0
    }
}

/// Sits between a decoder and a [`RecordSink`]. Completes each record's metadata, charges it to the decode
/// budget and counts rejected records.
pub struct RecordCollector<'s> {
    sink: &'s mut dyn RecordSink,
    budget: &'s mut DecodeBudget,
    /// The records rejected so far.
    pub rejected: Rejections,
    /// Arrival time of the request, used for records without a timestamp.
    pub now_ns: i64,
    /// Allocation that is reused for each record's metadata.
    metadata_buffer: LabelPairs<'static>,
    /// Bytes of records since the last call of [`RecordSink::buffered_bytes`].
    unchecked_bytes: usize,
}

impl<'s> RecordCollector<'s> {
    /// Creates a collector that passes records to `sink`.
    pub fn new(sink: &'s mut dyn RecordSink, budget: &'s mut DecodeBudget, now_ns: i64) -> Self {
        Self {
            sink,
            budget,
            rejected: Rejections::default(),
            now_ns,
            metadata_buffer: Vec::with_capacity(fields::TYPICAL_FIELDS),
            unchecked_bytes: 0,
        }
    }

    /// Passes a record to the sink and returns whether it was accepted. `shared` is metadata that the record
    /// has in common with other records. If a name is in both `shared` and `fields`, the value from `shared`
    /// is renamed to `name_dup1`, unless the values are equal.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the budget is exhausted.
    pub fn push_record<'r>(
        &mut self,
        stream: &LogStream<'r>,
        time_ns: i64,
        line: &'r str,
        shared: &[(&'r str, &'r str)],
        fields: &'r RecordFields<'_>,
    ) -> Result<bool, Error> {
        if !self.charge_fields(fields)? {
            self.reject(1, fields::oversized_reason());
            return Ok(false);
        }

        let mut duplicate_names = Vec::new();
        let mut pairs = recycle_pairs(std::mem::take(&mut self.metadata_buffer));
        pairs.extend_from_slice(shared);
        fields.append_to(&mut pairs);
        sort_fields(&mut pairs, &mut duplicate_names);

        if let Err(index) = pairs.binary_search_by(|(name, _)| (*name).cmp(LEVEL_FIELD)) {
            let level =
                stream.level.unwrap_or_else(|| level::detect_level(&pairs, line, stream.has_level_label));
            pairs.insert(index, (LEVEL_FIELD, level));
        }

        let row = LogRow { time_ns, line, metadata: &pairs };
        self.charge_record(stream, &row)?;
        let is_accepted = self.sink.push_record(&stream.labels, &row);
        self.metadata_buffer = recycle_pairs(pairs);
        Ok(is_accepted)
    }

    /// Like [`RecordCollector::push_record`], for a JSON document that is stored as the line instead of as
    /// metadata. `index` is the field with its Elasticsearch index.
    fn push_document(
        &mut self,
        stream: &LogStream<'_>,
        time_ns: i64,
        line: &str,
        index: Option<(&str, &str)>,
    ) -> Result<bool, Error> {
        let level = stream.level.unwrap_or_else(|| level::detect_level(&[], line, stream.has_level_label));
        let metadata = [index.unwrap_or_default(), (LEVEL_FIELD, level)];
        let row = LogRow { time_ns, line, metadata: &metadata[usize::from(index.is_none())..] };
        self.charge_record(stream, &row)?;
        Ok(self.sink.push_record(&stream.labels, &row))
    }

    /// Charges for the text in the buffer of `fields`, even if it is never stored. Returns false if the
    /// fields exceed their memory limit. Also announces their base64 strings and original keys to the sink.
    fn charge_fields(&mut self, fields: &RecordFields<'_>) -> Result<bool, Error> {
        self.budget.charge(fields.generated_bytes() / FIELD_COST_DIVISOR)?;
        for text in &fields.base64 {
            self.sink.mark_base64(fields.get(*text));
        }
        for original in &fields.original_keys {
            self.sink.mark_key(fields.get(original.name), original.outer_bytes, fields.get(original.key));
        }
        Ok(!fields.is_oversized())
    }

    /// Charges for a record before the sink copies it. The estimate assumes that records share most labels
    /// and metadata, so it is periodically raised to the memory that the sink really uses.
    fn charge_record(&mut self, stream: &LogStream<'_>, row: &LogRow<'_>) -> Result<(), Error> {
        let field_bytes = pair_bytes(&stream.labels) + pair_bytes(row.metadata);
        self.unchecked_bytes += row.line.len() + field_bytes;
        if self.unchecked_bytes >= SINK_CHECK_INTERVAL_BYTES {
            self.unchecked_bytes = 0;
            let uncharged = self.sink.buffered_bytes().saturating_sub(self.budget.used());
            self.budget.charge(uncharged)?;
        }
        self.budget.charge(row.line.len() + field_bytes / FIELD_COST_DIVISOR + RECORD_OVERHEAD_BYTES)
    }

    /// Counts `records` permanently rejected records.
    pub(crate) fn reject(&mut self, records: u64, reason: impl Into<String>) {
        let mut reason: String = reason.into();
        self.sink.mask_reason(&mut reason);

        self.rejected.records += records;
        self.rejected.add_reason(reason);
    }
}

#[cfg(test)]
pub(crate) mod tests;
