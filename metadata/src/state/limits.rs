//! Per-tenant limits that override the settings.

use tricord_model::LimitOverrides;
use tricord_wire::ErrorKind;

use super::{ClusterState, CommandReply, rejected};

/// Maximum number of tenants with overrides. Every shard map contains all of them.
pub(super) const MAX_TENANT_OVERRIDES: usize = 4096;

impl ClusterState {
    pub(super) fn set_limits(
        &mut self,
        tenant: String,
        limits: &LimitOverrides,
        clear: bool,
    ) -> CommandReply {
        let before = self.limits.get(&tenant).cloned().unwrap_or_default();
        let mut after = if clear { LimitOverrides::default() } else { before.clone() };
        after.overlay(limits);
        if after == before {
            return CommandReply::Done;
        }

        if after.is_empty() {
            self.limits.remove(&tenant);
        } else if self.limits.len() >= MAX_TENANT_OVERRIDES && !self.limits.contains_key(&tenant) {
            let message = format!(
                "the maximum of {MAX_TENANT_OVERRIDES} tenants with limit overrides has been reached"
            );
            return rejected(ErrorKind::Limit, message);
        } else {
            self.limits.insert(tenant, after);
        }

        self.version += 1;
        CommandReply::Done
    }
}
