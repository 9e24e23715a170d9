//! Rule actions that change a record's stream labels or move fields between labels and metadata.

use std::collections::BTreeMap;

use crate::decode::labels::short;
use crate::decode::logs::{LEVEL, Pairs, SERVICE_NAME, UNKNOWN_SERVICE, is_name, level, name_service, tidy};

/// A validated relabeling action.
#[derive(Clone, Debug)]
pub(super) enum Relabel {
    /// The labels to set, and the log level that they imply.
    Set(BTreeMap<String, String>, Option<String>),
    /// Maps old label names to new names.
    Rename(BTreeMap<String, String>),
    Drop(Vec<String>),
    ToMetadata(Vec<String>),
    ToLabels(Vec<String>),
}

/// A record's labels and metadata after relabeling.
pub(super) struct Relabelled<'a> {
    pub(super) stream: Pairs<'a>,
    pub(super) metadata: Pairs<'a>,
}

/// Rejects invalid field names, which could never match.
pub(super) fn check_names<'a>(names: impl IntoIterator<Item = &'a String>) -> Result<(), String> {
    match names.into_iter().find(|name| !is_name(name)) {
        Some(name) => {
            Err(format!("{:?} is no field: names have letters, digits and \"_\" for all else", short(name)))
        }
        None => Ok(()),
    }
}

impl Relabel {
    pub(super) fn set(mut labels: BTreeMap<String, String>) -> Result<Self, String> {
        check_names(labels.keys())?;
        if let Some((name, _)) = labels.iter().find(|(_, value)| value.is_empty()) {
            return Err(format!("label {name:?} gets no value: drop_labels takes labels away"));
        }
        // Every record has `detected_level` in its metadata, so setting it as a label would duplicate it.
        let level = labels.remove(LEVEL).or_else(|| {
            let pairs: Pairs<'_> = labels.iter().map(|(name, value)| (&**name, &**value)).collect();
            level::said(&pairs).map(str::to_owned)
        });
        Ok(Self::Set(labels, level))
    }

    pub(super) fn rename(names: BTreeMap<String, String>) -> Result<Self, String> {
        check_names(names.iter().flat_map(|(from, to)| [from, to]))?;
        Ok(Self::Rename(names))
    }

    /// Validates `names` and wraps them in `variant`.
    pub(super) fn of(names: Vec<String>, change: fn(Vec<String>) -> Self) -> Result<Self, String> {
        check_names(&names)?;
        Ok(change(names))
    }

    /// Returns the record's new labels and metadata, or `None` if they are unchanged.
    pub(super) fn run<'a>(
        &'a self,
        stream: &[(&'a str, &'a str)],
        metadata: &[(&'a str, &'a str)],
    ) -> Option<Relabelled<'a>> {
        let (mut labels, mut own) = (stream.to_vec(), metadata.to_vec());
        match self {
            Self::Set(set, level) => {
                labels.extend(set.iter().map(|(name, value)| (&**name, &**value)));
                own.extend(level.as_deref().map(|level| (LEVEL, level)));
            }
            Self::Rename(names) => {
                labels.retain(|(name, _)| !names.contains_key(*name));
                let renamed = stream.iter().filter_map(|(name, value)| Some((&**names.get(*name)?, *value)));
                labels.extend(renamed);
            }
            Self::Drop(names) => labels.retain(|(name, _)| !names.iter().any(|dropped| dropped == name)),
            Self::ToMetadata(names) => shift(names, &mut labels, &mut own),
            Self::ToLabels(names) => shift(names, &mut own, &mut labels),
        }
        tidy(&mut labels);
        tidy(&mut own);
        if labels == stream && own == metadata {
            return None;
        }
        // The new labels may identify a service that was unknown before.
        labels.retain(|label| *label != (SERVICE_NAME, UNKNOWN_SERVICE));
        name_service(&mut labels);
        Some(Relabelled { stream: labels, metadata: own })
    }
}

/// Moves the named fields. To avoid losing data, a field stays if `to` has a different value for its name.
fn shift<'a>(names: &[String], from: &mut Pairs<'a>, to: &mut Pairs<'a>) {
    from.retain(|field| {
        let is_free = to.iter().all(|(name, value)| *name != field.0 || *value == field.1);
        let moves = is_free && names.iter().any(|name| name == field.0);
        if moves {
            to.push(*field);
        }
        !moves
    });
}
