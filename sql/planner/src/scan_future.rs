//! The result of `TableProvider::scan` for tables that plan their scans synchronously.
//!
//! With `#[async_trait]`, the future would capture the filters. The compiler then proves for each table that all types
//! of DataFusion's expressions are `Sync`, which took more than half of this crate's compile time.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_plan::ExecutionPlan;
use futures::future::BoxFuture;

pub(crate) type ScanFuture<'a> = BoxFuture<'a, Result<Arc<dyn ExecutionPlan>>>;

pub(crate) fn ready_scan(plan: Result<Arc<dyn ExecutionPlan>>) -> ScanFuture<'static> {
    Box::pin(std::future::ready(plan))
}
