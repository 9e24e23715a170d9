//! Log retention rules, which expire matching records earlier than the rest of a tenant's data.
//!
//! Expired records are treated as deleted. A query hides them, using the cutoff times that its fragment
//! carries. Compaction and cleanup drop them once a rule's cutoff has passed an entire generation. The
//! generation then records the rule, so that it is not searched for matching records again.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use tricord_logql::ast::{Expr, LogExpr};
use tricord_logql::pipeline::{Needs, Pipeline};
use tricord_model::codec::{CodecError, Reader as Input, Writer};
use tricord_model::logs::LogsChunk;
use tricord_model::{Deletion, PastLogs, Tenant};

use super::Deletes;
use super::deletes::concerns;
use super::table::without;
use crate::metrics::deletes::Tombstone;
use crate::signal::Signal;
use crate::store_core::StoreCore;
use crate::window::cache::ReadCache;
use crate::window::compact::ShardSources;
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, Section};
use crate::{Error, Reader};

/// The format version of a generation's list of applied rules.
const VERSION: u8 = 1;

/// Parses and validates the LogQL query of a log retention rule.
///
/// # Errors
/// A message that explains why the query is invalid.
pub fn read_rule(selector: &str) -> Result<LogExpr, String> {
    match tricord_logql::parse(selector).map_err(|error| error.0)? {
        Expr::Log(log) => Pipeline::new(&log, None, &Needs::All, 0).map(|_| log).map_err(|error| error.0),
        Expr::Metric(_) => Err("it must select lines, not numbers".to_owned()),
    }
}

/// Converts retention rules to tombstones that delete all matching records before each rule's cutoff.
fn deletes(tenant: &Tenant, past: &[PastLogs]) -> Result<Vec<Arc<Tombstone>>, Error> {
    let delete = |past: &PastLogs| {
        let log = read_rule(&past.selector)
            .map_err(|why| Error::Invalid(format!("retention_logs, {}: {why}", past.selector)))?;
        let (start_ms, end_ms, logs) = (i64::MIN, past.before_ms.saturating_sub(1), Some(log.to_string()));
        let deletion =
            Deletion { selectors: vec![log.matchers], start_ms, end_ms, logs, ..Deletion::default() };
        Ok(Arc::new(Tombstone::of_rule(tenant.clone(), deletion)))
    };
    past.iter().map(delete).collect()
}

impl Reader {
    /// Makes the reader hide the log records that `rules` have expired.
    ///
    /// # Errors
    /// [`Error::Invalid`] if a rule's query is invalid.
    pub fn without_logs(mut self, past: &[PastLogs]) -> Result<Self, Error> {
        self.past_logs = deletes(&self.tenant, past)?;
        Ok(self)
    }

    /// Returns an in-memory chunk without its expired records, or `None` if all have expired. This is rarely
    /// needed, because usually only late records are that old.
    pub(super) fn not_past(&self, chunk: Arc<LogsChunk>) -> Result<Option<Arc<LogsChunk>>, Error> {
        let hides = |one: &&Arc<Tombstone>| {
            let mut streams = chunk.streams().iter();
            streams.any(|stream| concerns(&one.deletion, &stream.labels, stream.min_ns, stream.max_ns))
        };
        let hiding: Vec<_> = self.past_logs.iter().filter(hides).cloned().collect();
        if hiding.is_empty() { Ok(Some(chunk)) } else { without(&chunk, &mut Deletes::new(&hiding)?) }
    }
}

impl GenerationReader<'_> {
    /// Returns `deletes` without the retention rules that have already been applied to this generation.
    pub(super) fn not_carried_out(&self, deletes: &[Arc<Tombstone>]) -> Result<Vec<Arc<Tombstone>>, Error> {
        let mut left = deletes.to_vec();
        if left.iter().any(|one| one.is_of_rule())
            && let Some(noted) = self.get(keys::INDEX, &keys::section(self.prefix(), Section::LogRules))?
        {
            let noted = self.told(decode(&noted).map_err(Error::from))?;
            left.retain(|one| !one.is_of_rule() || !noted.contains(&one.deletion.logs));
        }
        Ok(left)
    }
}

/// Returns tombstones for the tenant's retention rules that have expired all matching records before
/// `end_ms`.
pub(super) fn past_logs(
    core: &StoreCore,
    tenant: &Tenant,
    end_ms: i64,
    now_ms: i64,
) -> Result<Vec<Arc<Tombstone>>, Error> {
    // Allow a margin for queries that started earlier or use a slower clock.
    let now_ms = now_ms.saturating_sub(core.config.window_ms);
    let mut past = core.config.retention.past_logs(tenant, now_ms);
    past.retain(|rule| rule.before_ms >= end_ms);
    deletes(tenant, &past)
}

/// Returns whether a shard's generations, which end before `end_ms`, have streams with expired records.
pub(crate) fn has_past_logs(
    core: &StoreCore,
    part: &ShardSources,
    end_ms: i64,
    now_ms: i64,
) -> Result<bool, Error> {
    if core.config.retention.log_rules().is_empty() {
        return Ok(false);
    }
    let (cache, bytes) = (ReadCache::new(0, 0), AtomicU64::new(0));
    for tenant in part.tenants(core.source())? {
        let past = past_logs(core, &tenant, end_ms, now_ms)?;
        for of in part.sources.iter().filter(|(_, listed)| listed.records[Signal::Logs] > 0) {
            let disk =
                GenerationReader::new(core.read_context(), &cache, *of, part.handle.id, &tenant, &bytes);
            for one in disk.not_carried_out(&past)? {
                if disk.has_logs_of(&one.deletion)? {
                    return Ok(true);
                }
            }
        }
    }
    Ok(false)
}

/// Encodes the queries of the rules that have been applied to a generation.
pub(super) fn encode(rules: &[Arc<Tombstone>]) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    let out = &mut Writer::new(&mut bytes);
    out.u64(rules.len() as u64);
    rules.iter().for_each(|rule| out.str(rule.deletion.logs.as_deref().unwrap_or_default()));
    bytes
}

fn decode(bytes: &[u8]) -> Result<Vec<Option<String>>, CodecError> {
    let input = &mut Input::new(bytes);
    if input.u8()? != VERSION {
        return Err(CodecError::Invalid(
            "a list of rules has an unknown version: it may be of a newer build",
        ));
    }
    (0..input.count(1)?).map(|_| Ok(Some(input.str()?.to_owned()))).collect()
}
