//! The `get_profile` tool: the top functions and hot paths of a profile, optionally compared with a baseline.

use serde_json::{Value, json};
use tricord_api::client::RequestTarget;
use tricord_api::routes::profiles;
use tricord_api::types::profiles::{
    FlameGraphData, FlameGraphParams, ProfileFunction, ProfileNode, ProfileParams, ProfileTypeSummary,
    ProfileValues, StackParams,
};

use super::{BASELINE_END, BASELINE_START, END, START, ToolDefinition};
use crate::api::ApiSession;
use crate::arguments::{Arguments, Parameter};
use crate::error::Error;
use crate::json::{pick, round};
use crate::output::ToolOutput;
use crate::shrink::{Omissions, record_omission};
use crate::time::{HOUR_MS, MINUTE_MS, TimeRange};

pub(super) static TOOL: ToolDefinition = ToolDefinition {
    name: "get_profile",
    description: "Returns the functions and call paths that use the most CPU or memory in a service or span, or \
                  that grew since a baseline. Without service and query, lists the profile types and services.",
    parameters: &[
        Parameter::text("service", ""),
        Parameter::text("query", "Instead of service: a pyroscope query, TYPE_ID{pod=\"a\"}"),
        Parameter::text("type", "cpu (default), wall, inuse_space or another type"),
        Parameter::text("span_id", "Only the samples of this span"),
        START,
        END,
        BASELINE_START,
        BASELINE_END,
    ],
    examples: &[r#"{"service": "shop", "type": "cpu", "start": "now-15m"}"#],
    run: |arguments, api| Box::pin(run(arguments, api)),
};

const SCREEN: &str = "/ui/profiles";
/// The size of the requested flame graph, in which the hot paths are searched.
const MAX_NODES: u64 = 1024;
const MAX_FUNCTIONS: usize = 20;
const MAX_PATHS: usize = 8;
const MAX_PATH_FRAMES: usize = 16;
/// How far the API extends the range of a query for a span, whose profile may have started earlier.
const SPAN_MARGIN_MS: i64 = 2 * MINUTE_MS;

const TYPES_HINT: &str = "These profile types have data in the time range. Call again with one of their \
                          services, and an id as type. If there are none, omit service or widen the range.";
const PROFILE_HINT: &str = "self excludes a function's callees, total includes them, and share is self divided \
                            by the profile's total. Paths start at the innermost function. With a baseline, \
                            both lists are sorted by the growth of share.";
const EMPTY_HINT: &str = "No samples matched. Omit service and query to list the services that have profiles, \
                          or widen the time range.";
const EMPTY_SPAN_HINT: &str = "The span has no samples in this time range. Short spans often have none, and \
                               most SDKs label only the local root span, which has the attribute \
                               pyroscope.profile.id. Try that span, or omit span_id.";

async fn run(arguments: &Arguments, api: &ApiSession) -> Result<ToolOutput, Error> {
    let (range, baseline, span_id) =
        (arguments.range(HOUR_MS)?, arguments.baseline()?, arguments.text("span_id"));
    if baseline.is_some() && !span_id.is_empty() {
        return Err(Error::InvalidArgument("set either span_id or a baseline, not both".to_owned()));
    }
    let mut query = build_query(arguments)?;
    let mut other_types: Vec<Value> = Vec::new();
    if query.is_empty() || query.starts_with('{') {
        let margin_ms = if span_id.is_empty() { 0 } else { SPAN_MARGIN_MS };
        let searched =
            TimeRange { start_ms: (range.start_ms - margin_ms).max(0), end_ms: range.end_ms + margin_ms };
        let types = api.get(profiles::TYPES.request(&select_profiles(&query, searched))).await?;

        let has_subject = !query.is_empty() || !span_id.is_empty();
        let Some(id) = choose_type(&types, arguments.text("type")).filter(|_| has_subject) else {
            let listed: Vec<Value> =
                types.iter().map(|entry| json!({"id": entry.id, "services": entry.services})).collect();
            return Ok(ToolOutput::new(
                range,
                json!({"types": listed}),
                RequestTarget::new(SCREEN),
                TYPES_HINT,
            ));
        };
        query.insert_str(0, id);
        let ids = types.iter().map(|entry| entry.id.as_str());
        other_types.extend(ids.filter(|other| *other != id).map(Value::from));
    }

    let stacks = StackParams {
        profiles: select_profiles(&query, range),
        span_id: if span_id.is_empty() { Vec::new() } else { vec![span_id.to_owned()] },
        max_nodes: Some(MAX_NODES),
        ..StackParams::default()
    };
    let params = FlameGraphParams {
        stacks,
        baseline_start: baseline.map(TimeRange::start),
        baseline_end: baseline.map(TimeRange::end),
        ..FlameGraphParams::default()
    };
    let graph = api.get(profiles::FLAME_GRAPH.request(&params)).await?;

    let mut screen = RequestTarget::new(SCREEN).param("query", &query).param("span_id", span_id);
    if let Some(baseline) = baseline {
        screen = screen.param("baseline_start", baseline.start()).param("baseline_end", baseline.end());
    }
    let hint = match (graph.total == 0, span_id) {
        (false, _) => PROFILE_HINT,
        (true, "") => EMPTY_HINT,
        (true, _) => EMPTY_SPAN_HINT,
    };
    let (mut data, omissions) = summarize(&graph);
    data["query"] = Value::from(query);
    data["other_types"] = Value::from(other_types);
    Ok(ToolOutput { omissions, ..ToolOutput::new(range, data, screen, hint) })
}

fn select_profiles(query: &str, range: TimeRange) -> ProfileParams {
    ProfileParams {
        query: query.to_owned(),
        start: Some(range.start()),
        end: Some(range.end()),
        ..ProfileParams::default()
    }
}

/// Returns the query text of the arguments `service` and `query`, which may be empty or have no type.
fn build_query(arguments: &Arguments) -> Result<String, Error> {
    let invalid = |message: &str| Err(Error::InvalidArgument(message.to_owned()));
    match (arguments.text("service"), arguments.text("query")) {
        ("", "") => Ok(String::new()),
        (service, "") => Ok(format!("{{service_name={}}}", Value::from(service))),
        ("", query) if query.starts_with('{') || arguments.text("type").is_empty() => Ok(query.to_owned()),
        ("", _) => invalid("the query already has a type; omit type"),
        _ => invalid("set either service or query, not both"),
    }
}

/// Returns the ID of the type whose ID, sample type or name is `wanted`. The default is CPU time, else wall
/// time, else the first type.
fn choose_type<'a>(types: &'a [ProfileTypeSummary], wanted: &str) -> Option<&'a str> {
    let find = |name: &str| {
        let by_id = types.iter().find(|entry| entry.id == name);
        let by_sample_type = types.iter().find(|entry| entry.sample_type == name);
        by_id.or(by_sample_type).or_else(|| types.iter().find(|entry| entry.name == name))
    };
    let chosen = match wanted {
        "" => find("cpu").or_else(|| find("wall")).or(types.first()),
        name => find(name),
    };
    chosen.map(|entry| entry.id.as_str())
}

/// Reduces a flame graph to its totals, top functions and hot paths.
fn summarize(graph: &FlameGraphData) -> (Value, Omissions) {
    let mut omissions = Omissions::new();
    let functions = rank(graph, graph.functions.iter().map(|function| (function, &function.values)));
    record_omission(&mut omissions, "functions", functions.len().saturating_sub(MAX_FUNCTIONS));
    // The root and the nodes that replace pruned subtrees have no function.
    let nodes = graph.nodes.iter().filter(|node| node.function >= 0);
    let nodes = rank(graph, nodes.map(|node| (node, &node.values)));
    record_omission(&mut omissions, "hot_paths", nodes.len().saturating_sub(MAX_PATHS));

    let describe_function =
        |function: &ProfileFunction| with_shares(graph, &function.values, json!(function));
    let describe_path = |node: &ProfileNode| {
        let mut path =
            with_shares(graph, &node.values, pick(&json!(node.values), &["self", "baseline_self"]));
        path["path"] = Value::from(format_path(graph, node));
        path
    };

    let mut data = json!({
        "unit": graph.unit, "is_level": graph.is_level, "total": graph.total, "profiles": graph.profiles,
    });
    if graph.baseline_total.is_some() {
        data["baseline_total"] = Value::from(graph.baseline_total);
        data["baseline_profiles"] = Value::from(graph.baseline_profiles);
    }
    data["functions"] = functions.into_iter().take(MAX_FUNCTIONS).map(describe_function).collect::<Value>();
    data["hot_paths"] = nodes.into_iter().take(MAX_PATHS).map(describe_path).collect::<Value>();
    (data, omissions)
}

/// Returns the self value of a function or node as a fraction of the total, and the same in the baseline.
fn shares(graph: &FlameGraphData, values: &ProfileValues) -> [f64; 2] {
    let share = |part: u64, whole: u64| part as f64 / whole.max(1) as f64;
    let baseline_share = share(values.baseline_self.unwrap_or(0), graph.baseline_total.unwrap_or(0));
    [share(values.self_value, graph.total), baseline_share]
}

/// Returns the functions or nodes that have a self value, by descending growth of their share. Shares are
/// comparable between periods of different lengths. Without a baseline, the growth is the share itself.
fn rank<'a, T>(graph: &FlameGraphData, candidates: impl Iterator<Item = (T, &'a ProfileValues)>) -> Vec<T> {
    let mut ranked: Vec<(f64, T)> = Vec::new();
    for (item, values) in candidates {
        let [share, baseline_share] = shares(graph, values);
        if share + baseline_share > 0.0 {
            ranked.push((share - baseline_share, item));
        }
    }
    ranked.sort_by(|a, b| b.0.total_cmp(&a.0));
    ranked.into_iter().map(|(_, item)| item).collect()
}

fn with_shares(graph: &FlameGraphData, values: &ProfileValues, mut item: Value) -> Value {
    let [share, baseline_share] = shares(graph, values);
    item["share"] = round(share);
    if graph.baseline_total.is_some() {
        item["baseline_share"] = round(baseline_share);
    }
    item
}

/// Lists the functions from `node` outward, so that clipping a long path drops the outermost callers.
fn format_path(graph: &FlameGraphData, node: &ProfileNode) -> String {
    let mut names = Vec::new();
    let mut current = node;
    while let Some(function) = element(&graph.functions, current.function) {
        if names.len() == MAX_PATH_FRAMES {
            names.push("…");
            break;
        }
        names.push(function.name.as_str());
        let Some(parent) = element(&graph.nodes, current.parent) else { break };
        current = parent;
    }
    names.join(" < ")
}

/// Returns `None` for a negative index, which refers to no element.
fn element<T>(list: &[T], index: i64) -> Option<&T> {
    list.get(usize::try_from(index).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::decode_fixture;

    #[test]
    fn chooses_types_by_id_sample_type_or_name() {
        let entry = |name: &str, sample: &str| ProfileTypeSummary {
            id: format!("{name}:{sample}"),
            name: name.to_owned(),
            sample_type: sample.to_owned(),
            unit: String::new(),
            is_level: false,
            services: Vec::new(),
        };
        let types = [
            entry("memory", "inuse_space"),
            entry("wall", "samples"),
            entry("wall", "wall"),
            entry("process_cpu", "cpu"),
        ];
        for (count, wanted, expected) in [
            (4, "", Some("process_cpu:cpu")),
            (3, "", Some("wall:wall")),
            (2, "inuse_space", Some("memory:inuse_space")),
            (1, "", Some("memory:inuse_space")),
            (4, "memory", Some("memory:inuse_space")),
            (4, "wall:samples", Some("wall:samples")),
            (3, "cpu", None),
            (0, "", None),
        ] {
            assert_eq!(choose_type(&types[..count], wanted), expected, "{wanted:?} of {count}");
        }
    }

    #[test]
    fn deep_paths_keep_their_innermost_frames() {
        let mut nodes = vec![json!({"parent": -1, "function": -1, "self": 0, "total": 4})];
        nodes.extend((0..100).map(|parent| json!({"parent": parent, "function": 0, "self": 0, "total": 4})));
        nodes.push(json!({"parent": 100, "function": 1, "self": 1, "total": 4}));
        nodes.push(json!({"parent": 0, "function": -2, "self": 3, "total": 4}));
        let functions = json!([
            {"name": "visit", "file": "a.go", "line": 1, "self": 0, "total": 1},
            {"name": "leaf", "file": "a.go", "line": 9, "self": 1, "total": 1},
        ]);
        let (data, _) = summarize(&decode_fixture(&json!({
            "type": "cpu", "unit": "count", "is_level": false, "profiles": 1, "total": 4,
            "functions": functions, "nodes": nodes,
        })));
        let path = format!("leaf < {}…", "visit < ".repeat(MAX_PATH_FRAMES - 1));
        assert_eq!(data["hot_paths"], json!([{"path": path, "self": 1, "share": 0.25}]));
        assert_eq!(
            data["functions"],
            json!([{"name": "leaf", "file": "a.go", "line": 9, "self": 1, "total": 1, "share": 0.25}])
        );
    }
}
