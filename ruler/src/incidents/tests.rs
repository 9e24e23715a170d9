//! Tests for incident grouping on small service graphs.

use super::*;

/// Builds a graph from edges of the form `client server calls failed [environment]`.
fn graph(edges: &[&str]) -> ServiceGraph {
    let edge = |text: &&str| {
        let fields: Vec<&str> = text.split(' ').collect();
        CallEdge {
            client: fields[0].to_owned(),
            server: fields[1].to_owned(),
            calls: fields[2].parse().unwrap(),
            failed: fields[3].parse().unwrap(),
            environment: fields.get(4).map(|name| (*name).to_owned()),
        }
    };
    ServiceGraph::new(edges.iter().map(edge))
}

fn alert(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied().chain([("alertname", "Errors")]))
}

fn incident(graph: &ServiceGraph, alert: &Labels) -> Incident {
    graph.find_incident(alert, ServiceId::from_labels(alert).as_ref())
}

/// Returns the incident ID and role of an alert on each service.
fn incidents_for(graph: &ServiceGraph, services: &[&str]) -> Vec<String> {
    let describe = |service: &&str| {
        let incident = incident(graph, &alert(&[("service_name", service)]));
        assert_eq!(incident.role.is_some(), incident.cause.is_some());
        format!("{} {}", incident.id, incident.role.map_or("-", IncidentRole::as_str))
    };
    services.iter().map(describe).collect()
}

#[test]
fn cause_is_the_last_service_in_a_failing_chain() {
    let graph = graph(&["user web 100 50", "web shop 90 48", "shop bank 80 48", "bank store 500 0"]);
    assert_eq!(
        incidents_for(&graph, &["web", "shop", "bank"]),
        ["bank symptom", "bank symptom", "bank cause"]
    );
    // `store` is healthy, although its caller is failing.
    assert_eq!(incidents_for(&graph, &["store"]), ["store -"]);
    let cause = incident(&graph, &alert(&[("job", "our/web")])).cause.unwrap();
    assert_eq!(cause.service_id, ServiceId { service: "bank".to_owned(), environment: None });
    assert_eq!(
        cause.evidence,
        "48 of 80 calls to bank failed in the last 5 minutes; failing call path: web → shop → bank"
    );
}

#[test]
fn both_branches_of_a_diamond_share_one_cause() {
    let graph = graph(&["web a 100 40", "web b 100 60", "a store 100 40", "b store 100 60"]);
    assert_eq!(incidents_for(&graph, &["web", "a", "b"]), ["store symptom"; 3]);
}

#[test]
fn cycle_is_one_incident_without_a_cause() {
    let graph = graph(&["user web 50 50", "web b 50 50", "b c 50 50", "c a 50 50", "a b 50 50"]);
    assert_eq!(incidents_for(&graph, &["web", "a", "b", "c"]), ["a -"; 4]);
}

#[test]
fn healthy_shared_dependency_does_not_merge_incidents() {
    // A low error ratio is background noise.
    let graph = graph(&[
        "user web 100 30",
        "user shop 100 30",
        "web login 5000 20",
        "shop login 5000 20",
        "login store 5000 0",
    ]);
    assert_eq!(incidents_for(&graph, &["web", "shop", "login"]), ["web cause", "shop cause", "login -"]);
}

#[test]
fn each_cause_gets_its_own_incident() {
    let graph = graph(&["user web 100 90", "web bank 100 60", "web mail 100 30", "shop mail 50 50"]);
    assert_eq!(
        incidents_for(&graph, &["web", "bank", "shop", "mail"]),
        ["bank symptom", "bank cause", "mail symptom", "mail cause"]
    );
}

#[test]
fn tolerated_dependency_errors_are_not_a_cause() {
    // 2% of the calls to the cache fail. The cache is not the cause if the calls to the shop never fail, or
    // if far more than 2% of them fail.
    let cache = "shop cache 1000 20";
    assert_eq!(incidents_for(&graph(&["web shop 1000 0", cache]), &["shop"]), ["shop -"]);
    assert_eq!(incidents_for(&graph(&["web shop 1000 700", cache]), &["shop"]), ["shop cause"]);
    assert_eq!(incidents_for(&graph(&["web shop 1000 30", cache]), &["shop"]), ["cache symptom"]);
}

#[test]
fn alerts_outside_the_graph_are_grouped_by_name() {
    let graph = graph(&["web shop 100 50"]);
    let id = |pairs: &[(&str, &str)]| {
        let incident = incident(&graph, &alert(pairs));
        assert_eq!((incident.role, incident.cause), (None, None));
        incident.id
    };
    assert_eq!(id(&[]), "Errors");
    assert_eq!(id(&[("instance", "a")]), "Errors");
    assert_eq!(id(&[("job", "node"), ("instance", "a")]), "Errors node");
    assert_eq!(id(&[("job", "node"), ("env", "test")]), "test/Errors node");
    assert_eq!(id(&[("server", "10.0.0.1")]), "Errors");
    let edge = incident(&graph, &alert(&[("client", "web"), ("server", "shop"), ("job", "tempo")]));
    assert_eq!(edge.id, "shop");
}

#[test]
fn environments_are_kept_apart() {
    let graph = graph(&[
        "web shop 100 50 staging",
        "shop bank 100 50 staging",
        "web shop 100 0 live",
        "shop bank 100 0 live",
        "till shop 10 5 live",
    ]);
    let incident_in = |environment: &str| {
        let incident = incident(&graph, &alert(&[("service", "web"), ("env", environment)]));
        (incident.id, incident.role)
    };
    assert_eq!(incident_in("staging"), ("staging/bank".to_owned(), Some(IncidentRole::Symptom)));
    assert_eq!(incident_in("live"), ("live/web".to_owned(), None));
    // A service that exists in only one environment needs no environment label.
    assert_eq!(incidents_for(&graph, &["till"]), ["live/shop symptom"]);
}
