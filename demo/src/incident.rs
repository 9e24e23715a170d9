//! The incidents that `tricord demo` can show.

use crate::fault::{Fault, FaultKind, Regression};
use crate::topology::{INVENTORY, PAYMENT, RECOMMENDATION, SHIPPING};

/// The incident of a [`Showcase`](crate::Showcase). Each fault is severe enough to fire an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// A new version of `payment` fails for one card type.
    BadDeployment,
    /// The database of `inventory` is slow.
    SlowQuery,
    /// `recommendation` leaks memory.
    MemoryLeak,
    /// A new version of `payment` is slow and uses more CPU.
    CpuRegression,
    /// The packets that `inventory` sends are delayed.
    NetworkDelay,
    /// `shipping` refuses connections.
    Outage,
    /// Nothing is wrong.
    Healthy,
}

impl Incident {
    /// All incidents.
    pub const ALL: [Self; 7] = [
        Self::BadDeployment,
        Self::SlowQuery,
        Self::MemoryLeak,
        Self::CpuRegression,
        Self::NetworkDelay,
        Self::Outage,
        Self::Healthy,
    ];

    /// Returns the value of `--scenario` that selects the incident.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::BadDeployment => "bad-deployment",
            Self::SlowQuery => "slow-query",
            Self::MemoryLeak => "memory-leak",
            Self::CpuRegression => "cpu-regression",
            Self::NetworkDelay => "network-delay",
            Self::Outage => "outage",
            Self::Healthy => "healthy",
        }
    }

    pub(crate) fn fault(self) -> Option<Fault> {
        let (kind, service, severity, regression) = match self {
            Self::BadDeployment => (FaultKind::BadDeployment, &PAYMENT, 1.0, Some(Regression::Errors)),
            Self::SlowQuery => (FaultKind::SlowDatabase, &INVENTORY, 1.0, None),
            // The mildest leak is still growing when the demo starts.
            Self::MemoryLeak => (FaultKind::MemoryLeak, &RECOMMENDATION, 0.0, None),
            Self::CpuRegression => (FaultKind::BadDeployment, &PAYMENT, 1.0, Some(Regression::Latency)),
            // `inventory` calls no other service, which could get the blame for the delay of those calls.
            Self::NetworkDelay => (FaultKind::NetworkDelay, &INVENTORY, 2.0, None),
            Self::Outage => (FaultKind::SilentService, &SHIPPING, 1.0, None),
            Self::Healthy => return None,
        };
        let mut fault = Fault::with_target(kind, service, severity, regression);
        fault.card_type = (self == Self::BadDeployment).then_some("amex");
        Some(fault)
    }
}
