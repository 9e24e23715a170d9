//! Converts the ratio SLOs of Sloth, Pyrra and OpenSLO to definitions with queries.

use serde_json::{Value, json};
use tricord_api::types::slos::SloDefinition;
use tricord_promql::ast::{ExprKind, Grouping};

use super::increments::{WINDOW_PLACEHOLDER, as_counter_call, parse_template, position_of};

/// The name of an SLO in its file, and its definition or the reason why it cannot be converted.
pub(super) type ImportedSlo = (String, Result<SloDefinition, String>);

/// Returns the SLOs of another tool's file, or `None` if the file has none of their formats.
pub(super) fn convert(file: &Value) -> Option<Vec<ImportedSlo>> {
    let version = first_text(file, &["/apiVersion", "/version"])?;
    let spec = file.get("spec").unwrap_or(file);
    let name = first_text(file, &["/metadata/name"]).unwrap_or_default();
    let service = first_text(spec, &["/service"]).unwrap_or_default();

    let (tool, sources) = match version.split('/').next()? {
        "prometheus" | "sloth.slok.dev" => {
            ("Sloth", spec["slos"].as_array()?.iter().map(|slo| read_sloth(slo, service)).collect())
        }
        "pyrra.dev" => ("Pyrra", vec![read_pyrra(spec, name)]),
        "openslo" | "openslo.com" => ("OpenSLO", vec![read_open_slo(spec, name)]),
        _ => return None,
    };

    let slos = sources.into_iter().map(|source: RatioSource<'_>| {
        let definition =
            source.to_definition(service).map_err(|problem| format!("cannot import from {tool}: {problem}"));
        (source.name, definition)
    });
    Some(slos.collect())
}

fn first_text<'a>(value: &'a Value, pointers: &[&str]) -> Option<&'a str> {
    pointers.iter().find_map(|pointer| value.pointer(pointer)?.as_str())
}

fn to_number(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| value.as_str()?.parse().ok())
}

/// The fields that all formats have.
#[derive(Default)]
struct RatioSource<'a> {
    name: String,
    description: Option<&'a str>,
    /// A percentage.
    objective: Option<f64>,
    period: Option<String>,
    bad: Option<&'a str>,
    good: Option<&'a str>,
    total: Option<&'a str>,
    /// A feature of the SLO that a definition cannot express.
    unsupported: Option<&'static str>,
}

fn read_sloth<'a>(slo: &'a Value, service: &str) -> RatioSource<'a> {
    let events = &slo["sli"]["events"];
    RatioSource {
        name: format!("{service}-{}", slo["name"].as_str().unwrap_or_default()),
        description: slo["description"].as_str(),
        objective: to_number(&slo["objective"]),
        bad: first_text(events, &["/error_query", "/errorQuery"]),
        total: first_text(events, &["/total_query", "/totalQuery"]),
        ..RatioSource::default()
    }
}

fn read_pyrra<'a>(spec: &'a Value, name: &str) -> RatioSource<'a> {
    let indicator = spec["indicator"].get("ratio").unwrap_or(&spec["indicator"]["latency"]);
    RatioSource {
        name: name.to_owned(),
        description: spec["description"].as_str(),
        objective: to_number(&spec["target"]),
        period: spec["window"].as_str().map(str::to_owned),
        bad: indicator["errors"]["metric"].as_str(),
        good: indicator["success"]["metric"].as_str(),
        total: indicator["total"]["metric"].as_str(),
        unsupported: indicator.pointer("/grouping/0").map(|_| "grouping"),
    }
}

fn read_open_slo<'a>(spec: &'a Value, name: &str) -> RatioSource<'a> {
    let objective = &spec["objectives"][0];
    let ratio = spec.pointer("/indicator/spec/ratioMetric").unwrap_or(&objective["ratioMetrics"]);
    let query = |field: &str| first_text(&ratio[field], &["/metricSource/spec/query", "/query"]);
    let window = spec.pointer("/timeWindow/0").unwrap_or(&spec["timeWindows"][0]);
    let unit = window["unit"].as_str().map(|unit| if unit == "Day" { "d" } else { unit });

    let features = [
        (spec["objectives"][1].is_object(), "more than one objective"),
        (
            spec["budgetingMethod"].as_str().is_some_and(|method| method != "Occurrences"),
            "budgeting by time slices",
        ),
        (window["isRolling"] == false || window["calendar"].is_object(), "a calendar window"),
    ];
    RatioSource {
        name: name.to_owned(),
        description: spec["description"].as_str(),
        objective: to_number(&objective["target"])
            .map(|share| (share * 1e10).round() / 1e8)
            .or(to_number(&objective["targetPercent"])),
        period: window["duration"]
            .as_str()
            .map(str::to_owned)
            .or(unit.map(|unit| format!("{}{unit}", window["count"]))),
        bad: query("bad"),
        good: query("good"),
        total: query("total"),
        unsupported: features.into_iter().find(|(is_used, _)| *is_used).map(|(_, feature)| feature),
    }
}

impl RatioSource<'_> {
    fn to_definition(&self, service: &str) -> Result<SloDefinition, String> {
        const NOT_A_RATIO: &str =
            "the SLO needs inline PromQL for all events, and for the good or the bad ones";
        if let Some(feature) = self.unsupported {
            return Err(format!("{feature} is not supported"));
        }

        let total_query = to_count_query(self.total.ok_or(NOT_A_RATIO)?)?;
        let bad_query = match self.bad {
            Some(bad) => to_count_query(bad)?,
            // If every event is bad, the series of the good ones may not exist.
            None => {
                format!("{total_query} - ({} or vector(0))", to_count_query(self.good.ok_or(NOT_A_RATIO)?)?)
            }
        };

        let definition = json!({
            "description": self.description.unwrap_or_default(),
            "objective": self.objective.ok_or("the objective is missing")?,
            "period": self.period.as_deref().unwrap_or("30d"),
            "service": service,
            "bad_query": bad_query,
            "total_query": total_query,
        });
        serde_json::from_value(definition).map_err(|error| error.to_string())
    }
}

/// Returns the number of events in the window, given a query with a window template, a fixed range or bare counters.
fn to_count_query(query: &str) -> Result<String, String> {
    let templates = ["{{.window}}", "{{ .window }}"];
    let mut text = templates
        .iter()
        .fold(query.trim().to_owned(), |text, template| text.replace(template, WINDOW_PLACEHOLDER));
    let root = parse_template(&text)?;

    let mut rates = Vec::new();
    let mut counters = Vec::new();
    root.walk(&mut |expr| match &expr.kind {
        ExprKind::VectorSelector(selector) => counters.push((position_of(expr), selector)),
        _ => rates.extend(as_counter_call(expr).map(|(matrix, _)| (position_of(expr), &matrix.selector))),
    });

    if !text.contains(WINDOW_PLACEHOLDER) {
        for (position, selector) in if rates.is_empty() { counters } else { rates }.into_iter().rev() {
            text.replace_range(position, &format!("increase({selector}[{WINDOW_PLACEHOLDER}])"));
        }
    }

    let is_one_series = matches!(&root.kind, ExprKind::Aggregate(sum) if sum.grouping == Grouping::default());
    Ok(if is_one_series { text } else { format!("sum({text})") })
}

#[cfg(test)]
mod tests {
    use crate::slos::parse_definition;

    const SLOTH: &str = "{version: prometheus/v1, service: shop, slos: [{name: raw, objective: 99, sli: {raw: {}}}, \
        {name: api, objective: 99.9, sli: {events: {error_query: 'sum(rate(bad[{{.window}}]))', total_query: 'rate(all[{{.window}}])'}}}]}";

    #[test]
    fn converts_ratios() {
        let pyrra = "{apiVersion: pyrra.dev/v1alpha1, spec: {target: '99.9', window: 4w, \
            indicator: {latency: {success: {metric: 'fast{le=\"1\"}'}, total: {metric: all}}}}}";
        let open_slo = "{apiVersion: openslo/v1, spec: {objectives: [{target: 0.999}], timeWindow: [{duration: 7d}], \
            indicator: {spec: {ratioMetric: {bad: {metricSource: {spec: {query: 'sum(rate(bad[5m]))'}}}, \
            total: {metricSource: {spec: {query: sum(all)}}}}}}}}";
        let increase = "sum(increase(all[$window]))";
        let slow = format!("{increase} - (sum(increase(fast{{le=\"1\"}}[$window])) or vector(0))");

        for (file, expected) in [
            (SLOTH, ["30d", "sum(rate(bad[$window]))", "sum(rate(all[$window]))"]),
            (pyrra, ["28d", &slow, increase]),
            (open_slo, ["7d", "sum(increase(bad[$window]))", increase]),
        ] {
            let slo = parse_definition("shop-api", file.as_bytes()).unwrap();
            assert_eq!([slo.period.to_string(), slo.bad_query, slo.total_query], expected);
            assert_eq!(slo.objective.to_string(), "99.9");
        }
    }

    #[test]
    fn errors_name_the_tool_or_the_choices() {
        for (name, expected) in
            [("shop-raw", "cannot import from Sloth"), ("other", r#"["shop-raw", "shop-api"]"#)]
        {
            let error = parse_definition(name, SLOTH.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
