//! RPC handlers for reading and changing rule groups, and for leases on their evaluation.

use std::time::Instant;

use tricord_metadata_client::RuleKey;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use super::calls::MAX_TEXT;
use super::{Member, announce};
use crate::state::{Command, Reply, RuleChange, Rules};

impl Member {
    pub(super) async fn tell_rules(
        &self,
        request: &pb::RuleGroupsRequest,
    ) -> Result<pb::RuleGroupsResponse, Error> {
        let group = self.leading()?;
        self.check_cluster(&request.cluster_id)?;
        group.catch_up().await?;
        Ok(news(&self.state().rules, request.revision))
    }

    pub(super) async fn change_rules(&self, request: pb::SetRuleGroupRequest) -> Result<u64, Error> {
        let group = self.leading()?;
        self.check_cluster(&request.cluster_id)?;
        self.check_level(&group)?;
        let key = RuleKey::from_proto(request.key)?;
        let is_name =
            |name: &str| !name.is_empty() && name.len() <= MAX_TEXT && !name.contains(char::is_control);
        if !is_name(&key.namespace) || !is_name(&key.group) {
            let text = format!(
                "a namespace and a group of rules need names of at most {MAX_TEXT} bytes in one line"
            );
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        // Serialize changes, so that concurrent requests cannot exceed the limits together.
        let _one = self.changing_rules.lock().await;
        if let Some(text) = &request.text {
            self.state().rules.check_room(&key, text)?;
        }
        let change = RuleChange { key, expected: request.expected, text: request.text.map(Into::into) };
        match group.write(Command::Rules(change)).await? {
            Reply::Revision(revision) => Ok(revision),
            _ => Err(Error::internal("a change of rules came to something else")),
        }
    }

    pub(super) async fn lend_rules(
        &self,
        request: &pb::LeaseRulesRequest,
    ) -> Result<pb::LeaseRulesResponse, Error> {
        self.give_way(&request.cluster_id, request.map_version)?;
        let group = self.leading()?;
        self.check_cluster(&request.cluster_id)?;
        self.check_level(&group)?;
        let is_text = |text: &str| !text.is_empty() && text.len() <= MAX_TEXT;
        if !is_text(&request.ruler) || !is_text(&request.address) {
            let text = format!("who evaluates rules needs an id and an address of at most {MAX_TEXT} bytes");
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        // Confirm leadership for every request, because this member may have been paused for longer than a
        // lease.
        group.catch_up().await?;
        let term = group.leadership().term;
        group.check_leads()?;
        loop {
            let (answer, decision) = {
                let mut keeper = self.rulers.lock();
                let (state, now) = (self.state(), Instant::now());
                let answer = keeper.answer(&state, term, request, now);
                let is_news = request.leaving || !state.rules.rulers.contains_key(&request.ruler);
                (answer, is_news.then(|| keeper.look(&state, term, now)).flatten())
            };
            // Write the command here, because the leader loop may not run again if all roles are shutting
            // down together.
            let Some(command) = decision else { return Ok(answer) };
            announce(&command, &self.state());
            group.write(command).await?;
        }
    }
}

/// Returns the changes after revision `since`, or all rule groups if those changes are no longer known.
fn news(rules: &Rules, since: u64) -> pb::RuleGroupsResponse {
    let revision = rules.revision;
    if since == revision {
        return pb::RuleGroupsResponse { revision, ..Default::default() };
    }
    let whole = !rules.remembers(since);
    let since = if whole { 0 } else { since };
    let groups = rules.groups.iter().filter(|(_, group)| group.revision > since);
    let groups = groups.map(|(key, group)| pb::RuleGroup {
        key: Some(key.to_proto()),
        revision: group.revision,
        text: group.text.to_string(),
    });
    let removed = rules.removed.iter().filter(|(at, key)| *at > since && !rules.groups.contains_key(key));
    let rulers = rules.rulers.values().map(|ruler| pb::Ruler {
        address: ruler.address.clone(),
        buckets: ruler.buckets.keys().copied().collect(),
    });
    pb::RuleGroupsResponse {
        revision,
        whole,
        groups: groups.collect(),
        removed: if whole { Vec::new() } else { removed.map(|(_, key)| key.to_proto()).collect() },
        rulers: rulers.collect(),
    }
}
