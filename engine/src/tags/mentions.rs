//! Finds the names with the tag prefix in PromQL and LogQL queries and in selectors.

use std::collections::BTreeSet;

use tricord_fragment::log::{LogStreamsQuery, StreamDetail};
use tricord_logql::ast::{self as logql, LabelFilter, MetricExpr};
use tricord_model::{
    METRIC_NAME, MatchOp, Matcher, SPAN_METRICS_PREFIX, TAG_PREFIX, selected_tag_info_metric,
};
use tricord_promql::ast::{Expr, ExprKind};

/// The names in a query that may be tags or info metrics.
#[derive(Debug, Default)]
pub(crate) struct TagMentions {
    names: BTreeSet<String>,
    /// Whether a selector may match span metrics.
    pub(super) has_span_metrics: bool,
}

impl TagMentions {
    pub(crate) fn from_selectors(selectors: &[Vec<Matcher>]) -> Self {
        let mut mentions = Self::default();
        selectors.iter().for_each(|selector| mentions.add_selector(selector));
        mentions
    }

    pub(crate) fn from_promql(expr: &Expr) -> Self {
        let mut mentions = Self::default();
        expr.walk(&mut |node| match &node.kind {
            ExprKind::VectorSelector(selector) => mentions.add_selector(&selector.matchers),
            ExprKind::MatrixSelector(matrix) => mentions.add_selector(&matrix.selector.matchers),
            ExprKind::Aggregate(aggregate) => mentions.add_all(&aggregate.grouping.labels),
            ExprKind::Binary(binary) => {
                if let Some(matching) = &binary.matching {
                    mentions.add_all(&matching.labels);
                    mentions.add_all(&matching.include);
                }
            }
            // Functions such as `label_replace` take label names as strings.
            ExprKind::String(text) => mentions.add(text),
            _ => {}
        });
        mentions
    }

    pub(crate) fn from_streams_query(query: &LogStreamsQuery) -> Self {
        let mut mentions = Self::from_selectors(&query.matchers);
        match &query.detail {
            StreamDetail::Sums(names) => mentions.add_all(names),
            StreamDetail::Values(name) => mentions.add(name),
            _ => {}
        }
        mentions
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    /// Adds `name` if it has the tag prefix.
    pub(crate) fn add(&mut self, name: &str) {
        if name.starts_with(TAG_PREFIX) {
            self.names.insert(name.to_owned());
        }
    }

    /// Adds every identifier in `text` that has the tag prefix.
    pub(crate) fn add_words(&mut self, text: &str) {
        if text.contains(TAG_PREFIX) {
            text.split(|c: char| !c.is_alphanumeric() && c != '_').for_each(|word| self.add(word));
        }
    }

    /// Adds the names in a LogQL log query.
    pub(crate) fn add_logql_text(&mut self, text: &str) {
        if text.contains(TAG_PREFIX)
            && let Ok(logql::Expr::Log(log)) = tricord_logql::parse_checked(text)
        {
            self.add_log(&log);
        }
    }

    /// Adds the names in a LogQL metric query.
    pub(crate) fn add_log_metric(&mut self, expr: &MetricExpr) {
        match expr {
            MetricExpr::Range(range) => {
                self.add_log(&range.log);
                range.grouping.iter().for_each(|grouping| self.add_all(&grouping.labels));
                if let Some(unwrap) = &range.unwrap {
                    self.add(&unwrap.label);
                    unwrap
                        .filters
                        .iter()
                        .flat_map(LabelFilter::referenced_labels)
                        .for_each(|name| self.add(name));
                }
            }
            MetricExpr::Vector(vector) => {
                vector.grouping.iter().for_each(|grouping| self.add_all(&grouping.labels));
                self.add_log_metric(&vector.expr);
            }
            MetricExpr::Binary(binary) => {
                if let Some(matching) = &binary.matching {
                    self.add_all(&matching.labels);
                    matching.group.iter().for_each(|(_, labels)| self.add_all(labels));
                }
                self.add_log_metric(&binary.left);
                self.add_log_metric(&binary.right);
            }
            MetricExpr::LabelReplace(replace) => {
                self.add(&replace.src);
                self.add_log_metric(&replace.expr);
            }
            MetricExpr::Number(_) | MetricExpr::VectorOf(_) => {}
        }
    }

    fn add_log(&mut self, log: &logql::LogExpr) {
        self.add_selector(&log.matchers);
        log.referenced_labels().into_iter().for_each(|name| self.add(name));
    }

    fn add_selector(&mut self, matchers: &[Matcher]) {
        matchers.iter().for_each(|matcher| self.add(&matcher.name));
        self.names.extend(selected_tag_info_metric(matchers).map(str::to_owned));

        let name =
            matchers.iter().find(|matcher| matcher.name == METRIC_NAME && matcher.op == MatchOp::Equal);
        self.has_span_metrics |= name.is_none_or(|name| name.value.starts_with(SPAN_METRICS_PREFIX));
    }

    fn add_all(&mut self, names: &[String]) {
        names.iter().for_each(|name| self.add(name));
    }
}
