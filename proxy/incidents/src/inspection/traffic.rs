//! Reads the request rates that decide whether missing requests are a problem.

use tricord_api::types::entities::EntityId;
use tricord_correlation::period::Period;
use tricord_correlation::reader::{
    EntityDirectory, OperationOptions, SystemReader, Timeline, service_entity,
};
use tricord_correlation::session::CorrelationSession;
use tricord_proxy_engine::Error;

use super::InspectionRequest;

const MAX_COUNTED_SPANS: u64 = 50_000;

/// Returns the requests per second that some services served together, in each of `steps` steps of a period.
#[tricord_runtime::boxed_future]
pub(super) async fn read_request_rates(
    session: &CorrelationSession<'_>,
    request: &InspectionRequest,
    services: &[&EntityId],
    period: Period,
    steps: i64,
) -> Result<Vec<f64>, Error> {
    let mut timeline = Timeline::default();
    timeline.push(period, period.duration_ms() / steps, steps, MAX_COUNTED_SPANS);
    let directory = EntityDirectory::new(session.list_resources(period).await?);
    let reader = SystemReader::new(session, &request.definitions, &directory, &timeline).await?;

    let service = services.first().filter(|_| services.len() == 1).map(|service| service.name.as_str());
    let operations = reader.read_operations(OperationOptions { service, is_for_causes: false }).await?;

    let mut rates = vec![0.0; timeline.steps.len()];
    for operation in operations.operations.iter().filter(|operation| operation.role.is_inbound()) {
        if services.contains(&&service_entity(operation.service())) {
            for cell in &operation.cells {
                let step = cell.step as usize;
                rates[step] += cell.count * 1000.0 / timeline.steps[step].duration_ms() as f64;
            }
        }
    }
    Ok(rates)
}
