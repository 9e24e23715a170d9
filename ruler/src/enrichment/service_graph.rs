//! Reads request and error counts between services from the service graph metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::{Labels, SampleValue, Tenant};
use tricord_promql::value::EvalGrid;
use tricord_rules::{QueryLanguage, RuleExpression, VectorElement, samples_at_step};

use crate::backend::QueryBackend;
use crate::incidents::{CallEdge, ServiceGraph, environment_from_labels};

const REQUESTS_METRIC: &str = "traces_service_graph_request_total";
const FAILED_REQUESTS_METRIC: &str = "traces_service_graph_request_failed_total";

/// Returns a query for the increase of `metric` over the last 5 minutes by client and server, without
/// extrapolation. If a counter is new, was reset or had no samples for an hour, the increase is measured from
/// its minimum in those 5 minutes. Messaging edges are excluded, because a producer is not affected by its
/// consumer's failures.
fn increase_query(metric: &str) -> String {
    let series = format!("{metric}{{connection_type!=\"messaging_system\"}}");
    format!(
        "sum by (client, server, deployment_environment_name, deployment_environment) \
         ({series} - last_over_time({series}[1h] offset 5m) >= 0 or {series} - min_over_time({series}[5m]))"
    )
}

/// Queries the service graph at `now_ms`. Returns `None` if a query fails.
pub(super) async fn load(
    queries: Arc<dyn QueryBackend>,
    tenants: Vec<Tenant>,
    now_ms: i64,
) -> Option<ServiceGraph> {
    let query_increase = async |metric| {
        let expression = RuleExpression::parse(&increase_query(metric), Some(QueryLanguage::PromQl))?;
        let value = queries.evaluate_query(&tenants, &expression, EvalGrid::instant(now_ms)).await;
        samples_at_step(&value.map_err(|error| error.to_string())?, 0)
    };
    match tokio::try_join!(query_increase(REQUESTS_METRIC), query_increase(FAILED_REQUESTS_METRIC)) {
        Ok((calls, failed)) => Some(build_graph(calls, failed)),
        Err(error) => {
            tracing::debug!(
                error,
                "failed to query the service graph; sending alerts without an incident cause"
            );
            None
        }
    }
}

fn build_graph(calls: Vec<VectorElement>, failed: Vec<VectorElement>) -> ServiceGraph {
    let float_value = |sample: VectorElement| match sample.value {
        SampleValue::Float(value) => Some((sample.labels, value)),
        SampleValue::Histogram(_) => None,
    };
    let failed: BTreeMap<Labels, f64> = failed.into_iter().filter_map(float_value).collect();
    ServiceGraph::new(calls.into_iter().filter_map(float_value).map(|(labels, calls)| CallEdge {
        client: labels.get("client").unwrap_or_default().to_owned(),
        server: labels.get("server").unwrap_or_default().to_owned(),
        environment: environment_from_labels(&labels),
        calls,
        failed: failed.get(&labels).copied().unwrap_or_default(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_request_and_failure_counts_into_edges() {
        let sample = |server, value| {
            VectorElement::float(Labels::from_pairs([("client", "web"), ("server", server)]), value)
        };
        let graph = build_graph(vec![sample("shop", 10.0), sample("bank", 5.0)], vec![sample("shop", 4.0)]);
        let edge = |server: &str, calls, failed| CallEdge {
            client: "web".to_owned(),
            server: server.to_owned(),
            environment: None,
            calls,
            failed,
        };
        assert_eq!(graph, ServiceGraph::new([edge("shop", 10.0, 4.0), edge("bank", 5.0, 0.0)]));
        RuleExpression::parse(&increase_query(FAILED_REQUESTS_METRIC), Some(QueryLanguage::PromQl)).unwrap();
    }
}
