//! Tests of the JFR and OTLP profile formats: the decoders on built input, and uploads to a real server.

mod jfr;
mod otlp;

use std::collections::BTreeMap;

use anyhow::Result;
use tricord_ingester::decode::profiles::CollectedProfiles;
use tricord_testkit::TestClient;

use crate::BINARY;

const CPU: &str = tricord_testkit::TestProfile::CPU;

/// Returns the decoded rows as sorted lines of type ID, stack and value.
fn format_rows(sink: &CollectedProfiles) -> Vec<String> {
    let mut lines = Vec::new();
    for chunk in &sink.chunks {
        for profile in &chunk.profiles {
            let type_id = profile.header.labels.get("__profile_type__").unwrap();
            for row in &profile.rows {
                lines.push(format!("{type_id} {} {}", chunk.symbols.folded(row.stack), row.value));
            }
        }
    }
    lines.sort();
    lines
}

/// Queries a flame graph, and returns the self value of each stack that has one.
async fn query_stacks(client: &TestClient, parameters: &[(&str, &str)]) -> Result<BTreeMap<String, u64>> {
    let graph = client.api("/api/v1/profiles/flamegraph", parameters).await?;
    let (mut paths, mut stacks) = (Vec::<Vec<&str>>::new(), BTreeMap::<String, u64>::new());
    for node in graph["nodes"].as_array().unwrap() {
        let mut path =
            node["parent"].as_u64().map(|parent| paths[parent as usize].clone()).unwrap_or_default();
        if let Some(function) = node["function"].as_u64() {
            path.push(graph["functions"][function as usize]["name"].as_str().unwrap());
        }
        let value = node["self"].as_u64().unwrap();
        if value > 0 {
            *stacks.entry(path.join(";")).or_default() += value;
        }
        paths.push(path);
    }
    Ok(stacks)
}
