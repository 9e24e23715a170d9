//! Log records that rules keep for a shorter time than the rest of their tenant's data.
//!
//! What is past counts as deleted. A query hides it, up to a time that comes with the query. Merges and cleaning leave it out
//! of a generation once a rule goes for all of its time, and note that there: nobody looks for it again.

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

/// The layout's version of what a generation notes.
const VERSION: u8 = 1;

/// Reads the query of a rule for log records.
///
/// # Errors
/// Why it is none.
pub fn read_rule(selector: &str) -> Result<LogExpr, String> {
    match tricord_logql::parse(selector).map_err(|error| error.0)? {
        Expr::Log(log) => Pipeline::new(&log, None, &Needs::All, 0).map(|_| log).map_err(|error| error.0),
        Expr::Metric(_) => Err("it must select lines, not numbers".to_owned()),
    }
}

/// Deletes that stand for what is past.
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
    /// Hides log records that are past before the rest of the tenant's data.
    ///
    /// # Errors
    /// [`Error::Invalid`] where a query cannot be read.
    pub fn without_logs(mut self, past: &[PastLogs]) -> Result<Self, Error> {
        self.past_logs = deletes(&self.tenant, past)?;
        Ok(self)
    }

    /// What of a chunk in memory is not past; none where nothing is left. Few are that old: mostly they came late.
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
    /// Those of some deletes that may still hide something here: not the rules that were carried out.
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

/// Returns tombstones for the tenant's retention rules that have expired all matching records before `end_ms`.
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

/// What a generation notes of rules that are carried out in it: their queries.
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
