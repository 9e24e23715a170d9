//! The names and labels of the service graph metrics, which the service map and incident grouping both read.

use tricord_model::Labels;
use tricord_promql::value::SeriesColumn;

use crate::resource::ServiceId;

pub(crate) const REQUESTS_METRIC: &str = "traces_service_graph_request_total";
pub(crate) const FAILED_REQUESTS_METRIC: &str = "traces_service_graph_request_failed_total";
/// The labels that identify an edge, as the list of a `by` clause.
pub(crate) const EDGE_LABELS: &str = "client, client_service_namespace, client_deployment_environment_name, \
                                      server, server_service_namespace, server_deployment_environment_name, \
                                      connection_type";

/// Returns the labels and the value of each series of an instant query, if the value is finite.
pub(crate) fn finite_values(columns: Vec<SeriesColumn>) -> impl Iterator<Item = (Labels, f64)> {
    let values = columns.into_iter().filter_map(|column| Some((column.labels, *column.floats.first()?)));
    values.filter(|(_, value)| value.is_finite())
}

/// Returns the client and the server of an edge, or `None` for an overflow series, which has no server.
pub(crate) fn read_endpoints(labels: &Labels) -> Option<(ServiceId, ServiceId)> {
    Some((read_endpoint(labels, "client")?, read_endpoint(labels, "server")?))
}

fn read_endpoint(labels: &Labels, side: &str) -> Option<ServiceId> {
    // Other generators have one environment label for both sides. It is not one of the `EDGE_LABELS`.
    let environment = labels
        .get(&format!("{side}_deployment_environment_name"))
        .or(labels.get("deployment_environment_name"))
        .or(labels.get("deployment_environment"));
    Some(ServiceId {
        environment: environment.unwrap_or_default().to_owned(),
        namespace: labels.get(&format!("{side}_service_namespace")).unwrap_or_default().to_owned(),
        name: labels.get(side)?.to_owned(),
    })
}
