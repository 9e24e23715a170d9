//! DataFusion's accumulator interfaces, implemented for any [`AggregateState`].

use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, BooleanArray, LargeBinaryBuilder, PrimitiveArray, new_empty_array,
};
use datafusion::arrow::buffer::NullBuffer;
use datafusion::arrow::compute::cast;
use datafusion::common::cast::as_large_binary_array;
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::{Accumulator, EmitTo, GroupsAccumulator};
use tricord_model::codec::{Reader, Writer};

use super::state::{AggregateState, ResultSpec};
use crate::memory::check_abandoned;

/// Returns the values for the state `S`. Rows that fail the filter become NULL.
fn input_values<S: AggregateState>(
    arguments: &[ArrayRef],
    filter: Option<&BooleanArray>,
) -> Result<PrimitiveArray<S::Input>> {
    let values = S::read_arguments(arguments)?;
    let Some(filter) = filter else { return Ok(values) };
    let selected = NullBuffer::union(Some(&NullBuffer::new(filter.values().clone())), filter.nulls());
    Ok(PrimitiveArray::new(values.values().clone(), NullBuffer::union(values.nulls(), selected.as_ref())))
}

fn merge_state(state: &mut impl AggregateState, encoded: Option<&[u8]>) -> Result<()> {
    let Some(encoded) = encoded else { return Ok(()) };
    state
        .merge(&mut Reader::new(encoded))
        .map_err(|error| DataFusionError::Execution(format!("corrupt aggregate state: {error}")))
}

fn encode_states<S: AggregateState>(states: impl Iterator<Item = Option<S>>) -> Vec<ArrayRef> {
    let mut column = LargeBinaryBuilder::new();
    let mut encoded = Vec::new();
    for state in states {
        match state {
            Some(state) => {
                encoded.clear();
                state.encode(&mut Writer::new(&mut encoded));
                column.append_value(&encoded);
            }
            None => column.append_null(),
        }
    }
    vec![Arc::new(column.finish())]
}

/// The accumulator for a query without `GROUP BY` and for window frames.
#[derive(Debug)]
pub(super) struct SingleAccumulator<S> {
    state: S,
    spec: ResultSpec,
}

impl<S: AggregateState> SingleAccumulator<S> {
    pub(super) fn boxed(spec: ResultSpec) -> Box<dyn Accumulator> {
        Box::new(Self { state: S::default(), spec })
    }

    fn update(&mut self, values: &[ArrayRef], sign: i64) -> Result<()> {
        let values = input_values::<S>(values, None)?;
        if values.null_count() == 0 {
            values.values().iter().for_each(|value| self.state.update(*value, sign));
        } else {
            values.iter().flatten().for_each(|value| self.state.update(value, sign));
        }
        Ok(())
    }
}

impl<S: AggregateState> Accumulator for SingleAccumulator<S> {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.update(values, 1)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.update(values, -1)
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let mut encoded = Vec::new();
        self.state.encode(&mut Writer::new(&mut encoded));
        Ok(vec![ScalarValue::LargeBinary(Some(encoded))])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        as_large_binary_array(states[0].as_ref())?
            .iter()
            .try_for_each(|encoded| merge_state(&mut self.state, encoded))
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        // A window function does this for each row, and does not yield in between.
        check_abandoned()?;

        let result = self.state.finish(&self.spec)?;
        if result.data_type() == self.spec.data_type {
            Ok(result)
        } else {
            result.cast_to(&self.spec.data_type)
        }
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.state.heap_bytes()
    }
}

/// The accumulator for all groups of a `GROUP BY`.
pub(super) struct GroupedAccumulator<S> {
    states: Vec<S>,
    /// The sum of the states' heap sizes. It is kept up to date because `size` is called for every batch.
    heap_bytes: usize,
    spec: ResultSpec,
}

impl<S: AggregateState> GroupedAccumulator<S> {
    pub(super) fn boxed(spec: ResultSpec) -> Box<dyn GroupsAccumulator> {
        Box::new(Self { states: Vec::new(), heap_bytes: 0, spec })
    }

    #[inline]
    fn modify<T>(&mut self, group: usize, change: impl FnOnce(&mut S) -> T) -> T {
        let state = &mut self.states[group];
        let before = state.heap_bytes();
        let result = change(state);
        self.heap_bytes = self.heap_bytes + state.heap_bytes() - before;
        result
    }

    fn take(&mut self, emit_to: EmitTo) -> Vec<S> {
        let states = emit_to.take_needed(&mut self.states);
        self.heap_bytes -= states.iter().map(S::heap_bytes).sum::<usize>();
        states
    }
}

impl<S: AggregateState> GroupsAccumulator for GroupedAccumulator<S> {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        opt_filter: Option<&BooleanArray>,
        total_num_groups: usize,
    ) -> Result<()> {
        self.states.resize_with(total_num_groups, S::default);
        let values = input_values::<S>(values, opt_filter)?;
        if let Some(nulls) = values.nulls().filter(|nulls| nulls.null_count() > 0) {
            for row in nulls.valid_indices() {
                self.modify(group_indices[row], |state| state.update(values.value(row), 1));
            }
        } else {
            for (group, value) in group_indices.iter().zip(values.values().iter()) {
                self.modify(*group, |state| state.update(*value, 1));
            }
        }
        Ok(())
    }

    fn merge_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        total_num_groups: usize,
    ) -> Result<()> {
        self.states.resize_with(total_num_groups, S::default);
        for (group, encoded) in group_indices.iter().zip(as_large_binary_array(values[0].as_ref())?.iter()) {
            self.modify(*group, |state| merge_state(state, encoded))?;
        }
        Ok(())
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(encode_states(self.take(emit_to).into_iter().map(Some)))
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        opt_filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        let values = input_values::<S>(values, opt_filter)?;
        Ok(encode_states(values.iter().map(|value| {
            let mut state = S::default();
            state.update(value?, 1);
            Some(state)
        })))
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let states = self.take(emit_to);
        if states.is_empty() {
            return Ok(new_empty_array(&self.spec.data_type));
        }
        let results = states.into_iter().map(|state| state.finish(&self.spec)).collect::<Result<Vec<_>>>()?;
        Ok(cast(ScalarValue::iter_to_array(results)?.as_ref(), &self.spec.data_type)?)
    }

    fn size(&self) -> usize {
        self.states.capacity() * size_of::<S>() + self.heap_bytes
    }

    fn shrink_to_fit(&mut self) {
        self.states.shrink_to_fit();
    }
}
