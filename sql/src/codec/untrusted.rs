//! Checks a plan that a client has serialized: the entry point of a federation, or anyone with its read permission.
//!
//! Data nodes rely on the planner's limits. Without them, a plan could overflow a stack, or allocate memory before any
//! budget is charged. The check reads only the protobuf message and builds no operator. It accepts a chain of
//! operators above one scan, and no joins, embedded tables, nested literals or types with a fixed size per row.

use datafusion::arrow::datatypes::DataType;
use datafusion_proto::protobuf::physical_expr_node::ExprType;
use datafusion_proto::protobuf::physical_plan_node::PhysicalPlanType;
use datafusion_proto::protobuf::{
    AggregateExecNode, AggregateMode, PhysicalExprNode, PhysicalPlanNode, PhysicalSortExprNode,
};
use datafusion_proto_common::protobuf_common::scalar_value::Value;
use datafusion_proto_common::protobuf_common::{ArrowType, Field, ScalarValue, Schema};
use prost::Message;
use tricord_fragment::sql::SerializedPlan;

use super::plan_version;
use crate::functions::SIZE_CHECK;

const MAX_PLAN_BYTES: usize = 256 << 10;
/// The maximum number of operators, and the maximum depth of an expression.
const MAX_DEPTH: usize = 26;
/// The maximum number of expressions, other than the items of `IN` lists.
const MAX_EXPRESSIONS: usize = 2_000;
/// The maximum total size of the literals that can be copied into each row.
const MAX_LITERAL_BYTES: usize = 32 << 10;
const MAX_BATCH_ROWS: u32 = 8_192;
const MAX_TOP_K_ROWS: u64 = 100_000;
/// The maximum number of grouping sets times their columns.
const MAX_GROUPING_FLAGS: usize = 10_240;

/// Returns an equivalent plan that data nodes can run safely on a scan with `scan_width` columns, or `None` if the
/// plan is not known to be safe. Decoding is recursive, so the thread needs a large stack.
#[must_use]
pub fn sanitize_plan(plan: SerializedPlan, scan_width: usize) -> Option<SerializedPlan> {
    require(plan.version == plan_version() && plan.bytes.len() <= MAX_PLAN_BYTES)?;

    let mut root = PhysicalPlanNode::decode(plan.bytes.as_slice()).ok()?;
    PlanChecker { scan_width, width: 0, expressions: 0, literal_bytes: 0 }.check_operator(&mut root, 0)?;
    Some(SerializedPlan { bytes: root.encode_to_vec(), ..plan })
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

/// Visits the operators from the scan upwards. Its methods return `None` to reject the plan.
struct PlanChecker {
    scan_width: usize,
    /// The number of columns that the last visited operator returns.
    width: usize,
    expressions: usize,
    literal_bytes: usize,
}

impl PlanChecker {
    fn check_operator(&mut self, node: &mut PhysicalPlanNode, depth: usize) -> Option<()> {
        use PhysicalPlanType as P;
        require(depth < MAX_DEPTH)?;

        match node.physical_plan_type.as_mut()? {
            P::Extension(scan) => {
                let schema = Schema::decode(scan.node.as_slice()).ok()?;
                self.width = self.scan_width;
                require(scan.inputs.is_empty() && schema.columns.len() == self.scan_width)?;
                check_fields(&schema.columns)
            }
            P::Cooperative(operator) => self.check_operator(operator.input.as_mut()?, depth + 1),
            P::LocalLimit(limit) => {
                self.check_operator(limit.input.as_mut()?, depth + 1)?;
                self.check_exprs(sort_keys(&limit.required_ordering), 0)
            }
            P::Filter(filter) => {
                self.check_operator(filter.input.as_mut()?, depth + 1)?;
                self.check_exprs(&filter.expr, 0)?;
                require(filter.projection.iter().all(|index| (*index as usize) < self.width))?;
                require(filter.projection.len() <= self.width && filter.batch_size <= MAX_BATCH_ROWS)?;
                self.width = filter.projection.len();
                Some(())
            }
            P::Projection(projection) => {
                self.check_operator(projection.input.as_mut()?, depth + 1)?;
                self.check_exprs(&projection.expr, 0)?;
                self.width = projection.expr.len();
                require(projection.expr_name.len() == self.width)?;
                check_fields(projection.schema.iter().flat_map(|schema| &schema.columns))
            }
            P::Sort(sort) if depth == 0 => {
                sort.dynamic_filter = None;
                require(
                    sort.preserve_partitioning
                        && (1..=MAX_TOP_K_ROWS).contains(&u64::try_from(sort.fetch).ok()?),
                )?;
                self.check_operator(sort.input.as_mut()?, depth + 1)?;
                self.check_exprs(&sort.expr, 0)
            }
            P::Aggregate(aggregate) if depth == 0 => {
                aggregate.dynamic_filter = None;
                self.check_operator(aggregate.input.as_mut()?, depth + 1)?;
                self.check_aggregate(aggregate)
            }
            _ => None,
        }
    }

    fn check_aggregate(&mut self, node: &AggregateExecNode) -> Option<()> {
        require(node.mode == AggregateMode::Partial as i32 && node.groups.len() <= MAX_GROUPING_FLAGS)?;
        require(node.limit.as_ref().is_none_or(|top_k| top_k.limit <= MAX_TOP_K_ROWS))?;
        check_fields(node.input_schema.iter().chain(&node.schema).flat_map(|schema| &schema.columns))?;

        let filters = node.filter_expr.iter().filter_map(|filter| filter.expr.as_ref());
        self.check_exprs(node.group_expr.iter().chain(&node.null_expr).chain(filters), 0)?;
        node.aggr_expr.iter().try_for_each(|call| {
            let ExprType::AggregateExpr(call) = call.expr_type.as_ref()? else { return None };
            self.expressions += 1;
            self.check_exprs(call.expr.iter().chain(sort_keys(&call.ordering_req)), 0)
        })
    }

    fn check_exprs<'a>(
        &mut self,
        exprs: impl IntoIterator<Item = &'a PhysicalExprNode>,
        depth: usize,
    ) -> Option<()> {
        exprs.into_iter().try_for_each(|expr| self.check_expr(expr, depth + 1, false))
    }

    /// `is_capped` is whether the parent limits the size of the result.
    fn check_expr(&mut self, expr: &PhysicalExprNode, depth: usize, is_capped: bool) -> Option<()> {
        use ExprType as E;
        self.expressions += 1;
        require(depth <= MAX_DEPTH && self.expressions <= MAX_EXPRESSIONS)?;

        match expr.expr_type.as_ref()? {
            E::Column(column) => require((column.index as usize) < self.width),
            E::Literal(value) => self.add_literal(value),
            E::LiteralWithMetadata(literal) => self.add_literal(literal.value.as_ref()?),
            E::BinaryExpr(binary) => {
                require(binary.l.is_none() && binary.r.is_none())?;
                require(binary.op != "StringConcat" || (is_capped && binary.operands.len() == 2))?;
                // The decoder turns the operands into a chain.
                self.check_exprs(&binary.operands, depth + binary.operands.len().saturating_sub(2))
            }
            E::ScalarUdf(call) => {
                check_type(call.return_type.as_ref()?)?;
                let is_capped = call.name == SIZE_CHECK && call.args.len() == 1;
                call.args.iter().try_for_each(|argument| self.check_expr(argument, depth + 1, is_capped))
            }
            E::InList(list) => {
                list.list.iter().try_for_each(|item| match item.expr_type.as_ref()? {
                    E::Literal(value) => check_literal(value),
                    _ => None,
                })?;
                self.check_exprs(list.expr.as_deref(), depth)
            }
            E::Case(case) => {
                let branches = case
                    .when_then_expr
                    .iter()
                    .flat_map(|branch| branch.when_expr.iter().chain(&branch.then_expr));
                self.check_exprs(branches.chain(case.expr.as_deref()).chain(case.else_expr.as_deref()), depth)
            }
            E::Cast(cast) => {
                cast.arrow_type.iter().try_for_each(check_type).and(check_fields(&cast.target_field))?;
                // Each nested cast doubles the time of planning.
                self.check_exprs(cast.expr.as_deref(), depth + 1)
            }
            E::TryCast(cast) => {
                cast.arrow_type.iter().try_for_each(check_type).and(check_fields(&cast.target_field))?;
                self.check_exprs(cast.expr.as_deref(), depth)
            }
            E::LikeExpr(like) => self.check_exprs([like.expr.as_deref()?, like.pattern.as_deref()?], depth),
            E::IsNullExpr(node) => self.check_exprs(node.expr.as_deref(), depth),
            E::IsNotNullExpr(node) => self.check_exprs(node.expr.as_deref(), depth),
            E::NotExpr(node) => self.check_exprs(node.expr.as_deref(), depth),
            E::Negative(node) => self.check_exprs(node.expr.as_deref(), depth),
            E::Sort(node) => self.check_exprs(node.expr.as_deref(), depth),
            _ => None,
        }
    }

    fn add_literal(&mut self, value: &ScalarValue) -> Option<()> {
        self.literal_bytes += value.encoded_len();
        require(self.literal_bytes <= MAX_LITERAL_BYTES).and(check_literal(value))
    }
}

fn sort_keys(keys: &[PhysicalSortExprNode]) -> impl Iterator<Item = &PhysicalExprNode> {
    keys.iter().filter_map(|key| key.expr.as_deref())
}

fn check_literal(literal: &ScalarValue) -> Option<()> {
    use Value as V;
    match literal.value.as_ref()? {
        V::NullValue(data_type) => check_type(data_type),
        V::BoolValue(_)
        | V::Utf8Value(_)
        | V::Utf8ViewValue(_)
        | V::Int16Value(_)
        | V::Int32Value(_)
        | V::Int64Value(_)
        | V::Uint8Value(_)
        | V::Uint32Value(_)
        | V::Uint64Value(_)
        | V::Float32Value(_)
        | V::Float64Value(_)
        | V::Decimal128Value(_)
        | V::Decimal256Value(_)
        | V::Date32Value(_)
        | V::Time64Value(_)
        | V::TimestampValue(_)
        | V::DurationNanosecondValue(_)
        | V::IntervalMonthDayNano(_) => Some(()),
        _ => None,
    }
}

fn check_fields<'a>(fields: impl IntoIterator<Item = &'a Field>) -> Option<()> {
    fields.into_iter().try_for_each(|field| check_type(field.arrow_type.as_deref()?))
}

fn check_type(data_type: &ArrowType) -> Option<()> {
    require(is_safe_type(&DataType::try_from(data_type).ok()?))
}

/// Returns whether a NULL of this type is small.
fn is_safe_type(data_type: &DataType) -> bool {
    use DataType as T;
    match data_type {
        T::List(item) => is_safe_type(item.data_type()),
        T::Dictionary(key, value) => key.is_integer() && value.is_string(),
        T::Null | T::Boolean | T::Binary | T::LargeBinary => true,
        _ => data_type.is_primitive() || data_type.is_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use datafusion::arrow::datatypes::{Field as ArrowField, Schema as ArrowSchema};
    use datafusion::config::ConfigOptions;
    use datafusion::logical_expr::Operator;
    use datafusion::physical_expr::PhysicalExpr;
    use datafusion::physical_expr::expressions::{BinaryExpr, CastExpr, Column, lit};
    use datafusion::physical_plan::projection::{ProjectionExec, ProjectionExpr};

    use super::*;
    use crate::codec::encode_plan;
    use crate::pipeline::ScanInputExec;

    fn is_accepted(expr: Arc<dyn PhysicalExpr>, scan_width: usize) -> bool {
        let schema = ArrowSchema::new(vec![ArrowField::new("text", DataType::Utf8, true)]);
        let scan = Arc::new(ScanInputExec::new(Arc::new(schema), 1));
        let plan = ProjectionExec::try_new(vec![ProjectionExpr::new(expr, "result")], scan).unwrap();
        sanitize_plan(encode_plan(Arc::new(plan), &ConfigOptions::new()).unwrap(), scan_width).is_some()
    }

    #[test]
    fn plans_that_could_exhaust_the_stack_or_the_memory_are_rejected() {
        let text: Arc<dyn PhysicalExpr> = Arc::new(Column::new("text", 0));
        let chain = |operand: &Arc<dyn PhysicalExpr>, op: Operator, length: usize| {
            (1..length)
                .fold(Arc::clone(operand), |left, _| Arc::new(BinaryExpr::new(left, op, Arc::clone(operand))))
        };

        assert!(is_accepted(Arc::clone(&text), 1));
        assert!(is_accepted(chain(&lit(1_i64), Operator::Plus, 20), 1));

        assert!(!is_accepted(Arc::clone(&text), 2));
        assert!(!is_accepted(chain(&lit(1_i64), Operator::Plus, 40), 1));
        assert!(!is_accepted(chain(&text, Operator::StringConcat, 2), 1));
        assert!(!is_accepted(lit("x".repeat(MAX_LITERAL_BYTES + 1)), 1));
        assert!(!is_accepted(Arc::new(CastExpr::new(text, DataType::FixedSizeBinary(1 << 30), None)), 1));
    }
}
