//! The state of an aggregate with `DISTINCT`.

use datafusion::arrow::array::{ArrayRef, PrimitiveArray};
use datafusion::common::{HashMap, Result, ScalarValue};
use tricord_model::codec::{CodecError, Reader, Writer};

use super::state::{AggregateState, HashableNumber, InputValue, ResultSpec};

/// Passes each distinct value to the state `S` once.
#[derive(Debug, Default)]
pub(super) struct DistinctValues<S> {
    /// A sliding window removes a value from `inner` when its last occurrence leaves the frame.
    occurrences: HashMap<u128, i64>,
    inner: S,
}

impl<S: AggregateState> DistinctValues<S> {
    fn update_key(&mut self, key: u128, sign: i64) {
        let occurrences = self.occurrences.entry(key).or_insert(0);
        let was_absent = *occurrences == 0;
        *occurrences += sign;
        let is_absent = *occurrences == 0;
        if is_absent {
            self.occurrences.remove(&key);
        }
        if was_absent || is_absent {
            self.inner.update(HashableNumber::from_key(key), sign);
        }
    }
}

impl<S: AggregateState> AggregateState for DistinctValues<S> {
    type Input = S::Input;

    fn read_arguments(arguments: &[ArrayRef]) -> Result<PrimitiveArray<S::Input>> {
        S::read_arguments(arguments)
    }

    fn update(&mut self, value: InputValue<Self>, sign: i64) {
        self.update_key(value.into_key(), sign);
    }

    fn encode(&self, out: &mut Writer<'_>) {
        out.u64(self.occurrences.len() as u64);
        self.occurrences.keys().for_each(|key| out.u128(*key));
    }

    fn merge(&mut self, input: &mut Reader<'_>) -> Result<(), CodecError> {
        for _ in 0..input.count(size_of::<u128>())? {
            self.update_key(input.u128()?, 1);
        }
        Ok(())
    }

    fn finish(&self, spec: &ResultSpec) -> Result<ScalarValue> {
        self.inner.finish(spec)
    }

    fn heap_bytes(&self) -> usize {
        self.occurrences.allocation_size() + self.inner.heap_bytes()
    }
}
