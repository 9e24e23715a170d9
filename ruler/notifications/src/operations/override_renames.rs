//! Carries overrides over a change of the configuration that renames their schedule or their people.
//!
//! Each override has [`OverrideSignatures`], by which a process finds the names in its own configuration. The lease
//! holder stores the result before it pages anyone. A rename is recognized in both directions, so the files can be
//! reverted, and the lease can move between proxies that have different files.
//!
//! A reload is rejected if an override cannot be carried over. A process that restarts has no other files, so it keeps
//! and reports the override, which applies again when its names return.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;
use tricord_alert_routing::ScheduleOverride;
use tricord_model::format_timestamp;

use super::Transaction;
use crate::config::TenantConfig;
use crate::digest::hex_digest;
use crate::error::Error;
use crate::state::{NameSignature, OverrideSignatures, RecordTable, TenantState};

const DIGEST_BYTES: usize = 4;
/// A name with more lookalikes cannot be recognized. This bounds the size of a signature.
const MAX_LOOKALIKES: usize = 32;
/// Maximum number of overrides that [`describe_conflicts`] names.
const MAX_CONFLICTS: usize = 20;

/// The schedules or the people of a configuration. Their signatures have no lookalikes.
struct NameIndex<'a>(BTreeMap<&'a str, NameSignature>);

impl<'a> NameIndex<'a> {
    /// A schedule is recognized by its rotation, or by its position in the chains.
    fn from_schedules(config: &'a TenantConfig) -> Self {
        let mut uses: BTreeMap<&String, Vec<(&String, usize)>> = BTreeMap::new();
        for (chain_name, chain) in &config.on_call.chains {
            for (index, step) in chain.steps.iter().enumerate() {
                for name in &step.schedules {
                    uses.entry(name).or_default().push((chain_name, index));
                }
            }
        }

        let mut index = BTreeMap::new();
        for (name, schedule) in &config.on_call.schedules {
            let steps = uses.remove(name).unwrap_or_default();
            let chains: BTreeSet<&String> = steps.iter().map(|(chain, _)| *chain).collect();
            let receivers: BTreeSet<&String> =
                chains.iter().flat_map(|chain| &config.on_call.chains[*chain].receivers).collect();
            let properties = [
                property("people", schedule.people()),
                property("rotation", [(schedule.people(), schedule.start_ms())]),
                property("chains", chains),
                property("steps", &steps),
                property("receivers", receivers),
            ];
            index.insert(name.as_str(), signature(properties, !steps.is_empty()));
        }
        Self(index)
    }

    /// A person is recognized by the names or the settings of their receivers.
    fn from_people(config: &'a TenantConfig) -> Self {
        let mut index = BTreeMap::new();
        for (name, person) in &config.on_call.people {
            let settings = person.receivers.iter().flat_map(|receiver| {
                let integrations = config.integrations(receiver).iter();
                integrations
                    .filter_map(move |integration| config.fingerprints.get(receiver, integration.name()))
            });
            let properties = [property("receivers", &person.receivers), property("settings", settings)];
            index.insert(name.as_str(), signature(properties, true));
        }
        Self(index)
    }

    /// Returns the names that could be a new name for `signature`, each with the number of shared properties.
    fn find_similar(&self, signature: &NameSignature) -> Vec<(usize, &'a str)> {
        let usable = self.0.iter().filter(|(_, other)| other.is_used || !signature.is_used);
        usable
            .map(|(name, other)| (other.properties.intersection(&signature.properties).count(), *name))
            .filter(|(shared, _)| *shared > 0)
            .collect()
    }

    /// Returns the current name of what was called `name`, unless it is gone or the match is ambiguous.
    fn find_current_name(&self, name: &str, signature: &NameSignature) -> Option<&'a str> {
        let mut similar = self.find_similar(signature);
        if let Some((_, same)) = similar.iter().find(|(_, other)| *other == name) {
            return Some(*same);
        }

        similar.retain(|(_, other)| !signature.lookalikes.contains(&hex_digest(other, DIGEST_BYTES)));
        similar.sort_unstable();
        match *similar.as_slice() {
            [(_, only)] => Some(only),
            [.., (second_shared, _), (shared, best)] if shared > second_shared => Some(best),
            _ => {
                let (same, current) = self.0.get_key_value(name)?;
                (current.is_used || !signature.is_used).then_some(*same)
            }
        }
    }

    /// Updates `name` and `signature` to this configuration, unless it has no match.
    fn update(&self, name: &mut String, signature: &mut NameSignature) {
        let Some(current_name) = self.find_current_name(name, signature) else { return };
        let current = &self.0[current_name];

        let others = self.find_similar(current).into_iter().filter(|(_, other)| *other != current_name);
        let lookalikes: BTreeSet<String> =
            others.take(MAX_LOOKALIKES + 1).map(|(_, other)| hex_digest(&other, DIGEST_BYTES)).collect();
        *signature = if lookalikes.len() > MAX_LOOKALIKES {
            NameSignature { is_used: current.is_used, ..NameSignature::default() }
        } else {
            NameSignature { lookalikes, ..current.clone() }
        };
        current_name.clone_into(name);
    }
}

/// Returns the digest of a list, unless it is empty.
fn property<T: Serialize>(kind: &str, values: impl IntoIterator<Item = T>) -> Option<String> {
    let values = Vec::from_iter(values);
    (!values.is_empty()).then(|| hex_digest(&(kind, &values), DIGEST_BYTES))
}

fn signature(properties: impl IntoIterator<Item = Option<String>>, is_used: bool) -> NameSignature {
    NameSignature {
        properties: properties.into_iter().flatten().collect(),
        is_used,
        lookalikes: BTreeSet::new(),
    }
}

/// Finds the names of overrides in one configuration.
pub(super) struct OverrideResolver<'a> {
    schedules: NameIndex<'a>,
    people: NameIndex<'a>,
}

impl<'a> OverrideResolver<'a> {
    pub(super) fn new(config: &'a TenantConfig) -> Self {
        Self { schedules: NameIndex::from_schedules(config), people: NameIndex::from_people(config) }
    }

    /// Updates the names and the signatures of a stored override, and returns whether anything changed.
    pub(super) fn update(&self, state: &mut TenantState, stored: &ScheduleOverride) -> bool {
        let previous = state.override_signatures.get(&stored.id).cloned().unwrap_or_default();
        let mut signatures = OverrideSignatures::clone(&previous);
        let mut entry = stored.clone();

        self.schedules.update(&mut entry.schedule, &mut signatures.schedule);
        self.people.update(&mut entry.person, &mut signatures.person);
        if let Some(replaces) = &mut entry.replaces {
            self.people.update(replaces, &mut signatures.replaces);
        }

        let is_renamed = entry != *stored;
        let has_changed = is_renamed || signatures != *previous;
        if is_renamed {
            state.overrides.put(&stored.id, entry);
        }
        if has_changed {
            state.override_signatures.put(&stored.id, signatures);
        }
        has_changed
    }
}

/// Keeps the stored overrides in line with the lease holder's configuration. It is valid for one configuration.
#[derive(Default)]
pub(super) struct OverrideReconciler {
    /// The last version of the overrides that needed no change.
    reconciled: Option<RecordTable<ScheduleOverride>>,
}

impl OverrideReconciler {
    /// Updates the overrides and deletes the signatures of deleted ones, until the transaction is full.
    pub(super) fn run(&mut self, transaction: &mut Transaction) {
        let overrides = transaction.state.overrides.clone();
        if self.reconciled.as_ref().is_some_and(|reconciled| reconciled.is_same_version(&overrides)) {
            return;
        }

        let mut has_changed = false;
        let signatures = transaction.state.override_signatures.clone();
        for (id, _) in signatures.iter().filter(|(id, _)| overrides.get(id).is_none()) {
            transaction.state.override_signatures.remove(id);
            has_changed = true;
        }

        let config = Arc::clone(&transaction.config);
        let resolver = OverrideResolver::new(&config);
        for entry in overrides.values() {
            if transaction.is_full() {
                return;
            }
            has_changed |= resolver.update(&mut transaction.state, entry);
        }
        // The commit of a change can fail, so the next tick checks again.
        self.reconciled = (!has_changed).then_some(overrides);
    }
}

/// Gives the overrides in a copy of the state the names of `config`, which may not be that of the lease holder.
pub(crate) fn rename_overrides(state: &mut TenantState, config: &TenantConfig) {
    let resolver = OverrideResolver::new(config);
    for entry in state.overrides.clone().values() {
        resolver.update(state, entry);
    }
}

/// Fails if an override applies with the `current` configuration, but would not with the `next` one.
pub(crate) fn check_overrides(
    mut state: TenantState,
    current: &TenantConfig,
    next: &TenantConfig,
    now_ms: i64,
) -> Result<(), Error> {
    rename_overrides(&mut state, current);
    for (id, _) in find_conflicts(&state, current, now_ms) {
        state.overrides.remove(&id);
    }

    rename_overrides(&mut state, next);
    let conflicts = describe_conflicts(&state, next, now_ms);
    if conflicts.is_empty() { Ok(()) } else { Err(Error::Conflict(conflicts.join("; "))) }
}

/// Returns warnings about the current or future overrides that do not apply. Call [`rename_overrides`] first.
pub(crate) fn describe_conflicts(state: &TenantState, config: &TenantConfig, now_ms: i64) -> Vec<String> {
    let conflicts = find_conflicts(state, config, now_ms).into_iter();
    conflicts.map(|(_, warning)| warning).take(MAX_CONFLICTS).collect()
}

/// Returns the ID and a warning for each current or future override that does not apply, earliest first.
fn find_conflicts(state: &TenantState, config: &TenantConfig, now_ms: i64) -> Vec<(String, String)> {
    let schedules = NameIndex::from_schedules(config);
    let find_conflict = |entry: &ScheduleOverride| {
        let was_used = state.override_signatures.get(&entry.id).is_some_and(|stored| stored.schedule.is_used);
        let mut people = entry.replaces.iter().chain([&entry.person]);
        match schedules.0.get(entry.schedule.as_str()) {
            None => Some("the schedule is not in the on-call configuration".to_owned()),
            Some(schedule) if was_used && !schedule.is_used => Some("no chain uses the schedule".to_owned()),
            Some(_) => people
                .find(|name| !config.on_call.people.contains_key(*name))
                .map(|name| format!("person {name:?} is not in the on-call configuration")),
        }
    };

    let mut overrides = state.all_overrides();
    overrides.retain(|entry| entry.end_ms > now_ms);
    overrides.sort_by_key(|entry| entry.start_ms);
    let warnings = overrides.into_iter().filter_map(|entry| {
        let conflict = find_conflict(entry)?;
        let warning = format!(
            "override {} cannot put {:?} on call in schedule {:?} until {}, because {conflict}; correct the file \
             or delete the override",
            entry.id,
            entry.person,
            entry.schedule,
            format_timestamp(entry.end_ms)
        );
        Some((entry.id.clone(), warning))
    });
    warnings.collect()
}
