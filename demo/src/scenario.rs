//! One run of the shop: its fault, its deployments and the resulting state of each pod.

use crate::fault::{Culprit, Fault, FaultKind, PodCondition, Regression};
use crate::incident::Incident;
use crate::random::Random;
use crate::topology::{ADS, CATALOG, EMAIL, PAYMENT, Pod, SERVICES, Service};
use crate::traffic::DailyTraffic;

/// The time between the replacements of two pods in a rolling update.
const ROLLOUT_INTERVAL_MS: f64 = 20_000.0;
/// The `deployment.environment.name` of the showcase.
pub const SHOWCASE_ENVIRONMENT: &str = "demo";
const SHOWCASE_SEED: u64 = 1;
/// The showcase's incident starts at 13:00 on the shop's simulated clock, so that traffic is steady around it.
const SHOWCASE_MINUTE_OF_DAY: u32 = 13 * 60;
const SHOWCASE_HARMLESS_DEPLOYMENT_MS: f64 = -9.0 * 60_000.0;

/// The way in which a deployment replaces the pods of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rollout {
    /// One pod after another, 20 seconds apart.
    Rolling,
    /// All pods at the same time.
    AllAtOnce,
    /// Only the first pod, so that both versions keep running.
    Canary,
}

impl Rollout {
    /// All rollouts.
    pub const ALL: [Self; 3] = [Self::Rolling, Self::AllAtOnce, Self::Canary];
}

/// An update of a service to a new version.
#[derive(Clone, Debug)]
pub(crate) struct Deployment {
    pub(crate) service: &'static Service,
    pub(crate) start_ms: f64,
    rollout: Rollout,
}

/// Determines all the telemetry of one run of the shop.
#[derive(Clone, Debug)]
pub struct Scenario {
    pub(crate) seed: u64,
    pub(crate) environment: String,
    pub(crate) incident_start_ms: i64,
    fault: Option<Fault>,
    pub(crate) deployments: Vec<Deployment>,
    pub(crate) traffic: Option<DailyTraffic>,
    /// Enables the details that only `tricord demo` has. Other scenarios must keep their data, because the
    /// accuracy of the analyses is measured on it.
    pub(crate) is_showcase: bool,
}

impl Scenario {
    /// Creates a scenario whose `fault`, if any, starts at `incident_start_ms` (Unix milliseconds) and never
    /// ends. Scenarios that are written to the same tenant need different seeds, or they share trace IDs.
    #[must_use]
    pub fn new(seed: u64, environment: &str, incident_start_ms: i64, fault: Option<FaultKind>) -> Self {
        let mut random = Random::new(seed, "deployment", &[]);
        let services: Vec<_> = SERVICES.into_iter().filter(|service| **service != ADS).collect();
        let harmless = Deployment {
            service: random.choose(&services),
            start_ms: random.between(-60_000.0, 60_000.0),
            rollout: Rollout::Rolling,
        };
        let fault = fault.map(|kind| Fault::new(seed, kind, harmless.service));
        let mut deployments = vec![harmless];
        if let Some(Fault { kind: FaultKind::BadDeployment, service, .. }) = fault {
            deployments.push(Deployment { service, start_ms: 0.0, rollout: Rollout::Rolling });
        }
        Self {
            seed,
            environment: environment.to_owned(),
            incident_start_ms,
            fault,
            deployments,
            traffic: None,
            is_showcase: false,
        }
    }

    /// Creates a scenario whose only event is a deployment at `start_ms` (Unix milliseconds). The seed selects
    /// the service, which may be the noisy one. Without a `regression`, the deployment is harmless.
    #[must_use]
    pub fn from_deployment(
        seed: u64,
        environment: &str,
        start_ms: i64,
        rollout: Rollout,
        regression: Option<Regression>,
    ) -> Self {
        let service = Random::new(seed, "deployed service", &[]).choose(&SERVICES);
        Self {
            fault: regression.map(|regression| Fault::from_regression(seed, service, regression)),
            deployments: vec![Deployment { service, start_ms: 0.0, rollout }],
            ..Self::new(seed, environment, start_ms, None)
        }
    }

    /// Creates the scenario of `tricord demo`, whose `incident` starts at `start_ms` (Unix milliseconds).
    pub(crate) fn showcase(incident: Incident, start_ms: i64) -> Self {
        let (fault, rollout) = (incident.fault(), Rollout::Rolling);
        let mut deployments =
            vec![Deployment { service: &CATALOG, start_ms: SHOWCASE_HARMLESS_DEPLOYMENT_MS, rollout }];
        if let Some(Fault { kind: FaultKind::BadDeployment, service, .. }) = fault {
            deployments.push(Deployment { service, start_ms: 0.0, rollout });
        }
        let base = Self::new(SHOWCASE_SEED, SHOWCASE_ENVIRONMENT, start_ms, None);
        Self { fault, deployments, is_showcase: true, ..base }.with_daily_traffic(SHOWCASE_MINUTE_OF_DAY)
    }

    /// Adds a daily traffic pattern, in which the incident starts `minute_of_day` minutes after midnight.
    /// Requests, CPU usage and latency double between 08:00 and 08:20, and fall again between 18:00 and 20:00.
    #[must_use]
    pub fn with_daily_traffic(self, minute_of_day: u32) -> Self {
        Self { traffic: Some(DailyTraffic { start_minute: f64::from(minute_of_day) }), ..self }
    }

    /// Returns the services that the scenario deploys.
    #[must_use]
    pub fn deployed_services(&self) -> Vec<&'static str> {
        self.deployments.iter().map(|deployment| deployment.service.name).collect()
    }

    /// Returns the cause of the incident, or `None` if the scenario has no fault.
    #[must_use]
    pub fn culprit(&self) -> Option<Culprit> {
        self.fault.as_ref().map(Fault::culprit)
    }

    /// Returns all services that send telemetry.
    pub(crate) fn services(&self) -> Vec<&'static Service> {
        SERVICES.into_iter().chain(self.is_showcase.then_some(&EMAIL)).collect()
    }

    /// Returns the `service.version` of a pod.
    pub(crate) fn version(&self, pod: Pod) -> String {
        if self.is_showcase && *pod.service == PAYMENT {
            return if pod.is_updated { "2.4.0" } else { "2.3.1" }.to_owned();
        }
        format!("1.{}.0", pod.service.name.len() + usize::from(pod.is_updated))
    }

    /// Returns the time at which a deployment replaces a service's pod, if it ever does.
    pub(crate) fn replacement_ms(&self, service: &Service, index: usize) -> Option<f64> {
        let deployment = self.deployments.iter().find(|deployment| deployment.service == service)?;
        match deployment.rollout {
            Rollout::Rolling => Some(deployment.start_ms + index as f64 * ROLLOUT_INTERVAL_MS),
            Rollout::AllAtOnce => Some(deployment.start_ms),
            Rollout::Canary => (index == 0).then_some(deployment.start_ms),
        }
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

        // Kubernetes generates names without vowels and without the digits that resemble them.
        let encode = |digit: char| {
            digit.to_digit(16).map_or(digit, |value| b"bcdfghjkmn456789"[value as usize].into())
        };
        let generated: String = format!("{replica_set:08x}-{suffix:05x}").chars().map(encode).collect();
        format!("{}-{generated}", pod.service.name)
    }

    pub(crate) fn condition(&self, pod: Pod, time_ms: f64) -> PodCondition {
        let mut condition =
            self.fault.as_ref().map(|fault| fault.condition(pod, time_ms)).unwrap_or_default();
        if let Some(traffic) = self.traffic {
            // Queueing makes latency grow faster than the load.
            let factor = 1.0 + traffic.busyness(time_ms).powi(2);
            condition.slowdown = (1.0 + condition.slowdown) * factor - 1.0;
            condition.query_slowdown = (1.0 + condition.query_slowdown) * factor - 1.0;
        }
        condition
    }
}
