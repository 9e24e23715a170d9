//! Log retention rules, which expire matching records earlier than the rest of a tenant's data.
//!
//! Expired records are treated as deleted. A query hides them, using the cutoff times that its fragment
//! carries. Compaction and cleanup drop them once the rule's cutoff in the shard's expiry entry has passed an
//! entire generation. The generation then records the rule, so that it is not searched again.

use std::sync::Arc;

use tricord_model::codec::{CodecError, Reader as ByteReader, Writer};
use tricord_model::{DeletionSpec, ExpiredLogs, Tenant};

use super::parse_log_query;
use crate::Error;
use crate::generation::GenerationReader;
use crate::keys::{self, KeySection};
use crate::tombstone::Tombstone;

/// The format version of a generation's list of applied rules.
const VERSION: u8 = 1;

/// Converts retention rules to tombstones that delete all certain matches before each rule's cutoff.
pub(crate) fn to_tombstones(tenant: &Tenant, rules: &[ExpiredLogs]) -> Result<Vec<Arc<Tombstone>>, Error> {
    let to_tombstone = |rule: &ExpiredLogs| {
        let log = parse_log_query(&rule.selector)
            .map_err(|reason| Error::Invalid(format!("retention_logs, {}: {reason}", rule.selector)))?;
        let start_ms = i64::MIN;
        let end_ms = rule.before_ms.saturating_sub(1);
        let log_query = Some(log.to_string());
        let deletion = DeletionSpec {
            selectors: vec![log.matchers],
            start_ms,
            end_ms,
            log_query,
            ..DeletionSpec::default()
        };
        Ok(Arc::new(Tombstone::from_retention_rule(tenant.clone(), deletion)))
    };
    rules.iter().map(to_tombstone).collect()
}

impl GenerationReader<'_> {
    /// Returns `deletes` without the retention rules that have already been applied to this generation.
    pub(crate) fn pending_tombstones(
        &self,
        deletes: &[Arc<Tombstone>],
    ) -> Result<Vec<Arc<Tombstone>>, Error> {
        let mut pending = deletes.to_vec();
        if pending.iter().any(|tombstone| tombstone.is_retention_rule())
            && let Some(applied) =
                self.get(keys::INDEX, &keys::section(self.prefix(), KeySection::LogRules))?
        {
            let applied = self.attribute_corruption(decode(&applied).map_err(Error::from))?;
            pending.retain(|tombstone| {
                !tombstone.is_retention_rule() || !applied.contains(&tombstone.deletion.log_query)
            });
        }
        Ok(pending)
    }
}

/// Encodes the queries of the rules that have been applied to a generation.
pub(super) fn encode(rules: &[Arc<Tombstone>]) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    let out = &mut Writer::new(&mut bytes);
    out.u64(rules.len() as u64);
    rules.iter().for_each(|rule| out.str(rule.deletion.log_query.as_deref().unwrap_or_default()));
    bytes
}

fn decode(bytes: &[u8]) -> Result<Vec<Option<String>>, CodecError> {
    let input = &mut ByteReader::new(bytes);
    if input.u8()? != VERSION {
        return Err(CodecError::Invalid(
            "list of applied retention rules has an unknown format version; it may have been written by \
             a newer Tricord version",
        ));
    }
    (0..input.count(1)?).map(|_| Ok(Some(input.str()?.to_owned()))).collect()
}
