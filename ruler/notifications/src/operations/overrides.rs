//! Adds and deletes the overrides of schedules.

use tricord_alert_routing::ScheduleOverride;
use tricord_model::format_timestamp;

use super::override_renames::OverrideResolver;
use super::{Transaction, check_author};
use crate::error::Error;
use crate::history::{EventKind, HistoryEvent};
use crate::state::RecordTable;

const MAX_OVERRIDES: usize = 2_000;
const MAX_TOTAL_BYTES: usize = 1 << 20;

/// Returns whether the overrides use more than half of one of their limits.
pub(super) fn is_half_full(overrides: &RecordTable<ScheduleOverride>) -> bool {
    overrides.count() > MAX_OVERRIDES / 2 || overrides.bytes() > MAX_TOTAL_BYTES / 2
}

/// Stores a new override and returns it. This function sets `created_ms`.
pub(crate) fn add_override(
    transaction: &mut Transaction,
    mut entry: ScheduleOverride,
) -> Result<ScheduleOverride, Error> {
    check_author(&entry.created_by, &entry.comment)?;
    let (config, overrides) = (&transaction.config.on_call, &transaction.state.overrides);
    if !config.schedules.contains_key(&entry.schedule) {
        return Err(Error::NotFound(format!(
            "schedule {:?} is not in the on-call configuration",
            entry.schedule
        )));
    }
    if let Some(unknown) =
        entry.replaces.iter().chain([&entry.person]).find(|name| !config.people.contains_key(*name))
    {
        return Err(Error::Invalid(format!("person {unknown:?} is not in the on-call configuration")));
    }
    if entry.end_ms <= entry.start_ms.max(transaction.now_ms) {
        return Err(Error::Invalid(
            "the end of an override must be after its start and in the future".to_owned(),
        ));
    }
    if overrides.count() >= MAX_OVERRIDES || overrides.bytes() >= MAX_TOTAL_BYTES {
        return Err(Error::Limit(format!(
            "the tenant has reached the limit of {MAX_OVERRIDES} overrides or {} MiB of overrides; delete some",
            MAX_TOTAL_BYTES >> 20
        )));
    }
    // The newest override wins, even if the clock of another proxy is ahead.
    entry.created_ms =
        overrides.values().map(|other| other.created_ms + 1).fold(transaction.now_ms, i64::max);
    transaction.record(event(EventKind::OverrideCreated, &entry, &entry.created_by));
    transaction.state.overrides.put(&entry.id, entry.clone());
    // The lease holder may have another configuration, so the signatures must come from this one.
    OverrideResolver::new(&transaction.config).update(&mut transaction.state, &entry);
    Ok(entry)
}

pub(crate) fn delete_override(transaction: &mut Transaction, id: &str, actor: &str) -> Result<(), Error> {
    check_author(actor, "")?;
    let entry = transaction.state.overrides.get(id).cloned();
    let entry = entry.ok_or_else(|| Error::NotFound("override not found".to_owned()))?;
    transaction.record(event(EventKind::OverrideDeleted, &entry, actor));
    transaction.state.overrides.remove(id);
    Ok(())
}

fn event(kind: EventKind, entry: &ScheduleOverride, actor: &str) -> HistoryEvent {
    HistoryEvent {
        schedule: entry.schedule.clone(),
        person: entry.person.clone(),
        actor: actor.to_owned(),
        message: format!(
            "from {} until {}",
            format_timestamp(entry.start_ms),
            format_timestamp(entry.end_ms)
        ),
        ..HistoryEvent::new(kind)
    }
}
