//! Adapts the queries of definitions to series that have only one sample in a few minutes.

use std::collections::BTreeSet;

use tricord_api::types::entities::MetricRole;
use tricord_engine::Error;
use tricord_promql::ast::{Duration, Expr, ExprKind, MatrixSelector, VectorSelector};
use tricord_promql::functions::Function;
use tricord_promql::parser::{ParserOptions, parse};

use super::SystemReader;
use crate::period::{MAX_SCRAPE_INTERVAL_MS, MINUTE_MS};

/// A range of this length always has two samples.
const LONG_RANGE_MS: i64 = (2 * MAX_SCRAPE_INTERVAL_MS / MINUTE_MS + 1) * MINUTE_MS;
/// A step of the probe for rare samples has at least two frequent samples, and its range at least three rare ones.
const PROBE_STEP_MS: i64 = 150_000;
const PROBE_RANGE_MS: i64 = 7 * PROBE_STEP_MS;

fn parse_query(query: &str) -> Result<Expr, Error> {
    parse(query, &ParserOptions::default())
        .map_err(|error| Error::Internal(format!("invalid generated query {query}: {error}")))
}

/// If `expr` is a call whose range may have too few samples, returns its selector and a replacement for the call.
fn build_fallback(expr: &Expr) -> Option<(&VectorSelector, String)> {
    let ExprKind::Call(call) = &expr.kind else { return None };
    let ExprKind::MatrixSelector(matrix) = &call.args.first()?.kind else { return None };
    let Duration::Constant(range_ms) = matrix.range else { return None };

    let function = call.func.as_str();
    let selector = &matrix.selector;
    let long = MatrixSelector { selector: selector.clone(), range: Duration::Constant(LONG_RANGE_MS) };
    let replacement = match call.func {
        _ if range_ms >= LONG_RANGE_MS => return None,
        Function::Rate | Function::Irate | Function::Deriv => {
            format!("({expr} or {function}({long}) and {selector})")
        }
        Function::Increase | Function::Delta => {
            format!("({expr} or {function}({long}) * {range_ms} / {LONG_RANGE_MS} and {selector})")
        }
        _ if range_ms > MAX_SCRAPE_INTERVAL_MS => return None,
        // These add only the sample before the last one. In a longer range, a single restart would look like a loop.
        Function::Changes => format!("({expr} > 0 or idelta({long}) != bool 0 and {expr})"),
        Function::MinOverTime => format!("(({selector}) - idelta({long}) < {expr} or {expr})"),
        _ => return None,
    };
    Some((selector, replacement))
}

/// Makes each call with a short range fall back to a longer one, for the current series that have too few samples.
pub(super) fn add_longer_ranges(query: &str) -> Result<String, Error> {
    let mut root = parse_query(query)?;
    let mut pending = vec![&mut root];
    while let Some(expr) = pending.pop() {
        let fallback = build_fallback(expr);
        match fallback {
            Some((_, replacement)) => *expr = parse_query(&replacement)?,
            None => pending.extend(expr.children_mut()),
        }
    }
    Ok(root.to_string())
}

impl SystemReader<'_> {
    /// Returns whether the definitions with the main metric `name` fall back to longer ranges.
    pub fn has_rare_samples(&self, name: &str) -> bool {
        self.rare_metrics.binary_search_by_key(&name, String::as_str).is_ok()
    }

    /// Returns the main metric and a selector of one probe step for each short range in the definitions of bad states.
    fn list_short_range_selectors(&self) -> Result<BTreeSet<(String, String)>, Error> {
        let conditions = self.definitions.conditions.iter().map(|one| one.to_metric(one.condition.clone()));
        let metrics = self.definitions.metrics.iter();
        let states = metrics.filter(|one| one.role == MetricRole::Restarts || one.limit.is_some());

        let mut selectors = BTreeSet::new();
        for query in conditions.chain(states.cloned()).flat_map(|one| self.list_queries(&one, "")) {
            parse_query(&query.text)?.walk(&mut |expr| {
                if let Some((selector, _)) = build_fallback(expr) {
                    let step = MatrixSelector {
                        selector: selector.clone(),
                        range: Duration::Constant(PROBE_STEP_MS),
                    };
                    selectors.insert((query.name.to_string(), step.to_string()));
                }
            });
        }
        Ok(selectors)
    }

    /// Returns the value for [`Self::rare_metrics`]. The timeline must have one step.
    #[tricord_runtime::boxed_future]
    pub async fn find_rare_metrics(&self) -> Result<Vec<String>, Error> {
        let selectors = self.list_short_range_selectors()?;
        let mut names = Vec::new();
        for (name, selector) in selectors {
            // Counts the steps that have only one sample. With frequent samples, only the start and the end of a series do.
            let steps = format!("(count_over_time({selector}) == 1)[{PROBE_RANGE_MS}ms:{PROBE_STEP_MS}ms]");
            let query = format!("group(count_over_time({steps}) > 2)");
            let result = self.session.evaluate_promql(&query, self.timeline.segments[0].grid()).await;
            if !self.session.skip_over_limit(&name, result)?.unwrap_or_default().is_empty() {
                names.push(name);
            }
        }
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_ranges_get_a_fallback() {
        assert_eq!(
            add_longer_ranges(r#"irate(a{b="\"})"}[3m]) / increase(c[5m]) > rate(d[15m])"#).unwrap(),
            concat!(
                r#"(irate(a{b="\"})"}[3m]) or irate(a{b="\"})"}[11m]) and a{b="\"})"}) / "#,
                "(increase(c[5m]) or increase(c[11m]) * 300000 / 660000 and c) > rate(d[15m])"
            )
        );
    }
}
