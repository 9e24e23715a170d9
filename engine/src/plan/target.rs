//! Detects queries that select one scrape target. All series of a target are on one shard, so only that shard
//! is read.

use tricord_fragment::FragmentBody;
use tricord_model::{MatchOp, Matcher};
use tricord_promql::ast::Expr;

/// A scrape target, identified by a non-empty job and instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScrapeTarget {
    /// The value of the label `job`.
    pub job: String,
    /// The value of the label `instance`.
    pub instance: String,
}

impl ScrapeTarget {
    /// Returns the target if all selectors of `expr` select the same single target.
    #[must_use]
    pub fn from_expr(expr: &Expr) -> Option<Self> {
        Self::from_selectors(expr.selectors().iter().map(|selector| selector.matchers.as_slice()))
    }

    /// Returns the target if `body` is a lookup or raw read whose selectors all select the same single
    /// target.
    pub(crate) fn from_fragment(body: &FragmentBody) -> Option<Self> {
        match body {
            FragmentBody::Raw(query)
            | FragmentBody::LabelNames(query)
            | FragmentBody::LabelValues { query, .. }
            | FragmentBody::Series(query)
            | FragmentBody::Exemplars(query)
            | FragmentBody::Estimate(query) => Self::from_selectors(query.matchers.iter().map(Vec::as_slice)),
            _ => None,
        }
    }

    fn from_selectors<'a>(mut selectors: impl Iterator<Item = &'a [Matcher]>) -> Option<Self> {
        let first = Self::from_matchers(selectors.next()?)?;
        selectors.all(|matchers| Self::from_matchers(matchers).as_ref() == Some(&first)).then_some(first)
    }

    fn from_matchers(matchers: &[Matcher]) -> Option<Self> {
        let exact_value = |name: &str| {
            let is_exact_match = |matcher: &&Matcher| {
                matcher.name == name && matcher.op == MatchOp::Equal && !matcher.value.is_empty()
            };
            matchers.iter().find(is_exact_match).map(|matcher| matcher.value.clone())
        };
        Some(Self { job: exact_value("job")?, instance: exact_value("instance")? })
    }
}

#[cfg(test)]
mod tests {
    use tricord_promql::parser::{ParserOptions, parse};

    use super::*;

    #[track_caller]
    fn check(query: &str, expected: Option<(&str, &str)>) {
        let actual = ScrapeTarget::from_expr(&parse(query, &ParserOptions::default()).unwrap());
        assert_eq!(actual.as_ref().map(|target| (&*target.job, &*target.instance)), expected, "{query}");
    }

    #[test]
    fn requires_same_job_and_instance_in_every_selector() {
        check(
            r#"rate(a{instance="i", job="j", cpu=~".+"}[5m]) / b{job="j", instance="i"}"#,
            Some(("j", "i")),
        );
        check(r#"a{instance="i", job="j"} / b{job="j", instance="k"}"#, None);
        check(r#"a{instance="i", job="j"} / b"#, None);
        check(r#"a{instance="i", job=""}"#, None);
        check(r#"a{instance="i", job=~"j"}"#, None);
        check("time()", None);
    }
}
