//! The `discover` tool: the names of metrics, labels and attributes, and their values.

use serde_json::{Map, Value};
use tricord_model::{METRIC_NAME, escape_regexp};

use super::{END, START, ToolDefinition, query_screen, sql};
use crate::api::{ApiSession, RequestTarget};
use crate::arguments::{Arguments, Parameter, ParameterType};
use crate::error::Error;
use crate::json::{items, text};
use crate::output::ToolOutput;
use crate::time::{HOUR_MS, TimeRange};

pub(super) static TOOL: ToolDefinition = ToolDefinition {
    name: "discover",
    description: "Lists the metric names, labels, log fields, span attributes or SQL tables, or the values of one \
                  label or attribute. Use it before you write a query.",
    parameters: &[
        Parameter::new("signal", ParameterType::Choice(&["metrics", "logs", "traces", "sql"]), "").required(),
        Parameter::text("search", "Case-insensitive substring of the names or values"),
        Parameter::text(
            "values_of",
            "List the values of this label or attribute, such as job or span.http.route",
        ),
        Parameter::text(
            "selector",
            "Only data that matches this series selector, stream selector or span filter",
        ),
        START,
        END,
    ],
    examples: &[r#"{"signal": "metrics", "values_of": "job", "selector": "http_requests_total"}"#],
    run: |arguments, api| Box::pin(run(arguments, api)),
};

/// Maximum number of values that are requested and then searched.
const MAX_VALUES: usize = 10_000;

/// Lists of names or values, each with its field in the result.
type NameLists = Vec<(&'static str, Vec<String>)>;

async fn run(arguments: &Arguments, api: &ApiSession) -> Result<ToolOutput, Error> {
    let range = arguments.range(HOUR_MS)?;
    let (language, lists) = match arguments.text("signal") {
        "metrics" => ("promql", discover_metrics(arguments, api, range).await?),
        "logs" => ("logql", discover_logs(arguments, api, range).await?),
        "sql" => return sql::list_tables(arguments, api, range).await,
        _ => ("traceql", discover_traces(arguments, api, range).await?),
    };
    let search = arguments.text("search").to_lowercase();
    let mut data = Map::new();
    for (field, mut names) in lists {
        names.retain(|name| name.to_lowercase().contains(&search));
        data.insert(field.to_owned(), Value::from(names));
    }
    let hint = "Narrow a long list with search or selector. For logs, a selector also lists the fields of the \
                newest lines.";
    Ok(ToolOutput::new(range, Value::Object(data), query_screen(language, arguments.text("selector")), hint))
}

async fn discover_metrics(
    arguments: &Arguments,
    api: &ApiSession,
    range: TimeRange,
) -> Result<NameLists, Error> {
    let (label, selector, search) =
        (arguments.text("values_of"), arguments.text("selector"), arguments.text("search"));
    let listed_label = if label.is_empty() { METRIC_NAME } else { label };
    // If possible, the server searches, so that its limit applies only to the matching values.
    let values_selector = if selector.is_empty() && !search.is_empty() {
        let pattern = format!("(?i).*{}.*", escape_regexp(search));
        format!("{{{}=~{}}}", Value::from(listed_label), Value::from(pattern))
    } else {
        selector.to_owned()
    };
    let request = RequestTarget::with_segment("/api/v1/label/{}/values", listed_label)?
        .param("match[]", values_selector)
        .param("limit", MAX_VALUES);
    let values = strings(&api.get(request.range(range)).await?);
    if !label.is_empty() {
        return Ok(vec![("values", values)]);
    }
    let labels =
        api.get(RequestTarget::new("/api/v1/labels").param("match[]", selector).range(range)).await?;
    Ok(vec![("metrics", values), ("labels", strings(&labels))])
}

async fn discover_logs(
    arguments: &Arguments,
    api: &ApiSession,
    range: TimeRange,
) -> Result<NameLists, Error> {
    let (label, selector) = (arguments.text("values_of"), arguments.text("selector"));
    let scoped = |target: RequestTarget| target.param("query", selector).range(range);
    if label.is_empty() {
        let labels = api.get(scoped(RequestTarget::new("/loki/api/v1/labels"))).await?;
        let mut lists = vec![("labels", strings(&labels))];
        if !selector.is_empty() {
            let detected = api.get(scoped(RequestTarget::new("/loki/api/v1/detected_fields"))).await?;
            lists.push(("fields", field_strings(&detected["fields"], "label")));
        }
        return Ok(lists);
    }
    let request = RequestTarget::with_segment("/loki/api/v1/label/{}/values", label)?;
    let values = strings(&api.get(scoped(request)).await?);
    if !values.is_empty() || selector.is_empty() {
        return Ok(vec![("values", values)]);
    }
    let request = RequestTarget::with_segment("/loki/api/v1/detected_field/{}/values", label)?;
    let detected = api.get(scoped(request)).await?;
    Ok(vec![("values_in_newest_lines", strings(&detected["values"]))])
}

async fn discover_traces(
    arguments: &Arguments,
    api: &ApiSession,
    range: TimeRange,
) -> Result<NameLists, Error> {
    let (attribute, selector) = (arguments.text("values_of"), arguments.text("selector"));
    // The API ignores an invalid filter, because query editors send incomplete ones.
    if !selector.is_empty() {
        tricord_traceql::parse(selector)
            .map_err(|error| Error::InvalidArgument(format!("invalid selector: {error}")))?;
    }
    if attribute.is_empty() {
        let request = RequestTarget::new("/tempo/api/v2/search/tags").param("q", selector).range(range);
        let tags = api.get(request).await?;
        return Ok(vec![("attributes", items(&tags["scopes"]).iter().flat_map(scoped_names).collect())]);
    }
    let request = RequestTarget::with_segment("/tempo/api/v2/search/tag/{}/values", attribute)?;
    let found = api.get(request.param("q", selector).param("limit", MAX_VALUES).range(range)).await?;
    let values = field_strings(&found["tagValues"], "value");
    if values.len() >= MAX_VALUES {
        api.warn(format!("only {MAX_VALUES} values were searched; set a selector or shorten the time range"));
    }
    Ok(vec![("values", values)])
}

/// Returns the attributes of a scope as they are written in TraceQL.
fn scoped_names(scope: &Value) -> Vec<String> {
    let is_plain = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_'));
    let qualify = |tag: &Value| match text(&scope["name"]) {
        "intrinsic" => text(tag).to_owned(),
        prefix if is_plain(text(tag)) => format!("{prefix}.{}", text(tag)),
        prefix => format!("{prefix}.{tag}"),
    };
    items(&scope["tags"]).iter().map(qualify).collect()
}

fn strings(list: &Value) -> Vec<String> {
    items(list).iter().map(|item| text(item).to_owned()).collect()
}

fn field_strings(list: &Value, field: &str) -> Vec<String> {
    items(list).iter().map(|item| text(&item[field]).to_owned()).collect()
}
