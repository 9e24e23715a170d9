//! Requests profiles of the instance or service that an incident blames, and attaches them to the incident.
//!
//! A request is a record in the configuration store, which the scrapers watch. They write the profiles like any
//! others, so the inspections that follow find them by their labels and the time of the request.

use std::cmp::Reverse;

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_api::types::entities::EntityId;
use tricord_api::types::incidents::Incident;
use tricord_correlation::QueryLanguage;
use tricord_correlation::period::{MINUTE_MS, Period};
use tricord_correlation::reader::{EntityDirectory, service_entity};
use tricord_correlation::resource::ServiceId;
use tricord_correlation::session::{CorrelationSession, ProfileSelection};
use tricord_engine::Error;
use tricord_engine::catalog::{CatalogEntry, build_selectors};
use tricord_metadata_client::{Precondition, ProfileRequest};
use tricord_model::Signal;
use tricord_profile::ProfileType;

use super::is_open;
use crate::matching::is_same_entity;

/// Older incidents get no profiles.
const MAX_INCIDENT_AGE_MS: i64 = 30 * MINUTE_MS;
/// Profiles are looked up for this long after a request. If there are none, the request is repeated.
const REQUEST_TTL_MS: i64 = 5 * MINUTE_MS;
/// The attached profiles start within this time of the request. A target that is being profiled, or has just been
/// profiled for another incident, starts no new profile.
const REQUEST_MARGIN_MS: i64 = MINUTE_MS;
/// A request lists more targets than it needs, because only the scrapers know which have opted in.
const MAX_REQUEST_TARGETS: usize = 400;
/// The most selectors of one incident. A service usually has one.
const MAX_SELECTORS: usize = 2;

/// The attached types, and their descriptions.
const PROFILE_TYPES: [(&str, &str); 5] = [
    (ProfileType::CPU, "CPU time"),
    ("memory:inuse_space:bytes:space:bytes", "Memory in use"),
    ("goroutines:goroutine:count:goroutine:count", "Goroutines"),
    ("mutex:delay:nanoseconds:contentions:count", "Mutex contention"),
    ("block:delay:nanoseconds:contentions:count", "Blocked time"),
];

/// The profiles that were found for one incident.
pub(super) struct IncidentProfiles {
    id: String,
    profiles: Vec<CauseEvidence>,
}

impl IncidentProfiles {
    /// Replaces the incident's profiles, unless some would be lost. A selector becomes more specific when
    /// the profiles of another instance arrive.
    pub(super) fn add_to(&self, incidents: &mut [Incident]) {
        let incident = incidents.iter_mut().find(|incident| incident.id == self.id);
        if let Some(incident) = incident.filter(|incident| incident.profiles.len() <= self.profiles.len()) {
            incident.profiles.clone_from(&self.profiles);
        }
    }
}

/// The service, or the instance of a service, that an incident needs profiles of.
struct ProfileSubject<'a> {
    service: &'a EntityId,
    instance: Option<&'a str>,
}

impl<'a> ProfileSubject<'a> {
    /// Selects the whole service unless the cause names an instance that is scraped.
    fn from_incident(incident: &'a Incident, entries: &[CatalogEntry]) -> Option<Self> {
        let subject =
            Self { service: incident.cause.nearest_service()?, instance: incident.cause.instance.as_deref() };
        let is_scraped = entries.iter().any(|entry| subject.is_scraped_in(entry));
        Some(Self { instance: subject.instance.filter(|_| is_scraped), ..subject })
    }

    fn contains(&self, entry: &CatalogEntry) -> bool {
        let resource = &entry.resource;
        resource.service == self.service.name
            && self.instance.is_none_or(|instance| instance == resource.instance || instance == resource.pod)
            && is_same_entity(self.service, &service_entity(&ServiceId::from(resource)))
    }

    /// Returns whether an entry can be that of a scrape target's `up` series.
    fn is_scraped_in(&self, entry: &CatalogEntry) -> bool {
        entry.signal == Signal::Metrics
            && entry.labels.name().is_empty()
            && entry.labels.get("instance").is_some()
            && self.contains(entry)
    }

    /// Returns the keys of the possible scrape targets, the most recently seen first.
    fn target_keys(&self, entries: &[CatalogEntry]) -> Vec<u64> {
        let mut scraped: Vec<&CatalogEntry> =
            entries.iter().filter(|entry| self.is_scraped_in(entry)).collect();
        scraped.sort_by_key(|entry| Reverse(entry.last_seen_ms));
        scraped
            .iter()
            .take(MAX_REQUEST_TARGETS)
            .map(|entry| ProfileRequest::target_key(&entry.labels))
            .collect()
    }

    /// Returns one piece of evidence for each type that has samples around the time of a request.
    async fn find_profiles(
        &self,
        session: &CorrelationSession<'_>,
        entries: &[CatalogEntry],
        request_ms: i64,
    ) -> Result<Vec<CauseEvidence>, Error> {
        let period =
            Period { start_ms: request_ms, end_ms: request_ms }.widen(REQUEST_MARGIN_MS, REQUEST_MARGIN_MS);
        let location = self.instance.map(|instance| format!(" on {instance}")).unwrap_or_default();
        let mut selectors = build_selectors(entries, Signal::Profiles, |entry| self.contains(entry));
        selectors.truncate(MAX_SELECTORS);

        let mut profiles = Vec::new();
        for matchers in selectors {
            for (id, title) in PROFILE_TYPES {
                let Some(profile_type) = ProfileType::parse(id) else { continue };
                let selection = ProfileSelection { profile_type, matchers: matchers.clone() };
                if session.total_profiles(&selection, period).await?.iter().all(|point| point.sum == 0) {
                    continue;
                }

                profiles.push(CauseEvidence {
                    kind: if selection.is_cpu_time() {
                        EvidenceKind::CpuProfile
                    } else {
                        EvidenceKind::ResourceUsage
                    },
                    description: format!("{title} of {}{location}", self.service.name),
                    language: QueryLanguage::Pyroscope,
                    query: selection.query(),
                    period,
                    count: None,
                });
            }
        }
        Ok(profiles)
    }
}

/// Requests profiles for the ongoing incidents that have none, and returns the profiles of earlier requests.
pub(super) async fn request_and_find(
    session: &CorrelationSession<'_>,
    incidents: &[Incident],
    now_ms: i64,
) -> Result<Vec<IncidentProfiles>, Error> {
    let is_recent =
        |incident: &&Incident| is_open(incident) && now_ms - incident.opened_s * 1000 < MAX_INCIDENT_AGE_MS;
    let recent: Vec<&Incident> = incidents.iter().filter(is_recent).collect();
    if recent.is_empty() {
        return Ok(Vec::new());
    }

    let Some(mut requests) = session.load_profile_requests().await? else { return Ok(Vec::new()) };
    let names: Vec<String> = requests.names().map(str::to_owned).collect();
    let mut has_expired = false;
    for name in names {
        if requests.get(&name)?.is_some_and(|(request, _)| now_ms - request.time_ms >= REQUEST_TTL_MS) {
            requests.write(&name, None, &Precondition::Unconditional).await?;
            has_expired = true;
        }
    }
    if has_expired {
        requests.refresh().await?;
    }

    let entries =
        session.list_resources(Period { start_ms: now_ms - REQUEST_TTL_MS, end_ms: now_ms }).await?;
    let directory = EntityDirectory::new(entries);
    let entries = directory.entries();

    let mut found = Vec::new();
    for incident in recent {
        let Some(subject) = ProfileSubject::from_incident(incident, entries) else { continue };
        if let Some((request, _)) = requests.get(&incident.id)? {
            let profiles = subject.find_profiles(session, entries, request.time_ms).await?;
            found.push(IncidentProfiles { id: incident.id.clone(), profiles });
        } else if incident.profiles.is_empty() && incident.recovered_s.is_none() {
            // The inspection may have taken long, and scrapers ignore old requests.
            let request =
                ProfileRequest { time_ms: tricord_runtime::now_ms(), targets: subject.target_keys(entries) };
            if !request.targets.is_empty() {
                requests.write(&incident.id, Some(&request), &Precondition::Absent).await?;
            }
        }
    }
    Ok(found)
}
