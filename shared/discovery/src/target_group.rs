//! Target groups, the format of static, file and HTTP discovery.

use std::sync::Arc;

use serde::Deserialize;
use tricord_relabel::LabelSet;

use crate::null;

pub(crate) const ADDRESS_LABEL: &str = "__address__";
/// Limits the labels of one [`TargetList`]. Every target gets a copy of the labels that it shares with others,
/// so a small input can need much more memory.
const MAX_LABEL_BYTES: usize = 256 << 20;
/// The approximate memory of a label in addition to its name and value.
const LABEL_OVERHEAD_BYTES: usize = 64;

/// Targets that share labels. The capitalized keys are those of Go structs without JSON tags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TargetGroup {
    /// The addresses, usually `HOST:PORT`. They are not validated, because relabeling may still rewrite them.
    #[serde(deserialize_with = "null::string_list", alias = "Targets")]
    pub targets: Vec<String>,
    /// The labels of every target.
    #[serde(deserialize_with = "null::string_map", alias = "Labels")]
    pub labels: LabelSet,
}

/// Builder for a list of targets whose memory is limited.
#[derive(Default)]
pub(crate) struct TargetList {
    targets: Vec<Arc<LabelSet>>,
    label_bytes: usize,
}

impl TargetList {
    /// Adds a target, or fails if the list becomes too large.
    pub(crate) fn push(&mut self, labels: LabelSet) -> Result<(), String> {
        self.label_bytes +=
            labels.iter().map(|(name, value)| name.len() + value.len() + LABEL_OVERHEAD_BYTES).sum::<usize>();
        if self.label_bytes > MAX_LABEL_BYTES {
            return Err(format!("the labels of all targets exceed the limit of {MAX_LABEL_BYTES} bytes"));
        }

        self.targets.push(Arc::new(labels));
        Ok(())
    }

    pub(crate) fn into_targets(self) -> Vec<Arc<LabelSet>> {
        self.targets
    }
}

/// Returns the labels of each target: those of its group that are not empty, `__address__` and `meta_label`.
pub(crate) fn expand_groups(
    groups: Vec<TargetGroup>,
    meta_label: Option<(&str, &str)>,
) -> Result<Vec<Arc<LabelSet>>, String> {
    let mut targets = TargetList::default();
    for mut group in groups {
        group.labels.retain(|_, value| !value.is_empty());
        group.labels.extend(meta_label.map(|(name, value)| (name.to_owned(), value.to_owned())));

        for address in group.targets {
            let mut labels = group.labels.clone();
            labels.insert(ADDRESS_LABEL.to_owned(), address);
            targets.push(labels)?;
        }
    }
    Ok(targets.into_targets())
}
