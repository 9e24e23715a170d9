//! Compares template output with recorded Loki responses for one stream. The test parses the stream's logfmt
//! labels itself.

use std::collections::BTreeMap;

use serde_json::Value;
use tricord_logql::template::{Template, TemplateContext};

use crate::recorded::data::read_json_lines;

const SELECTOR: &str = r#"{service_name="units"} | logfmt"#;

/// An arbitrary midnight UTC. Recorded timestamps are offsets from it.
const MIDNIGHT_NS: i64 = 1_772_668_800_000_000_000;

#[derive(Clone, Debug, PartialEq)]
struct TestLine {
    text: String,
    time_ns: i64,
    labels: BTreeMap<String, String>,
}

impl TemplateContext for TestLine {
    fn label(&self, name: &str) -> Option<&str> {
        self.labels.get(name).map(String::as_str)
    }

    fn labels(&self, visit: &mut dyn FnMut(&str, &str)) {
        self.labels.iter().for_each(|(name, value)| visit(name, value));
    }

    fn line(&self) -> &str {
        &self.text
    }

    fn time_ns(&self) -> i64 {
        MIDNIGHT_NS + self.time_ns
    }

    fn now_ns(&self) -> i64 {
        MIDNIGHT_NS
    }
}

/// Loads the stream's lines with their labels. This stream has no duplicate keys and no escape sequences.
fn load_lines() -> Vec<TestLine> {
    let stream =
        read_json_lines("data.jsonl").into_iter().find(|stream| stream["stream"]["service_name"] == "units");
    let stream = stream.unwrap();
    let mut labels: BTreeMap<String, String> = serde_json::from_value(stream["stream"].clone()).unwrap();
    labels.insert("detected_level".into(), "unknown".into());
    let line = |value: &Value| {
        let text = value[1].as_str().unwrap();
        let mut labels = labels.clone();
        let mut rest = text;
        while let Some((name, after)) = rest.split_once('=') {
            let (value, after) = match after.strip_prefix('"') {
                Some(quoted) => quoted.split_once('"').unwrap(),
                None => after.split_at(after.find(' ').unwrap_or(after.len())),
            };
            if !value.is_empty() {
                labels.insert(name.trim().into(), value.into());
            }
            rest = after;
        }
        TestLine { text: text.into(), time_ns: value[0].as_i64().unwrap(), labels }
    };
    stream["values"].as_array().unwrap().iter().map(line).collect()
}

/// Parses the string literal at the start of `query` and returns it with the remaining input.
fn parse_string_literal(query: &str) -> Option<(String, &str)> {
    if let Some(raw) = query.strip_prefix('`') {
        let (text, rest) = raw.split_once('`')?;
        return Some((text.into(), rest));
    }
    let mut escaped = false;
    let end = query.strip_prefix('"')?.find(|character| {
        let is_closing_quote = character == '"' && !escaped;
        escaped = character == '\\' && !escaped;
        is_closing_quote
    })?;
    // These queries use only escape sequences that are also valid in JSON.
    Some((serde_json::from_str(&query[..end + 2]).ok()?, &query[end + 2..]))
}

enum FormatStage {
    Line(String),
    Label(String, String),
    Rename(String, String),
}

/// Parses the stages after `SELECTOR`. Returns `None` unless all of them are `line_format` or `label_format`.
fn parse_format_stages(query: &str) -> Option<Vec<FormatStage>> {
    let mut stages = Vec::new();
    let mut rest = query.strip_prefix(SELECTOR)?.trim();
    while !rest.is_empty() {
        rest = rest.strip_prefix('|')?.trim_start();
        if let Some(line) = rest.strip_prefix("line_format") {
            let (template, after) = parse_string_literal(line.trim_start())?;
            stages.push(FormatStage::Line(template));
            rest = after.trim_start();
            continue;
        }
        rest = rest.strip_prefix("label_format")?;
        loop {
            let (name, after) = rest.trim_start().split_once('=')?;
            if let Some((template, after)) = parse_string_literal(after) {
                stages.push(FormatStage::Label(name.into(), template));
                rest = after.trim_start();
            } else {
                let end = after.find([',', ' ', '|']).unwrap_or(after.len());
                stages.push(FormatStage::Rename(name.into(), after[..end].into()));
                rest = after[end..].trim_start();
            }
            let Some(next) = rest.strip_prefix(',') else { break };
            rest = next;
        }
    }
    (!stages.is_empty()).then_some(stages)
}

fn apply(stages: &[FormatStage], line: &mut TestLine) {
    for stage in stages {
        let (name, text) = match stage {
            FormatStage::Line(text) => ("line", text),
            FormatStage::Label(_, text) => ("label", text),
            FormatStage::Rename(to, from) => {
                if let Some(value) = line.labels.remove(from) {
                    line.labels.insert(to.clone(), value);
                }
                continue;
            }
        };
        let mut out = String::new();
        match (Template::parse_named(name, text).unwrap().render(line, &mut out), stage) {
            (Ok(()), FormatStage::Label(name, _)) => drop(line.labels.insert(name.clone(), out)),
            (Ok(()), _) => line.text = out,
            (Err(error), _) => {
                line.labels.insert("__error__".into(), "TemplateFormatErr".into());
                line.labels.insert("__error_details__".into(), error.0);
            }
        }
    }
}

#[test]
#[ignore = "needs ../shared/logql"]
fn template_output_matches_recording() {
    let lines = load_lines();
    let (mut compared, mut rejected, mut mismatches) = (0, 0, Vec::new());
    for case in read_json_lines("cases.jsonl") {
        let query = case["params"]["query"].as_str().unwrap_or_default();
        let error = case["answer"]["error"].as_str().unwrap_or_default();
        if case["kind"] != "range" || !error.is_empty() && !error.contains("invalid line template: ") {
            continue;
        }
        let Some(stages) = parse_format_stages(query) else { continue };
        if let Some((_, reason)) = error.split_once("invalid line template: ") {
            let FormatStage::Line(template) = &stages[0] else { panic!("{query}") };
            let found = Template::parse(template).map(|_| ()).map_err(|error| error.0);
            if found != Err(reason.trim().to_owned()) {
                mismatches.push(format!("{query}\n  expected {reason}\n  found    {found:?}"));
            }
            rejected += 1;
            continue;
        }
        let mut expected: Vec<TestLine> = Vec::new();
        for stream in case["answer"]["result"].as_array().unwrap() {
            let labels: BTreeMap<String, String> = serde_json::from_value(stream["stream"].clone()).unwrap();
            for value in stream["values"].as_array().unwrap() {
                let text = value[1].as_str().unwrap().to_owned();
                expected.push(TestLine { text, time_ns: value[0].as_i64().unwrap(), labels: labels.clone() });
            }
        }
        expected.sort_by_key(|line| line.time_ns);
        let mut found = lines.clone();
        let seconds = |name: &str| case["params"][name].as_i64().map(|seconds| seconds * 1_000_000_000);
        found.retain(|line| {
            seconds("start").is_none_or(|start| line.time_ns >= start)
                && seconds("end").is_none_or(|end| line.time_ns < end)
        });
        let limit = case["params"]["limit"].as_u64().unwrap_or(100) as usize;
        if found.len() > limit {
            let is_forward = case["params"]["direction"] == "forward";
            let first = if is_forward { 0 } else { found.len() - limit };
            found = found[first..first + limit].to_vec();
        }
        found.iter_mut().for_each(|line| apply(&stages, line));
        if expected.len() != found.len() {
            mismatches.push(format!("{query}\n  {} lines, not {}", found.len(), expected.len()));
        } else if let Some((expected, found)) = expected.iter().zip(&found).find(|(a, b)| a != b) {
            mismatches.push(format!("{query}\n  expected {expected:?}\n  found    {found:?}"));
        }
        compared += 1;
    }
    assert!(mismatches.is_empty(), "{} of {compared} differ:\n{}", mismatches.len(), mismatches.join("\n"));
    assert!(compared >= 188 && rejected >= 3, "too few cases: {compared} compared and {rejected} rejected");
}
