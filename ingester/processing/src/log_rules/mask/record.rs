//! Applies a mask to the fields of a log record or an exemplar.

use tricord_model::logs::level::{self, NameScope};
use tricord_model::{Labels, LabelsBuilder, LogRow};

use super::value::{Coverage, Masker};
use crate::decode::logs::level::{UNKNOWN_LEVEL, detect_level, has_level_key, level_from_fields};
use crate::decode::logs::{
    LEVEL_FIELD, LabelPairs, SERVICE_NAME, append_key, ensure_service_name, sort_fields,
};
use crate::error::Error;

/// Identifies a value in a record: the line, or a label or metadata field by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FieldRef {
    Line,
    Label(usize),
    Metadata(usize),
    MetadataName(usize),
}

/// The values of a record that a mask changed. A field whose value becomes empty is removed.
#[derive(Debug, Default)]
pub(crate) struct MaskedFields(Vec<(FieldRef, String)>);

impl Masker<'_> {
    /// Returns the values of a log record that the mask changes.
    pub(crate) fn mask_record(
        &mut self,
        stream: &[(&str, &str)],
        row: &LogRow<'_>,
    ) -> Result<MaskedFields, Error> {
        let mask = self.mask;
        let mut masked = Vec::new();
        if let Some(text) = self.mask_field("", row.line, mask.line_coverage)? {
            masked.extend(redetected_level(stream, row, &text));
            masked.push((FieldRef::Line, text));
        }

        for (index, &(name, value)) in row.metadata.iter().enumerate() {
            masked.extend(self.mask_name(name)?.map(|name| (FieldRef::MetadataName(index), name)));

            let coverage = mask.coverage(name, mask.metadata_coverage);
            let Some(text) = self.mask_field(name, value, coverage)? else { continue };
            if name == LEVEL_FIELD && coverage == Coverage::Implicit && is_known_level(value) {
                continue;
            }

            masked.extend(copied_level(row, name, value).map(|copy| (copy, text.clone())));
            masked.push((FieldRef::Metadata(index), text));
        }

        for (index, &(name, value)) in stream.iter().enumerate() {
            let coverage = mask.coverage(name, mask.label_coverage);
            if coverage == Coverage::Uncovered {
                continue;
            }
            let Some(text) = self.mask_field(name, value, coverage)? else { continue };

            // `service_name` may have been copied from this label, in which case it must be masked too.
            let service_index = stream.iter().position(|pair| *pair == (SERVICE_NAME, value));
            masked.extend(service_index.map(|copy| (FieldRef::Label(copy), text.clone())));
            masked.extend(copied_level(row, name, value).map(|copy| (copy, text.clone())));
            masked.push((FieldRef::Label(index), text));
        }

        Ok(MaskedFields(masked))
    }

    /// Masks the labels of an exemplar like metadata.
    pub(crate) fn mask_labels(&mut self, labels: &Labels) -> Result<Option<Labels>, Error> {
        let mut masked: Option<LabelsBuilder> = None;
        let mut field = String::new();
        for (name, value) in labels.iter() {
            field.clear();
            append_key(name, false, &mut field);

            let coverage = self.mask.coverage(&field, self.mask.metadata_coverage);
            let text = self.mask_field(&field, value, coverage)?;
            let key = self.mask_key(name)?;
            if text.is_some() || key.is_some() {
                let builder = masked.get_or_insert_with(|| labels.to_builder());
                builder.remove(name).set(key.as_deref().unwrap_or(name), text.as_deref().unwrap_or(value));
            }
        }
        Ok(masked.map(|builder| builder.finish()))
    }

    /// Masks a string that belongs to no field, unless the mask is limited to some fields.
    pub(crate) fn mask_unnamed(&mut self, text: &str) -> Result<Option<String>, Error> {
        self.mask_field("", text, self.mask.metadata_coverage)
    }
}

/// Returns the new `detected_level` if it came from a part of the line that a mask removed. Without its word in the
/// line, a guessed level would count as certain, and rules could remove the record because of it.
fn redetected_level(stream: &[(&str, &str)], row: &LogRow<'_>, line: &str) -> Option<(FieldRef, String)> {
    if level_from_fields(stream).is_some() {
        return None;
    }

    let index = row.metadata.iter().position(|(name, _)| *name == LEVEL_FIELD)?;
    let current = row.metadata[index].1;
    let has_level_label = has_level_key(stream);
    let level = detect_level(row.metadata, line, has_level_label);

    let was_removed = level != current && detect_level(row.metadata, row.line, has_level_label) == current;
    was_removed.then(|| (FieldRef::Metadata(index), level.to_owned()))
}

fn is_known_level(value: &str) -> bool {
    value == UNKNOWN_LEVEL || level::from_name(value, NameScope::Value).is_some()
}

/// Returns the record's `detected_level` if it is a copy of this field, which happens if it names no known level.
fn copied_level(row: &LogRow<'_>, name: &str, value: &str) -> Option<FieldRef> {
    level::key_rank(name).filter(|_| !is_known_level(value))?;
    row.metadata.iter().position(|pair| *pair == (LEVEL_FIELD, value)).map(FieldRef::Metadata)
}

impl MaskedFields {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the masked line, or `line` if it is unchanged.
    pub(crate) fn line<'a>(&'a self, line: &'a str) -> &'a str {
        self.0.iter().find(|(field_ref, _)| *field_ref == FieldRef::Line).map_or(line, |(_, text)| text)
    }

    /// Returns `stream` with the masked values substituted.
    pub(crate) fn stream<'a>(&'a self, stream: &[(&'a str, &'a str)]) -> LabelPairs<'a> {
        let mut stream = stream.to_vec();
        for (field_ref, text) in self.0.iter().rev() {
            if let FieldRef::Label(index) = *field_ref {
                stream[index].1 = text;
            }
        }

        stream.retain(|(_, value)| !value.is_empty());
        ensure_service_name(&mut stream);
        stream
    }

    /// Returns `metadata` with the masked names and values substituted. Names that become equal get a suffix.
    pub(crate) fn metadata<'a>(
        &'a self,
        metadata: &[(&'a str, &'a str)],
        duplicate_names: &'a mut Vec<String>,
    ) -> LabelPairs<'a> {
        let mut metadata = metadata.to_vec();
        // In reverse, because the first replacement of a value applies.
        for (field_ref, text) in self.0.iter().rev() {
            match *field_ref {
                FieldRef::Metadata(index) => metadata[index].1 = text,
                FieldRef::MetadataName(index) => metadata[index].0 = text,
                FieldRef::Line | FieldRef::Label(_) => {}
            }
        }

        metadata.retain(|(_, value)| !value.is_empty());
        sort_fields(&mut metadata, duplicate_names);
        metadata
    }
}
