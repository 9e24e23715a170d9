//! Loads the recorded data as storage would return it: streams with sorted entries.

use std::path::{Path, PathBuf};

use serde_json::Value;
use tricord_logql::pipeline::PipelineInput;
use tricord_model::{Labels, Matcher};

use super::level::detect_level;

/// An arbitrary midnight UTC. Recorded timestamps are offsets from it.
pub(crate) const BASE_NS: i64 = 20_517 * 86_400 * 1_000_000_000;

/// Labels from which `service_name` is derived, in order of precedence.
const SERVICE_NAME_LABELS: [&str; 14] = [
    "service_name",
    "service",
    "app",
    "application",
    "app_name",
    "name",
    "app_kubernetes_io_name",
    "container",
    "container_name",
    "k8s_container_name",
    "component",
    "workload",
    "job",
    "k8s_job_name",
];

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TestEntry {
    pub(crate) time_ns: i64,
    pub(crate) line: String,
    /// Sorted by name.
    pub(crate) metadata: Vec<(String, String)>,
}

#[derive(Clone, Debug)]
pub(crate) struct TestStream {
    pub(crate) labels: Labels,
    /// Sorted by timestamp, then by arrival order.
    pub(crate) entries: Vec<TestEntry>,
}

impl TestEntry {
    pub(crate) fn metadata_refs(&self) -> Vec<(&str, &str)> {
        as_str_pairs(&self.metadata).collect()
    }

    /// Returns the entry as pipeline input.
    pub(crate) fn to_pipeline_input<'a>(&'a self, metadata: &'a [(&'a str, &'a str)]) -> PipelineInput<'a> {
        PipelineInput { time_ns: self.time_ns, line: &self.line, metadata }
    }
}

impl TestStream {
    pub(crate) fn matches(&self, matchers: &[Matcher]) -> bool {
        matchers.iter().all(|matcher| matcher.matches(self.labels.get(&matcher.name).unwrap_or("")))
    }
}

fn data_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/logql").join(name)
}

pub(crate) fn read_json_lines(name: &str) -> Vec<Value> {
    let text = std::fs::read_to_string(data_path(name)).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Loads the range and instant query cases.
pub(crate) fn load_cases() -> Vec<Value> {
    let mut cases = read_json_lines("cases.jsonl");
    cases.retain(|case| case["kind"] == "range" || case["kind"] == "instant");
    assert!(cases.len() > 1000, "only {} cases", cases.len());
    cases
}

fn sorted_pairs(object: &Value) -> Vec<(String, String)> {
    let fields = object.as_object().into_iter().flatten();
    let mut pairs: Vec<_> =
        fields.map(|(name, value)| (name.clone(), value.as_str().unwrap().to_owned())).collect();
    pairs.sort_unstable();
    pairs
}

fn as_str_pairs(pairs: &[(String, String)]) -> impl Iterator<Item = (&str, &str)> {
    pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()))
}

/// Loads the streams in the data file and adds the labels that ingestion would add.
pub(crate) fn load_streams() -> Vec<TestStream> {
    read_json_lines("data.jsonl").iter().map(ingest_stream).collect()
}

fn ingest_stream(pushed: &Value) -> TestStream {
    let mut labels = sorted_pairs(&pushed["stream"]);
    labels.retain(|(_, value)| !value.is_empty());
    let service_label =
        SERVICE_NAME_LABELS.iter().find_map(|name| labels.iter().find(|(label, _)| label == name));
    let service = service_label.map_or("unknown_service", |(_, value)| value.as_str()).to_owned();
    labels.retain(|(name, _)| name != "service_name");
    labels.push(("service_name".to_owned(), service));
    let mut entries: Vec<TestEntry> = Vec::new();
    for value in pushed["values"].as_array().unwrap() {
        let line = value[1].as_str().unwrap().to_owned();
        let mut metadata = sorted_pairs(&value[2]);
        let level = detect_level(as_str_pairs(&labels).chain(as_str_pairs(&metadata)), &line);
        metadata.push(("detected_level".to_owned(), level));
        metadata.sort_unstable();
        let entry = TestEntry { time_ns: BASE_NS + value[0].as_i64().unwrap(), line, metadata };
        // Duplicate entries are stored once.
        if !entries.contains(&entry) {
            entries.push(entry);
        }
    }
    entries.sort_by_key(|entry| entry.time_ns);
    TestStream { labels: Labels::from_pairs(as_str_pairs(&labels)), entries }
}

/// Rebuilds streams from recorded responses that contain them in full. Used for OTLP data, whose translation
/// is not part of LogQL.
pub(crate) fn streams_from_responses(cases: &[Value], ids: &[&str]) -> Vec<TestStream> {
    let selected_cases = cases.iter().filter(|case| ids.contains(&case["id"].as_str().unwrap()));
    let results = selected_cases.flat_map(|case| case["answer"]["result"].as_array().unwrap());
    results
        .map(|result| {
            let entry = |value: &Value| TestEntry {
                time_ns: BASE_NS + value[0].as_i64().unwrap(),
                line: value[1].as_str().unwrap().to_owned(),
                metadata: sorted_pairs(&value[2]["structuredMetadata"]),
            };
            let mut entries: Vec<TestEntry> =
                result["values"].as_array().unwrap().iter().map(entry).collect();
            entries.sort_by_key(|entry| entry.time_ns);
            TestStream { labels: Labels::from_pairs(as_str_pairs(&sorted_pairs(&result["stream"]))), entries }
        })
        .collect()
}
