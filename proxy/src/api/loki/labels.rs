//! Handlers that list stream label names, label values and streams.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::{Path, State};
use futures::future::join;
use serde_json::json;
use tricord_engine::Error;
use tricord_engine::tags::list_tag_names;
use tricord_logql::{ParseError, parse_selector};
use tricord_model::{Labels, Matcher, with_regex_budget};

use super::params;
use super::response::{LokiError, data_response, object_response};
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::render::{write_labels, write_string};
use crate::response_body::array_writer;
use crate::state::Proxy;

/// Labels that identify where a workload runs. `detected_labels` reports them even if their values look like
/// IDs.
const LOCATION_LABELS: [&str; 4] = ["cluster", "namespace", "instance", "pod"];

/// Parses the selector in the `query` parameter. Returns an empty list if it is not set.
pub(super) fn parse_optional_selector(context: &RequestContext) -> Result<Vec<Vec<Matcher>>, Error> {
    match context.params.get("query") {
        "" => Ok(vec![]),
        text => Ok(vec![parse_selector(text)?]),
    }
}

/// Like `parse_selector`, but also accepts `{}`, as Loki does on some routes. `{}` selects all streams and
/// yields no matchers.
pub(super) fn parse_selector_or_all(text: &str) -> Result<Vec<Matcher>, ParseError> {
    if text.chars().filter(|c| !c.is_whitespace()).eq("{}".chars()) {
        Ok(vec![])
    } else {
        parse_selector(text)
    }
}

/// Responds with the values of the label `name`, or with all label and tag names.
async fn list_names_or_values(
    proxy: &Proxy,
    context: &RequestContext,
    name: Option<String>,
) -> Result<ApiResponse, LokiError> {
    let execute = async {
        let (matchers, range) = (parse_optional_selector(context)?, params::parse_range(context)?);
        let executor = proxy.start_log_query(context).await?;
        let items = if name.is_some() {
            executor.query_labels(matchers, range, name).await?
        } else {
            let query_context = proxy.query_context(context);
            let tags = list_tag_names(proxy.engine(), &query_context);
            let (stored, tags) = join(executor.query_labels(matchers, range, None), tags).await;
            let mut names = stored?;
            if !names.is_empty() {
                names.extend(tags);
                names.sort();
                names.dedup();
            }
            names
        };
        let items = array_writer(items, |out, text| write_string(out, &text));
        Ok(data_response(executor, items))
    };
    Ok(proxy.observe("logs", execute).await?)
}

/// `GET|POST /labels`
pub(super) async fn label_names(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, LokiError> {
    list_names_or_values(&proxy, &context, None).await
}

/// `GET|POST /label/{name}/values`
pub(super) async fn label_values(
    State(proxy): State<Proxy>,
    Path(name): Path<String>,
    context: RequestContext,
) -> Result<ApiResponse, LokiError> {
    list_names_or_values(&proxy, &context, Some(name)).await
}

/// `GET|POST /series`
pub(super) async fn series(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, LokiError> {
    let execute = async {
        let selectors = context.params.all("match[]").chain(context.params.all("match"));
        let matchers =
            with_regex_budget(|| selectors.map(parse_selector_or_all).collect::<Result<Vec<_>, _>>());
        let matchers = matchers.map_err(|error| Error::BadData(error.to_string()))??;
        let range = params::parse_range(&context)?;
        let executor = proxy.start_log_query(&context).await?;
        let streams = executor.query_label_sets(matchers, range).await?;
        let streams = array_writer(streams, |out, labels| write_labels(out, &labels));
        Ok(data_response(executor, streams))
    };
    Ok(proxy.observe("logs", execute).await?)
}

/// `GET|POST /detected_labels`: the labels that are useful as filters, each with its number of values.
pub(super) async fn detected_labels(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, LokiError> {
    let execute = async {
        let (matchers, range) = (parse_optional_selector(&context)?, params::parse_range(&context)?);
        let executor = proxy.start_log_query(&context).await?;
        let streams = executor.query_label_sets(matchers, range).await?;
        let mut values: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (name, value) in streams.iter().flat_map(Labels::iter) {
            values.entry(name).or_default().insert(value);
        }
        values.retain(|name, values| {
            LOCATION_LABELS.contains(name) || !values.iter().all(|value| is_id(value))
        });
        let labels: Vec<_> = values
            .iter()
            .map(|(name, values)| json!({ "label": name, "cardinality": values.len() }))
            .collect();
        let body = if labels.is_empty() { json!({}) } else { json!({ "detectedLabels": labels }) };
        Ok(object_response(executor, body))
    };
    Ok(proxy.observe("logs", execute).await?)
}

/// Returns whether `value` is a number or a UUID. Users do not pick such values from a list.
fn is_id(value: &str) -> bool {
    let is_uuid = || {
        let parts = value.split('-').map(str::len);
        parts.eq([8, 4, 4, 4, 12]) && value.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
    };
    value.parse::<f64>().is_ok() || is_uuid()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_uuids_are_ids() {
        assert!(["500", "1.5", "123e4567-e89b-12d3-a456-426614174000"].iter().all(|value| is_id(value)));
        assert!(!["eu-1", "", "123e4567-e89b-12d3-a456-42661417400g"].iter().any(|value| is_id(value)));
    }
}
