//! `info`: enriches series with the labels of info metrics that have the same `job` and `instance`.

use std::collections::{BTreeMap, HashMap};

use tricord_model::{Labels, METRIC_NAME, MatchOp, Matcher, escape_regexp};

use super::binary::StepValue;
use super::matching::OutputColumns;
use super::selector::{SampleField, TimeModifiers};
use super::{EvalError, Evaluator, Result};
use crate::ast::{Call, Expr, ExprKind, VectorSelector};
use crate::value::{EvalGrid, QueryValue, SeriesColumn, is_absent};

const IDENTIFYING_LABELS: [&str; 2] = ["instance", "job"];

/// The matchers of `info`'s second argument, split into metric name matchers and data label matchers.
struct InfoMatchers {
    names: Vec<Matcher>,
    labels: Vec<Matcher>,
}

impl InfoMatchers {
    fn from_call(call: &Call) -> Result<Self> {
        let default_matcher = || Matcher::equal(METRIC_NAME, "target_info");
        let Some(arg) = call.args.get(1) else {
            return Ok(Self { names: vec![default_matcher()], labels: vec![] });
        };
        let ExprKind::VectorSelector(selector) = &arg.without_parens().kind else {
            return Err(EvalError::BadData(
                "expected label selectors only in info's second argument".to_owned(),
            ));
        };
        let (mut names, labels): (Vec<_>, Vec<_>) =
            selector.matchers.iter().cloned().partition(|matcher| matcher.name == METRIC_NAME);
        if names.is_empty() {
            names.push(default_matcher());
        } else if !names.iter().any(|m| matches!(m.op, MatchOp::Equal | MatchOp::Regex)) {
            let any_info = Matcher::new(METRIC_NAME, MatchOp::Regex, ".+_info");
            names.insert(0, any_info.map_err(|error| EvalError::BadData(error.to_string()))?);
        }
        Ok(Self { names, labels })
    }

    fn is_info_series(&self, labels: &Labels) -> bool {
        self.names.iter().all(|matcher| matcher.matches(labels.name()))
    }

    fn includes_label(&self, label: &str) -> bool {
        label != METRIC_NAME
            && (self.labels.is_empty() || self.labels.iter().any(|matcher| matcher.name == label))
    }

    fn all_match_empty(&self) -> bool {
        self.labels.iter().all(Matcher::matches_empty)
    }
}

/// The indexes of the info series that have the same metric name and identifying labels.
type InfoGroup = Vec<usize>;

fn identifying_labels(labels: &Labels) -> Labels {
    labels.filtered(|name| IDENTIFYING_LABELS.contains(&name))
}

impl Evaluator<'_> {
    pub(super) fn eval_info(&mut self, call: &Call, grid: EvalGrid) -> Result<QueryValue> {
        let matchers = InfoMatchers::from_call(call)?;
        let base = self.eval_columns(&call.args[0], grid)?;
        let info = self.select_info_series(call, &matchers, &base, grid)?;
        let mut groups: HashMap<Labels, BTreeMap<String, InfoGroup>> = HashMap::new();
        for (index, column) in info.iter().enumerate() {
            let by_name = groups.entry(identifying_labels(&column.labels)).or_default();
            by_name.entry(column.labels.name().to_owned()).or_default().push(index);
        }
        let mut output = OutputColumns::new(grid.steps());
        let no_groups = BTreeMap::new();
        for column in &base {
            self.check_cancelled()?;
            let is_info = matchers.is_info_series(&column.labels);
            let by_name =
                groups.get(&identifying_labels(&column.labels)).filter(|_| !is_info).unwrap_or(&no_groups);
            let mut cursor = 0;
            // The matching info series rarely change between steps, so cache the output index until they do.
            let mut last: Option<(Vec<usize>, Option<usize>)> = None;
            for step in 0..grid.steps() {
                let Some(value) = StepValue::from_column(column, step, &mut cursor) else { continue };
                let mut info_indexes = Vec::with_capacity(by_name.len());
                for group in by_name.values() {
                    info_indexes.extend(find_newest(&info, group, step)?);
                }
                if last.as_ref().is_none_or(|(previous, _)| *previous != info_indexes) {
                    let labels = enrich_labels(&column.labels, &info_indexes, &info, &matchers, is_info)?;
                    let output_index = labels.map(|labels| output.column_index(&labels, false));
                    last = Some((info_indexes, output_index));
                }
                if let Some((_, Some(output_index))) = last {
                    output.insert(output_index, step, value)?;
                }
            }
        }
        Ok(QueryValue::Vector(output.finish()))
    }

    /// Selects the info series that can match a base series. The returned columns hold sample timestamps, not
    /// values.
    fn select_info_series(
        &mut self,
        call: &Call,
        matchers: &InfoMatchers,
        base: &[SeriesColumn],
        grid: EvalGrid,
    ) -> Result<Vec<SeriesColumn>> {
        let mut selection: Vec<Matcher> = Vec::new();
        for name in IDENTIFYING_LABELS {
            let mut values: Vec<&str> = base
                .iter()
                .filter(|column| !matchers.is_info_series(&column.labels))
                .filter_map(|column| column.labels.get(name))
                .collect();
            values.sort_unstable();
            values.dedup();
            if values.is_empty() {
                continue;
            }
            let pattern = values.iter().map(|value| escape_regexp(value)).collect::<Vec<_>>().join("|");
            let matcher = Matcher::new(name, MatchOp::Regex, &pattern);
            selection.push(matcher.map_err(|error| EvalError::Execution(error.to_string()))?);
        }
        if selection.is_empty() {
            return Ok(vec![]);
        }
        selection.extend(matchers.labels.iter().cloned());
        selection.extend(matchers.names.iter().cloned());
        let time_modifiers = match first_selector(&call.args[0]) {
            Some(selector) => self.resolve_time_modifiers(selector)?,
            None => TimeModifiers { at_ms: None, offset_ms: 0 },
        };
        let (first, last) = time_modifiers.time_range(grid);
        let series = self.select(&selection, first.saturating_sub(self.options.lookback_ms), last)?;
        self.charge_cells(series.len(), grid.steps())?;
        let mut columns = Vec::with_capacity(series.len());
        for (labels, points) in series {
            if !points.histograms.is_empty()
                && !self
                    .latest_samples(labels.clone(), &points, time_modifiers, grid, SampleField::Value)
                    .histograms
                    .is_empty()
            {
                let text = format!("this should be an info metric, with float samples: {labels}");
                return Err(EvalError::Execution(text));
            }
            let column = self.latest_samples(labels, &points, time_modifiers, grid, SampleField::Timestamp);
            if !column.is_empty() {
                columns.push(column);
            }
        }
        self.sample_counter.record_columns(&columns, time_modifiers.at_ms.is_some());
        Ok(columns)
    }
}

/// Returns the index of the series in `group` with the newest sample at `step`. Fails on a tie.
fn find_newest(info: &[SeriesColumn], group: &[usize], step: usize) -> Result<Option<usize>> {
    let mut found: Option<usize> = None;
    for index in group.iter().filter(|index| !is_absent(info[**index].floats[step])) {
        let Some(newest_index) = found else {
            found = Some(*index);
            continue;
        };
        let (old, new) = (&info[newest_index], &info[*index]);
        if old.floats[step] == new.floats[step] {
            let t_ms = (new.floats[step] * 1000.0) as i64;
            let text = "found duplicate series for info metric";
            return Err(EvalError::Execution(format!(
                "{text}: existing {} @ {t_ms}, new {} @ {t_ms}",
                old.labels, new.labels
            )));
        }
        if new.floats[step] > old.floats[step] {
            found = Some(*index);
        }
    }
    Ok(found)
}

/// Returns the labels of a base series plus the data labels of its info series, or `None` if the label
/// matchers exclude the series.
fn enrich_labels(
    base: &Labels,
    info_indexes: &[usize],
    info: &[SeriesColumn],
    matchers: &InfoMatchers,
    is_info: bool,
) -> Result<Option<Labels>> {
    if is_info {
        return Ok(Some(base.clone()));
    }
    let mut added = Labels::empty().to_builder();
    for info_index in info_indexes {
        for (name, value) in info[*info_index].labels.iter().filter(|(name, _)| matchers.includes_label(name))
        {
            if added.get(name).is_some_and(|existing| existing != value) {
                return Err(EvalError::Execution(format!("conflicting label: {name}")));
            }
            if base.get(name).is_none() {
                added.set(name, value);
            }
        }
    }
    if info_indexes.is_empty() && !matchers.all_match_empty() {
        return Ok(None);
    }
    let mut builder = base.to_builder();
    for (name, value) in added.finish().iter() {
        builder.set(name, value);
    }
    Ok(Some(builder.finish()))
}

/// Returns the first selector in an expression. `info` applies its `@` and `offset` modifiers to the info
/// series too.
#[must_use]
pub fn first_selector(expr: &Expr) -> Option<&VectorSelector> {
    match &expr.kind {
        ExprKind::VectorSelector(selector) => Some(selector),
        ExprKind::MatrixSelector(matrix) => Some(&matrix.selector),
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => first_selector(inner),
        ExprKind::Binary(binary) => first_selector(&binary.lhs).or_else(|| first_selector(&binary.rhs)),
        ExprKind::Aggregate(aggregate) => first_selector(&aggregate.expr),
        ExprKind::Call(call) => call.args.iter().find_map(first_selector),
        ExprKind::Subquery(subquery) => first_selector(&subquery.expr),
        ExprKind::Remote(remote) => remote.selector.as_deref(),
        ExprKind::Number(_) | ExprKind::String(_) => None,
    }
}
