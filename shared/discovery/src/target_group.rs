//! Target groups, the format of static, file and HTTP discovery.

use std::sync::Arc;

use serde::{Deserialize, Deserializer};
use tricord_relabel::LabelSet;

pub(crate) const ADDRESS_LABEL: &str = "__address__";
/// Limits the labels of one list of groups. Every target gets a copy of its group's labels, so a small
/// input can need much more memory.
const MAX_LABEL_BYTES: usize = 256 << 20;
/// The approximate memory of a label in addition to its name and value.
const LABEL_OVERHEAD_BYTES: usize = 64;

/// Targets that share labels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TargetGroup {
    /// The addresses, usually `HOST:PORT`. They are not validated, because relabeling may still rewrite them.
    #[serde(deserialize_with = "null_as_default")]
    pub targets: Vec<String>,
    /// The labels of every target.
    #[serde(deserialize_with = "null_as_default")]
    pub labels: LabelSet,
}

/// Accepts `null`, which Go programs write for an empty list or map.
fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    input: D,
) -> Result<T, D::Error> {
    Option::<T>::deserialize(input).map(Option::unwrap_or_default)
}

/// Returns the labels of each target: those of its group, `__address__` and `meta_label`.
pub(crate) fn expand_groups(
    groups: Vec<TargetGroup>,
    meta_label: Option<(&str, &str)>,
) -> Result<Vec<Arc<LabelSet>>, String> {
    let (mut targets, mut total_bytes) = (Vec::new(), 0);
    for mut group in groups {
        group.labels.extend(meta_label.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let group_bytes: usize =
            group.labels.iter().map(|(name, value)| name.len() + value.len() + LABEL_OVERHEAD_BYTES).sum();
        for address in group.targets {
            total_bytes += group_bytes + address.len() + LABEL_OVERHEAD_BYTES;
            if total_bytes > MAX_LABEL_BYTES {
                return Err(format!("the labels of all targets exceed the limit of {MAX_LABEL_BYTES} bytes"));
            }
            let mut labels = group.labels.clone();
            labels.insert(ADDRESS_LABEL.to_owned(), address);
            targets.push(Arc::new(labels));
        }
    }
    Ok(targets)
}
