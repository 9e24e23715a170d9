//! Corrections to DataFusion's `string_agg` and `median`.

use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, GroupsAccumulator, Signature};

use crate::memory::check_abandoned;

/// Corrects a function that needs it. Returns other functions unchanged.
pub(super) fn adapt(function: Arc<AggregateUDF>) -> Arc<AggregateUDF> {
    match function.name() {
        "string_agg" | "median" => Arc::new(AggregateUDF::new_from_impl(AdaptedAggregate(function))),
        _ => function,
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct AdaptedAggregate(Arc<AggregateUDF>);

impl AggregateUDFImpl for AdaptedAggregate {
    /// `string_agg` sorts its values anyway. If it required sorted input, two calls could not differ in their order.
    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        match self.0.order_sensitivity() {
            AggregateOrderSensitivity::HardRequirement => AggregateOrderSensitivity::SoftRequirement,
            other => other,
        }
    }

    fn with_beneficial_ordering(self: Arc<Self>, _: bool) -> Result<Option<Arc<dyn AggregateUDFImpl>>> {
        Ok(Some(self))
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(CancellableAccumulator(self.0.accumulator(args)?)))
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.0.return_type(types)
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        self.0.state_fields(args)
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
        self.0.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        self.0.create_groups_accumulator(args)
    }
}

/// Stops a window function when its query ends. It evaluates its frame for each row, and does not yield in between.
#[derive(Debug)]
struct CancellableAccumulator(Box<dyn Accumulator>);

impl Accumulator for CancellableAccumulator {
    fn evaluate(&mut self) -> Result<ScalarValue> {
        check_abandoned()?;
        self.0.evaluate()
    }

    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.update_batch(values)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.retract_batch(values)
    }

    fn supports_retract_batch(&self) -> bool {
        self.0.supports_retract_batch()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.0.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.0.merge_batch(states)
    }

    fn size(&self) -> usize {
        self.0.size()
    }
}
