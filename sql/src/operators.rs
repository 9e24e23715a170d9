//! Inspection of physical operators, and the boilerplate of Tricord's own.

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType, SchedulingType};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::{ExecutionPlan, Partitioning, PlanProperties};

/// Returns the properties of an operator that produces unordered rows and yields to the runtime by itself.
#[must_use]
pub fn source_properties(schema: SchemaRef, partitions: usize) -> Arc<PlanProperties> {
    let (columns, partitioning) =
        (EquivalenceProperties::new(schema), Partitioning::UnknownPartitioning(partitions));
    let properties =
        PlanProperties::new(columns, partitioning, EmissionType::Incremental, Boundedness::Bounded);
    Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative))
}

/// Returns the index of the column that `expr` is, or `None` if it computes something.
#[must_use]
pub fn column_index(expr: &Arc<dyn PhysicalExpr>) -> Option<usize> {
    expr.downcast_ref::<Column>().map(Column::index)
}

/// Returns the input column that a projection or filter passes on as its column `index`.
#[must_use]
pub fn input_column(plan: &dyn ExecutionPlan, index: usize) -> Option<usize> {
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        column_index(&projection.expr().get(index)?.expr)
    } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        filter.projection().as_ref().map_or(Some(index), |columns| columns.get(index).copied())
    } else {
        plan.is::<CooperativeExec>().then_some(index)
    }
}

/// Implements the `ExecutionPlan` methods of an operator that has a field `properties` and no expressions.
/// The operator is a leaf, or has the single child in the given field and implements `Clone`.
#[macro_export]
macro_rules! operator_methods {
    ($name:literal $(, $child:ident)?) => {
        fn name(&self) -> &str {
            $name
        }

        fn properties(&self) -> &std::sync::Arc<$crate::datafusion::physical_plan::PlanProperties> {
            &self.properties
        }

        fn children(&self) -> Vec<&std::sync::Arc<dyn ExecutionPlan>> {
            vec![$(&self.$child)?]
        }

        fn apply_expressions(
            &self,
            _: &mut dyn FnMut(
                &std::sync::Arc<dyn $crate::datafusion::physical_expr::PhysicalExpr>,
            ) -> $crate::datafusion::error::Result<$crate::datafusion::common::tree_node::TreeNodeRecursion>,
        ) -> $crate::datafusion::error::Result<$crate::datafusion::common::tree_node::TreeNodeRecursion> {
            Ok($crate::datafusion::common::tree_node::TreeNodeRecursion::Continue)
        }

        fn with_new_children(
            self: std::sync::Arc<Self>,
            _children: Vec<std::sync::Arc<dyn ExecutionPlan>>,
        ) -> $crate::datafusion::error::Result<std::sync::Arc<dyn ExecutionPlan>> {
            $(if let Some($child) = _children.into_iter().next() {
                return Ok(std::sync::Arc::new(Self { $child, ..Self::clone(&self) }));
            })?
            Ok(self)
        }
    };
}
