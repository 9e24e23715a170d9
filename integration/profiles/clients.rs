//! Tests with real profilers: Pyroscope's Python and Node.js SDKs, py-spy and `go tool pprof`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_runtime::now_ms;
use tricord_testkit::{SingleProcess, TestClient, TestProfile};

use crate::BINARY;
use crate::api::otel_sdk::run_script;
use crate::client_scripts::{client_file, node_script, run};

const FLAME_GRAPH: &str = "/api/v1/profiles/flamegraph";

/// Posts a file to `/ingest` with curl.
fn upload(client: &TestClient, file: &Path, parameters: &str) -> Result<()> {
    let (body, url) = (format!("@{}", file.display()), client.url(&format!("/ingest?{parameters}")));
    run(Command::new("curl").args(["-sS", "--fail", "--data-binary", body.as_str(), url.as_str()])).map(drop)
}

pub(super) fn cpu_query(service: &str) -> String {
    format!("{}{{service_name=\"{service}\"}}", TestProfile::CPU)
}

/// Returns whether a flame graph has a function whose name contains `name`.
fn has_function(graph: &Value, name: &str) -> bool {
    let mut functions = graph["functions"].as_array().into_iter().flatten();
    functions.any(|function| function["name"].as_str().is_some_and(|text| text.contains(name)))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Python clients"]
async fn slow_python_span_opens_its_own_flame_graph() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let (url, otlp_url) = (client.url(""), format!("http://{}", server.otlp_http()));
    run_script("pyroscope_python.py", &[url.as_str(), otlp_url.as_str(), "shop"])?;

    let query = cpu_query("shop");
    for (condition, own, other) in [
        (r#"name = "resize" && duration > 1s"#, "resize_image", "parse_order"),
        (r#"name = "checkout""#, "parse_order", "resize_image"),
    ] {
        let search = format!("{{ {condition} && span.pyroscope.profile.id != nil }}");
        let found = client.get_json("/tempo/api/search", &[("q", search.as_str())]).await?;
        let trace = &found["traces"][0];
        for (parameter, id) in
            [("span_id", &trace["spanSets"][0]["spans"][0]["spanID"]), ("trace_id", &trace["traceID"])]
        {
            let id = id.as_str().with_context(|| format!("{search} found no {parameter}: {found}"))?;
            let graph = client.api(FLAME_GRAPH, &[("query", query.as_str()), (parameter, id)]).await?;
            ensure!(has_function(&graph, own) && !has_function(&graph, other), "{search}: {graph}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Node.js clients"]
async fn node_sdk_sends_wall_cpu_and_heap_profiles() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let mut node = node_script("pyroscope_node.cjs")?;
    // This variable would override the address in the script.
    node.env_remove("PYROSCOPE_ADHOC_SERVER_ADDRESS");
    run(node.arg(client.url("")).arg("web.front"))?;

    let selector = r#"{service_name="web.front", region="eu"}"#;
    let types = client.api("/api/v1/profiles/types", &[("query", selector)]).await?;
    for prefix in ["wall:wall:nanoseconds:", "process_cpu:cpu:nanoseconds:", "memory:inuse_space:bytes:"] {
        let mut ids = types.as_array().into_iter().flatten().filter_map(|entry| entry["id"].as_str());
        let id = ids.find(|id| id.starts_with(prefix)).with_context(|| format!("no {prefix} in {types}"))?;
        let query = format!("{id}{selector}");
        let graph = client.api(FLAME_GRAPH, &[("query", query.as_str())]).await?;
        ensure!(has_function(&graph, "renderPage"), "{query}: {graph}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Python clients"]
async fn py_spy_counts_become_cpu_time() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let (client, file) = (server.client(), server.dir().join("stacks.txt"));
    // py-spy kills the program when the duration has elapsed.
    let program = "def crunch():\n  for _ in range(10**7): sum(range(1000))\ncrunch()";
    let mut spy = Command::new("py-spy");
    spy.args(["record", "--format", "raw", "--duration", "2", "--output"]).arg(&file);
    run(spy.args(["--", "python3", "-c", program]))?;
    upload(&client, &file, "name=script")?;

    let mut samples: u64 = 0;
    for line in std::fs::read_to_string(&file)?.lines() {
        samples += line.rsplit(' ').next().unwrap_or_default().parse::<u64>()?;
    }
    let graph = client.api(FLAME_GRAPH, &[("query", cpu_query("script").as_str())]).await?;
    ensure!(graph["total"] == samples * 10_000_000 && has_function(&graph, "crunch"), "{samples}: {graph}");
    Ok(())
}

/// Returns the sorted rows of `go tool pprof -top`, without the running sum, which depends on their order.
fn pprof_top(directory: &Path, sources: &[&str]) -> Result<Vec<String>> {
    let mut pprof = Command::new("go");
    pprof.args(["tool", "pprof", "-top", "-nodefraction=0", "-unit=ns", "-symbolize=none"]).args(sources);
    let report = run(pprof.current_dir(directory).env("PPROF_TMPDIR", directory))?;
    let mut rows = Vec::new();
    for line in report.lines().skip_while(|line| !line.contains("flat%")).skip(1) {
        let mut columns: Vec<&str> = line.split_whitespace().collect();
        columns.remove(2);
        rows.push(columns.join(" "));
    }
    ensure!(!rows.is_empty(), "{report}");
    rows.sort();
    Ok(rows)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Go"]
async fn go_tool_pprof_shows_equal_numbers_for_uploads_and_exports() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let (client, directory) = (server.client(), server.dir());
    let mut go = Command::new("go");
    run(go.arg("run").arg(client_file("go_profiles.go")).args(["old", "new"]).current_dir(directory))?;
    let generated = TestProfile::cpu(now_ms() - 60_000).with_generated_stacks(1, 2000, 5);
    std::fs::write(directory.join("generated"), generated.encode())?;
    for file in ["old", "new", "generated"] {
        upload(&client, &directory.join(file), &format!("name={file}&format=pprof"))?;
    }

    let export = |services: &str| {
        let query = format!("{}%7Bservice_name%3D~%22{services}%22%7D", TestProfile::CPU);
        client.url(&format!("/api/v1/profiles/pprof?query={query}"))
    };
    let (old, new, both, generated) =
        (export("old"), export("new"), export("old%7Cnew"), export("generated"));
    for (files, urls) in [
        (vec!["old", "new"], vec![both.as_str()]),
        (vec!["-diff_base", "old", "new"], vec!["-diff_base", old.as_str(), new.as_str()]),
        (vec!["-lines", "new"], vec!["-lines", new.as_str()]),
        (vec!["generated"], vec![generated.as_str()]),
    ] {
        assert_eq!(pprof_top(directory, &urls)?, pprof_top(directory, &files)?, "{files:?}");
    }
    Ok(())
}
