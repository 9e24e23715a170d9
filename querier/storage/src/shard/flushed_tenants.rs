//! Cache of the tenants that have flushed data in a shard. The series registry cannot list them, because a
//! tenant may have no active series.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::Tenant;

use crate::keys::GenerationId;

/// The tenants in a shard's generations. Generations are immutable, so each is read once.
#[derive(Clone, Default)]
pub(crate) struct FlushedTenants {
    pub(crate) scanned: BTreeSet<GenerationId>,
    /// The newest generation with data of each tenant, which retention removes last.
    pub(crate) newest: BTreeMap<Tenant, GenerationId>,
}

impl FlushedTenants {
    pub(crate) fn names(&self) -> impl Iterator<Item = &Tenant> {
        self.newest.keys()
    }
}
