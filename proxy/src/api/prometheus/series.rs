//! The `series`, `labels` and `label/…/values` endpoints of the Prometheus API.

use axum::extract::{Path, State};
use tricord_fragment::LabelQuery;
use tricord_proxy_engine::{Error, lookup};

use super::params::{match_sets, time_range};
use crate::api::context::RequestContext;
use crate::api::reply::{ErrorReply, Reply};
use crate::outgoing::list;
use crate::render::{write_labels, write_string};
use crate::state::Proxy;

/// Parses the selectors, time range and limit. `to_error` builds the error for an invalid `match[]`.
fn label_query(context: &RequestContext, refuse: impl Fn(String) -> Error) -> Result<LabelQuery, Error> {
    let limit = context.params.count("limit")?;
    let (start_ms, end_ms) = time_range(context)?;
    Ok(LabelQuery { matchers: match_sets(context).map_err(refuse)?, start_ms, end_ms, limit })
}

/// `GET|POST /series`
pub(super) async fn series(State(proxy): State<Proxy>, context: RequestContext) -> Result<Reply, ErrorReply> {
    let answer = async {
        if context.params.all("match[]").next().is_none() {
            return Err(Error::BadData("no match[] parameter provided".to_owned()));
        }
        let query = label_query(&context, |why| Error::parameter("match[]", why))?;
        let found = lookup::series(proxy.engine(), &proxy.query_context(&context), query).await?;
        Reply::parts(list(found.value.items, |out, labels| write_labels(out, &labels)), found.held)
            .truncated(found.value.truncated)
            .missing(found.missing, context.denies_partial())
    };
    Ok(proxy.observe("series", answer).await?)
}

/// `GET|POST /labels`
pub(super) async fn names(State(proxy): State<Proxy>, context: RequestContext) -> Result<Reply, ErrorReply> {
    let answer = async {
        let query = label_query(&context, Error::BadData)?;
        let found = lookup::label_names(proxy.engine(), &proxy.query_context(&context), query).await?;
        Reply::parts(list(found.value.items, |out, text| write_string(out, &text)), found.held)
            .truncated(found.value.truncated)
            .missing(found.missing, context.denies_partial())
    };
    Ok(proxy.observe("labels", answer).await?)
}

/// `GET /label/{name}/values`
pub(super) async fn values(
    State(proxy): State<Proxy>,
    Path(name): Path<String>,
    context: RequestContext,
) -> Result<Reply, ErrorReply> {
    let answer = async {
        let name = unescape(&name);
        if name.is_empty() {
            return Err(Error::BadData(format!("invalid label name: {name:?}")));
        }
        let query = label_query(&context, Error::BadData)?;
        let found = lookup::label_values(proxy.engine(), &proxy.query_context(&context), name, query).await?;
        Reply::parts(list(found.value.items, |out, text| write_string(out, &text)), found.held)
            .truncated(found.value.truncated)
            .missing(found.missing, context.denies_partial())
    };
    Ok(proxy.observe("labels", answer).await?)
}

/// Decodes Prometheus' `U__` escaping of label names. Returns `name` unchanged if it is not validly escaped.
fn unescape(name: &str) -> String {
    name.strip_prefix("U__").and_then(unescape_rest).unwrap_or_else(|| name.to_owned())
}

fn unescape_rest(mut rest: &str) -> Option<String> {
    let mut out = String::new();
    while let Some(at) = rest.find('_') {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        let (code, behind) = rest.split_once('_')?;
        if code.is_empty() {
            out.push('_');
        } else {
            let is_hex = code.len() <= 6 && code.bytes().all(|digit| digit.is_ascii_hexdigit());
            let code = is_hex.then(|| u32::from_str_radix(code, 16).ok()).flatten()?;
            out.push(char::from_u32(code)?);
        }
        rest = behind;
    }
    out.push_str(rest);
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_names_come_back() {
        for (escaped, name) in [
            ("job", "job"),
            ("U__http_2e_status", "http.status"),
            ("U__a__b", "a_b"),
            ("U__a_1F600_", "a😀"),
            ("U__broken_", "U__broken_"),
            ("U__bad_zz_", "U__bad_zz_"),
            ("U__", ""),
        ] {
            assert_eq!(unescape(escaped), name);
        }
    }
}
