//! The queries of profiles that data nodes evaluate.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tricord_model::{DeletionSpec, Labels, Matcher};

use crate::interner::FrameDetail;
use crate::profile::{Profile, ProfileId, SpanRef};
use crate::profile_type::{PROFILE_TYPE_LABEL, ProfileType};

/// Selects profiles and their rows. All conditions must hold, and an empty list or set is no condition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProfileSelector {
    /// The type, or `None` for all types.
    pub profile_type: Option<ProfileType>,
    /// A series is selected if it satisfies all matchers of at least one list.
    pub matchers: Vec<Vec<Matcher>>,
    /// The earliest start of a profile in milliseconds, inclusive.
    pub start_ms: i64,
    /// The latest start of a profile in milliseconds, inclusive.
    pub end_ms: i64,
    /// Selects the profiles of these uploads.
    pub profile_ids: BTreeSet<ProfileId>,
    /// Selects the rows of these spans. Only operations that read rows apply it.
    pub span_ids: BTreeSet<[u8; 8]>,
    /// Selects the rows of these traces. Only operations that read rows apply it.
    pub trace_ids: BTreeSet<[u8; 16]>,
    /// The spans of `trace_ids`, which select the rows that have no trace ID. The proxy sets this.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub trace_span_ids: BTreeSet<[u8; 8]>,
    /// Whether the profiles are levels, and totals should list each of them. The proxy sets this. Older data
    /// nodes ignore it, and older proxies cannot decode such a result.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lists_snapshots: bool,
    /// The factor for the rows of each series in a call tree; empty if all series have the same weight.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub level_weights: BTreeMap<u64, u32>,
}

impl From<&DeletionSpec> for ProfileSelector {
    fn from(deletion: &DeletionSpec) -> Self {
        Self { matchers: deletion.selectors.clone(), ..Self::new(deletion.start_ms, deletion.end_ms) }
    }
}

impl ProfileSelector {
    /// Selects all profiles in a time range.
    #[must_use]
    pub fn new(start_ms: i64, end_ms: i64) -> Self {
        Self {
            profile_type: None,
            matchers: Vec::new(),
            start_ms,
            end_ms,
            profile_ids: BTreeSet::new(),
            span_ids: BTreeSet::new(),
            trace_ids: BTreeSet::new(),
            trace_span_ids: BTreeSet::new(),
            lists_snapshots: false,
            level_weights: BTreeMap::new(),
        }
    }

    /// Returns whether the selected type is a [level](ProfileType::is_level).
    #[must_use]
    pub fn is_level(&self) -> bool {
        self.lists_snapshots || self.profile_type.as_ref().is_some_and(ProfileType::is_level)
    }

    /// Returns whether a series has the selected type and satisfies the matchers.
    #[must_use]
    pub fn matches_series(&self, labels: &Labels) -> bool {
        let is_match = |matcher: &Matcher| matcher.matches(labels.get(&matcher.name).unwrap_or(""));
        self.profile_type.as_ref().is_none_or(|id| labels.get(PROFILE_TYPE_LABEL) == Some(id.as_str()))
            && (self.matchers.is_empty() || self.matchers.iter().any(|list| list.iter().all(is_match)))
    }

    /// Returns whether a profile of a matching series is selected.
    #[must_use]
    pub fn matches_profile(&self, time_ms: i64, id: ProfileId) -> bool {
        (self.start_ms..=self.end_ms).contains(&time_ms)
            && (self.profile_ids.is_empty() || self.profile_ids.contains(&id))
    }

    /// Returns whether only the rows of certain spans or traces are selected.
    #[must_use]
    pub fn has_span_filter(&self) -> bool {
        !self.span_ids.is_empty() || !self.trace_ids.is_empty()
    }

    /// Returns whether the rows of a span are selected.
    #[must_use]
    pub fn matches_span(&self, span: &SpanRef) -> bool {
        let is_in_trace = match span.trace_id.0 {
            _ if self.trace_ids.is_empty() => true,
            id if id == [0; 16] => self.trace_span_ids.contains(&span.span_id),
            id => self.trace_ids.contains(&id),
        };
        is_in_trace && (self.span_ids.is_empty() || self.span_ids.contains(&span.span_id))
    }

    /// Removes the rows that the span filter excludes. Returns `false` if there is a filter and no row passes
    /// it, in which case the profile is not selected.
    pub fn filter_rows(&self, profile: &mut Profile) -> bool {
        if !self.has_span_filter() {
            return true;
        }
        profile.retain_spans(|span| self.matches_span(span));
        !profile.rows.is_empty()
    }
}

/// A query of profiles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProfileQuery {
    /// The profiles to read.
    pub selector: ProfileSelector,
    /// The result to compute.
    pub operation: ProfileOperation,
}

/// The computation of a query. Each variant returns the [`ProfileResult`](crate::ProfileResult) variant of
/// the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProfileOperation {
    /// Lists distinct label sets. Projecting on one label lists its values.
    Series {
        /// The labels to keep; empty for all labels.
        label_names: Vec<String>,
    },
    /// Lists label names.
    LabelNames,
    /// Lists the newest profiles.
    Headers {
        /// Maximum number of profiles.
        limit: u64,
    },
    /// Adds up the totals of profiles by group and step.
    Totals {
        /// The labels that identify a group; empty for one group.
        group_by: Vec<String>,
        /// The length of a step in milliseconds. The first step begins at the start of the time range.
        step_ms: i64,
    },
    /// Merges rows into a call tree.
    Merge {
        /// The fields that distinguish frames.
        detail: FrameDetail,
    },
    /// Returns whole profiles.
    Raw,
}
