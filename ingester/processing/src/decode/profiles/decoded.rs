//! Collects the samples of one upload within its limits, and splits them into one profile per sample type and
//! label set.
//!
//! Profile formats refer to shared tables by index, so a small upload can expand by orders of magnitude. Two
//! limits bound the expansion: one for the size of the result, and one for the work of building it.

use foldhash::HashMap;
use tricord_model::Labels;
use tricord_profile::{
    Frame, FrameId, MAX_SYMBOL_BYTES, Profile, ProfileChunk, ProfileHeader, ProfileType, SAMPLE_LABELS_LABEL,
    SpanRef, StackId, SymbolInterner,
};

use super::labels::{check_label_count, encoded_bytes, find_span, is_id_label, merge_labels};
use super::{ProfileLimits, ProfileUpload};
use crate::error::Error;

/// The label with which Pyroscope's SDKs distinguish senders that have no tags.
const SESSION_LABEL: &str = "__session_id__";
const MAX_SAMPLE_TYPES: usize = 32;
/// Maximum size of the result. The estimate is an upper bound for the encoded size, so an upload always fits
/// into one chunk.
const MAX_EXPANDED_BYTES: usize = 24 << 20;
/// Maximum total size of the names, stacks and labels that a decoder passes in, including repetitions.
const MAX_WORK_BYTES: usize = 128 << 20;
/// Upper bound for the encoded size of a row with its own span.
const ROW_BYTES: usize = 48;
/// Upper bound for the encoded size of a profile without its labels and rows.
const HEADER_BYTES: usize = 192;
/// The size that is charged for each map entry and label, in addition to its text.
const ENTRY_BYTES: usize = 32;

/// The values of a profile by stack and span.
type ProfileValues = HashMap<(StackId, Option<SpanRef>), u64>;
/// The stack, span and value of each row of a profile.
type ProfileSamples = Vec<(StackId, Option<SpanRef>, u64)>;

/// The decoded content of one upload. Every method fails with [`Error::TooLarge`] at a limit.
#[derive(Debug)]
pub struct DecodedProfile {
    /// The upload, with normalized labels.
    upload: ProfileUpload,
    /// The value of [`SESSION_LABEL`].
    session_id: Option<String>,
    /// The span that the upload's own labels identify. It applies to samples without a span.
    default_span: Option<SpanRef>,
    limits: ProfileLimits,
    interner: SymbolInterner,
    types: Vec<ProfileType>,
    /// The upload's labels merged with each distinct set of sample labels.
    label_sets: Vec<Labels>,
    label_set_by_labels: HashMap<Labels, usize>,
    /// Cache of label set indexes by the sample labels before normalization.
    label_set_by_key: HashMap<Vec<u8>, usize>,
    key_buffer: Vec<u8>,
    /// The values for each pair of a type index and a label set index.
    values: HashMap<(usize, usize), ProfileValues>,
    sample_count: usize,
    /// The size of the result without its symbols.
    expanded_bytes: usize,
    work_bytes: usize,
}

impl DecodedProfile {
    /// Creates an upload without types or samples.
    #[must_use]
    pub fn new(upload: ProfileUpload, limits: ProfileLimits) -> Self {
        let labels = merge_labels(&Labels::empty(), upload.labels.iter());
        let session_id = upload.labels.get(SESSION_LABEL).map(str::to_owned);
        let default_span = find_span(upload.labels.iter());
        let work_bytes = encoded_bytes(&upload.labels);

        Self {
            upload: ProfileUpload { labels, ..upload },
            session_id,
            default_span,
            limits,
            interner: SymbolInterner::default(),
            types: Vec::new(),
            label_sets: Vec::new(),
            label_set_by_labels: HashMap::default(),
            label_set_by_key: HashMap::default(),
            key_buffer: Vec::new(),
            values: HashMap::default(),
            sample_count: 0,
            expanded_bytes: 0,
            work_bytes,
        }
    }

    /// Returns the normalized labels of the upload.
    pub(crate) fn labels(&self) -> &Labels {
        &self.upload.labels
    }

    /// Returns the total size of the input so far, with every reference to a table expanded.
    pub(crate) fn work_bytes(&self) -> usize {
        self.work_bytes
    }

    /// Adds to the size of the result and to the work, and checks both limits.
    fn charge(&mut self, expanded_bytes: usize, work_bytes: usize) -> Result<(), Error> {
        self.expanded_bytes += expanded_bytes;
        self.work_bytes += work_bytes;
        let limit = if self.expanded_bytes + self.interner.symbols().memory_bytes() > MAX_EXPANDED_BYTES {
            MAX_EXPANDED_BYTES
        } else if self.work_bytes > MAX_WORK_BYTES {
            MAX_WORK_BYTES
        } else {
            return Ok(());
        };
        Err(Error::TooLarge(format!(
            "profile exceeds the limit of {} MiB after expanding its stacks and labels; upload shorter profiles",
            limit >> 20
        )))
    }

    /// Adds a sample type and returns its index, which is the same for an equal type. A type without samples
    /// becomes a profile without rows.
    pub fn add_type(&mut self, profile_type: ProfileType) -> Result<usize, Error> {
        if let Some(index) = self.types.iter().position(|known| *known == profile_type) {
            return Ok(index);
        }
        check_type_count(self.types.len() + 1)?;
        let bytes = self.header_bytes(&profile_type, &self.upload.labels);
        self.charge(bytes, bytes)?;
        self.types.push(profile_type);
        Ok(self.types.len() - 1)
    }

    /// Returns the ID of a frame.
    pub fn intern_frame(&mut self, frame: Frame<'_>) -> Result<FrameId, Error> {
        let id = self.interner.intern_frame(frame);
        let text_bytes = frame.function.len().min(MAX_SYMBOL_BYTES) + frame.file.len().min(MAX_SYMBOL_BYTES);
        self.charge(0, text_bytes + size_of::<FrameId>())?;
        Ok(id)
    }

    /// Returns the ID of the stack of `frames`, which are ordered outermost first.
    pub fn intern_stack(&mut self, frames: &[FrameId]) -> Result<StackId, Error> {
        self.limits.check_stack_depth(frames.len())?;
        let id = self.interner.intern_stack(frames.iter().copied());
        self.charge(0, size_of_val(frames))?;
        Ok(id)
    }

    /// Adds a sample. Samples with equal type, stack, span and labels are added up, and count once toward
    /// `max_samples`. If `span` is `None`, the ID labels among `labels` identify the span.
    pub fn add_sample(
        &mut self,
        type_index: usize,
        stack: StackId,
        value: u64,
        span: Option<SpanRef>,
        labels: &[(&str, &str)],
    ) -> Result<(), Error> {
        if type_index >= self.types.len() || stack as usize >= self.interner.symbols().stack_count() {
            return Err(Error::Internal("profile sample has an unknown type or stack".to_owned()));
        }
        if value == 0 {
            return Ok(());
        }

        let label_set = self.intern_label_set(labels)?;
        let span = span.filter(|span| *span != SpanRef::default());
        let span = span.or_else(|| find_span(labels.iter().copied())).or(self.default_span);

        let values = self.values.entry((type_index, label_set)).or_default();
        let previous_len = values.len();
        let sum = values.entry((stack, span)).or_default();
        *sum = sum.saturating_add(value);
        if values.len() == previous_len {
            return Ok(());
        }

        self.sample_count += 1;
        if self.sample_count > self.limits.max_samples {
            return Err(Error::TooLarge(format!(
                "profile exceeds the limit of {} distinct samples; upload shorter profiles or raise \
                 ingester.max_profile_samples",
                self.limits.max_samples
            )));
        }

        let header = match previous_len {
            0 => self.header_bytes(&self.types[type_index], &self.label_sets[label_set]),
            _ => 0,
        };
        self.charge(header + ROW_BYTES, 0)
    }

    /// Returns the index of the label set for a sample's labels. Labels that are equal after normalization
    /// must share an index, because a data node would drop the second of their profiles as a retry.
    fn intern_label_set(&mut self, labels: &[(&str, &str)]) -> Result<usize, Error> {
        check_label_count(labels.len())?;
        self.charge(0, labels.iter().map(|(name, value)| name.len() + value.len() + 4).sum())?;

        self.key_buffer.clear();
        for (name, value) in labels.iter().filter(|(name, _)| !is_id_label(name)) {
            for text in [name, value] {
                self.key_buffer.extend_from_slice(text.as_bytes());
                // UTF-8 never contains this byte.
                self.key_buffer.push(0xff);
            }
        }
        if let Some(index) = self.label_set_by_key.get(&self.key_buffer) {
            return Ok(*index);
        }

        let key_bytes = self.key_buffer.len() + ENTRY_BYTES;
        let base_bytes = encoded_bytes(&self.upload.labels) + self.upload.labels.len() * ENTRY_BYTES;
        self.charge(key_bytes, key_bytes + base_bytes)?;

        let merged = merge_labels(&self.upload.labels, labels.iter().copied());
        let index = *self.label_set_by_labels.entry(merged.clone()).or_insert(self.label_sets.len());
        if index == self.label_sets.len() {
            self.label_sets.push(merged);
        }
        if index >= self.limits.max_label_sets {
            return Err(Error::TooLarge(format!(
                "profile exceeds the limit of {} distinct sets of sample labels; remove labels with many \
                 values or raise ingester.max_profile_label_sets",
                self.limits.max_label_sets
            )));
        }

        self.label_set_by_key.insert(self.key_buffer.clone(), index);
        Ok(index)
    }

    /// Returns the labels of the profile for a type and a label set. Levels are averaged per sender, so they
    /// also record its session, and which labels are not the sender's.
    fn series_labels(&self, profile_type: &ProfileType, labels: &Labels) -> Labels {
        let series = profile_type.series_labels(labels);
        if !profile_type.is_level() {
            return series;
        }

        let names = labels.iter().map(|(name, _)| name);
        let sample_names: Vec<&str> = names.filter(|name| self.upload.labels.get(name).is_none()).collect();
        let mut builder = series.to_builder();
        if !sample_names.is_empty() {
            builder.set(SAMPLE_LABELS_LABEL, &sample_names.join(","));
        }
        if let Some(session_id) = &self.session_id {
            builder.set(SESSION_LABEL, session_id);
        }
        builder.finish()
    }

    fn header_bytes(&self, profile_type: &ProfileType, labels: &Labels) -> usize {
        HEADER_BYTES + encoded_bytes(&self.series_labels(profile_type, labels))
    }

    /// Returns the profiles of the upload, sorted by their labels.
    #[must_use]
    pub fn finish(mut self) -> ProfileChunk {
        let values = std::mem::take(&mut self.values);
        let Self { upload, types, label_sets, .. } = &self;
        let build = |profile_type: &ProfileType, labels: &Labels, samples: ProfileSamples| {
            let header = ProfileHeader {
                time_ms: upload.time_ms,
                labels: self.series_labels(profile_type, labels),
                id: upload.id,
                duration_ns: upload.duration_ns,
                total: 0,
            };
            Profile::from_samples(header, samples)
        };

        let mut profiles = Vec::with_capacity(values.len());
        for (index, profile_type) in types.iter().enumerate() {
            if !values.keys().any(|(type_index, _)| *type_index == index) {
                profiles.push(build(profile_type, &upload.labels, Vec::new()));
            }
        }

        for ((type_index, label_set), rows) in values {
            let samples = rows.into_iter().map(|((stack, span), value)| (stack, span, value)).collect();
            profiles.push(build(&types[type_index], &label_sets[label_set], samples));
        }

        profiles.sort_unstable_by(|a, b| a.header.labels.cmp(&b.header.labels));
        ProfileChunk { symbols: self.interner.into_symbols(), profiles }
    }
}

/// Fails if an upload declares more sample types than it may have.
pub(super) fn check_type_count(count: usize) -> Result<(), Error> {
    if count > MAX_SAMPLE_TYPES {
        return Err(Error::TooLarge(format!("profile exceeds the limit of {MAX_SAMPLE_TYPES} sample types")));
    }
    Ok(())
}
