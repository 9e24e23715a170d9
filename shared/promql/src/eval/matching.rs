//! Vector-vector binary operators: label matching, `group_left`, `group_right`, `fill` and the set operators.

use std::collections::HashMap;

use smallvec::SmallVec;
use tricord_model::{Labels, METRIC_NAME, allocation};
use tricord_series::FloatOperator;

use super::binary::{StepValue, apply_operator, changes_metric_schema};
use super::metric_schema::is_metric_schema_label;
use super::{DUPLICATE_LABELSET, EvalError, Evaluator, Result};
use crate::ast::{Binary, BinaryOp, Cardinality, Pos, VectorMatching};
use crate::kernels::math::float_operator;
use crate::value::{ABSENT, SeriesColumn, is_absent};

/// Returns whether series are matched on a label.
pub(super) fn is_signature_label(name: &str, matching: &VectorMatching) -> bool {
    let is_listed = matching.labels.iter().any(|label| label == name);
    if matching.on { is_listed } else { !is_listed && name != METRIC_NAME }
}

/// Returns the labels that a series is matched on.
pub(super) fn signature(labels: &Labels, matching: &VectorMatching) -> Labels {
    labels.filtered(|name| is_signature_label(name, matching))
}

/// The series from both operands that have the same signature.
#[derive(Debug, Default)]
struct MatchGroup {
    lhs: SeriesIndexes,
    rhs: SeriesIndexes,
}

/// Series indexes. One is stored inline, because most groups have one series on each side.
type SeriesIndexes = SmallVec<[usize; 1]>;

type FastMap<K, V> = HashMap<K, V, foldhash::fast::RandomState>;

fn group_by_signature(
    lhs: &[SeriesColumn],
    rhs: &[SeriesColumn],
    matching: &VectorMatching,
) -> Vec<MatchGroup> {
    let mut index_by_labels: FastMap<Labels, usize> = FastMap::default();
    index_by_labels.reserve(lhs.len());
    let mut groups: Vec<MatchGroup> = Vec::with_capacity(lhs.len());
    for (columns, is_left) in [(lhs, true), (rhs, false)] {
        for (index, column) in columns.iter().enumerate() {
            let group_index =
                *index_by_labels.entry(signature(&column.labels, matching)).or_insert_with(|| {
                    groups.push(MatchGroup::default());
                    groups.len() - 1
                });
            let side = if is_left { &mut groups[group_index].lhs } else { &mut groups[group_index].rhs };
            side.push(index);
        }
    }
    groups
}

pub(super) fn has_value(column: &SeriesColumn, step: usize) -> bool {
    !is_absent(column.floats[step]) || column.histogram_at(step).is_some()
}

fn steps_with_values(columns: &[SeriesColumn], steps: usize) -> Vec<bool> {
    let mut present = vec![false; steps];
    for column in columns {
        for (step, flag) in present.iter_mut().enumerate() {
            *flag |= !is_absent(column.floats[step]);
        }
        column.histograms.iter().for_each(|(step, _)| present[*step as usize] = true);
    }
    present
}

/// Collects result columns by label set, and rejects a second value for the same label set and step.
pub(super) struct OutputColumns {
    steps: usize,
    index_by_labels: FastMap<Labels, usize>,
    columns: Vec<SeriesColumn>,
}

impl OutputColumns {
    pub(super) fn new(steps: usize) -> Self {
        Self { steps, index_by_labels: FastMap::default(), columns: vec![] }
    }

    pub(super) fn column_index(&mut self, labels: &Labels, drop_name: bool) -> usize {
        if let Some(index) = self.index_by_labels.get(labels) {
            return *index;
        }
        allocation::charge(self.steps * size_of::<f64>());
        let floats = vec![ABSENT; self.steps];
        self.columns.push(SeriesColumn { labels: labels.clone(), drop_name, floats, histograms: vec![] });
        self.index_by_labels.insert(labels.clone(), self.columns.len() - 1);
        self.columns.len() - 1
    }

    pub(super) fn insert(&mut self, index: usize, step: usize, value: StepValue) -> Result<()> {
        let column = &mut self.columns[index];
        let may_have_histogram =
            column.histograms.last().is_some_and(|(histogram_step, _)| *histogram_step as usize >= step);
        let has_histogram = may_have_histogram
            && column.histograms.iter().any(|(histogram_step, _)| *histogram_step as usize == step);
        if has_histogram || !is_absent(column.floats[step]) {
            return Err(EvalError::Execution(DUPLICATE_LABELSET.to_owned()));
        }
        value.write_to(column, step);
        Ok(())
    }

    pub(super) fn finish(mut self) -> Vec<SeriesColumn> {
        for column in &mut self.columns {
            column.histograms.sort_by_key(|(step, _)| *step);
        }
        self.columns.retain(|column| !column.is_empty());
        self.columns
    }
}

/// One operand at one step: either the value of a series or a fill value.
struct JoinOperand<'a> {
    /// The index of the series within its side, or [`FILL_INDEX`].
    index: usize,
    labels: &'a Labels,
    value: StepValue,
}

/// The index that marks a fill value. Its labels are derived from the series on the other side.
const FILL_INDEX: usize = usize::MAX;

impl Evaluator<'_> {
    pub(super) fn eval_vector_vector(
        &mut self,
        binary: &Binary,
        lhs: Vec<SeriesColumn>,
        rhs: Vec<SeriesColumn>,
        steps: usize,
        pos: Pos,
    ) -> Result<Vec<SeriesColumn>> {
        let default = default_matching(binary.op);
        let matching = binary.matching.as_ref().unwrap_or(&default);
        let groups = group_by_signature(&lhs, &rhs, matching);
        if binary.op.is_set() {
            return eval_set_operator(binary.op, lhs, &rhs, &groups, steps);
        }
        let swapped = matching.card == Cardinality::OneToMany;
        // Each series on the "many" side matches at most one series on the "one" side.
        let (many, one) = if swapped { (&rhs, &lhs) } else { (&lhs, &rhs) };
        let (many_present, one_present) = (steps_with_values(many, steps), steps_with_values(one, steps));
        let has_fill = matching.fill_left.is_some() || matching.fill_right.is_some();
        let is_step_active: Vec<bool> = (0..steps)
            .map(|step| {
                if has_fill {
                    many_present[step] || one_present[step]
                } else {
                    many_present[step] && one_present[step]
                }
            })
            .collect();
        let mut join = VectorJoin {
            binary,
            matching,
            swapped,
            pos,
            output: OutputColumns::new(steps),
            output_by_pair: FastMap::default(),
        };
        // Report the same error as Prometheus: the error at the earliest step. Within a step, an error on the
        // "one" side takes precedence.
        let mut first_error: Option<(usize, bool, EvalError)> = None;
        for group in &groups {
            self.check_cancelled()?;
            let (many_indexes, one_indexes) =
                if swapped { (&group.rhs, &group.lhs) } else { (&group.lhs, &group.rhs) };
            if !has_fill
                && join.try_join_columns(
                    (many, many_indexes),
                    (one, one_indexes),
                    self.options.delayed_name_removal,
                )?
            {
                continue;
            }
            for (step, _) in is_step_active.iter().enumerate().filter(|(_, is_step_active)| **is_step_active)
            {
                if first_error.as_ref().is_some_and(|(first, _, _)| step > *first) {
                    break;
                }
                if let Err(error) = self.join_step(&mut join, (many, many_indexes), (one, one_indexes), step)
                {
                    let is_one_side_error =
                        one_indexes.iter().filter(|index| has_value(&one[**index], step)).count() > 1;
                    let priority = (step, !is_one_side_error);
                    if first_error
                        .as_ref()
                        .is_none_or(|(step, is_many_side, _)| priority < (*step, *is_many_side))
                    {
                        first_error = Some((priority.0, priority.1, error));
                    }
                    break;
                }
            }
        }
        match first_error {
            Some((_, _, error)) => Err(error),
            None => Ok(join.output.finish()),
        }
    }

    fn join_step(
        &mut self,
        join: &mut VectorJoin<'_>,
        (many, many_indexes): (&[SeriesColumn], &[usize]),
        (one, one_indexes): (&[SeriesColumn], &[usize]),
        step: usize,
    ) -> Result<()> {
        let matching = join.matching;
        let mut present = one_indexes.iter().filter(|index| has_value(&one[**index], step));
        let one_index = present.next().copied();
        if let (Some(first), Some(second)) = (one_index, present.next()) {
            return Err(duplicate_match_error(&one[first], &one[*second], matching));
        }
        // As in Prometheus, `group_right` does not swap the fill values: `fill_left` always fills the "many"
        // side.
        let (fill_many, fill_one) = (matching.fill_left, matching.fill_right);
        let matched_outputs = &mut SeriesIndexes::new();
        for index in many_indexes.iter().filter(|index| has_value(&many[**index], step)) {
            let many_operand = operand_at(many, *index, step);
            let fill_labels;
            let one_operand = match (one_index, fill_one) {
                (Some(index), _) => operand_at(one, index, step),
                (None, Some(fill)) => {
                    fill_labels = match_labels(many_operand.labels, matching);
                    JoinOperand { index: FILL_INDEX, labels: &fill_labels, value: StepValue::Float(fill) }
                }
                (None, None) => continue,
            };
            self.join_pair(join, &many_operand, &one_operand, step, matched_outputs)?;
        }
        if let (Some(fill), Some(index), true) = (fill_many, one_index, matched_outputs.is_empty()) {
            let one_operand = operand_at(one, index, step);
            let labels = match_labels(one_operand.labels, matching);
            let many_operand =
                JoinOperand { index: FILL_INDEX, labels: &labels, value: StepValue::Float(fill) };
            self.join_pair(join, &many_operand, &one_operand, step, matched_outputs)?;
        }
        Ok(())
    }

    fn join_pair(
        &mut self,
        join: &mut VectorJoin<'_>,
        many: &JoinOperand<'_>,
        one: &JoinOperand<'_>,
        step: usize,
        matched_outputs: &mut SeriesIndexes,
    ) -> Result<()> {
        let binary = join.binary;
        let (lhs, rhs) = if join.swapped { (&one.value, &many.value) } else { (&many.value, &one.value) };
        let Some((value, keep)) = apply_operator(binary.op, lhs, rhs, join.pos, &mut self.annotations) else {
            return Ok(());
        };
        let output_index = join.resolve_output_index(many, one, self.options.delayed_name_removal);
        let one_to_one = join.matching.card == Cardinality::OneToOne;
        if one_to_one && !matched_outputs.is_empty() {
            let text =
                "multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)";
            return Err(EvalError::Execution(text.to_owned()));
        }
        if !one_to_one && matched_outputs.contains(&output_index) {
            let text = "multiple matches for labels: grouping labels must ensure unique matches";
            return Err(EvalError::Execution(text.to_owned()));
        }
        matched_outputs.push(output_index);
        match (binary.return_bool, keep) {
            (true, keep) => {
                join.output.insert(output_index, step, StepValue::Float(f64::from(u8::from(keep))))
            }
            (false, true) => join.output.insert(output_index, step, value),
            (false, false) => Ok(()),
        }
    }
}

/// The state of one vector-vector operation.
struct VectorJoin<'a> {
    binary: &'a Binary,
    matching: &'a VectorMatching,
    /// Whether the "many" side is on the right.
    swapped: bool,
    pos: Pos,
    output: OutputColumns,
    /// Caches the output column index for each pair of series indexes.
    output_by_pair: FastMap<(usize, usize), usize>,
}

impl VectorJoin<'_> {
    /// Fast path that joins a group one column at a time. Returns `false` without writing any values if the
    /// group must be joined step by step, which is the case if it has histograms or if several series could
    /// produce the same output.
    fn try_join_columns(
        &mut self,
        (many, many_indexes): (&[SeriesColumn], &[usize]),
        (one, one_indexes): (&[SeriesColumn], &[usize]),
        delayed_name_removal: bool,
    ) -> Result<bool> {
        let [one_index] = *one_indexes else { return Ok(one_indexes.is_empty()) };
        let Some(operator) = float_operator(self.binary.op, self.binary.return_bool) else {
            return Ok(false);
        };
        let ambiguous = self.matching.card == Cardinality::OneToOne && many_indexes.len() > 1;
        let is_float_only = |column: &SeriesColumn| column.histograms.is_empty();
        let one = &one[one_index];
        if ambiguous || !is_float_only(one) || !many_indexes.iter().all(|index| is_float_only(&many[*index]))
        {
            return Ok(false);
        }
        let mut targets: SmallVec<[(usize, usize); 4]> = SmallVec::new();
        for many_index in
            many_indexes.iter().copied().filter(|many_index| have_common_step(&many[*many_index], one))
        {
            let many_operand = JoinOperand {
                index: many_index,
                labels: &many[many_index].labels,
                value: StepValue::Float(0.0),
            };
            let one_operand =
                JoinOperand { index: one_index, labels: &one.labels, value: StepValue::Float(0.0) };
            targets.push((
                self.resolve_output_index(&many_operand, &one_operand, delayed_name_removal),
                many_index,
            ));
        }
        targets.sort_unstable();
        if targets.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return Ok(false);
        }
        for (output_index, many_index) in targets {
            self.join_column(operator, output_index, &many[many_index], one)?;
        }
        Ok(true)
    }

    fn join_column(
        &mut self,
        operator: FloatOperator,
        output_index: usize,
        many: &SeriesColumn,
        one: &SeriesColumn,
    ) -> Result<()> {
        let (lhs, rhs) = if self.swapped { (one, many) } else { (many, one) };
        let pairs = lhs.floats.iter().zip(&rhs.floats).enumerate();
        for (step, (a, b)) in pairs.filter(|(_, (a, b))| !is_absent(**a) && !is_absent(**b)) {
            let Some(value) = operator.apply(*a, *b, *a) else { continue };
            self.output.insert(output_index, step, StepValue::Float(value))?;
        }
        Ok(())
    }

    fn resolve_output_index(
        &mut self,
        many: &JoinOperand<'_>,
        one: &JoinOperand<'_>,
        delayed_name_removal: bool,
    ) -> usize {
        let key = (many.index, one.index);
        if let Some(index) = self.output_by_pair.get(&key) {
            return *index;
        }
        let labels = self.result_labels(many.labels, one.labels, delayed_name_removal);
        let index = self.output.column_index(&labels, self.binary.return_bool);
        self.output_by_pair.insert(key, index);
        index
    }

    fn result_labels(&self, many: &Labels, one: &Labels, delayed_name_removal: bool) -> Labels {
        let drops_schema =
            changes_metric_schema(self.binary.op) || (self.binary.return_bool && !delayed_name_removal);
        let is_listed = |name: &str| self.matching.labels.iter().any(|label| label == name);
        let one_to_one = self.matching.card == Cardinality::OneToOne;
        let labels = many.filtered(|name| {
            (!drops_schema || !is_metric_schema_label(name))
                && (!one_to_one || is_listed(name) == self.matching.on)
        });
        if self.matching.include.is_empty() {
            return labels;
        }

        let include = &self.matching.include;
        let own = labels.iter().filter(|(name, _)| !include.iter().any(|label| label == name));
        let copied = one.iter().filter(|(name, _)| include.iter().any(|label| label == name));

        let mut pairs: SmallVec<[(&str, &str); 32]> = own.chain(copied).collect();
        pairs.sort_by_key(|(name, _)| *name);
        Labels::from_sorted(&pairs)
    }
}

/// Returns whether both series have a float at the same step.
fn have_common_step(left: &SeriesColumn, right: &SeriesColumn) -> bool {
    left.floats.iter().zip(&right.floats).any(|(a, b)| !is_absent(*a) && !is_absent(*b))
}

fn operand_at(columns: &[SeriesColumn], index: usize, step: usize) -> JoinOperand<'_> {
    let column = &columns[index];
    let value = match column.histogram_at(step) {
        Some(histogram) => StepValue::Histogram(histogram.clone()),
        None => StepValue::Float(column.floats[step]),
    };
    JoinOperand { index, labels: &column.labels, value }
}

/// Returns the labels of a fill value, which are the matching labels of the other operand.
fn match_labels(labels: &Labels, matching: &VectorMatching) -> Labels {
    signature(labels, matching)
}

fn duplicate_match_error(
    first: &SeriesColumn,
    second: &SeriesColumn,
    matching: &VectorMatching,
) -> EvalError {
    let side = if matching.card == Cardinality::OneToMany { "left" } else { "right" };
    let group = match_labels(&second.labels, matching);
    EvalError::Execution(format!(
        "found duplicate series for the match group {group} on the {side} hand-side of the operation: [{}, {}];\
         many-to-many matching not allowed: matching labels must be unique on one side",
        second.labels, first.labels,
    ))
}

fn default_matching(op: BinaryOp) -> VectorMatching {
    VectorMatching {
        card: if op.is_set() { Cardinality::ManyToMany } else { Cardinality::OneToOne },
        on: false,
        labels: vec![],
        include: vec![],
        fill_left: None,
        fill_right: None,
    }
}

fn eval_set_operator(
    op: BinaryOp,
    lhs: Vec<SeriesColumn>,
    rhs: &[SeriesColumn],
    groups: &[MatchGroup],
    steps: usize,
) -> Result<Vec<SeriesColumn>> {
    let present_steps = |columns: &[SeriesColumn], indexes: &[usize]| {
        let mut present = vec![false; steps];
        for index in indexes {
            let column = &columns[*index];
            (0..steps).filter(|step| has_value(column, *step)).for_each(|step| present[step] = true);
        }
        present
    };
    let mut lhs_groups = vec![0; lhs.len()];
    let mut rhs_groups = vec![0; rhs.len()];
    for (index, group) in groups.iter().enumerate() {
        group.lhs.iter().for_each(|i| lhs_groups[*i] = index);
        group.rhs.iter().for_each(|i| rhs_groups[*i] = index);
    }
    let masks: Vec<Vec<bool>> = groups
        .iter()
        .map(|group| {
            if op == BinaryOp::Or { present_steps(&lhs, &group.lhs) } else { present_steps(rhs, &group.rhs) }
        })
        .collect();
    let mut result: Vec<SeriesColumn> = Vec::with_capacity(lhs.len());
    for (mut column, group) in lhs.into_iter().zip(lhs_groups) {
        let mask = &masks[group];
        match op {
            BinaryOp::And => column.retain_steps(|step| mask[step]),
            BinaryOp::Unless => column.retain_steps(|step| !mask[step]),
            _ => {}
        }
        result.push(column);
    }
    if op == BinaryOp::Or {
        for (column, group) in rhs.iter().zip(rhs_groups) {
            let mut column = column.clone();
            column.retain_steps(|step| !masks[group][step]);
            result.push(column);
        }
    }
    result.retain(|column| !column.is_empty());
    if op == BinaryOp::Or { merge_or_operands(result) } else { Ok(result) }
}

/// Merges the results of `or` into one series per label set. If both operands have the same label set, the
/// series whose first value is at the earlier step determines whether the metric name is dropped.
fn merge_or_operands(mut columns: Vec<SeriesColumn>) -> Result<Vec<SeriesColumn>> {
    let first_step = |column: &SeriesColumn| {
        let float = column.floats.iter().position(|value| !is_absent(*value)).unwrap_or(usize::MAX);
        column.histograms.first().map_or(float, |(step, _)| float.min(*step as usize))
    };
    let mut earliest: HashMap<Labels, (usize, bool)> = HashMap::with_capacity(columns.len());
    for column in &columns {
        let new = (first_step(column), column.drop_name);
        let current = earliest.entry(column.labels.clone()).or_insert(new);
        if new.0 < current.0 {
            *current = new;
        }
    }
    for column in &mut columns {
        column.drop_name = earliest.get(&column.labels).is_some_and(|(_, drop_name)| *drop_name);
    }
    super::merge_same_labels(columns)
}
