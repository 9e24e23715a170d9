//! The `discover` tool: the names of metrics, labels and attributes, and their values.

use serde_json::{Map, Value};
use tricord_api::client::ApiRequest;
use tricord_api::client::loki::DetectedFields;
use tricord_api::client::tempo::{TagScope, TagSearchResult};
use tricord_api::routes::{loki, prometheus, tempo};
use tricord_model::{METRIC_NAME, escape_regexp};

use super::{END, START, ToolDefinition, query_screen, sql};
use crate::api::ApiSession;
use crate::arguments::{Arguments, Parameter, ParameterType};
use crate::error::Error;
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
    let request = prometheus::LABEL_VALUES
        .request(&())
        .with_segment(listed_label)?
        .param("match[]", values_selector)
        .param("limit", MAX_VALUES);
    let values = fetch_names(api, request.params(&range.to_pairs())).await?;
    if !label.is_empty() {
        return Ok(vec![("values", values)]);
    }

    let request = prometheus::LABELS.request(&()).param("match[]", selector).params(&range.to_pairs());
    let labels = fetch_names(api, request).await?;
    Ok(vec![("metrics", values), ("labels", labels)])
}

async fn discover_logs(
    arguments: &Arguments,
    api: &ApiSession,
    range: TimeRange,
) -> Result<NameLists, Error> {
    let (label, selector) = (arguments.text("values_of"), arguments.text("selector"));
    let scoped = |request: ApiRequest| request.param("query", selector).params(&range.to_pairs());
    if label.is_empty() {
        let labels = fetch_names(api, scoped(loki::LABELS.request(&()))).await?;
        let mut lists = vec![("labels", labels)];
        if !selector.is_empty() {
            let detected: DetectedFields = api.get_bare(scoped(loki::DETECTED_FIELDS.request(&()))).await?;
            lists.push(("fields", detected.fields.into_iter().map(|field| field.label).collect()));
        }
        return Ok(lists);
    }
    let request = loki::LABEL_VALUES.request(&()).with_segment(label)?;
    let values = fetch_names(api, scoped(request)).await?;
    if !values.is_empty() || selector.is_empty() {
        return Ok(vec![("values", values)]);
    }
    let request = loki::FIELD_VALUES.request(&()).with_segment(label)?;
    let detected: DetectedFields = api.get_bare(scoped(request)).await?;
    Ok(vec![("values_in_newest_lines", detected.values)])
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
        let request = tempo::TAGS_V2.request(&()).param("q", selector).params(&range.to_pairs());
        let tags: TagSearchResult = api.get_bare(request).await?;
        return Ok(vec![("attributes", tags.scopes.iter().flat_map(scoped_names).collect())]);
    }
    let request = tempo::TAG_VALUES_V2.request(&()).with_segment(attribute)?;
    let found: TagSearchResult = api
        .get_bare(request.param("q", selector).param("limit", MAX_VALUES).params(&range.to_pairs()))
        .await?;
    let values: Vec<String> = found.tag_values.into_iter().map(|tag| tag.value).collect();
    if values.len() >= MAX_VALUES {
        api.warn(format!("only {MAX_VALUES} values were searched; set a selector or shorten the time range"));
    }
    Ok(vec![("values", values)])
}

/// Returns the attributes of a scope as they are written in TraceQL.
fn scoped_names(scope: &TagScope) -> Vec<String> {
    let is_plain = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_'));
    let qualify = |tag: &String| match scope.name.as_str() {
        "intrinsic" => tag.clone(),
        prefix if is_plain(tag) => format!("{prefix}.{tag}"),
        prefix => format!("{prefix}.{}", Value::from(tag.as_str())),
    };
    scope.tags.iter().map(qualify).collect()
}

/// Fetches label names or values. Loki omits `data` if there are none.
async fn fetch_names(api: &ApiSession, request: ApiRequest) -> Result<Vec<String>, Error> {
    Ok(api.get(request.returning::<Option<Vec<String>>>()).await?.unwrap_or_default())
}
