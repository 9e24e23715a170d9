//! The `series`, `labels` and `label/…/values` endpoints of the Prometheus API.

use axum::extract::{Path, State};
use tricord_engine::Error;
use tricord_engine::tags::lookup;
use tricord_fragment::LabelQuery;

use super::params::{parse_match_selectors, parse_time_range};
use crate::api::context::RequestContext;
use crate::api::reply::{ErrorReply, JsonReply};
use crate::render::{write_labels, write_string};
use crate::response_body::array_writer;
use crate::state::Proxy;

/// Parses the selectors, time range and limit. `to_error` builds the error for an invalid `match[]`.
fn parse_label_query(
    context: &RequestContext,
    to_error: impl Fn(String) -> Error,
) -> Result<LabelQuery, Error> {
    let limit = context.params.count("limit")?;
    let (start_ms, end_ms) = parse_time_range(context)?;
    Ok(LabelQuery { matchers: parse_match_selectors(context).map_err(to_error)?, start_ms, end_ms, limit })
}

/// `GET|POST /series`
pub(super) async fn series(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let execute = async {
        if context.params.all("match[]").next().is_none() {
            return Err(Error::BadData("no match[] parameter provided".to_owned()));
        }
        let query = parse_label_query(&context, |reason| Error::invalid_parameter("match[]", reason))?;
        let result = lookup::list_series(proxy.engine(), &proxy.query_context(&context), query).await?;
        JsonReply::streamed(
            array_writer(result.value.items, |out, labels| write_labels(out, &labels)),
            result.resources,
        )
        .with_truncation(result.value.truncated)
        .with_missing_shards(result.missing, context.allows_partial)
    };
    Ok(proxy.observe("series", execute).await?)
}

/// `GET|POST /labels`
pub(super) async fn label_names(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let execute = async {
        let query = parse_label_query(&context, Error::BadData)?;
        let result = lookup::list_label_names(proxy.engine(), &proxy.query_context(&context), query).await?;
        JsonReply::streamed(
            array_writer(result.value.items, |out, text| write_string(out, &text)),
            result.resources,
        )
        .with_truncation(result.value.truncated)
        .with_missing_shards(result.missing, context.allows_partial)
    };
    Ok(proxy.observe("labels", execute).await?)
}

/// `GET /label/{name}/values`
pub(super) async fn label_values(
    State(proxy): State<Proxy>,
    Path(name): Path<String>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let execute = async {
        let name = unescape_label_name(&name);
        if name.is_empty() {
            return Err(Error::BadData(format!("invalid label name: {name:?}")));
        }
        let query = parse_label_query(&context, Error::BadData)?;
        let result =
            lookup::list_label_values(proxy.engine(), &proxy.query_context(&context), name, query).await?;
        JsonReply::streamed(
            array_writer(result.value.items, |out, text| write_string(out, &text)),
            result.resources,
        )
        .with_truncation(result.value.truncated)
        .with_missing_shards(result.missing, context.allows_partial)
    };
    Ok(proxy.observe("labels", execute).await?)
}

/// Decodes Prometheus' `U__` escaping of label names. Returns `name` unchanged if it is not validly escaped.
fn unescape_label_name(name: &str) -> String {
    name.strip_prefix("U__").and_then(unescape_rest).unwrap_or_else(|| name.to_owned())
}

fn unescape_rest(mut rest: &str) -> Option<String> {
    let mut out = String::new();
    while let Some(offset) = rest.find('_') {
        out.push_str(&rest[..offset]);
        rest = &rest[offset + 1..];
        let (code, after_code) = rest.split_once('_')?;
        if code.is_empty() {
            out.push('_');
        } else {
            let is_hex = code.len() <= 6 && code.bytes().all(|digit| digit.is_ascii_hexdigit());
            let code = is_hex.then(|| u32::from_str_radix(code, 16).ok()).flatten()?;
            out.push(char::from_u32(code)?);
        }
        rest = after_code;
    }
    out.push_str(rest);
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unescapes_label_names() {
        for (escaped, name) in [
            ("job", "job"),
            ("U__http_2e_status", "http.status"),
            ("U__a__b", "a_b"),
            ("U__a_1F600_", "a😀"),
            ("U__broken_", "U__broken_"),
            ("U__bad_zz_", "U__bad_zz_"),
            ("U__", ""),
        ] {
            assert_eq!(unescape_label_name(escaped), name);
        }
    }
}
