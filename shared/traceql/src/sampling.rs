//! Trace sampling rules, which determine the traces that are retained once they are old. Each rule has a
//! TraceQL filter and a fraction of traces to keep. The first matching rule applies.

use std::collections::BTreeSet;

use tricord_model::{Tenant, Threshold};

use crate::asked::of_stages;
use crate::ast::{Attribute, Body, Expr, Intrinsic, Op, Spans as SpansExpr, Stage};
use crate::filter::conjuncts;
use crate::search::Pipeline;
use crate::spans::{Spans, Tree};
use crate::value::Value;

/// The rule name that metrics report for pinned traces.
const PINNED: &str = "pinned";

/// A sampling rule as written in the configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleText {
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
pub struct Rule {
    /// The name used in metrics and error messages.
    pub name: String,
    tenants: Vec<String>,
    stages: Option<Vec<Stage>>,
    pipeline: Option<Pipeline>,
    /// The fraction of matching traces to keep.
    pub keep: Threshold,
    /// For a pin, the inclusive time range in which a span of the trace must start, in Unix nanoseconds.
    within: Option<(u64, u64)>,
}

impl Rule {
    /// Validates and compiles a rule.
    ///
    /// # Errors
    /// Returns a message that describes the invalid field.
    pub fn new(text: RuleText) -> Result<Self, String> {
        let RuleText { name, tenants, matching, keep } = text;
        if name.is_empty() {
            return Err("it has no name".to_owned());
        }
        if !(0.0..=1.0).contains(&keep) {
            return Err(format!("keep is {keep}: it is a share, from 0 to 1"));
        }
        for tenant in &tenants {
            Tenant::new(tenant).map_err(|error| error.to_string())?;
        }
        if matching.as_deref().is_some_and(|text| text.trim().is_empty()) {
            return Err("match is empty: leave it out where the rule is for all traces".to_owned());
        }
        let stages = match matching.as_deref().map(crate::parser::parse) {
            None => None,
            Some(Ok(query)) => match query.body {
                Body::Spans(stages) => Some(stages).filter(|stages| !is_all(stages)),
                Body::Series(_) => return Err("match must find traces, and it makes series".to_owned()),
            },
            Some(Err(error)) => return Err(format!("match: {error}")),
        };
        let pipeline = stages.as_deref().map(Pipeline::new);
        Ok(Self { name, tenants, stages, pipeline, keep: Threshold::of_share(keep), within: None })
    }

    fn is_for(&self, tenant: &Tenant) -> bool {
        self.tenants.is_empty() || self.tenants.iter().any(|name| name == tenant.as_str())
    }

    /// Creates a rule that keeps every trace that matches `query` and has a span in the time range. To avoid
    /// losing data, an invalid query matches all traces.
    fn pin((from_ns, until_ns): (u64, u64), query: &str) -> Self {
        let stages = match crate::parser::parse(query).map(|query| query.body) {
            Ok(Body::Spans(stages)) => Some(stages),
            _ => None,
        };
        let pipeline = stages.as_deref().map(Pipeline::new);
        let (name, within) = (PINNED.to_owned(), Some((from_ns, until_ns)));
        Self { name, tenants: Vec::new(), stages, pipeline, keep: Threshold::ALL, within }
    }

    fn finds(&self, spans: &dyn Spans, tree: &Tree) -> bool {
        let is_within = |(from_ns, until_ns)| {
            (0..spans.count()).any(|span| (from_ns..=until_ns).contains(&spans.head(span).start_ns))
        };
        self.within.is_none_or(is_within)
            && self.pipeline.as_ref().is_none_or(|pipeline| !pipeline.run(spans, tree).is_empty())
    }

    /// Checks the rule against traces with the given root service. Returns `None` if it matches none of them,
    /// `Some(true)` if it matches all, and `Some(false)` if it may match some.
    fn of_root(&self, service: &str) -> Option<bool> {
        let Some(stages) = &self.stages else { return Some(true) };
        let [Stage::Spans(SpansExpr::Filter(expr))] = &stages[..] else { return Some(false) };
        let mut asked = Vec::new();
        conjuncts(expr, &mut asked);
        let roots: Vec<Option<&str>> = asked.iter().map(|expr| root_service(expr)).collect();
        match roots.iter().flatten().any(|root| *root != service) {
            true => None,
            false => Some(roots.iter().all(Option::is_some)),
        }
    }
}

/// Returns whether the query is `{}`.
fn is_all(stages: &[Stage]) -> bool {
    matches!(stages, [Stage::Spans(SpansExpr::Filter(Expr::Value(Value::Bool(true))))])
}

/// Returns the service name if the expression is `trace:rootService = "name"`.
fn root_service(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Binary(Op::Equal, of, with) => match (&**of, &**with) {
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
pub struct Rules {
    all: Vec<Rule>,
    are_sampled_by_senders: bool,
}

impl Rules {
    /// Selects the rules that apply to a tenant.
    #[must_use]
    pub fn of(all: &[Rule], tenant: &Tenant) -> Self {
        let all = all.iter().filter(|rule| rule.is_for(tenant)).cloned().collect();
        Self { all, are_sampled_by_senders: false }
    }

    /// Sets whether clients already sample at [`SamplingRules::head_sampling_rate`] without recording the
    /// rate in their spans.
    #[must_use]
    pub fn sampled_by_senders(self, are_sampled_by_senders: bool) -> Self {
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
    pub fn pinned<'q>(mut self, pins: impl IntoIterator<Item = ((u64, u64), &'q str)>) -> Self {
        let pins = pins.into_iter().map(|(within, query)| Rule::pin(within, query));
        self.all = pins.chain(std::mem::take(&mut self.all)).collect();
        self
    }

    /// Iterates over the rules, excluding pins.
    fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.all.iter().filter(|rule| rule.within.is_none())
    }

    /// Returns whether there are no rules or pins, in which case all traces are kept.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns the first rule that matches a trace. A trace that matches no rule is kept.
    #[must_use]
    pub fn find(&self, spans: &dyn Spans, tree: &Tree) -> Option<&Rule> {
        self.all.iter().find(|rule| rule.finds(spans, tree))
    }

    /// Returns the fraction to keep of the traces that no filtered rule matches.
    #[must_use]
    pub fn rest(&self) -> Threshold {
        self.rules().find(|rule| rule.stages.is_none()).map_or(Threshold::ALL, |rule| rule.keep)
    }

    /// Returns the attributes that the rules reference.
    #[must_use]
    pub fn asked(&self) -> BTreeSet<Attribute> {
        self.all.iter().filter_map(|rule| rule.stages.as_deref()).flat_map(of_stages).collect()
    }

    /// Returns the lowest head sampling rate for a root service that still delivers every trace that the
    /// rules would keep. The content of a trace is unknown when it starts, so this is the highest rate of any
    /// rule that may match.
    #[must_use]
    pub fn at_head(&self, service: &str) -> f64 {
        let mut share: f64 = 0.0;
        for rule in self.rules() {
            let Some(finds_all) = rule.of_root(service) else { continue };
            share = share.max(rule.keep.share());
            if finds_all {
                return share;
            }
        }
        1.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(tenants: &[&str], matching: Option<&str>, keep: f64) -> Result<Rule, String> {
        Rule::new(RuleText {
            name: matching.unwrap_or("rest").to_owned(),
            tenants: tenants.iter().map(|name| (*name).to_owned()).collect(),
            matching: matching.map(str::to_owned),
            keep,
        })
    }

    #[test]
    fn what_is_no_rule_is_refused() {
        for (matching, keep, why) in [
            (Some("{"), 0.1, "match: "),
            (Some("{} | rate()"), 0.1, "makes series"),
            (Some(" "), 0.1, "match is empty"),
            (None, 1.5, "from 0 to 1"),
            (None, f64::NAN, "from 0 to 1"),
        ] {
            let error = rule(&[], matching, keep).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
        assert!(rule(&["a/b"], None, 0.1).is_err());
    }

    #[test]
    fn heads_keep_what_any_rule_may_want() {
        let rules = |rules: &[(&[&str], Option<&str>, f64)]| -> Rules {
            let all: Vec<Rule> =
                rules.iter().map(|(of, text, keep)| rule(of, *text, *keep).unwrap()).collect();
            Rules::of(&all, &Tenant::default())
        };
        let errors = (&[][..], Some("{status = error}"), 1.0);
        let of_shop = (&[][..], Some("{trace:rootService = \"shop\"}"), 0.2);
        let rest = (&[][..], None, 0.05);
        let at = |rules: &Rules, service: &str| (rules.at_head(service) * 100.0).round();
        assert_eq!(at(&rules(&[errors, rest]), "shop"), 100.0);
        let by_root = rules(&[of_shop, rest]);
        assert_eq!((at(&by_root, "shop"), at(&by_root, "other")), (20.0, 5.0));
        assert_eq!(at(&rules(&[of_shop]), "other"), 100.0, "what no rule finds stays");
        assert_eq!(at(&rules(&[]), "shop"), 100.0);
        let slow = (&["another"][..], Some("{trace:duration > 1s}"), 1.0);
        assert_eq!(at(&rules(&[slow, rest]), "shop"), 5.0);
        let some_of_shop = (&[][..], Some("{trace:rootService = \"shop\" && status = error}"), 0.5);
        assert_eq!(at(&rules(&[some_of_shop, rest]), "shop"), 50.0);
    }
}
