//! Groups of rules: read, changed, and shared with the other processes that evaluate them.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind, Metadata};

use super::Cluster;
use super::leases::{Lender, RuleLeases, TRY_TIMEOUT};
use crate::rules::{RuleGroups, RuleKey};

/// What this process knows of the rules.
#[derive(Default)]
pub(super) struct Known {
    /// The newest revision that metadata has told of.
    pub(super) revision: Arc<watch::Sender<u64>>,
    /// What was read last.
    groups: Mutex<Arc<RuleGroups>>,
}

impl Cluster {
    /// All groups of rules, as they are now. Only what has changed since the last call is sent.
    ///
    /// # Errors
    /// The last failure when no leader answered within `limit`.
    pub async fn rule_groups(&self, limit: Duration) -> Result<Arc<RuleGroups>, Error> {
        let known = self.0.rules.groups.lock().clone();
        let request =
            pb::RuleGroupsRequest { cluster_id: self.cluster_id(limit).await?, revision: known.revision };
        let ask = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.rule_groups(request).await }
        };
        let news = self.ask(limit, ask).await?;
        if news.revision == known.revision {
            return Ok(known);
        }
        let whole = news.whole;
        let groups = Arc::new(known.with(news)?);
        let mut last = self.0.rules.groups.lock();
        if whole || last.revision < groups.revision {
            last.clone_from(&groups);
        }
        Ok(groups)
    }

    /// Tells within a moment when a group of rules has changed, or who evaluates them, by the revision that
    /// [`Cluster::rule_groups`] has then. 0 until the first word.
    #[must_use]
    pub fn rules_changed(&self) -> watch::Receiver<u64> {
        self.0.rules.revision.subscribe()
    }

    /// Puts a group of rules in place, or removes it where there is no text; answers its revision, 0 where it is gone. With
    /// `expected`, only if the group has that revision now, 0 for one that is not there. A group that already is as wanted
    /// stays, whatever was expected: the first answer may have been lost. The text is not looked at.
    ///
    /// # Errors
    /// `Conflict` where the group has another revision, and while builds are mixed; `Limit` where it is too large, or there
    /// are too many; `Invalid` for names that cannot be; or the last failure when no leader answered within `limit`.
    pub async fn set_rule_group(
        &self,
        key: &RuleKey,
        expected: Option<u64>,
        text: Option<&str>,
        limit: Duration,
    ) -> Result<u64, Error> {
        let request = pb::SetRuleGroupRequest {
            cluster_id: self.cluster_id(limit).await?,
            key: Some(key.to_proto()),
            expected,
            text: text.map(str::to_owned),
        };
        let ask = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.set_rule_group(request).await }
        };
        Ok(self.ask(limit, ask).await?.revision)
    }

    /// Takes part in the evaluation of rules, as the process that others can ask for its rules at this `host:port`. Live
    /// processes share the buckets evenly, and no bucket is with two of them at any time. Must be called within a tokio
    /// runtime.
    ///
    /// # Errors
    /// `Unavailable` for a fixed cluster: it has nobody who lends.
    pub fn rule_leases(&self, address: &str) -> Result<RuleLeases, Error> {
        let members = self.members()?.separate(TRY_TIMEOUT);
        Ok(Lender::new(self.clone(), members, address).start())
    }

    /// The cluster's id, once a map has come: groups of another cluster are not for this process.
    async fn cluster_id(&self, limit: Duration) -> Result<String, Error> {
        self.members()?;
        let map = self.wait_for(limit, |map| !map.cluster_id.is_empty()).await;
        let none = |_| Error::new(ErrorKind::Unavailable, "the cluster has no shard map yet");
        Ok(map.map_err(none)?.cluster_id.clone())
    }
}
