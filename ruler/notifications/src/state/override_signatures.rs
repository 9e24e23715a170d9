//! The record by which the schedule and the people of an override are recognized after they are renamed.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Describes a schedule or a person, as of the last configuration that had it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NameSignature {
    /// Digests of its properties, apart from the name. Empty if it cannot be recognized.
    pub(crate) properties: BTreeSet<String>,
    /// Whether it could be paged. That is false for a schedule that no chain uses.
    pub(crate) is_used: bool,
    /// Digests of the other names that shared a property, and therefore are not a new name for it.
    pub(crate) lookalikes: BTreeSet<String>,
}

/// The signatures of the names in an override.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OverrideSignatures {
    pub(crate) schedule: NameSignature,
    pub(crate) person: NameSignature,
    pub(crate) replaces: NameSignature,
}
