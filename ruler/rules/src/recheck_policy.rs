//! Decides from a PromQL rule's definition how far a repeated evaluation can be compared with the original one.

use tricord_model::METRIC_NAME;
use tricord_promql::ast::{Expr, ExprKind, VectorSelector};

use crate::file::Rule;
use crate::state::{ALERTS, ALERTS_FOR_STATE, LATE_ALERTS};

/// A template without any of these words expands to the same text in each evaluation of a series.
const VARYING_WORDS: [&str; 4] = ["value", "query", "now", "external"];

impl Rule {
    /// Returns whether the rule may read the series of alerts. Rechecks do not correct their past, and a late alert that
    /// read itself would never end.
    #[must_use]
    pub fn reads_alerts(&self) -> bool {
        [ALERTS, ALERTS_FOR_STATE, LATE_ALERTS].into_iter().any(|name| self.may_read(name))
    }

    /// Returns whether a PromQL selector of the rule accepts the metric `name`.
    #[must_use]
    pub fn may_read(&self, name: &str) -> bool {
        self.selectors().iter().any(|selector| {
            selector.matchers.iter().all(|matcher| matcher.name != METRIC_NAME || matcher.matches(name))
        })
    }

    /// Returns whether further samples can only remove the result.
    #[must_use]
    pub fn detects_only_absence(&self) -> bool {
        let Some(ExprKind::Call(call)) = self.expression.promql().map(|expr| &expr.without_parens().kind)
        else {
            return false;
        };
        let is_selector =
            |arg: &Expr| matches!(arg.kind, ExprKind::VectorSelector(_) | ExprKind::MatrixSelector(_));
        matches!(call.func.as_str(), "absent" | "absent_over_time") && call.args.iter().all(is_selector)
    }

    /// Returns whether the rule may compare a recorded value, which stays incomplete, with data that is now complete.
    #[must_use]
    pub fn combines_selectors(&self) -> bool {
        self.selectors().len() > 1
    }

    /// Returns whether late samples delay the rule's results instead of leaving a gap, because it reads only the latest
    /// samples of its inputs.
    #[must_use]
    pub fn lags_behind_late_samples(&self) -> bool {
        let Some(expr) = self.expression.promql() else { return false };
        let is_range = |arg: &Expr| matches!(arg.kind, ExprKind::MatrixSelector(_) | ExprKind::Subquery(_));

        let mut aggregates_range = false;
        expr.walk(&mut |node| {
            if let ExprKind::Call(call) = &node.kind {
                aggregates_range |= call.func.as_str() != "last_over_time" && call.args.iter().any(is_range);
            }
        });

        // Recorded metrics are written on time, and their gaps have stale markers.
        !aggregates_range && self.selectors().iter().any(|selector| !selector.name.contains(':'))
    }

    /// Returns the names of the labels whose templates can differ between the evaluations of one series.
    pub(crate) fn varying_labels(&self) -> Vec<&str> {
        let is_varying = |text: &str| {
            let text = text.to_lowercase();
            text.contains("{{") && VARYING_WORDS.into_iter().any(|word| text.contains(word))
        };
        self.labels.iter().filter(|(_, text)| is_varying(text)).map(|(name, _)| name.as_str()).collect()
    }

    fn selectors(&self) -> Vec<&VectorSelector> {
        self.expression.promql().map(Expr::selectors).unwrap_or_default()
    }
}
