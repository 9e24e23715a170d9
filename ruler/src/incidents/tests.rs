//! Tests for incident grouping on small service graphs.

use super::*;

/// Parses `[namespace/]name`.
fn service(text: &str, environment: &str) -> ServiceId {
    let (namespace, name) = text.split_once('/').unwrap_or(("", text));
    ServiceId { environment: environment.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
}

/// Builds a graph from edges of the form `client server calls failed [environment]`. A server that starts
/// with `?` sent no spans.
fn graph(edges: &[&str]) -> ServiceTopology {
    let edge = |text: &&str| {
        let fields: Vec<&str> = text.split(' ').collect();
        let environment = fields.get(4).copied().unwrap_or_default();
        CallEdge {
            client: service(fields[0], environment),
            server: service(fields[1].trim_start_matches('?'), environment),
            is_virtual: fields[1].starts_with('?'),
            calls: fields[2].parse().unwrap(),
            failed: fields[3].parse().unwrap(),
        }
    };
    let edges: Vec<CallEdge> = edges.iter().map(edge).collect();
    ServiceTopology { graph: std::sync::Arc::new(ServiceGraph::new(&edges)), catalog: None }
}

/// Returns an alert with the label `job`.
fn alert(job: &str, environment: &str) -> AlertIdentity {
    let candidates = vec![ServiceCandidate { service: service(job, environment), is_declared: false }];
    AlertIdentity { environment: environment.to_owned(), candidates, has_pod: false }
}

fn incident(graph: &ServiceTopology, alert: &AlertIdentity) -> Incident {
    graph.find_incident("Errors", &graph.resolve(alert).unwrap(), None)
}

fn describe(incident: &Incident) -> String {
    assert_eq!(incident.role.is_some(), incident.cause.is_some());
    format!("{} {}", incident.id, incident.role.map_or("-", IncidentRole::as_str))
}

/// Returns the incident ID and role of an alert on each service.
fn incidents_for(graph: &ServiceTopology, services: &[&str]) -> Vec<String> {
    services.iter().map(|job| describe(&incident(graph, &alert(job, "")))).collect()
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
    let cause = incident(&graph, &alert("our/web", "")).cause.unwrap();
    assert_eq!(cause.service.id, service("bank", ""));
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
    assert_eq!(incidents_for(&graph, &["node", "k8s/node"]), ["Errors node -"; 2]);
    assert_eq!(incident(&graph, &alert("node", "test")).id, "test/Errors node");
    assert_eq!(graph.resolve(&AlertIdentity::default()), None);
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
        let incident = incident(&graph, &alert("web", environment));
        (incident.id, incident.role)
    };
    assert_eq!(incident_in("staging"), ("staging/bank".to_owned(), Some(IncidentRole::Symptom)));
    assert_eq!(incident_in("live"), ("live/web".to_owned(), None));
    // A service that exists in only one environment needs no environment label.
    assert_eq!(incidents_for(&graph, &["till"]), ["live/shop symptom"]);
    // An alert that matches several environments belongs to the one with failing calls.
    assert_eq!(incidents_for(&graph, &["web"]), ["staging/bank symptom"]);
    assert_eq!(incident_in("other"), ("other/Errors web".to_owned(), None));
}

#[test]
fn namespaces_are_kept_apart() {
    let graph = graph(&["eu/web eu/bank 100 50", "us/web us/bank 100 0", "eu/till eu/bank 10 5"]);
    assert_eq!(
        incidents_for(&graph, &["eu/web", "eu/bank", "us/web", "us/bank"]),
        ["eu/bank symptom", "eu/bank cause", "us/web -", "us/bank -"]
    );
    // The prefix of `job` may be a Kubernetes namespace, but a declared namespace must match.
    let mut alert = alert("k8s/till", "");
    assert_eq!(describe(&incident(&graph, &alert)), "eu/bank symptom");
    alert.candidates[0].is_declared = true;
    assert_eq!(describe(&incident(&graph, &alert)), "Errors k8s/till -");
}

#[test]
fn calls_to_a_silent_service_count_for_that_service() {
    let graph = graph(&["eu/web eu/bank 10 0", "eu/web ?bank 90 90"]);
    assert_eq!(incidents_for(&graph, &["web", "eu/bank"]), ["bank symptom", "bank cause"]);
}

#[test]
fn ranking_takes_precedence_within_the_environment() {
    let graph = graph(&["web shop 100 50 live", "web mail 100 0 live", "shop ?orders 100 50 live"]);
    let check = |job: &str, cause: ServiceId, entity: BlamedEntity, expected: &str| {
        let ranked = RankedCause { service: cause, entity, summary: "it is slow".to_owned() };
        let service = graph.resolve(&alert(job, "")).unwrap();
        assert_eq!(describe(&graph.find_incident("Errors", &service, Some(&ranked))), expected);
    };
    check("web", service("mail", "live"), BlamedEntity::Service, "live/mail symptom");
    check("mail", service("mail", "live"), BlamedEntity::Service, "live/mail cause");
    check("web", service("mail", "test"), BlamedEntity::Service, "live/orders symptom");
    // The ranking names the caller of a failing database.
    check("web", service("shop", "live"), BlamedEntity::Peer("db".to_owned()), "live/orders symptom");
    check("web", service("shop", "live"), BlamedEntity::Service, "live/shop symptom");
}

#[test]
fn summary_of_the_ranking_replaces_the_failing_calls_as_evidence() {
    let graph = graph(&["web shop 100 50"]);
    let summary = "shop fails 40% of its requests. Next: roll back shop to 1.";
    let ranked = RankedCause {
        service: service("shop", ""),
        entity: BlamedEntity::Service,
        summary: summary.to_owned(),
    };

    let web = graph.resolve(&alert("web", "")).unwrap();
    assert_eq!(graph.find_incident("Errors", &web, Some(&ranked)).cause.unwrap().evidence, summary);
}

#[test]
fn cause_is_named_after_the_blamed_entity_and_the_incident_after_the_graph() {
    let graph = graph(&["web shop 100 50 live", "shop ?orders 100 50 live"]);
    let web = graph.resolve(&alert("web", "")).unwrap();

    for (entity, expected) in [
        (BlamedEntity::Service, ("live/shop", "live/shop")),
        (BlamedEntity::Peer("db.example".to_owned()), ("live/orders", "live/db.example")),
        (BlamedEntity::Host("node-1".to_owned()), ("live/shop", "live/node-1")),
    ] {
        let ranked = RankedCause { service: service("shop", "live"), entity, summary: String::new() };
        let incident = graph.find_incident("Errors", &web, Some(&ranked));
        let cause = incident.cause.unwrap();
        assert_eq!((incident.id.as_str(), cause.name.as_str()), expected);
    }
}

#[test]
fn lists_the_changes_on_the_call_path_nearest_first() {
    let graph =
        graph(&["web shop 1 0 live", "shop bank 1 0 live", "bank store 1 0 live", "web ads 1 0 live"]);
    let change = |name: &str, environment: &str, time_ms: i64| ServiceChange {
        service: service(name, environment),
        time_ms,
        version: time_ms.to_string(),
        description: String::new(),
    };
    let changes = [
        change("store", "live", 6),
        change("ads", "live", 5),
        change("bank", "test", 4),
        change("web", "live", 2),
        change("bank", "", 3),
        ServiceChange {
            version: String::new(),
            description: "new flag".to_owned(),
            ..change("shop", "live", 1)
        },
    ];
    let changes: Vec<&ServiceChange> = changes.iter().collect();
    let expected = [
        "shop changed within the last hour: new flag",
        "bank changed to version 3 within the last hour",
        "web changed to version 2 within the last hour",
        "store changed to version 6 within the last hour",
    ];
    assert_eq!(graph.describe_changes(&service("shop", "live"), None, &changes), expected);
}
