//! Checks the dependencies between the crates of the workspace.

use std::collections::{BTreeMap, BTreeSet};

use super::{DependencyGraph, metadata, packages, short_name};

/// The crates in `shared/`, each with its permitted dependencies.
const SHARED_CRATES: &[(&str, &[&str])] = &[
    ("file-io", &[]),
    ("model", &[]),
    ("platform", &[]),
    ("allocator", &["model"]),
    ("series", &["model"]),
    ("routing", &["model"]),
    ("otlp", &["model"]),
    ("profile", &["model"]),
    ("yaml", &["model"]),
    ("config-file", &["file-io", "model"]),
    ("remote-read", &["model"]),
    ("remote-write", &[]),
    ("promql", &["model", "series"]),
    ("template", &["model", "series"]),
    ("logql", &["model", "series", "template"]),
    ("traceql", &["model", "series"]),
    ("promqltest", &["model", "series", "promql"]),
    ("relabel", &["model", "yaml"]),
    ("rocks", &["file-io", "model"]),
    ("replication", &["model"]),
    ("fragment", &["model", "profile", "routing", "promql", "logql", "traceql"]),
    ("wire", &["model"]),
    ("cluster-status", &["wire"]),
    ("runtime", &["model", "platform"]),
    ("object-storage", &["runtime"]),
    ("telemetry", &["model", "runtime"]),
    ("auth", &["model", "runtime", "yaml"]),
    ("api", &["model", "auth", "cluster-status"]),
    ("http-server", &["model", "platform", "runtime", "auth", "telemetry"]),
    ("http-client", &["auth", "file-io", "runtime", "yaml"]),
    ("discovery", &["file-io", "http-client", "model", "relabel", "runtime", "yaml"]),
    ("operator", &["discovery", "model", "runtime", "yaml"]),
    ("metadata-client", &["file-io", "model", "routing", "wire", "cluster-status", "runtime", "auth"]),
    ("testkit", &["model", "otlp", "platform", "remote-write"]),
];

/// The query and analysis crates, which belong to no role, each with its permitted dependencies.
const QUERY_CRATES: &[(&str, &[&str])] = &[
    (
        "engine",
        &[
            "model",
            "profile",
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
    ("sql", &["model", "series", "fragment", "wire", "runtime"]),
    (
        "sql-planner",
        &[
            "model",
            "profile",
            "series",
            "promql",
            "logql",
            "traceql",
            "fragment",
            "wire",
            "runtime",
            "sql",
            "engine",
            "correlation",
            "agent-control",
        ],
    ),
    ("postgres", &["model", "runtime", "auth", "sql", "engine", "sql-planner"]),
    (
        "correlation",
        &[
            "api",
            "model",
            "profile",
            "series",
            "promql",
            "logql",
            "traceql",
            "fragment",
            "runtime",
            "yaml",
            "metadata-client",
            "engine",
            "trace-analysis",
        ],
    ),
    ("trace-analysis", &["api", "model", "engine", "runtime", "traceql"]),
    (
        "incidents",
        &["api", "correlation", "metadata-client", "model", "profile", "promql", "engine", "runtime", "yaml"],
    ),
    (
        "agent-control",
        &[
            "api",
            "model",
            "promql",
            "fragment",
            "routing",
            "runtime",
            "wire",
            "metadata-client",
            "engine",
            "correlation",
        ],
    ),
    ("ui", &[]),
];

/// Crates that belong to one role, each with that role and its permitted dependencies.
const ROLE_SUBCRATES: &[(&str, &str, &[&str])] = &[
    (
        "storage",
        "querier",
        &[
            "file-io",
            "model",
            "otlp",
            "profile",
            "series",
            "promql",
            "logql",
            "traceql",
            "fragment",
            "replication",
            "platform",
            "rocks",
            "wire",
        ],
    ),
    (
        "querier-execution",
        "querier",
        &[
            "fragment", "logql", "model", "platform", "profile", "promql", "runtime", "series", "sql",
            "storage", "traceql", "wire",
        ],
    ),
    ("querier-span-metrics", "querier", &["model", "routing", "storage"]),
    (
        "federation",
        "proxy",
        &["model", "yaml", "fragment", "runtime", "http-client", "engine", "foreign-backends"],
    ),
    (
        "foreign-backends",
        "proxy",
        &["model", "series", "promql", "logql", "traceql", "fragment", "runtime", "remote-read", "yaml"],
    ),
    ("mcp", "proxy", &["api", "model", "runtime", "traceql"]),
    ("ingest-types", "ingester", &["model", "wire"]),
    (
        "ingest-processing",
        "ingester",
        &[
            "agent-protocols",
            "ingest-types",
            "logql",
            "metadata-client",
            "model",
            "otlp",
            "profile",
            "relabel",
            "routing",
            "runtime",
            "wire",
            "yaml",
        ],
    ),
    ("kafka", "ingester", &["ingest-types", "model", "runtime", "yaml"]),
    ("agent-protocols", "ingester", &["ingest-types", "model"]),
    (
        "scrape-targets",
        "ingester",
        &[
            "cluster-status",
            "discovery",
            "http-client",
            "ingest-types",
            "metadata-client",
            "model",
            "relabel",
            "runtime",
            "wire",
            "yaml",
        ],
    ),
    ("rules", "ruler", &["model", "series", "promql", "logql", "traceql", "template", "yaml"]),
    ("alertmanager", "ruler", &["http-client", "model", "relabel", "discovery", "runtime", "yaml"]),
    ("alert-routing", "ruler", &["model"]),
    ("receivers", "ruler", &["alert-routing", "file-io", "http-client", "model", "runtime", "template"]),
    (
        "notifications",
        "ruler",
        &["alert-routing", "api", "auth", "http-client", "model", "receivers", "runtime", "template", "yaml"],
    ),
];

/// The parts of the binary, which may connect roles and which only the root package uses, each with its permitted dependencies.
const ROOT_SUBCRATES: &[(&str, &[&str])] = &[
    (
        "cli",
        &[
            "alert-routing",
            "api",
            "cluster-status",
            "config-file",
            "file-io",
            "import",
            "ingester",
            "logql",
            "mcp",
            "model",
            "notifications",
            "promql",
            "promqltest",
            "relabel",
            "remote-write",
            "rules",
            "runtime",
            "series",
            "telemetry",
            "traceql",
            "yaml",
        ],
    ),
    ("sessions", &["api", "auth", "metadata-client", "model", "proxy", "runtime", "wire", "yaml"]),
    (
        "stored-config",
        &[
            "api",
            "auth",
            "file-io",
            "http-client",
            "metadata-client",
            "model",
            "notifications",
            "runtime",
            "scrape-targets",
            "yaml",
        ],
    ),
    (
        "ruler-backend",
        &[
            "agent-control",
            "api",
            "cluster-status",
            "correlation",
            "fragment",
            "incidents",
            "logql",
            "model",
            "notifications",
            "object-storage",
            "promql",
            "engine",
            "sql-planner",
            "ruler",
            "rules",
            "runtime",
        ],
    ),
];

/// These crates never depend on each other.
const ROLES: &[&str] = &["ingester", "querier", "proxy", "metadata", "ruler", "backup"];

/// The root package, the fuzz targets and the simulation may depend on any crate.
const UNRESTRICTED: &[&str] = &["", "fuzz", "simulation"];

/// Returns the dependencies of a package outside its tests.
fn dependencies(package: &serde_json::Value) -> impl Iterator<Item = &serde_json::Value> {
    package["dependencies"].as_array().unwrap().iter().filter(|dependency| dependency["kind"] != "dev")
}

/// Returns the dependencies between the crates of the workspace.
fn crate_graph() -> DependencyGraph {
    let edges_of = |package: &serde_json::Value| {
        let local = dependencies(package).filter(|dependency| dependency["path"].is_string());
        (short_name(package), local.map(short_name).collect())
    };
    packages().iter().map(edges_of).collect()
}

fn crate_names(layer: &[(&'static str, &[&str])]) -> BTreeSet<&'static str> {
    layer.iter().map(|(name, _)| *name).collect()
}

/// Returns the crates that a role and its subcrates may use.
fn available_to_role(role: &str) -> BTreeSet<&'static str> {
    let mut available = crate_names(SHARED_CRATES);
    available.remove("testkit");

    let subcrates = ROLE_SUBCRATES.iter().filter(|(_, owner, _)| *owner == role);
    available.extend(subcrates.map(|(subcrate, ..)| *subcrate));

    match role {
        "proxy" => available.extend(crate_names(QUERY_CRATES)),
        "querier" => available.extend(["sql"]),
        _ => {}
    }
    available
}

/// Returns every edge that the rules forbid.
fn forbidden_edges(edges: &DependencyGraph) -> Vec<String> {
    let mut violations = Vec::new();
    for (name, uses) in edges.iter().filter(|(name, _)| !UNRESTRICTED.contains(&name.as_str())) {
        let subcrates = ROLE_SUBCRATES.iter().map(|(subcrate, _, allowed)| (subcrate, allowed));
        let mut listed = SHARED_CRATES
            .iter()
            .chain(QUERY_CRATES)
            .chain(ROOT_SUBCRATES)
            .map(|(listed, allowed)| (listed, allowed))
            .chain(subcrates);
        let allowed: BTreeSet<&str> = match listed.find(|(listed, _)| *listed == name) {
            Some((_, allowed)) => allowed.iter().copied().collect(),
            None if name == "bench" => BTreeSet::from(["model", "platform", "testkit"]),
            None if name == "import" => BTreeSet::from(["file-io", "model", "remote-read"]),
            None if name == "demo" => BTreeSet::new(),
            None if ROLES.contains(&name.as_str()) => available_to_role(name),
            None => {
                violations.push(format!("{name} is in no layer: add it to the rules"));
                continue;
            }
        };
        violations.extend(
            uses.iter()
                .filter(|used| !allowed.contains(used.as_str()))
                .map(|used| format!("{name} -> {used}")),
        );
    }
    violations
}

#[test]
fn crates_depend_only_on_permitted_crates() {
    let edges = crate_graph();
    assert!(
        edges.len() > SHARED_CRATES.len() + QUERY_CRATES.len() + ROLE_SUBCRATES.len() + ROLES.len(),
        "cargo lists too few crates: {:?}",
        edges.keys()
    );
    assert!(edges["storage"].contains("rocks"), "a known dependency is missing from the graph: {edges:?}");
    assert_eq!(forbidden_edges(&edges), Vec::<String>::new());
}

#[test]
fn permitted_dependencies_respect_the_layers() {
    let check = |name: &str, permitted: &[&str], available: &BTreeSet<&str>| {
        for used in permitted {
            assert!(available.contains(*used), "{name} -> {used} violates the dependency rules");
        }
    };
    let shared = crate_names(SHARED_CRATES);
    let outside_roles = &shared | &crate_names(QUERY_CRATES);

    for (name, permitted) in SHARED_CRATES {
        check(name, permitted, &shared);
    }
    for (name, permitted) in QUERY_CRATES {
        check(name, permitted, &outside_roles);
    }
    for (name, role, permitted) in ROLE_SUBCRATES {
        check(name, permitted, &available_to_role(role));
    }

    let binary = crate_names(ROOT_SUBCRATES);
    for (name, permitted) in ROOT_SUBCRATES {
        assert!(permitted.iter().all(|used| !binary.contains(*used)), "{name} uses a part of the binary");
    }
}

#[test]
fn plain_cargo_selects_every_package() {
    let metadata = metadata();
    let ids = |list: &str| -> BTreeSet<String> { serde_json::from_value(metadata[list].clone()).unwrap() };
    assert_eq!(ids("workspace_default_members"), ids("workspace_members"));
}

#[test]
fn the_query_engine_and_the_runtime_do_not_use_http_libraries() {
    let packages = packages();
    for name in ["engine", "runtime"] {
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
        ("ruler", "engine"),
        ("engine", "http-server"),
        ("engine", "proxy"),
        ("querier", "engine"),
        ("ingester", "sql"),
        ("proxy", "stored-config"),
    ] {
        assert_eq!(forbidden_edges(&edge(from, to)), [format!("{from} -> {to}")]);
    }
    assert!(forbidden_edges(&edge("proxy", "fragment")).is_empty());
    assert!(forbidden_edges(&edge("proxy", "engine")).is_empty());
    assert!(forbidden_edges(&edge("querier", "storage")).is_empty());
    assert!(forbidden_edges(&edge("", "querier")).is_empty(), "the root package may depend on any role");
    assert_eq!(forbidden_edges(&edge("common", "model")).len(), 1);
}
