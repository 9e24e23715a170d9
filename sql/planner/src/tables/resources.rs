//! The table `resources`: the resource catalog.
//!
//! It always reads all retained records. Identities and their first and last times depend on the range that
//! is read, so narrowing the range by a filter would change the rows.

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::error::Result;
use tricord_correlation::services::{CatalogRequest, ResourceSummary, list_resources};
use tricord_correlation::{CorrelationSession, Period, ServiceId};
use tricord_engine::catalog::ENTRY_BYTES;
use tricord_engine::resources::QueryResources;
use tricord_sql::schema::{NANOS_PER_MS, TEXT, timestamp_type};

use super::lazy_table::{BatchStream, ScanRequest};
use super::rows::{Cell, Row, build_schema, stream_rows};

pub(super) fn schema() -> SchemaRef {
    build_schema([
        ("service_name", TEXT),
        ("namespace", TEXT),
        ("environment", TEXT),
        ("instance", TEXT),
        ("pod", TEXT),
        ("pod_namespace", TEXT),
        ("node", TEXT),
        ("version", TEXT),
        ("image", TEXT),
        ("repository", TEXT),
        ("revision", TEXT),
        ("signals", TEXT),
        ("first_seen", timestamp_type()),
        ("last_seen", timestamp_type()),
    ])
}

pub(super) async fn fetch(request: ScanRequest) -> Result<BatchStream> {
    let list = request.scope.call(|engine, context| async move {
        let window = Period::new("time range", 0, i64::MAX / NANOS_PER_MS)?;
        let selection = CatalogRequest { filter: ServiceId::default(), window, limit: usize::MAX };
        let session = CorrelationSession::new(&engine, context);
        let resources = list_resources(&session, &selection).await?.resources;
        let outcome = session.finish();
        let mut memory = QueryResources::default();
        memory.resize(resources.len() as u64 * ENTRY_BYTES, engine.memory())?;
        Ok((resources, outcome, memory))
    });
    let (resources, outcome, memory) = list.await?;
    request.scope.report_missing(outcome.missing.into_iter().collect());
    outcome.warnings.into_iter().for_each(|warning| request.scope.warn(warning));
    Ok(stream_rows(&request, resources.into_iter().map(resource_row), memory))
}

fn resource_row(ResourceSummary { resource, activity }: ResourceSummary) -> Row {
    vec![
        Cell::nonempty(&resource.service),
        Cell::nonempty(&resource.namespace),
        Cell::nonempty(&resource.environment),
        Cell::nonempty(&resource.instance),
        Cell::nonempty(&resource.pod),
        Cell::nonempty(&resource.pod_namespace),
        Cell::nonempty(&resource.node),
        Cell::nonempty(&resource.version),
        Cell::nonempty(&resource.image),
        Cell::nonempty(&resource.repository),
        Cell::nonempty(&resource.revision),
        Cell::text(serde_json::json!(activity.signals).to_string()),
        Cell::from_time_ms(activity.first_seen_ms),
        Cell::from_time_ms(activity.last_seen_ms),
    ]
}
