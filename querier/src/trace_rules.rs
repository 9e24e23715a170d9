//! The compiled rules of trace sampling.

use tricord_model::Tenant;
pub use tricord_traceql::sampling::SamplingRuleConfig as TraceRule;
use tricord_traceql::sampling::{SamplingRule, SamplingRules};
use xxhash_rust::xxh3::Xxh3;

use crate::error::Error;

/// The trace sampling rules and their options.
#[derive(Clone, Debug, Default)]
pub struct TraceRules {
    /// The rules, in evaluation order.
    pub rules: Vec<SamplingRule>,
    /// If set, no traces are dropped, but the metrics report what would be dropped.
    pub dry_run: bool,
    /// Whether clients sample at the ratio from [`TraceRules::head_sampling_ratio`] without recording it in
    /// the trace state.
    pub sampled_by_senders: bool,
    /// A hash of the fields of `rules` that determine which traces are kept.
    pub rules_hash: u64,
}

impl TraceRules {
    /// Compiles the rules.
    ///
    /// # Errors
    /// Returns the name of the first invalid rule and the reason.
    pub fn new(rules: Vec<TraceRule>) -> Result<Self, Error> {
        let mut hasher = Xxh3::new();
        for TraceRule { tenants, matching, keep, .. } in &rules {
            hasher.update(
                format!("{}\0{}\0{keep}\0", tenants.join(","), matching.as_deref().unwrap_or_default())
                    .as_bytes(),
            );
        }

        let compile = |config: TraceRule| {
            let name = config.name.clone();
            SamplingRule::new(config).map_err(|reason| Error::Config(format!("rule {name:?}: {reason}")))
        };
        Ok(Self {
            rules: rules.into_iter().map(compile).collect::<Result<_, _>>()?,
            rules_hash: hasher.digest(),
            ..Self::default()
        })
    }

    /// Returns the text that identifies these rules in expiry entries.
    pub(crate) fn digest(&self) -> String {
        format!("{:016x} {} {}", self.rules_hash, self.dry_run, self.sampled_by_senders)
    }

    pub(crate) fn for_tenant(&self, tenant: &Tenant) -> SamplingRules {
        SamplingRules::for_tenant(&self.rules, tenant).with_sampled_by_senders(self.sampled_by_senders)
    }

    /// Returns the fraction of traces starting at `service` that clients must send, so that the rules receive
    /// every trace that they would keep.
    #[must_use]
    pub fn head_sampling_ratio(&self, tenant: &Tenant, service: &str) -> f64 {
        if self.dry_run { 1.0 } else { self.for_tenant(tenant).head_sampling_rate(service) }
    }
}
