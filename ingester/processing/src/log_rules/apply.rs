//! Applies log rules to the records that a decoder produces, and passes the results to the next sink.

use std::sync::Arc;

use prometheus_client::metrics::counter::Counter;
use tricord_model::{LogRow, Tenant};

use super::mask::{HashKey, MaskState, Masker, RegexMask};
use super::matching::RecordMatcher;
use super::relabel::RelabelAction;
use super::retry_key::RetryKey;
use super::sample::RecordSampler;
use super::{LogRules, file};
use crate::decode::logs::{RecordSink, SentRecord};
use crate::outcome::Rejections;

/// A rule, shared by all requests.
#[derive(Debug)]
pub(super) struct CompiledRule {
    pub(super) name: String,
    tenants: Vec<Tenant>,
    pub(super) action: RuleAction,
    /// Number of records that the rule has dropped or changed.
    pub(super) records: Counter,
}

#[derive(Debug)]
pub(super) enum RuleAction {
    Drop,
    Keep(RecordSampler),
    Mask(Box<RegexMask>),
    Relabel(RelabelAction),
}

/// A rule with its per-request state.
#[derive(Clone, Debug)]
pub(super) struct RuleStep {
    pub(super) rule: Arc<CompiledRule>,
    /// `None` if the rule matches all records.
    matcher: Option<RecordMatcher>,
    /// Whether the rule applies to the request's tenant.
    is_active: bool,
}

impl CompiledRule {
    /// Returns whether the rule applies to a tenant. The self-monitoring tenant is exempt unless the rule
    /// names it.
    pub(super) fn applies_to(&self, tenant: &Tenant) -> bool {
        if self.tenants.is_empty() {
            tenant.as_str() != Tenant::SELF_MONITORING
        } else {
            self.tenants.contains(tenant)
        }
    }
}

impl RuleAction {
    pub(super) fn drops_records(&self) -> bool {
        matches!(self, Self::Drop | Self::Keep(_))
    }

    fn new(config: file::ActionConfig, rule: &str, key: Option<&HashKey>) -> Result<Self, String> {
        Ok(match config {
            file::ActionConfig::Drop => Self::Drop,
            file::ActionConfig::Keep(ratio) => Self::Keep(RecordSampler::new(ratio, rule)?),
            file::ActionConfig::Mask(mask) => Self::Mask(Box::new(RegexMask::new(mask, key)?)),
            file::ActionConfig::SetLabels(labels) => Self::Relabel(RelabelAction::set(labels)?),
            file::ActionConfig::RenameLabels(names) => Self::Relabel(RelabelAction::rename(names)?),
            file::ActionConfig::DropLabels(names) => {
                Self::Relabel(RelabelAction::from_names(names, RelabelAction::Drop)?)
            }
            file::ActionConfig::LabelsToMetadata(names) => {
                Self::Relabel(RelabelAction::from_names(names, RelabelAction::ToMetadata)?)
            }
            file::ActionConfig::MetadataToLabels(names) => {
                Self::Relabel(RelabelAction::from_names(names, RelabelAction::ToLabels)?)
            }
        })
    }
}

impl RuleStep {
    pub(super) fn new(config: file::RuleConfig, key: Option<&HashKey>) -> Result<Self, String> {
        let tenants = config.tenants.iter().map(|name| Tenant::new(name)).collect::<Result<_, _>>();
        let rule = CompiledRule {
            tenants: tenants.map_err(|error| error.to_string())?,
            action: RuleAction::new(config.action, &config.name, key)?,
            name: config.name,
            records: Counter::default(),
        };
        let new_matcher = |query: &str| RecordMatcher::new(query, rule.action.drops_records());
        let matcher = config.query.as_deref().map(new_matcher).transpose()?;
        Ok(Self { rule: Arc::new(rule), matcher, is_active: false })
    }
}

/// A sink that applies the rules to a request's records and forwards the records that remain.
pub(crate) struct RuleSink<'s> {
    rules: &'s LogRules,
    steps: Vec<RuleStep>,
    downstream: DownstreamSink<'s>,
}

/// The sink that follows the rules, and the state that all rules share during a request.
struct DownstreamSink<'s> {
    sink: &'s mut dyn RecordSink,
    masks: MaskState,
    rejected: Rejections,
    /// Set if an active rule can change records.
    sampling_key: Option<RetryKey>,
    /// Number of records received, and of those that were forwarded unchanged.
    received: u64,
    unchanged: u64,
}

impl<'s> RuleSink<'s> {
    /// Creates a sink that applies a tenant's rules and forwards to `sink`. The rules may generate up to
    /// `limit` bytes.
    pub(crate) fn new(
        rules: &'s LogRules,
        tenant: &Tenant,
        sink: &'s mut dyn RecordSink,
        limit: usize,
    ) -> Self {
        let pooled = rules.step_pool.lock().pop();
        let mut steps = pooled.unwrap_or_else(|| rules.steps.clone());
        for step in &mut steps {
            step.is_active = step.rule.applies_to(tenant);
        }
        let downstream = DownstreamSink {
            sink,
            masks: MaskState::new(limit),
            rejected: Rejections::default(),
            sampling_key: None,
            received: 0,
            unchanged: 0,
        };
        Self { rules, steps, downstream }
    }

    /// Makes sampling depend on `key` if an active rule can change records.
    pub(crate) fn set_retry_key(&mut self, key: RetryKey) {
        let can_change = |step: &RuleStep| {
            step.is_active && !matches!(step.rule.action, RuleAction::Drop | RuleAction::Keep(_))
        };
        self.downstream.sampling_key = self.steps.iter().any(can_change).then_some(key);
    }

    /// Returns whether all records were forwarded as they were sent.
    pub(crate) fn is_request_unchanged(&self) -> bool {
        self.downstream.unchanged == self.downstream.received
    }

    fn apply(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool {
        self.downstream.received += 1;
        apply_rules(&mut self.steps, stream, row, SentRecord { stream, row }, &mut self.downstream)
    }

    /// Returns the rejections since the previous call.
    pub(crate) fn take_rejected(&mut self) -> Rejections {
        std::mem::take(&mut self.downstream.rejected)
    }
}

impl Drop for RuleSink<'_> {
    fn drop(&mut self) {
        self.rules.step_pool.lock().push(std::mem::take(&mut self.steps));
    }
}

impl RecordSink for RuleSink<'_> {
    fn push_record(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool {
        self.apply(stream, row)
    }

    fn mark_base64(&mut self, text: &str) {
        self.downstream.masks.mark_base64(text);
    }

    fn mark_key(&mut self, name: &str, outer_bytes: usize, key: &str) {
        let may_mask = |step: &RuleStep| {
            step.is_active && matches!(&step.rule.action, RuleAction::Mask(mask) if mask.may_mask_key(key))
        };
        if self.steps.iter().any(may_mask) {
            self.downstream.masks.mark_key(name, outer_bytes, key);
        }
    }

    fn mask_reason(&mut self, reason: &mut String) {
        for step in self.steps.iter().filter(|step| step.is_active) {
            let RuleAction::Mask(mask) = &step.rule.action else { continue };
            match Masker::new(mask, &mut self.downstream.masks).mask_unnamed(reason) {
                Ok(Some(masked)) => *reason = masked,
                Ok(None) => {}
                Err(error) => *reason = error.to_string(),
            }
        }
    }

    fn buffered_bytes(&self) -> usize {
        self.downstream.sink.buffered_bytes()
    }
}

/// Applies `steps` to a record and returns whether the record was accepted.
///
/// A changed record is passed to the remaining steps in a recursive call, so that its strings can be borrowed
/// instead of copied.
fn apply_rules(
    mut steps: &mut [RuleStep],
    stream: &[(&str, &str)],
    row: &LogRow<'_>,
    sent: SentRecord<'_>,
    downstream: &mut DownstreamSink<'_>,
) -> bool {
    while let Some((step, remaining)) = std::mem::take(&mut steps).split_first_mut() {
        steps = remaining;
        if !step.is_active || step.matcher.as_mut().is_some_and(|matcher| !matcher.matches(stream, row)) {
            continue;
        }

        let CompiledRule { action, records, .. } = &*step.rule;
        match action {
            RuleAction::Keep(sampler) if sampler.should_keep(sent, downstream.sampling_key) => {}
            RuleAction::Drop | RuleAction::Keep(_) => {
                records.inc();
                // The client sees a dropped record as accepted.
                return true;
            }
            RuleAction::Mask(mask) if !mask.has_signal(file::MaskSignal::Logs) => {}
            RuleAction::Mask(mask) => {
                let masked = match Masker::new(mask, &mut downstream.masks).mask_record(stream, row) {
                    Ok(masked) if masked.is_empty() => continue,
                    Ok(masked) => masked,
                    Err(error) => {
                        downstream.rejected.records += 1;
                        downstream.rejected.add_reason(error.to_string());
                        return false;
                    }
                };

                records.inc();
                let mut duplicate_names = Vec::new();
                let metadata = masked.metadata(row.metadata, &mut duplicate_names);
                let row = LogRow { line: masked.line(row.line), metadata: &metadata, time_ns: row.time_ns };
                return apply_rules(steps, &masked.stream(stream), &row, sent, downstream);
            }
            RuleAction::Relabel(relabel) => {
                let Some(changed) = relabel.apply(stream, row.metadata) else { continue };
                records.inc();
                let row = LogRow { metadata: &changed.metadata, ..*row };
                return apply_rules(steps, &changed.stream, &row, sent, downstream);
            }
        }
    }

    // A rule that changes a record passes on a copy.
    if !std::ptr::eq(row, sent.row) || !std::ptr::eq(stream, sent.stream) {
        return downstream.sink.push_changed(stream, row, sent);
    }
    downstream.unchanged += 1;
    downstream.sink.push_record(stream, row)
}
