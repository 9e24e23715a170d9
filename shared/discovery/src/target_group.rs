//! The result of service discovery.

use serde::Deserialize;
use tricord_relabel::LabelSet;

/// Targets that share labels. This is the format of `static_configs` entries and of file discovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TargetGroup {
    /// The addresses, usually `HOST:PORT`. They are not validated, because relabeling may still rewrite them.
    pub targets: Vec<String>,
    /// The labels of every target, including the `__meta_` labels of the discovery mechanism.
    pub labels: LabelSet,
}
