//! RPC handlers for reading and changing rule groups, and for leases on their evaluation.

use std::time::Instant;

use tricord_metadata_client::RuleKey;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use super::requests::MAX_STRING_BYTES;
use super::{MetadataMember, log_command};
use crate::state::{CommandReply, MetadataCommand, RuleGroupChange, RuleState};

impl MetadataMember {
    pub(super) async fn fetch_rule_groups(
        &self,
        request: &pb::RuleGroupsRequest,
    ) -> Result<pb::RuleGroupsResponse, Error> {
        let group = self.require_leader()?;
        self.check_cluster(&request.cluster_id)?;
        group.ensure_linearizable().await?;
        self.require_open_store()?;
        Ok(changes_since(&self.state().rules, request.revision))
    }

    pub(super) async fn update_rule_group(&self, request: pb::SetRuleGroupRequest) -> Result<u64, Error> {
        let group = self.require_leader()?;
        self.check_cluster(&request.cluster_id)?;

        let key = RuleKey::from_proto(request.key)?;
        let is_valid_name = |name: &str| {
            !name.is_empty() && name.len() <= MAX_STRING_BYTES && !name.contains(char::is_control)
        };
        if !is_valid_name(&key.namespace) || !is_valid_name(&key.group) {
            let message = format!(
                "namespace and rule group names must have 1 to {MAX_STRING_BYTES} bytes and no control \
                 characters"
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }

        // Serialize changes, so that concurrent requests cannot exceed the limits together.
        let _guard = self.rules_lock.lock().await;
        if let Some(text) = &request.text {
            self.state().rules.check_limits(&key, text)?;
        }

        let change = RuleGroupChange { key, expected: request.expected, text: request.text.map(Into::into) };
        match group.write(MetadataCommand::Rules(change)).await? {
            CommandReply::Revision(revision) => Ok(revision),
            _ => Err(Error::internal("unexpected reply to a rule group change")),
        }
    }

    pub(super) async fn grant_rule_leases(
        &self,
        request: &pb::LeaseRulesRequest,
    ) -> Result<pb::LeaseRulesResponse, Error> {
        self.step_down_if_superseded(&request.cluster_id, request.map_version)?;
        let group = self.require_leader()?;
        self.check_cluster(&request.cluster_id)?;

        let is_valid = |value: &str| !value.is_empty() && value.len() <= MAX_STRING_BYTES;
        if !is_valid(&request.ruler) || !is_valid(&request.address) {
            let message = format!("a ruler's ID and address must each have 1 to {MAX_STRING_BYTES} bytes");
            return Err(Error::new(ErrorKind::Invalid, message));
        }

        // Confirm leadership for every request, because this member may have been paused for longer than a
        // lease.
        group.ensure_linearizable().await?;
        let term = group.leader_status().term;
        group.require_leader()?;

        loop {
            let (response, command) = {
                let mut manager = self.ruler_leases.lock();
                let state = self.state();
                let now = Instant::now();
                let response = manager.grant_leases(&state, term, request, now);
                let rulers_changed = request.leaving || !state.rules.rulers.contains_key(&request.ruler);
                (response, rulers_changed.then(|| manager.tick(&state, term, now)).flatten())
            };

            // Write the command here, because the leader loop may not run again if all roles are shutting
            // down together.
            let Some(command) = command else { return Ok(response) };
            log_command(&command, &self.state());
            group.write(command).await?;
        }
    }
}

/// Returns the changes after revision `since`, or all rule groups if those changes are no longer known.
fn changes_since(rules: &RuleState, since: u64) -> pb::RuleGroupsResponse {
    let revision = rules.revision;
    if since == revision {
        return pb::RuleGroupsResponse { revision, ..Default::default() };
    }

    let is_full_sync = !rules.has_history_since(since);
    let since = if is_full_sync { 0 } else { since };
    let groups = rules.groups.iter().filter(|(_, group)| group.revision > since);
    let groups = groups.map(|(key, group)| pb::RuleGroup {
        key: Some(key.to_proto()),
        revision: group.revision,
        text: group.text.to_string(),
    });

    let removed = rules
        .tombstones
        .iter()
        .filter(|(removed_in, key)| *removed_in > since && !rules.groups.contains_key(key));
    let rulers = rules.rulers.values().map(|ruler| pb::Ruler {
        address: ruler.address.clone(),
        buckets: ruler.buckets.keys().copied().collect(),
    });

    pb::RuleGroupsResponse {
        revision,
        whole: is_full_sync,
        groups: groups.collect(),
        removed: if is_full_sync { Vec::new() } else { removed.map(|(_, key)| key.to_proto()).collect() },
        rulers: rulers.collect(),
    }
}
