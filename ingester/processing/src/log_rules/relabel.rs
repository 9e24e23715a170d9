//! Rule actions that change a record's stream labels or move fields between labels and metadata.

use std::collections::BTreeMap;

use crate::decode::labels::truncate_for_message;
use crate::decode::logs::{
    LEVEL_FIELD, LabelPairs, SERVICE_NAME, UNKNOWN_SERVICE, ensure_service_name, is_valid_label_name, level,
    normalize_pairs,
};

/// A validated relabeling action.
#[derive(Clone, Debug)]
pub(super) enum RelabelAction {
    /// The labels to set, and the log level that they imply.
    Set(BTreeMap<String, String>, Option<String>),
    /// Maps old label names to new names.
    Rename(BTreeMap<String, String>),
    Drop(Vec<String>),
    ToMetadata(Vec<String>),
    ToLabels(Vec<String>),
}

/// A record's labels and metadata after relabeling.
pub(super) struct RelabelResult<'a> {
    pub(super) stream: LabelPairs<'a>,
    pub(super) metadata: LabelPairs<'a>,
}

/// Rejects invalid field names, which could never match.
pub(super) fn check_names<'a>(names: impl IntoIterator<Item = &'a String>) -> Result<(), String> {
    match names.into_iter().find(|name| !is_valid_label_name(name)) {
        Some(name) => Err(format!(
            "invalid field name {:?}; use only letters, digits and \"_\" (in place of any other \
             character), and do not start with a digit",
            truncate_for_message(name)
        )),
        None => Ok(()),
    }
}

impl RelabelAction {
    pub(super) fn set(mut labels: BTreeMap<String, String>) -> Result<Self, String> {
        check_names(labels.keys())?;
        if let Some((name, _)) = labels.iter().find(|(_, value)| value.is_empty()) {
            return Err(format!("label {name:?} has an empty value; use drop_labels to remove a label"));
        }
        // Every record has `detected_level` in its metadata, so setting it as a label would duplicate it.
        let level = labels.remove(LEVEL_FIELD).or_else(|| {
            let pairs: LabelPairs<'_> = labels.iter().map(|(name, value)| (&**name, &**value)).collect();
            level::level_from_fields(&pairs).map(str::to_owned)
        });
        Ok(Self::Set(labels, level))
    }

    pub(super) fn rename(names: BTreeMap<String, String>) -> Result<Self, String> {
        check_names(names.iter().flat_map(|(from, to)| [from, to]))?;
        Ok(Self::Rename(names))
    }

    /// Validates `names` and wraps them in `variant`.
    pub(super) fn from_names(names: Vec<String>, variant: fn(Vec<String>) -> Self) -> Result<Self, String> {
        check_names(&names)?;
        Ok(variant(names))
    }

    /// Returns the record's new labels and metadata, or `None` if they are unchanged.
    pub(super) fn apply<'a>(
        &'a self,
        stream: &[(&'a str, &'a str)],
        metadata: &[(&'a str, &'a str)],
    ) -> Option<RelabelResult<'a>> {
        let mut labels = stream.to_vec();
        let mut new_metadata = metadata.to_vec();
        match self {
            Self::Set(set, level) => {
                labels.extend(set.iter().map(|(name, value)| (&**name, &**value)));
                new_metadata.extend(level.as_deref().map(|level| (LEVEL_FIELD, level)));
            }
            Self::Rename(names) => {
                labels.retain(|(name, _)| !names.contains_key(*name));
                let renamed = stream.iter().filter_map(|(name, value)| Some((&**names.get(*name)?, *value)));
                labels.extend(renamed);
            }
            Self::Drop(names) => labels.retain(|(name, _)| !names.iter().any(|dropped| dropped == name)),
            Self::ToMetadata(names) => move_fields(names, &mut labels, &mut new_metadata),
            Self::ToLabels(names) => move_fields(names, &mut new_metadata, &mut labels),
        }

        normalize_pairs(&mut labels);
        normalize_pairs(&mut new_metadata);
        if labels == stream && new_metadata == metadata {
            return None;
        }

        // The new labels may identify a service that was unknown before.
        labels.retain(|label| *label != (SERVICE_NAME, UNKNOWN_SERVICE));
        ensure_service_name(&mut labels);
        Some(RelabelResult { stream: labels, metadata: new_metadata })
    }
}

/// Moves the named fields. To avoid losing data, a field stays if `to` has a different value for its name.
fn move_fields<'a>(names: &[String], from: &mut LabelPairs<'a>, to: &mut LabelPairs<'a>) {
    from.retain(|field| {
        let has_no_conflict = to.iter().all(|(name, value)| *name != field.0 || *value == field.1);
        let should_move = has_no_conflict && names.iter().any(|name| name == field.0);
        if should_move {
            to.push(*field);
        }
        !should_move
    });
}
