//! Reads request and error counts between services from the service graph metrics.
//!
//! Unlike the service map, incident grouping also needs idle edges and the environment dimension of other
//! generators, and must work while the catalog is unavailable.

use std::collections::BTreeMap;

use futures::future::try_join;
use tricord_engine::Error;
use tricord_model::Labels;

use super::hints::instant_grid;
use crate::resource::ServiceId;
use crate::service_graph::{
    EDGE_LABELS, FAILED_REQUESTS_METRIC, REQUESTS_METRIC, finite_values, read_endpoints,
};
use crate::session::CorrelationSession;

/// The client name of calls from outside the system.
const USER: &str = "user";

/// The calls from one service to another. Several entries can have the same client and server.
#[derive(Clone, Debug, PartialEq)]
pub struct CallCounts {
    /// The calling service.
    pub client: ServiceId,
    /// The called service.
    pub server: ServiceId,
    /// Whether one end is a named peer that sent no spans, such as a database.
    pub is_virtual: bool,
    /// The number of calls.
    pub calls: f64,
    /// The number of those calls that failed.
    pub failed: f64,
}

/// Returns a query for the increase of `metric` over the last 5 minutes by client and server, without
/// extrapolation. If a counter is new, was reset or had no samples for an hour, the increase is measured from
/// its minimum in those 5 minutes. Messaging edges are excluded, because a producer is not affected by its
/// consumer's failures.
fn increase_query(metric: &str) -> String {
    let series = format!("{metric}{{connection_type!=\"messaging_system\"}}");
    format!(
        "sum by ({EDGE_LABELS}, deployment_environment_name, deployment_environment) \
         ({series} - last_over_time({series}[1h] offset 5m) >= 0 or {series} - min_over_time({series}[5m]))"
    )
}

/// Returns the synchronous calls that were counted in the 5 minutes before `time_ms`.
///
/// # Errors
/// Fails if a query exceeds a limit or times out, or if a shard is missing and partial results are not allowed.
#[tricord_runtime::boxed_future]
pub async fn list_calls(session: &CorrelationSession<'_>, time_ms: i64) -> Result<Vec<CallCounts>, Error> {
    let [calls, failed] = [REQUESTS_METRIC, FAILED_REQUESTS_METRIC].map(increase_query);
    let grid = instant_grid(time_ms);
    let (calls, failed) =
        try_join(session.evaluate_promql(&calls, grid), session.evaluate_promql(&failed, grid)).await?;
    Ok(join_counts(finite_values(calls).collect(), &finite_values(failed).collect()))
}

fn join_counts(calls: BTreeMap<Labels, f64>, failed: &BTreeMap<Labels, f64>) -> Vec<CallCounts> {
    let to_counts = |(labels, calls): (Labels, f64)| {
        let (client, server) = read_endpoints(&labels)?;
        let is_virtual = labels.get("connection_type").is_some() && client.name != USER;
        let failed = failed.get(&labels).copied().unwrap_or_default();
        Some(CallCounts { client, server, is_virtual, calls, failed })
    };
    calls.into_iter().filter_map(to_counts).collect()
}

#[cfg(test)]
mod tests {
    use tricord_promql::parser::{ParserOptions, parse};

    use super::*;

    #[test]
    fn joins_request_and_failure_counts() {
        let edge = Labels::from_pairs([
            ("client", "web"),
            ("server", "shop"),
            ("server_service_namespace", "eu"),
            ("deployment_environment", "live"),
        ]);
        let overflow = Labels::from_pairs([("client", "web")]);
        let counts = join_counts(
            BTreeMap::from([(edge.clone(), 10.0), (overflow, 1.0)]),
            &BTreeMap::from([(edge, 4.0)]),
        );
        let service = |namespace: &str, name: &str| ServiceId {
            environment: "live".to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        };
        let (client, server) = (service("", "web"), service("eu", "shop"));
        assert_eq!(counts, [CallCounts { client, server, is_virtual: false, calls: 10.0, failed: 4.0 }]);
        parse(&increase_query(REQUESTS_METRIC), &ParserOptions::default()).unwrap();
    }
}
