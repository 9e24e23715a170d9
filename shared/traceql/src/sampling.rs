//! Rules that say which traces stay once they are old: each a filter with a share. The first one that finds a trace counts.

use std::collections::BTreeSet;

use tricord_model::{Tenant, Threshold};

use crate::asked::of_stages;
use crate::ast::{Attribute, Body, Expr, Intrinsic, Op, Spans as SpansExpr, Stage};
use crate::filter::conjuncts;
use crate::search::Pipeline;
use crate::spans::{Spans, Tree};
use crate::value::Value;

/// What metrics call traces that are pinned.
const PINNED: &str = "pinned";

/// A rule as people write it.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleText {
    /// What metrics and errors call it.
    pub name: String,
    /// Whose traces; everybody's where none is named.
    pub tenants: Vec<String>,
    /// The traces that it finds, in TraceQL; all where there is nothing.
    pub matching: Option<String>,
    /// Which share of them stays, from 0 to 1.
    pub keep: f64,
}

/// A rule that can be asked.
#[derive(Clone, Debug)]
pub struct Rule {
    /// What metrics and errors call it.
    pub name: String,
    tenants: Vec<String>,
    stages: Option<Vec<Stage>>,
    pipeline: Option<Pipeline>,
    /// The share that stays.
    pub keep: Threshold,
    /// Of a pin, between which times spans must begin, in nanoseconds.
    within: Option<(u64, u64)>,
}

impl Rule {
    /// Reads a rule.
    ///
    /// # Errors
    /// Why it is none.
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

    /// What keeps traces with a span between two times that a query finds, whatever rules say. One that cannot be read keeps all.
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

    /// What it says of traces that begin at a service: nothing where it finds none of them, else whether it finds all.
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

/// Whether a query finds all traces: `{}`.
fn is_all(stages: &[Stage]) -> bool {
    matches!(stages, [Stage::Spans(SpansExpr::Filter(Expr::Value(Value::Bool(true))))])
}

/// The service that an expression wants traces to begin at.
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

/// The rules for one tenant's traces.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    all: Vec<Rule>,
    are_sampled_by_senders: bool,
}

impl Rules {
    /// Those of all rules that are for a tenant.
    #[must_use]
    pub fn of(all: &[Rule], tenant: &Tenant) -> Self {
        let all = all.iter().filter(|rule| rule.is_for(tenant)).cloned().collect();
        Self { all, are_sampled_by_senders: false }
    }

    /// The same for traces that senders have sampled as [`Rules::at_head`] says, without a note of that.
    #[must_use]
    pub fn sampled_by_senders(self, are_sampled_by_senders: bool) -> Self {
        Self { are_sampled_by_senders, ..self }
    }

    /// Whether they are for such traces.
    #[must_use]
    pub fn are_sampled_by_senders(&self) -> bool {
        self.are_sampled_by_senders
    }

    /// The same, but traces stay that have a span between two times (in nanoseconds) and that a query finds.
    #[must_use]
    pub fn pinned<'q>(mut self, pins: impl IntoIterator<Item = ((u64, u64), &'q str)>) -> Self {
        let pins = pins.into_iter().map(|(within, query)| Rule::pin(within, query));
        self.all = pins.chain(std::mem::take(&mut self.all)).collect();
        self
    }

    /// Those that are no pins.
    fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.all.iter().filter(|rule| rule.within.is_none())
    }

    /// Whether there are none, so that all traces stay.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The rule that counts for a trace; without one it stays.
    #[must_use]
    pub fn find(&self, spans: &dyn Spans, tree: &Tree) -> Option<&Rule> {
        self.all.iter().find(|rule| rule.finds(spans, tree))
    }

    /// The share of traces that no rule with a filter finds.
    #[must_use]
    pub fn rest(&self) -> Threshold {
        self.rules().find(|rule| rule.stages.is_none()).map_or(Threshold::ALL, |rule| rule.keep)
    }

    /// The attributes that rules look at.
    #[must_use]
    pub fn asked(&self) -> BTreeSet<Attribute> {
        self.all.iter().filter_map(|rule| rule.stages.as_deref()).flat_map(of_stages).collect()
    }

    /// The least share of the traces that begin at a service which has all that the rules want to keep: what becomes of a trace
    /// is not known when it begins, so that is the largest share of any rule that may find it.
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
