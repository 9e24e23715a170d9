//! Keeps a long problem from becoming the baseline of its services.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tricord_api::types::incidents::Incident;
use tricord_api::types::inspection::{FindingKind, Severity};
use tricord_correlation::causes::SILENCE_SYMPTOM;
use tricord_correlation::period::Period;
use tricord_correlation::resource::ServiceId;

use crate::matching::{self, to_service};

/// The default baseline would soon include an incident of this age.
const MIN_FROZEN_AGE_S: i64 = 20 * 60;
/// An outage of ingestion holds the baseline of all services for this long.
const MAX_OUTAGE_AGE_S: i64 = 86_400;

/// The baselines from before the problems that would otherwise become the normal state.
#[derive(Default)]
pub(crate) struct FrozenBaselines {
    /// The baseline from before an outage of ingestion.
    pub(crate) of_tenant: Option<Period>,
    pub(crate) of_services: BTreeMap<ServiceId, Period>,
}

impl FrozenBaselines {
    /// Returns the baselines of the incidents that were open at `time_s`.
    pub(crate) fn new(incidents: &[Incident], time_s: i64) -> Self {
        let mut lasting = Vec::from_iter(incidents.iter().filter(|incident| {
            // An unconfirmed drop of the traffic is more likely the end of a peak.
            let is_drop = incident.cause.symptom == SILENCE_SYMPTOM && incident.severity < Severity::Critical;
            !is_drop
                && (incident.opened_s..incident.resolved_s.unwrap_or(i64::MAX)).contains(&time_s)
                && time_s - incident.onset_s >= MIN_FROZEN_AGE_S
        }));

        // The oldest incident of a service is last, so its baseline remains.
        lasting.sort_by_key(|incident| Reverse(incident.onset_s));
        let mut frozen = Self::default();
        for incident in lasting {
            if incident.cause.kind == FindingKind::IngestionOutage
                && time_s - incident.onset_s < MAX_OUTAGE_AGE_S
            {
                frozen.of_tenant = Some(incident.baseline);
            } else if matching::is_analyzed(&incident.cause) {
                let services = matching::involved_services(incident).into_iter().map(to_service);
                frozen.of_services.extend(services.map(|service| (service, incident.baseline)));
            }
        }
        frozen
    }
}
