//! Ends the series of a group that has been removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tricord_model::{Labels, STALE_NAN, Sample};
use tricord_runtime::now_ms;

use super::{ActiveGroup, GroupRunner, MAX_SLEEP};
use crate::group_status::GroupStatus;

impl GroupRunner {
    /// Writes stale markers for the series of a removed group. Waits two intervals first and skips the series
    /// that another group has continued, as happens after a rename.
    pub(super) async fn mark_series_stale(&mut self, group: ActiveGroup) {
        let end_ms = group.schedule.after(group.schedule.after(group.last_eval_ms));
        loop {
            let remaining_ms = end_ms.saturating_sub(now_ms());
            if remaining_ms <= 0 {
                break;
            }
            let wait = Duration::from_millis(remaining_ms.unsigned_abs()).min(MAX_SLEEP);
            if tokio::time::timeout(wait, self.shutdown.cancelled()).await.is_ok() {
                return;
            }
        }

        let key = &self.evaluator.key;
        let other_groups: Vec<Arc<GroupStatus>> = {
            let statuses = self.evaluator.context.statuses.read();
            let other_groups = statuses.iter().filter(|(other_key, status_cell)| {
                other_key.tenant == key.tenant && !Arc::ptr_eq(status_cell, &self.status_cell)
            });
            other_groups.filter_map(|(_, status_cell)| status_cell.get()).collect()
        };
        let continued: BTreeSet<&Labels> =
            other_groups.iter().flat_map(|status| status.state.series()).collect();

        let t_ms = group.state.query_time_ms(end_ms);
        let orphaned = group.state.series().filter(|labels| !continued.contains(labels));
        let markers = orphaned.map(|labels| (labels.clone(), Sample::float(t_ms, STALE_NAN))).collect();
        if let Err(reason) = self.evaluator.write(markers).await {
            tracing::debug!(group = %key, reason, "failed to write stale markers for a removed rule group");
        }
    }
}
