//! Trace sampling rules, which determine the traces that are retained once they are old. Each rule has a
//! TraceQL filter and a fraction of traces to keep. The first matching rule applies.

use std::collections::BTreeSet;

use tricord_model::{SamplingThreshold, TAG_PREFIX, Tenant};

use crate::ast::{Attribute, Body, Expr, Intrinsic, Op, Scope, Spans as SpansExpr, Stage};
use crate::filter::collect_conjuncts;
use crate::parser::ParseError;
use crate::referenced_attributes::stage_attributes;
use crate::search::SpansetPipeline;
use crate::spans::{SpanSource, TraceTree};
use crate::value::Value;

/// The rule name that metrics report for pinned traces.
const PIN_RULE_NAME: &str = "pinned";

/// A sampling rule as written in the configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct SamplingRuleConfig {
    /// The name used in metrics and error messages.
    pub name: String,
    /// The tenants that the rule applies to. Empty means all tenants.
    pub tenants: Vec<String>,
    /// A TraceQL query that selects traces. `None` matches all traces.
    pub matching: Option<String>,
    /// The fraction of matching traces to keep, from 0 to 1.
    pub keep: f64,
}

/// A validated and compiled sampling rule.
#[derive(Clone, Debug)]
pub struct SamplingRule {
    /// The name used in metrics and error messages.
    pub name: String,
    tenants: Vec<String>,
    stages: Option<Vec<Stage>>,
    pipeline: Option<SpansetPipeline>,
    /// The fraction of matching traces to keep.
    pub keep: SamplingThreshold,
    /// Set only for a pin (see [`SamplingRules::with_pins`]): the inclusive time range in which a span of the
    /// trace must start, in Unix nanoseconds.
    pin_range: Option<(u64, u64)>,
}

impl SamplingRule {
    /// Validates and compiles a rule.
    ///
    /// # Errors
    /// Returns a message that describes the invalid field.
    pub fn new(config: SamplingRuleConfig) -> Result<Self, ParseError> {
        let SamplingRuleConfig { name, tenants, matching, keep } = config;
        if name.is_empty() {
            return Err(ParseError("name must not be empty".to_owned()));
        }
        if !(0.0..=1.0).contains(&keep) {
            return Err(ParseError(format!("keep must be a fraction from 0 to 1, got {keep}")));
        }
        for tenant in &tenants {
            Tenant::new(tenant).map_err(|error| ParseError(error.to_string()))?;
        }
        if matching.as_deref().is_some_and(|text| text.trim().is_empty()) {
            return Err(ParseError("match is empty; omit it to apply the rule to all traces".to_owned()));
        }
        let stages = match matching.as_deref().map(crate::parser::parse) {
            None => None,
            Some(Ok(query)) => match query.body {
                Body::Spans(stages) => Some(stages).filter(|stages| !matches_all_traces(stages)),
                Body::Series(_) => {
                    return Err(ParseError("match must be a trace search, not a metrics query".to_owned()));
                }
            },
            Some(Err(error)) => return Err(ParseError(format!("match: {error}"))),
        };
        stages.as_deref().map_or(Ok(()), reject_query_attributes)?;
        let pipeline = stages.as_deref().map(SpansetPipeline::new);
        Ok(Self {
            name,
            tenants,
            stages,
            pipeline,
            keep: SamplingThreshold::from_probability(keep),
            pin_range: None,
        })
    }

    fn applies_to(&self, tenant: &Tenant) -> bool {
        self.tenants.is_empty() || self.tenants.iter().any(|name| name == tenant.as_str())
    }

    /// Creates a rule that keeps every trace that matches `query` and has a span in the time range. To avoid
    /// losing data, an invalid query matches all traces.
    fn pin((from_ns, until_ns): (u64, u64), query: &str) -> Self {
        let stages = match crate::parser::parse(query).map(|query| query.body) {
            Ok(Body::Spans(stages)) => Some(stages),
            _ => None,
        };
        let pipeline = stages.as_deref().map(SpansetPipeline::new);
        let (name, pin_range) = (PIN_RULE_NAME.to_owned(), Some((from_ns, until_ns)));
        Self { name, tenants: Vec::new(), stages, pipeline, keep: SamplingThreshold::ALL, pin_range }
    }

    fn matches(&self, spans: &dyn SpanSource, tree: &TraceTree<'_>) -> bool {
        let is_within = |(from_ns, until_ns)| {
            (0..spans.span_count()).any(|span| (from_ns..=until_ns).contains(&spans.header(span).start_ns))
        };
        self.pin_range.is_none_or(is_within)
            && self.pipeline.as_ref().is_none_or(|pipeline| !pipeline.run(spans, tree).is_empty())
    }

    /// Checks the rule against traces with the given root service. Returns `None` if it matches none of them,
    /// `Some(true)` if it matches all, and `Some(false)` if it may match some.
    fn matches_root_service(&self, service: &str) -> Option<bool> {
        let Some(stages) = &self.stages else { return Some(true) };
        let [Stage::Spans(SpansExpr::Filter(expr))] = &stages[..] else { return Some(false) };
        let mut conjuncts = Vec::new();
        collect_conjuncts(expr, &mut conjuncts);
        let roots: Vec<Option<&str>> = conjuncts.iter().map(|expr| root_service(expr)).collect();
        if roots.iter().flatten().any(|root| *root != service) {
            None
        } else {
            Some(roots.iter().all(Option::is_some))
        }
    }
}

/// Rejects tags and the cluster, which only queries add. A rule that keeps traces by them would never match, and leave
/// the traces to a later rule.
fn reject_query_attributes(stages: &[Stage]) -> Result<(), ParseError> {
    for attribute in stage_attributes(stages) {
        if let Attribute::Named(Scope::Resource, name) = attribute
            && (name.starts_with(TAG_PREFIX) || name == "__cluster__")
        {
            return Err(ParseError(format!(
                "match: {name} is resolved only in queries; select by stored attributes instead"
            )));
        }
    }
    Ok(())
}

/// Returns whether the query is `{}`.
fn matches_all_traces(stages: &[Stage]) -> bool {
    matches!(stages, [Stage::Spans(SpansExpr::Filter(Expr::Value(Value::Bool(true))))])
}

/// Returns the service name if the expression is `trace:rootService = "name"`.
fn root_service(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Binary(Op::Equal, left, right) => match (&**left, &**right) {
            (
                Expr::Attribute(Attribute::Intrinsic(Intrinsic::RootService)),
                Expr::Value(Value::Text(name)),
            ) => Some(name),
            _ => None,
        },
        _ => None,
    }
}

/// The sampling rules of one tenant, in evaluation order.
#[derive(Clone, Debug, Default)]
pub struct SamplingRules {
    rules: Vec<SamplingRule>,
    are_sampled_by_senders: bool,
}

impl SamplingRules {
    /// Selects the rules that apply to a tenant.
    #[must_use]
    pub fn for_tenant(all_rules: &[SamplingRule], tenant: &Tenant) -> Self {
        let rules = all_rules.iter().filter(|rule| rule.applies_to(tenant)).cloned().collect();
        Self { rules, are_sampled_by_senders: false }
    }

    /// Sets whether clients already sample at [`SamplingRules::head_sampling_rate`] without recording the
    /// rate in their spans.
    #[must_use]
    pub fn with_sampled_by_senders(self, are_sampled_by_senders: bool) -> Self {
        Self { are_sampled_by_senders, ..self }
    }

    /// Returns whether clients sample without recording the rate in their spans.
    #[must_use]
    pub fn are_sampled_by_senders(&self) -> bool {
        self.are_sampled_by_senders
    }

    /// Adds pins, which take precedence over all rules. Each pin is a time range in Unix nanoseconds and a
    /// query; it keeps the matching traces that have a span in that range.
    #[must_use]
    pub fn with_pins<'q>(mut self, pins: impl IntoIterator<Item = ((u64, u64), &'q str)>) -> Self {
        let pins = pins.into_iter().map(|(pin_range, query)| SamplingRule::pin(pin_range, query));
        self.rules = pins.chain(std::mem::take(&mut self.rules)).collect();
        self
    }

    /// Iterates over the rules, excluding pins.
    fn configured_rules(&self) -> impl Iterator<Item = &SamplingRule> {
        self.rules.iter().filter(|rule| rule.pin_range.is_none())
    }

    /// Returns whether there are no rules or pins, in which case all traces are kept.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Returns the first rule that matches a trace. A trace that matches no rule is kept.
    #[must_use]
    pub fn find(&self, spans: &dyn SpanSource, tree: &TraceTree<'_>) -> Option<&SamplingRule> {
        self.rules.iter().find(|rule| rule.matches(spans, tree))
    }

    /// Returns whether a trace with these spans is pinned, or is kept regardless of its ID and its other spans.
    #[must_use]
    pub fn protects(&self, spans: &dyn SpanSource, tree: &TraceTree<'_>) -> bool {
        let ignores_other_spans = |rule: &&SamplingRule| {
            rule.pin_range.is_some() || rule.pipeline.as_ref().is_some_and(SpansetPipeline::is_span_local)
        };
        let leading = self.rules.iter().take_while(|rule| rule.keep == SamplingThreshold::ALL);
        leading.filter(ignores_other_spans).any(|rule| rule.matches(spans, tree))
    }

    /// Returns the sampling threshold for traces that match no rule's filter. The first rule without a filter
    /// sets it. If there is no such rule, all of these traces are kept.
    #[must_use]
    pub fn default_threshold(&self) -> SamplingThreshold {
        self.configured_rules()
            .find(|rule| rule.stages.is_none())
            .map_or(SamplingThreshold::ALL, |rule| rule.keep)
    }

    /// Returns the attributes that the rules reference.
    #[must_use]
    pub fn referenced_attributes(&self) -> BTreeSet<Attribute> {
        self.rules.iter().filter_map(|rule| rule.stages.as_deref()).flat_map(stage_attributes).collect()
    }

    /// Returns the lowest head sampling rate at which the root service `service` still sends every trace that
    /// the rules would keep. The content of a trace is unknown when the trace starts, so this is the highest
    /// rate of any rule that may match.
    #[must_use]
    pub fn head_sampling_rate(&self, service: &str) -> f64 {
        let mut rate: f64 = 0.0;
        for rule in self.configured_rules() {
            let Some(matches_all) = rule.matches_root_service(service) else { continue };
            rate = rate.max(rule.keep.probability());
            if matches_all {
                return rate;
            }
        }
        1.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(tenants: &[&str], matching: Option<&str>, keep: f64) -> Result<SamplingRule, String> {
        SamplingRule::new(SamplingRuleConfig {
            name: matching.unwrap_or("rest").to_owned(),
            tenants: tenants.iter().map(|name| (*name).to_owned()).collect(),
            matching: matching.map(str::to_owned),
            keep,
        })
        .map_err(|error| error.0)
    }

    #[test]
    fn rejects_invalid_rules() {
        for (matching, keep, expected) in [
            (Some("{"), 0.1, "match: "),
            (Some("{} | rate()"), 0.1, "not a metrics query"),
            (Some(" "), 0.1, "match is empty"),
            (Some("{resource.tag_tier = \"gold\"}"), 1.0, "tag_tier"),
            (Some("{.tag_tier = nil}"), 0.1, "tag_tier"),
            (None, 1.5, "from 0 to 1"),
            (None, f64::NAN, "from 0 to 1"),
        ] {
            let error = rule(&[], matching, keep).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        assert!(rule(&["a/b"], None, 0.1).is_err());
    }

    #[test]
    fn head_sampling_rate_covers_all_candidate_rules() {
        let rules = |rules: &[(&[&str], Option<&str>, f64)]| -> SamplingRules {
            let all_rules: Vec<SamplingRule> =
                rules.iter().map(|(tenants, text, keep)| rule(tenants, *text, *keep).unwrap()).collect();
            SamplingRules::for_tenant(&all_rules, &Tenant::default())
        };
        let errors = (&[][..], Some("{status = error}"), 1.0);
        let shop_traces = (&[][..], Some("{trace:rootService = \"shop\"}"), 0.2);
        let catch_all = (&[][..], None, 0.05);
        let percent =
            |rules: &SamplingRules, service: &str| (rules.head_sampling_rate(service) * 100.0).round();
        assert_eq!(percent(&rules(&[errors, catch_all]), "shop"), 100.0);
        let by_root = rules(&[shop_traces, catch_all]);
        assert_eq!((percent(&by_root, "shop"), percent(&by_root, "other")), (20.0, 5.0));
        assert_eq!(percent(&rules(&[shop_traces]), "other"), 100.0, "traces that match no rule are kept");
        assert_eq!(percent(&rules(&[]), "shop"), 100.0);
        let slow = (&["another"][..], Some("{trace:duration > 1s}"), 1.0);
        assert_eq!(percent(&rules(&[slow, catch_all]), "shop"), 5.0);
        let shop_errors = (&[][..], Some("{trace:rootService = \"shop\" && status = error}"), 0.5);
        assert_eq!(percent(&rules(&[shop_errors, catch_all]), "shop"), 50.0);
    }
}
