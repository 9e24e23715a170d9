//! Applies log rules to the records that a decoder produces, and passes the results to the next sink.

use std::sync::Arc;

use prometheus_client::metrics::counter::Counter;
use tricord_model::{LogRow, Tenant};

use super::mask::{HashKey, Mask};
use super::matching::Matching;
use super::relabel::Relabel;
use super::sample::Sample;
use super::{LogRules, file};
use crate::decode::Allowance;
use crate::decode::logs::Records;
use crate::outcome::Rejected;

/// A rule, shared by all requests.
#[derive(Debug)]
pub(super) struct Rule {
    pub(super) name: String,
    tenants: Vec<Tenant>,
    pub(super) action: Action,
    /// Number of records that the rule has dropped or changed.
    pub(super) records: Counter,
}

#[derive(Debug)]
pub(super) enum Action {
    Drop,
    Keep(Sample),
    Mask(Mask),
    Relabel(Relabel),
}

/// A rule with its per-request state.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) rule: Arc<Rule>,
    /// `None` if the rule matches all records.
    matching: Option<Matching>,
    /// Whether the rule applies to the request's tenant.
    is_active: bool,
}

impl Rule {
    /// Returns whether the rule applies to a tenant. The self-monitoring tenant is exempt unless the rule
    /// names it.
    pub(super) fn concerns(&self, tenant: &Tenant) -> bool {
        if self.tenants.is_empty() { tenant.as_str() != Tenant::OWN } else { self.tenants.contains(tenant) }
    }
}

impl Action {
    fn new(written: file::Action, rule: &str, key: Option<&HashKey>) -> Result<Self, String> {
        Ok(match written {
            file::Action::Drop => Self::Drop,
            file::Action::Keep(share) => Self::Keep(Sample::new(share, rule)?),
            file::Action::Mask(mask) => Self::Mask(Mask::new(mask, key)?),
            file::Action::SetLabels(labels) => Self::Relabel(Relabel::set(labels)?),
            file::Action::RenameLabels(names) => Self::Relabel(Relabel::rename(names)?),
            file::Action::DropLabels(names) => Self::Relabel(Relabel::of(names, Relabel::Drop)?),
            file::Action::LabelsToMetadata(names) => Self::Relabel(Relabel::of(names, Relabel::ToMetadata)?),
            file::Action::MetadataToLabels(names) => Self::Relabel(Relabel::of(names, Relabel::ToLabels)?),
        })
    }
}

impl Step {
    pub(super) fn new(written: file::Rule, key: Option<&HashKey>) -> Result<Self, String> {
        let tenants = written.tenants.iter().map(|name| Tenant::new(name)).collect::<Result<_, _>>();
        let rule = Rule {
            tenants: tenants.map_err(|error| error.to_string())?,
            action: Action::new(written.action, &written.name, key)?,
            name: written.name,
            records: Counter::default(),
        };
        let matching = written.matching.as_deref().map(Matching::new).transpose()?;
        Ok(Self { rule: Arc::new(rule), matching, is_active: false })
    }
}

/// A sink that applies the rules to a request's records and forwards the records that remain.
pub(crate) struct Ruled<'s> {
    rules: &'s LogRules,
    steps: Vec<Step>,
    out: Out<'s>,
}

/// The sink that follows the rules, and the state that all rules share during a request.
struct Out<'s> {
    sink: &'s mut dyn Records,
    /// Limits the bytes that rules generate, because a replacement can be longer than the original value.
    allowance: Allowance,
    rejected: Rejected,
    /// Whether the current record came from [`Records::record_document`].
    is_document: bool,
}

impl<'s> Ruled<'s> {
    /// Creates a sink that applies a tenant's rules and forwards to `sink`. The rules may generate up to
    /// `limit` bytes.
    pub(crate) fn new(rules: &'s LogRules, tenant: &Tenant, sink: &'s mut dyn Records, limit: usize) -> Self {
        let spare = rules.spare.lock().pop();
        let mut steps = spare.unwrap_or_else(|| rules.steps.clone());
        for step in &mut steps {
            step.is_active = step.rule.concerns(tenant);
        }
        let out =
            Out { sink, allowance: Allowance::new(limit), rejected: Rejected::default(), is_document: false };
        Self { rules, steps, out }
    }

    /// Returns the rejections since the previous call.
    pub(crate) fn take_rejected(&mut self) -> Rejected {
        std::mem::take(&mut self.out.rejected)
    }
}

impl Drop for Ruled<'_> {
    fn drop(&mut self) {
        self.rules.spare.lock().push(std::mem::take(&mut self.steps));
    }
}

impl Records for Ruled<'_> {
    fn record(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool {
        self.out.is_document = false;
        apply(&mut self.steps, stream, row, &mut self.out)
    }

    fn record_document(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool {
        self.out.is_document = true;
        apply(&mut self.steps, stream, row, &mut self.out)
    }

    fn buffered_bytes(&self) -> usize {
        self.out.sink.buffered_bytes()
    }
}

/// Applies `steps` to a record and returns whether the record was accepted.
///
/// A changed record is passed to the remaining steps in a recursive call, so that its strings can be borrowed
/// instead of copied.
fn apply(mut steps: &mut [Step], stream: &[(&str, &str)], row: &LogRow<'_>, out: &mut Out<'_>) -> bool {
    while let Some((step, behind)) = std::mem::take(&mut steps).split_first_mut() {
        steps = behind;
        if !step.is_active || step.matching.as_mut().is_some_and(|matching| !matching.takes(stream, row)) {
            continue;
        }
        let Rule { action, records, .. } = &*step.rule;
        match action {
            Action::Keep(sample) if sample.keeps(stream, row) => {}
            Action::Drop | Action::Keep(_) => {
                records.inc();
                // The client sees a dropped record as accepted.
                return true;
            }
            Action::Mask(mask) => {
                let masked = match mask.run(stream, row, out.is_document, &mut out.allowance) {
                    Ok(masked) if masked.is_empty() => continue,
                    Ok(masked) => masked,
                    Err(error) => {
                        out.rejected.records += 1;
                        out.rejected.reason(error.to_string());
                        return false;
                    }
                };
                records.inc();
                let metadata = masked.metadata(row.metadata);
                let row = LogRow { line: masked.line(row.line), metadata: &metadata, time_ns: row.time_ns };
                return apply(steps, &masked.stream(stream), &row, out);
            }
            Action::Relabel(relabel) => {
                let Some(changed) = relabel.run(stream, row.metadata) else { continue };
                records.inc();
                let row = LogRow { metadata: &changed.metadata, ..*row };
                return apply(steps, &changed.stream, &row, out);
            }
        }
    }
    out.sink.record(stream, row)
}
