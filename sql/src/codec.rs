//! Serializes the operators that run on data nodes.

mod untrusted;

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Schema;
use datafusion::common::{internal_datafusion_err, not_impl_err};
use datafusion::config::ConfigOptions;
use datafusion::error::Result;
use datafusion::execution::TaskContext;
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::lit;
use datafusion::physical_expr::scalar_subquery::ScalarSubqueryExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion_proto::bytes::{
    physical_plan_from_bytes_with_proto_converter, physical_plan_to_bytes_with_proto_converter,
};
use datafusion_proto::physical_plan::to_proto::serialize_physical_expr_with_converter;
use datafusion_proto::physical_plan::{
    PhysicalExtensionCodec, PhysicalPlanDecodeContext, PhysicalPlanNodeExt, PhysicalProtoConverterExtension,
};
use datafusion_proto::protobuf::physical_plan_node::PhysicalPlanType;
use datafusion_proto::protobuf::{self, PhysicalExprNode, PhysicalPlanNode};
use prost::Message;
use tricord_fragment::sql::SerializedPlan;

use crate::functions;
use crate::postgres::zone::{session_zone_name, set_session_zone};
use crate::session::session_config;

pub use untrusted::sanitize_plan;

/// Increment this when the result or the aggregation state of one of Tricord's functions changes.
const FUNCTIONS_VERSION: u32 = 2;

fn plan_version() -> String {
    format!("{}/{FUNCTIONS_VERSION}", datafusion::DATAFUSION_VERSION)
}

/// Serializes a plan whose only custom operator is the table scan. Its scalar subqueries must have run.
///
/// # Errors
/// Fails if the plan has an operator or expression without an encoding.
pub fn encode_plan(plan: Arc<dyn ExecutionPlan>, config: &ConfigOptions) -> Result<SerializedPlan> {
    let bytes = physical_plan_to_bytes_with_proto_converter(plan, &ScanCodec(None), &PlanConverter)?;
    let time_zone = session_zone_name(config).to_owned();
    Ok(SerializedPlan { version: plan_version(), bytes: bytes.into(), time_zone })
}

/// Creates the operator that replaces the table scan, given the scan's schema.
pub(crate) type ScanFactory = fn(Schema) -> Arc<dyn ExecutionPlan>;

/// Decodes the output of [`encode_plan`].
pub(crate) fn decode_plan(plan: &SerializedPlan, scan: ScanFactory) -> Result<Arc<dyn ExecutionPlan>> {
    static UTC_CONTEXT: LazyLock<TaskContext> = LazyLock::new(|| decoding_context(""));

    if plan.version != plan_version() {
        return not_impl_err!("the plan has version {}, but this node has {}", plan.version, plan_version());
    }
    let context = match plan.time_zone.as_str() {
        "" => &*UTC_CONTEXT,
        time_zone => &decoding_context(time_zone),
    };
    physical_plan_from_bytes_with_proto_converter(
        &plan.bytes,
        context,
        &ScanCodec(Some(scan)),
        &PlanConverter,
    )
}

/// Returns the functions and the settings that decoded expressions use.
fn decoding_context(time_zone: &str) -> TaskContext {
    let mut config = session_config(1);
    set_session_zone(config.options_mut(), time_zone);

    let scalar = functions::scalar_functions().into_iter().map(|udf| (udf.name().to_owned(), udf));
    let aggregate = functions::aggregate_functions().into_iter().map(|udf| (udf.name().to_owned(), udf));
    TaskContext::new(
        None,
        String::new(),
        config,
        scalar.collect(),
        HashMap::new(),
        aggregate.collect(),
        HashMap::new(),
        Arc::default(),
    )
}

/// Encodes the table scan as its schema. The fragment describes the rest of it.
#[derive(Debug)]
struct ScanCodec(Option<ScanFactory>);

impl PhysicalExtensionCodec for ScanCodec {
    fn try_decode(
        &self,
        buf: &[u8],
        _: &[Arc<dyn ExecutionPlan>],
        _: &TaskContext,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let scan = self.0.ok_or_else(|| internal_datafusion_err!("this codec only encodes"))?;
        let schema = protobuf::Schema::decode(buf).map_err(|error| internal_datafusion_err!("{error}"))?;
        Ok(scan(Schema::try_from(&schema)?))
    }

    fn try_encode(
        &self,
        node: Arc<dyn ExecutionPlan>,
        buf: &mut Vec<u8>,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> Result<()> {
        buf.extend(protobuf::Schema::try_from(node.schema().as_ref())?.encode_to_vec());
        Ok(())
    }
}

/// Restricts the operators that are decoded, and encodes scalar subqueries as their results.
struct PlanConverter;

impl PhysicalProtoConverterExtension for PlanConverter {
    fn proto_to_execution_plan(
        &self,
        proto: &PhysicalPlanNode,
        context: &PhysicalPlanDecodeContext<'_>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        use PhysicalPlanType as P;
        match &proto.physical_plan_type {
            // The default decoder also accepts file scans and sinks.
            Some(
                P::Extension(_)
                | P::Filter(_)
                | P::Projection(_)
                | P::Cooperative(_)
                | P::Aggregate(_)
                | P::Sort(_)
                | P::LocalLimit(_)
                | P::HashJoin(_)
                | P::MemoryScan(_),
            ) => self.default_proto_to_execution_plan(proto, context),
            _ => not_impl_err!("the plan has an operator that data nodes do not run"),
        }
    }

    fn execution_plan_to_proto(
        &self,
        plan: &Arc<dyn ExecutionPlan>,
        codec: &dyn PhysicalExtensionCodec,
    ) -> Result<PhysicalPlanNode> {
        PhysicalPlanNode::try_from_physical_plan_with_converter(Arc::clone(plan), codec, self)
    }

    fn proto_to_physical_expr(
        &self,
        proto: &PhysicalExprNode,
        schema: &Schema,
        context: &PhysicalPlanDecodeContext<'_>,
    ) -> Result<Arc<dyn PhysicalExpr>> {
        self.default_proto_to_physical_expr(proto, schema, context)
    }

    fn physical_expr_to_proto(
        &self,
        expr: &Arc<dyn PhysicalExpr>,
        codec: &dyn PhysicalExtensionCodec,
    ) -> Result<PhysicalExprNode> {
        if expr.downcast_ref::<ScalarSubqueryExpr>().is_some()
            && let ColumnarValue::Scalar(value) =
                expr.evaluate(&RecordBatch::new_empty(Arc::new(Schema::empty())))?
        {
            return serialize_physical_expr_with_converter(&lit(value), codec, self);
        }
        serialize_physical_expr_with_converter(expr, codec, self)
    }
}

#[cfg(test)]
mod tests {
    use datafusion::physical_plan::empty::EmptyExec;

    use super::*;

    #[test]
    fn other_versions_and_operators_are_rejected() {
        let scan: ScanFactory = |schema| Arc::new(EmptyExec::new(Arc::new(schema)));
        let mut plan = encode_plan(scan(Schema::empty()), &ConfigOptions::new()).unwrap();
        assert!(decode_plan(&plan, scan).unwrap_err().to_string().contains("data nodes do not run"));
        plan.version = "55.0.0/1".to_owned();
        assert!(decode_plan(&plan, scan).unwrap_err().to_string().contains("version 55.0.0/1"));
    }
}
