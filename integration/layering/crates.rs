//! Checks the dependencies between the crates of the workspace.

use std::collections::{BTreeMap, BTreeSet};

use super::{Graph, packages, short_name};

/// The crates in `shared/`, each with its permitted dependencies.
const SHARED: &[(&str, &[&str])] = &[
    ("files", &[]),
    ("model", &[]),
    ("series", &[]),
    ("routing", &["model"]),
    ("yaml", &["model"]),
    ("promql", &["model", "series"]),
    ("template", &["model", "promql"]),
    ("logql", &["model", "series", "promql", "template"]),
    ("traceql", &["model", "series", "promql"]),
    ("promqltest", &["model", "promql"]),
    ("relabel", &["model", "promql"]),
    ("rocks", &["files", "model"]),
    ("replication", &["model"]),
    ("fragment", &["model", "routing", "promql", "logql", "traceql"]),
    ("wire", &["model"]),
    ("view", &["wire"]),
    ("runtime", &["model"]),
    ("telemetry", &["model", "runtime"]),
    ("auth", &["model", "runtime", "yaml"]),
    ("http-server", &["model", "runtime", "auth", "telemetry"]),
    ("discovery", &["files", "model", "relabel", "runtime", "yaml"]),
    ("metadata-client", &["files", "model", "routing", "wire", "view", "runtime", "auth"]),
    ("testkit", &["model"]),
];

/// Crates that belong to one role, each with that role and its permitted dependencies.
const PARTS: &[(&str, &str, &[&str])] = &[
    ("storage", "querier", &["files", "model", "promql", "logql", "traceql", "fragment", "rocks", "wire"]),
    (
        "proxy-engine",
        "proxy",
        &[
            "model",
            "routing",
            "series",
            "promql",
            "logql",
            "traceql",
            "fragment",
            "wire",
            "runtime",
            "telemetry",
            "metadata-client",
        ],
    ),
    ("rules", "ruler", &["model", "promql", "logql", "traceql", "template", "yaml"]),
    ("alertmanager", "ruler", &["files", "model", "relabel", "discovery", "runtime", "yaml"]),
];

/// These crates depend only on `shared/` and their own subcrates, never on each other.
const ROLES: &[&str] = &["ingester", "querier", "proxy", "metadata", "ruler", "backup"];

/// The root package and the fuzz targets may depend on any crate.
const UNRESTRICTED: &[&str] = &["", "fuzz"];

/// Returns the dependencies of a package outside its tests.
fn dependencies(package: &serde_json::Value) -> impl Iterator<Item = &serde_json::Value> {
    package["dependencies"].as_array().unwrap().iter().filter(|dependency| dependency["kind"] != "dev")
}

/// Returns the dependencies between the crates of the workspace.
fn edges() -> Graph {
    let edges_of = |package: &serde_json::Value| {
        let local = dependencies(package).filter(|dependency| dependency["path"].is_string());
        (short_name(package), local.map(short_name).collect())
    };
    packages().iter().map(edges_of).collect()
}

/// Returns every edge that the rules forbid.
fn forbidden(edges: &Graph) -> Vec<String> {
    let mut found = Vec::new();
    for (name, uses) in edges.iter().filter(|(name, _)| !UNRESTRICTED.contains(&name.as_str())) {
        let parts = PARTS.iter().map(|(part, _, allowed)| (part, allowed));
        let mut listed = SHARED.iter().map(|(shared, allowed)| (shared, allowed)).chain(parts);
        let allowed: BTreeSet<&str> = match listed.find(|(listed, _)| *listed == name) {
            Some((_, allowed)) => allowed.iter().copied().collect(),
            None if name == "bench" => BTreeSet::from(["model", "testkit"]),
            None if ROLES.contains(&name.as_str()) => {
                let shared = SHARED.iter().map(|(shared, _)| *shared).filter(|shared| *shared != "testkit");
                let own = PARTS.iter().filter(|(_, role, _)| role == name).map(|(part, ..)| *part);
                shared.chain(own).collect()
            }
            None => {
                found.push(format!("{name} is in no layer: add it to the rules"));
                continue;
            }
        };
        found.extend(
            uses.iter()
                .filter(|used| !allowed.contains(used.as_str()))
                .map(|used| format!("{name} -> {used}")),
        );
    }
    found
}

#[test]
fn crates_depend_only_on_permitted_crates() {
    let edges = edges();
    assert!(
        edges.len() > SHARED.len() + PARTS.len() + ROLES.len(),
        "cargo shows too few crates: {:?}",
        edges.keys()
    );
    assert!(edges["storage"].contains("rocks"), "the edges are read wrongly: {edges:?}");
    assert_eq!(forbidden(&edges), Vec::<String>::new());
}

#[test]
fn the_query_engine_and_the_runtime_do_not_use_http_libraries() {
    let packages = packages();
    for name in ["proxy-engine", "runtime"] {
        let package = packages.iter().find(|package| short_name(package) == name).unwrap();
        for library in ["axum", "http", "hyper", "reqwest", "tonic"] {
            assert!(
                dependencies(package).all(|dependency| dependency["name"] != library),
                "{name} -> {library}"
            );
        }
    }
}

#[test]
fn forbidden_edges_are_reported() {
    let edge = |from: &str, to: &str| BTreeMap::from([(from.to_owned(), BTreeSet::from([to.to_owned()]))]);
    for (from, to) in [
        ("proxy", "querier"),
        ("model", "routing"),
        ("wire", "runtime"),
        ("rocks", "routing"),
        ("querier", "testkit"),
        ("proxy", "storage"),
        ("storage", "runtime"),
        ("ruler", "proxy-engine"),
        ("proxy-engine", "http-server"),
    ] {
        assert_eq!(forbidden(&edge(from, to)), [format!("{from} -> {to}")]);
    }
    assert!(forbidden(&edge("proxy", "fragment")).is_empty());
    assert!(forbidden(&edge("querier", "storage")).is_empty());
    assert!(forbidden(&edge("", "querier")).is_empty(), "the root package sees all roles");
    assert_eq!(forbidden(&edge("common", "model")).len(), 1);
}
