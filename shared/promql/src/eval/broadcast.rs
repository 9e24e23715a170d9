//! Many-to-one joins on a data node, which has the whole "one" side but only a part of the "many" side.
//!
//! Each series of the "many" side is joined on its own, so the parts together give the result of the whole join. Two
//! errors would be missed: a duplicate on the "one" side, which the proxy therefore rules out first, and two results with
//! the same labels, which [`BroadcastOperand`] rules out.

use std::borrow::Borrow;
use std::collections::{HashMap, HashSet};

use smallvec::SmallVec;
use tricord_model::Labels;

use super::matching::{has_value, is_signature_label, signature};
use super::{EvalError, Evaluator, RemotePartResults, Result, merge_same_labels};
use crate::ast::{Binary, Cardinality, Pos, VectorMatching};
use crate::value::{EvalGrid, SeriesColumn};

type ColumnsBySignature<T> = HashMap<Labels, SmallVec<[T; 1]>, foldhash::fast::RandomState>;

fn group_by_signature<T: Borrow<SeriesColumn>>(
    columns: impl IntoIterator<Item = T>,
    matching: &VectorMatching,
) -> ColumnsBySignature<T> {
    let mut by_signature = ColumnsBySignature::default();
    for column in columns {
        by_signature.entry(signature(&column.borrow().labels, matching)).or_default().push(column);
    }
    by_signature
}

/// Returns whether two of `columns` have the same matching labels and a value at the same step.
#[must_use]
pub fn has_duplicate_matches(columns: &[SeriesColumn], matching: &VectorMatching) -> bool {
    group_by_signature(columns, matching).values().filter(|group| group.len() > 1).any(|group| {
        let count_at = |step: usize| group.iter().filter(|column| has_value(column, step)).count();
        (0..group[0].floats.len()).any(|step| count_at(step) > 1)
    })
}

/// Returns the "one" side of a join with only the labels that the join reads.
///
/// # Errors
/// [`EvalError::Execution`] if the side [has duplicates](has_duplicate_matches).
pub fn reduce_operand(columns: &[SeriesColumn], matching: &VectorMatching) -> Result<Vec<SeriesColumn>> {
    let is_read =
        |name: &str| is_signature_label(name, matching) || matching.include.iter().any(|label| label == name);
    let reduce =
        |column: &SeriesColumn| SeriesColumn { labels: column.labels.filtered(is_read), ..column.clone() };

    merge_same_labels(columns.iter().map(reduce).collect())
}

/// The "one" side of the join at the root of an expression. It replaces that operand during the evaluation.
#[derive(Debug, Default)]
pub struct BroadcastOperand {
    by_signature: ColumnsBySignature<SeriesColumn>,
}

impl BroadcastOperand {
    /// Indexes `columns` by their matching labels.
    #[must_use]
    pub fn new(columns: Vec<SeriesColumn>, matching: &VectorMatching) -> Self {
        Self { by_signature: group_by_signature(columns, matching) }
    }

    /// Returns the series that match any of `many`. Fails if one of those [may collide](may_collide) with another series.
    fn find_matches(&self, many: &[SeriesColumn], matching: &VectorMatching) -> Result<Vec<SeriesColumn>> {
        let mut seen = HashSet::with_hasher(foldhash::fast::RandomState::default());
        let mut matches = Vec::new();

        for column in many {
            let Some((key, group)) = self.by_signature.get_key_value(&signature(&column.labels, matching))
            else {
                continue;
            };
            if may_collide(&column.labels, matching) {
                return Err(EvalError::Execution("this join must be evaluated in the proxy".to_owned()));
            }
            if seen.insert(key) {
                matches.extend_from_slice(group);
            }
        }
        Ok(matches)
    }
}

/// Returns whether a series on another shard may differ in only a label that the join overwrites or drops. The series of one job
/// and instance are on one shard, and so are those that differ in only their names.
fn may_collide(labels: &Labels, matching: &VectorMatching) -> bool {
    let has = |name: &str| labels.get(name).is_some();
    let has_target = has("job") && has("instance");
    matching.include.iter().any(|name| has(name)) || (!has_target && (has("__type__") || has("__unit__")))
}

impl RemotePartResults for BroadcastOperand {
    fn columns(&self, _id: usize) -> Option<&[SeriesColumn]> {
        None
    }

    fn broadcast_operand(&self) -> Option<&BroadcastOperand> {
        Some(self)
    }
}

impl Evaluator<'_> {
    /// Evaluates the "many" side of a join, and joins it with `operand`.
    pub(super) fn eval_broadcast_join(
        &mut self,
        (binary, matching): (&Binary, &VectorMatching),
        operand: &BroadcastOperand,
        pos: Pos,
        grid: EvalGrid,
    ) -> Result<Vec<SeriesColumn>> {
        let is_many_left = matching.card == Cardinality::ManyToOne;
        let many = self.eval_columns(if is_many_left { &binary.lhs } else { &binary.rhs }, grid)?;

        let one = operand.find_matches(&many, matching)?;
        if one.iter().any(|column| column.floats.len() != grid.steps()) {
            return Err(EvalError::Internal(
                "the operand of a join has an unexpected number of steps".to_owned(),
            ));
        }

        let (lhs, rhs) = if is_many_left { (many, one) } else { (one, many) };
        self.eval_vector_vector(binary, lhs, rhs, grid.steps(), pos)
    }
}
