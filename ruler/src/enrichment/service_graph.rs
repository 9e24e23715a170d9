//! Reads request and error counts between services from the service graph metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::{Labels, Tenant, Value};
use tricord_promql::value::Grid;
use tricord_rules::{Element, Expression, Language, elements_at};

use crate::incidents::{Edge, Graph, environment};
use crate::outside::Queries;

const REQUESTS: &str = "traces_service_graph_request_total";
const FAILED: &str = "traces_service_graph_request_failed_total";

/// Returns a query for the increase of `metric` over the last 5 minutes by client and server, without
/// extrapolation. If a counter is new, was reset or had no samples for an hour, the increase is measured from
/// its minimum in those 5 minutes. Messaging edges are excluded, because a producer is not affected by its
/// consumer's failures.
fn query(metric: &str) -> String {
    let series = format!("{metric}{{connection_type!=\"messaging_system\"}}");
    format!(
        "sum by (client, server, deployment_environment_name, deployment_environment) \
         ({series} - last_over_time({series}[1h] offset 5m) >= 0 or {series} - min_over_time({series}[5m]))"
    )
}

/// Queries the service graph at `now_ms`. Returns `None` if a query fails.
pub(super) async fn read(queries: Arc<dyn Queries>, tenants: Vec<Tenant>, now_ms: i64) -> Option<Graph> {
    let ask = async |metric| {
        let expression = Expression::read(&query(metric), Some(Language::PromQl))?;
        let value = queries.ask(&tenants, &expression, Grid::instant(now_ms)).await;
        elements_at(&value.map_err(|error| error.to_string())?, 0)
    };
    match tokio::try_join!(ask(REQUESTS), ask(FAILED)) {
        Ok((calls, failed)) => Some(graph(calls, failed)),
        Err(error) => {
            tracing::debug!(error, "alerts go out without the cause of their incident: no service graph");
            None
        }
    }
}

fn graph(calls: Vec<Element>, failed: Vec<Element>) -> Graph {
    let number = |element: Element| match element.value {
        Value::Float(number) => Some((element.labels, number)),
        Value::Histogram(_) => None,
    };
    let failed: BTreeMap<Labels, f64> = failed.into_iter().filter_map(number).collect();
    Graph::new(calls.into_iter().filter_map(number).map(|(labels, calls)| Edge {
        client: labels.get("client").unwrap_or_default().to_owned(),
        server: labels.get("server").unwrap_or_default().to_owned(),
        environment: environment(&labels),
        calls,
        failed: failed.get(&labels).copied().unwrap_or_default(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_and_failures_become_one_edge() {
        let element = |server, value| {
            Element::float(Labels::from_pairs([("client", "web"), ("server", server)]), value)
        };
        let read = graph(vec![element("shop", 10.0), element("bank", 5.0)], vec![element("shop", 4.0)]);
        let edge = |server: &str, calls, failed| Edge {
            client: "web".to_owned(),
            server: server.to_owned(),
            environment: None,
            calls,
            failed,
        };
        assert_eq!(read, Graph::new([edge("shop", 10.0, 4.0), edge("bank", 5.0, 0.0)]));
        Expression::read(&query(FAILED), Some(Language::PromQl)).unwrap();
    }
}
