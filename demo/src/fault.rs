//! The faults that a scenario can have, and their effects on pods.

use crate::random::Random;
use crate::topology::{ADS, FRONTEND, NODES, Pod, REGIONS, SERVICES, Service};

/// The kind of an incident's cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// A new version of a service is either slow or fails some requests.
    BadDeployment,
    /// A service's database is slow. The database sends no telemetry, so the culprit is the service.
    SlowDatabase,
    /// One pod is throttled at its CPU limit.
    StarvedPod,
    /// All pods on one node are slow, without using more CPU.
    BadNode,
    /// Every packet that a service sends is delayed.
    NetworkDelay,
    /// A service fails most requests with one value of `customer.region`.
    AttributeErrors,
    /// A service's memory grows, and garbage collection slows it down more and more.
    MemoryLeak,
    /// A service catches and logs an exception. Its spans and metrics are unaffected.
    LogOnlyException,
    /// A service rejects most requests as overloaded, and its callers' retries multiply its load.
    RetryStorm,
    /// A service sends no telemetry, and its callers either time out or cannot connect.
    SilentService,
}

impl FaultKind {
    /// All kinds.
    pub const ALL: [Self; 10] = [
        Self::BadDeployment,
        Self::SlowDatabase,
        Self::StarvedPod,
        Self::BadNode,
        Self::NetworkDelay,
        Self::AttributeErrors,
        Self::MemoryLeak,
        Self::LogOnlyException,
        Self::RetryStorm,
        Self::SilentService,
    ];
}

/// The way in which a new version is worse than the old one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Regression {
    /// Some requests fail.
    Errors,
    /// The service's own work takes longer, and uses more CPU.
    Latency,
    /// Some requests log an exception and succeed.
    ErrorLogs,
    /// A background thread uses CPU. Requests are unaffected.
    Cpu,
    /// Memory usage grows. Requests are unaffected.
    Memory,
}

impl Regression {
    /// All regressions.
    pub const ALL: [Self; 5] = [Self::Errors, Self::Latency, Self::ErrorLogs, Self::Cpu, Self::Memory];
}

/// The ground truth of an incident.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Culprit {
    /// The faulty service, or all services with a pod on the faulty node.
    pub services: Vec<&'static str>,
    /// The faulty node, if the fault is [`FaultKind::BadNode`].
    pub node: Option<&'static str>,
    /// The failing value of `customer.region`, if the fault is [`FaultKind::AttributeErrors`].
    pub region: Option<&'static str>,
}

/// The ways in which a pod differs from a healthy pod. The default is a healthy pod.
#[derive(Default)]
pub(crate) struct PodCondition {
    /// Additional self time, as a multiple of the normal self time.
    pub(crate) slowdown: f64,
    /// Additional query time, as a multiple of the normal query time.
    pub(crate) query_slowdown: f64,
    pub(crate) egress_delay_ms: f64,
    /// The share of requests that fail with an internal error.
    pub(crate) error_rate: f64,
    /// If set, `error_rate` applies only to requests from this region.
    pub(crate) failing_region: Option<&'static str>,
    /// If set, all requests with this card type fail.
    pub(crate) failing_card_type: Option<&'static str>,
    /// The share of requests that are rejected with a retryable error.
    pub(crate) rejection_rate: f64,
    /// The share of requests that log an exception and succeed.
    pub(crate) exception_rate: f64,
    /// Must be constant during the incident, because the CPU time counter is computed from it.
    pub(crate) extra_cpu_cores: f64,
    /// Leaked memory, as a multiple of the normal memory usage.
    pub(crate) leaked_memory: f64,
    pub(crate) outage: Option<Outage>,
}

/// The way a pod that is down appears to its callers.
#[derive(Clone, Copy)]
pub(crate) enum Outage {
    ConnectionRefused,
    Timeout,
}

/// A fault with its targets. Each kind uses only some of the fields.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    pub(crate) service: &'static Service,
    pod_index: usize,
    node: &'static str,
    region: &'static str,
    /// From 0 for the mildest random fault to 1 for the worst. Higher values are extrapolated.
    severity: f64,
    /// Selects the slow variant of a bad deployment or a silent service, instead of the one that fails fast.
    is_slow: bool,
    /// Overrides `is_slow` for a bad deployment.
    regression: Option<Regression>,
    /// If set, [`Regression::Errors`] fails the requests with this card type instead of random requests.
    pub(crate) card_type: Option<&'static str>,
}

impl Fault {
    /// Chooses the targets and the severity. The faulty service is never one of the two decoys, `ads` and
    /// `harmless_deployment`.
    pub(crate) fn new(seed: u64, kind: FaultKind, harmless_deployment: &Service) -> Self {
        let mut random = Random::new(seed, "fault", &[kind as i64]);
        let is_eligible = |service: &Service| match kind {
            _ if *service == ADS || service == harmless_deployment => false,
            FaultKind::SlowDatabase => service.database.is_some(),
            // These faults need a caller that sends spans.
            FaultKind::NetworkDelay | FaultKind::SilentService => *service != FRONTEND,
            FaultKind::RetryStorm => *service != FRONTEND && !service.is_optional(),
            _ => true,
        };
        let eligible: Vec<_> = SERVICES.into_iter().filter(|service| is_eligible(service)).collect();
        let service = random.choose(&eligible);
        Self {
            kind,
            service,
            pod_index: random.below(service.pods),
            node: random.choose(&NODES),
            region: random.choose(&REGIONS),
            severity: random.between(0.0, 1.0),
            is_slow: random.chance(0.5),
            regression: None,
            card_type: None,
        }
    }

    /// Creates the fault of a new version of `service`, and chooses its severity.
    pub(crate) fn from_regression(seed: u64, service: &'static Service, regression: Regression) -> Self {
        Self { service, regression: Some(regression), ..Self::new(seed, FaultKind::BadDeployment, &ADS) }
    }

    /// Creates a fault of `service` in which nothing is random. `regression` applies to a bad deployment.
    pub(crate) fn with_target(
        kind: FaultKind,
        service: &'static Service,
        severity: f64,
        regression: Option<Regression>,
    ) -> Self {
        Self { service, severity, regression, is_slow: false, ..Self::new(0, kind, &ADS) }
    }

    pub(crate) fn culprit(&self) -> Culprit {
        if self.kind != FaultKind::BadNode {
            let region = (self.kind == FaultKind::AttributeErrors).then_some(self.region);
            return Culprit { services: vec![self.service.name], node: None, region };
        }
        let on_node =
            SERVICES.iter().filter(|service| (0..service.pods).any(|index| service.node(index) == self.node));
        Culprit {
            services: on_node.map(|service| service.name).collect(),
            node: Some(self.node),
            region: None,
        }
    }

    fn affects(&self, pod: Pod) -> bool {
        match self.kind {
            FaultKind::BadNode => pod.node() == self.node,
            FaultKind::BadDeployment => pod.service == self.service && pod.is_updated,
            FaultKind::StarvedPod => pod.service == self.service && pod.index == self.pod_index,
            _ => pod.service == self.service,
        }
    }

    pub(crate) fn condition(&self, pod: Pod, time_ms: f64) -> PodCondition {
        let healthy = PodCondition::default();
        if time_ms < 0.0 || !self.affects(pod) {
            return healthy;
        }
        let scale = |mildest: f64, worst: f64| mildest + (worst - mildest) * self.severity;
        // Usage levels off at the heap limit, which is four times the normal usage.
        let leaked_memory = (scale(0.2, 0.6) * time_ms / 60_000.0).min(3.0);
        let default_regression = if self.is_slow { Regression::Latency } else { Regression::Errors };
        match self.kind {
            FaultKind::BadDeployment => match self.regression.unwrap_or(default_regression) {
                Regression::Errors if self.card_type.is_some() => {
                    PodCondition { failing_card_type: self.card_type, ..healthy }
                }
                Regression::Errors => PodCondition { error_rate: scale(0.15, 0.5), ..healthy },
                Regression::Latency => {
                    PodCondition { slowdown: scale(2.0, 8.0), extra_cpu_cores: scale(0.1, 0.4), ..healthy }
                }
                Regression::ErrorLogs => PodCondition { exception_rate: scale(0.25, 0.8), ..healthy },
                Regression::Cpu => PodCondition { extra_cpu_cores: scale(0.5, 1.5), ..healthy },
                Regression::Memory => PodCondition { leaked_memory, ..healthy },
            },
            FaultKind::SlowDatabase => PodCondition { query_slowdown: scale(4.0, 25.0), ..healthy },
            FaultKind::StarvedPod => {
                PodCondition { slowdown: scale(3.0, 12.0), extra_cpu_cores: 0.7, ..healthy }
            }
            FaultKind::BadNode => PodCondition { slowdown: scale(2.0, 7.0), ..healthy },
            FaultKind::NetworkDelay => PodCondition { egress_delay_ms: scale(30.0, 250.0), ..healthy },
            FaultKind::AttributeErrors => {
                PodCondition { error_rate: scale(0.7, 1.0), failing_region: Some(self.region), ..healthy }
            }
            FaultKind::MemoryLeak => {
                PodCondition { leaked_memory, slowdown: leaked_memory.powi(2) / 3.0, ..healthy }
            }
            FaultKind::LogOnlyException => PodCondition { exception_rate: scale(0.25, 0.8), ..healthy },
            FaultKind::RetryStorm => {
                PodCondition { rejection_rate: scale(0.5, 0.75), extra_cpu_cores: scale(0.2, 0.5), ..healthy }
            }
            FaultKind::SilentService => {
                let outage = if self.is_slow { Outage::Timeout } else { Outage::ConnectionRefused };
                PodCondition { outage: Some(outage), ..healthy }
            }
        }
    }
}
