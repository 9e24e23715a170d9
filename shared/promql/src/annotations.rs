//! Collects annotations (warnings and infos) during evaluation and renders them at the end. The messages are
//! copied from Prometheus.
//!
//! As in Prometheus, annotations with the same text are deduplicated, and the position of the last one is
//! reported. "Last" is determined from the syntax tree, children before parents, so annotations from data
//! nodes can be merged in any order.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tricord_model::downsampling::{RESOLUTION_NOTICE, format_interval};
use tricord_model::text::{float_g, float_g2, quote_string};

use crate::ast::Pos;
use crate::calendar;
use crate::value::Annotations;

const SORT_NOTICE: &str = "sort is ineffective for range queries since results are always ordered by labels";
const NON_COUNTER_NOTICE: &str =
    "metric might not be a counter, name does not end in _total/_sum/_count/_bucket:";

impl Annotations {
    /// Returns whether all annotations are about how the query is written, rather than about particular samples.
    /// Their text does not depend on the time range.
    #[must_use]
    pub fn has_only_query_hints(&self) -> bool {
        self.warnings.iter().all(|text| text.contains(SORT_NOTICE))
            && self.infos.iter().all(|text| text.contains(NON_COUNTER_NOTICE))
    }
}

/// The severity of an annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum AnnotationLevel {
    Warning,
    Info,
}

/// Details accumulated over all annotations with the same text. They are rendered only if the position is
/// also rendered.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum AnnotationDetail {
    None,
    Monotonicity(MonotonicityDetail),
    Overlap { count: u64 },
}

/// Summarizes the bucket counts that `histogram_quantile` increased to make a classic histogram monotonic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct MonotonicityDetail {
    pub(crate) min_t_ms: i64,
    pub(crate) max_t_ms: i64,
    pub(crate) min_bucket: f64,
    pub(crate) max_bucket: f64,
    pub(crate) max_diff: f64,
    pub(crate) count: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct RawAnnotation {
    /// The position of the syntax node that produced the annotation.
    node: Pos,
    /// The position to report: that node or a part of it.
    pos: Pos,
    detail: AnnotationDetail,
}

/// Returns a sort key for evaluation order: by end position, then innermost node first.
fn evaluation_order(pos: Pos) -> (u32, Reverse<u32>) {
    (pos.end, Reverse(pos.start))
}

impl RawAnnotation {
    /// Merges another annotation with the same text.
    fn merge(&mut self, other: Self) {
        if (evaluation_order(other.node), evaluation_order(other.pos))
            > (evaluation_order(self.node), evaluation_order(self.pos))
        {
            (self.node, self.pos) = (other.node, other.pos);
        }
        match (&mut self.detail, other.detail) {
            (AnnotationDetail::Monotonicity(merged), AnnotationDetail::Monotonicity(new)) => {
                merged.merge(&new)
            }
            (AnnotationDetail::Overlap { count }, AnnotationDetail::Overlap { count: new }) => *count += new,
            _ => {}
        }
    }
}

impl MonotonicityDetail {
    fn merge(&mut self, other: &Self) {
        self.min_t_ms = self.min_t_ms.min(other.min_t_ms);
        self.max_t_ms = self.max_t_ms.max(other.max_t_ms);
        self.min_bucket = self.min_bucket.min(other.min_bucket);
        self.max_bucket = self.max_bucket.max(other.max_bucket);
        self.max_diff = self.max_diff.max(other.max_diff);
        self.count += other.count;
    }
}

/// The annotations of an evaluation, with their positions in the query.
///
/// When a subexpression is evaluated remotely, its positions are node numbers
/// ([`Expr::number_nodes`](crate::ast::Expr::number_nodes)). The evaluation of the full query maps them back
/// to byte ranges.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AnnotationCollector {
    entries: BTreeMap<(AnnotationLevel, String), RawAnnotation>,
    /// The node that is being evaluated.
    #[serde(skip)]
    node: Pos,
}

/// The histogram operation that caused an annotation.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HistogramOp {
    Add,
    Sub,
    Aggregate,
}

impl HistogramOp {
    fn as_str(self) -> &'static str {
        match self {
            Self::Add => "addition",
            Self::Sub => "subtraction",
            Self::Aggregate => "aggregation",
        }
    }
}

fn with_metric_name(text: String, name: &str) -> String {
    if name.is_empty() { text } else { format!("{text} for metric name {}", quote_string(name)) }
}

impl AnnotationCollector {
    /// Returns whether there are no annotations.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Merges the annotations from evaluating the same expression over other series.
    pub fn merge(&mut self, other: Self) {
        other.entries.into_iter().for_each(|(key, annotation)| self.insert(key, annotation));
    }

    /// Merges the annotations of a remote subexpression. `node_positions` maps its node numbers to positions
    /// in this query.
    pub(crate) fn merge_remote(&mut self, part: &Self, node_positions: &[Pos]) {
        let resolve = |pos: Pos| node_positions.get(pos.start as usize).copied().unwrap_or_default();
        for (key, annotation) in &part.entries {
            let (node, pos) = (resolve(annotation.node), resolve(annotation.pos));
            self.insert(key.clone(), RawAnnotation { node, pos, detail: annotation.detail.clone() });
        }
    }

    /// Sets the node that subsequent annotations are attributed to, and returns the previous node.
    pub(crate) fn enter_node(&mut self, node: Pos) -> Pos {
        std::mem::replace(&mut self.node, node)
    }

    fn insert(&mut self, key: (AnnotationLevel, String), annotation: RawAnnotation) {
        match self.entries.get_mut(&key) {
            Some(existing) => existing.merge(annotation),
            None => drop(self.entries.insert(key, annotation)),
        }
    }

    fn add(&mut self, level: AnnotationLevel, pos: Pos, text: String, detail: AnnotationDetail) {
        let text = match level {
            AnnotationLevel::Warning => format!("PromQL warning: {text}"),
            AnnotationLevel::Info => format!("PromQL info: {text}"),
        };
        self.insert((level, text), RawAnnotation { node: self.node, pos, detail });
    }

    fn warn(&mut self, pos: Pos, text: String) {
        self.add(AnnotationLevel::Warning, pos, text, AnnotationDetail::None);
    }

    fn info(&mut self, pos: Pos, text: String) {
        self.add(AnnotationLevel::Info, pos, text, AnnotationDetail::None);
    }

    pub(crate) fn warn_invalid_quantile(&mut self, pos: Pos, quantile: f64) {
        self.warn(pos, format!("quantile value should be between 0 and 1, got {}", float_g(quantile)));
    }

    pub(crate) fn warn_invalid_ratio(&mut self, pos: Pos, ratio: f64, capped: f64) {
        let (ratio, capped) = (float_g(ratio), float_g(capped));
        self.warn(pos, format!("ratio value should be between -1 and 1, got {ratio}, capping to {capped}"));
    }

    pub(crate) fn warn_bad_bucket_label(&mut self, pos: Pos, name: &str, label: &str) {
        let text =
            format!("bucket label \"le\" is missing or has a malformed value of {}", quote_string(label));
        self.warn(pos, with_metric_name(text, name));
    }

    pub(crate) fn warn_mixed_types(&mut self, pos: Pos, name: &str) {
        self.warn(
            pos,
            format!("encountered a mix of histograms and floats for metric name {}", quote_string(name)),
        );
    }

    pub(crate) fn warn_mixed_types_in_aggregation(&mut self, pos: Pos) {
        self.warn(pos, "encountered a mix of histograms and floats for aggregation".to_owned());
    }

    pub(crate) fn warn_mixed_classic_native(&mut self, pos: Pos, name: &str) {
        self.warn(
            pos,
            with_metric_name("vector contains a mix of classic and native histograms".to_owned(), name),
        );
    }

    pub(crate) fn warn_not_a_counter(&mut self, pos: Pos, name: &str) {
        self.warn(pos, format!("this native histogram metric is not a counter: {}", quote_string(name)));
    }

    pub(crate) fn warn_not_a_gauge(&mut self, pos: Pos, name: &str) {
        self.warn(pos, format!("this native histogram metric is not a gauge: {}", quote_string(name)));
    }

    pub(crate) fn warn_mixed_schemas(&mut self, pos: Pos, name: &str) {
        let text =
            "vector contains a mix of histograms with exponential and custom buckets schemas for metric name";
        self.warn(pos, format!("{text} {}", quote_string(name)));
    }

    pub(crate) fn warn_incompatible_buckets(&mut self, pos: Pos, operator: &str) {
        self.warn(pos, format!("incompatible bucket layout encountered for binary operator {operator}"));
    }

    pub(crate) fn warn_sort_in_range_query(&mut self, pos: Pos) {
        self.warn(pos, SORT_NOTICE.to_owned());
    }

    pub(crate) fn warn_reset_collision(&mut self, pos: Pos, op: HistogramOp) {
        self.warn(pos, format!("conflicting counter resets during histogram {}", op.as_str()));
    }

    pub(crate) fn warn_start_time_overlap(&mut self, pos: Pos, name: &str) {
        let text = "sample has start time that overlaps with previous sample timestamp";
        let text = format!("{text} for metric {}", quote_string(name));
        self.add(AnnotationLevel::Warning, pos, text, AnnotationDetail::Overlap { count: 1 });
    }

    pub(crate) fn warn_approximate(&mut self, function: &str) {
        self.warn(self.node, format!("{function} is approximate over downsampled data"));
    }

    pub(crate) fn info_downsampled(&mut self, interval_ms: i64) {
        self.info(self.node, format!("{RESOLUTION_NOTICE} {}", format_interval(interval_ms)));
    }

    pub(crate) fn info_possible_non_counter(&mut self, pos: Pos, name: &str) {
        self.info(pos, format!("{NON_COUNTER_NOTICE} {}", quote_string(name)));
    }

    pub(crate) fn info_incompatible_types(&mut self, pos: Pos, lhs: &str, operator: &str, rhs: &str) {
        let text = "incompatible sample types encountered for binary operator";
        self.info(pos, format!("{text} {}: {lhs} {operator} {rhs}", quote_string(operator)));
    }

    pub(crate) fn info_histogram_ignored(&mut self, pos: Pos, aggregation: &str) {
        self.info(pos, format!("ignored histogram in {aggregation} aggregation"));
    }

    pub(crate) fn info_histograms_ignored_in_range(&mut self, pos: Pos, name: &str) {
        let text = "ignored histograms in a range containing both floats and histograms for metric name";
        self.info(pos, format!("{text} {}", quote_string(name)));
    }

    pub(crate) fn info_quantile_nan_result(&mut self, pos: Pos, name: &str) {
        let text = "input to histogram_quantile has NaN observations, result is NaN";
        self.info(pos, with_metric_name(text.to_owned(), name));
    }

    pub(crate) fn info_quantile_nan_skew(&mut self, pos: Pos, name: &str) {
        let text = "input to histogram_quantile has NaN observations, result is skewed higher";
        self.info(pos, with_metric_name(text.to_owned(), name));
    }

    pub(crate) fn info_fraction_nans(&mut self, pos: Pos, name: &str) {
        let text = "input to histogram_fraction has NaN observations, which are excluded from all fractions";
        self.info(pos, with_metric_name(text.to_owned(), name));
    }

    pub(crate) fn info_mismatched_custom_buckets(&mut self, pos: Pos, op: HistogramOp) {
        self.info(pos, format!("mismatched custom buckets were reconciled during {}", op.as_str()));
    }

    pub(crate) fn info_forced_monotonicity(&mut self, pos: Pos, name: &str, detail: MonotonicityDetail) {
        let text = "input to histogram_quantile needed to be fixed for monotonicity (see \
                    https://prometheus.io/docs/prometheus/latest/querying/functions/#histogram_quantile)";
        self.add(
            AnnotationLevel::Info,
            pos,
            with_metric_name(text.to_owned(), name),
            AnnotationDetail::Monotonicity(detail),
        );
    }

    /// Renders the messages. If the `query` text is given, each message ends with its line and column, as in
    /// the HTTP API.
    #[must_use]
    pub fn render(&self, query: Option<&str>) -> Annotations {
        let mut out = Annotations::default();
        for ((level, text), annotation) in &self.entries {
            let text = match query {
                Some(query) => with_position(text, annotation, query),
                None => text.clone(),
            };
            match level {
                AnnotationLevel::Warning => out.warnings.insert(text),
                AnnotationLevel::Info => out.infos.insert(text),
            };
        }
        out
    }
}

fn with_position(text: &str, annotation: &RawAnnotation, query: &str) -> String {
    let location = line_and_column(query, annotation.pos.start as usize);
    match &annotation.detail {
        AnnotationDetail::None => format!("{text} ({location})"),
        AnnotationDetail::Overlap { count } if *count > 1 => {
            format!("{text} ({count} occurrences) ({location})")
        }
        AnnotationDetail::Overlap { .. } => format!("{text} ({location})"),
        AnnotationDetail::Monotonicity(m) => format!(
            "{text}, from buckets {} to {}, with a max diff of {}, over {} samples from {} to {} ({location})",
            float_g(m.min_bucket),
            float_g(m.max_bucket),
            float_g2(m.max_diff),
            m.count,
            calendar::format_rfc3339(m.min_t_ms.div_euclid(1000)),
            calendar::format_rfc3339(m.max_t_ms.div_euclid(1000)),
        ),
    }
}

fn line_and_column(query: &str, offset: usize) -> String {
    let Some(prefix) = query.as_bytes().get(..offset) else { return "invalid position".to_owned() };
    let line = prefix.iter().filter(|byte| **byte == b'\n').count() + 1;
    let column = match prefix.iter().rposition(|byte| *byte == b'\n') {
        Some(newline) => offset - newline,
        None => offset + 1,
    };
    format!("{line}:{column}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deduplicates_by_text_and_keeps_last_position() {
        let mut collector = AnnotationCollector::default();
        collector.enter_node(Pos { start: 9, end: 16 });
        collector.info_possible_non_counter(Pos { start: 9, end: 12 }, "up");
        collector.enter_node(Pos { start: 1, end: 8 });
        collector.info_possible_non_counter(Pos { start: 5, end: 6 }, "up");
        let infos: Vec<_> = collector.render(Some("rate(\nup[5m])")).infos.into_iter().collect();
        let text =
            "metric might not be a counter, name does not end in _total/_sum/_count/_bucket: \"up\" (2:4)";
        assert_eq!(infos, [format!("PromQL info: {text}")]);
    }

    #[test]
    fn remote_annotations_merge_in_any_order() {
        let pos = |start: u32, end: u32| Pos { start, end };
        // Simulates a remote evaluation of `rate(up[5m]) + rate(up[9m])`, whose nodes are numbered 0 to 4.
        let collect_at = |node: u32| {
            let mut collector = AnnotationCollector::default();
            collector.enter_node(pos(node, node));
            collector.info_possible_non_counter(pos(node - 1, node - 1), "up");
            collector.warn_start_time_overlap(pos(node, node), "up");
            collector
        };
        let node_positions = [pos(5, 11), pos(0, 12), pos(20, 26), pos(15, 27), pos(0, 27)];
        let render = |first: &AnnotationCollector, second: &AnnotationCollector| {
            let mut merged = first.clone();
            merged.merge(second.clone());
            let mut collector = AnnotationCollector::default();
            collector.merge_remote(&merged, &node_positions);
            collector.render(Some("rate(up[5m]) + rate(up[9m])"))
        };
        let (left, right) = (collect_at(1), collect_at(3));
        let rendered = render(&left, &right);
        assert_eq!(rendered, render(&right, &left));
        assert!(rendered.infos.iter().all(|text| text.ends_with(" (1:21)")), "{rendered:?}");
        assert!(
            rendered.warnings.iter().all(|text| text.ends_with(" (2 occurrences) (1:16)")),
            "{rendered:?}"
        );
    }
}
