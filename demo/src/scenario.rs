//! One run of the shop: its fault, its deployments and the resulting state of each pod.

use crate::fault::{Culprit, Fault, FaultKind, PodCondition};
use crate::random::Random;
use crate::topology::{ADS, Pod, SERVICES, Service};

/// The time between the replacements of two pods in a rolling update.
const ROLLOUT_INTERVAL_MS: f64 = 20_000.0;

/// A rolling update of a service to a new version.
#[derive(Clone, Debug)]
struct Deployment {
    service: &'static Service,
    start_ms: f64,
}

/// Determines all the telemetry of one run of the shop.
#[derive(Clone, Debug)]
pub struct Scenario {
    pub(crate) seed: u64,
    pub(crate) environment: String,
    pub(crate) incident_start_ms: i64,
    fault: Option<Fault>,
    deployments: Vec<Deployment>,
}

impl Scenario {
    /// Creates a scenario whose `fault`, if any, starts at `incident_start_ms` (Unix milliseconds) and never
    /// ends. Scenarios that are written to the same tenant need different seeds, or they share trace IDs.
    #[must_use]
    pub fn new(seed: u64, environment: &str, incident_start_ms: i64, fault: Option<FaultKind>) -> Self {
        let mut random = Random::new(seed, "deployment", &[]);
        let services: Vec<_> = SERVICES.into_iter().filter(|service| **service != ADS).collect();
        let harmless =
            Deployment { service: random.choose(&services), start_ms: random.between(-60_000.0, 60_000.0) };
        let fault = fault.map(|kind| Fault::new(seed, kind, harmless.service));
        let mut deployments = vec![harmless];
        if let Some(Fault { kind: FaultKind::BadDeployment, service, .. }) = fault {
            deployments.push(Deployment { service, start_ms: 0.0 });
        }
        Self { seed, environment: environment.to_owned(), incident_start_ms, fault, deployments }
    }

    /// Returns the cause of the incident, or `None` if the scenario has no fault.
    #[must_use]
    pub fn culprit(&self) -> Option<Culprit> {
        self.fault.as_ref().map(Fault::culprit)
    }

    /// Returns the time at which a deployment replaces a service's pod, if it ever does.
    pub(crate) fn replacement_ms(&self, service: &Service, index: usize) -> Option<f64> {
        let deployment = self.deployments.iter().find(|deployment| deployment.service == service)?;
        Some(deployment.start_ms + index as f64 * ROLLOUT_INTERVAL_MS)
    }

    /// Returns the pod that has this index at `time_ms`.
    pub(crate) fn pod(&self, service: &'static Service, index: usize, time_ms: f64) -> Pod {
        let is_updated = self.replacement_ms(service, index).is_some_and(|start_ms| start_ms <= time_ms);
        Pod { service, index, is_updated }
    }

    /// Returns a name like those that a Kubernetes Deployment gives its pods.
    pub(crate) fn pod_name(&self, pod: Pod) -> String {
        let mut random = Random::new(self.seed, pod.service.name, &[i64::from(pod.is_updated)]);
        let (replica_set, suffix) = (random.below(1 << 30), random.below(1 << 19) + pod.index * 7_919);
        format!("{}-{replica_set:08x}-{suffix:05x}", pod.service.name)
    }

    pub(crate) fn condition(&self, pod: Pod, time_ms: f64) -> PodCondition {
        self.fault.as_ref().map(|fault| fault.condition(pod, time_ms)).unwrap_or_default()
    }
}
