//! The `metadata` and `query_exemplars` endpoints of the Prometheus API.

use axum::extract::State;
use tricord_api::time::{MAX_TIME_MS, MIN_TIME_MS};
use tricord_engine::{Error, lookup, tags};
use tricord_fragment::LabelQuery;
use tricord_model::{Exemplar, Labels};
use tricord_promql::parser::parse;

use crate::api::context::RequestContext;
use crate::api::reply::{ErrorReply, JsonReply};
use crate::render::{metadata_json, write_exemplars};
use crate::response_body::{array_writer, bytes_writer};
use crate::state::Proxy;

/// `GET /metadata`
pub(super) async fn metadata(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let execute = async {
        let (limit, per_family) =
            (parse_optional_limit(&context, "limit")?, parse_optional_limit(&context, "limit_per_metric")?);
        // As in Prometheus, `limit=0` returns nothing, whereas `limit_per_metric=0` means no limit.
        if limit == Some(0) {
            return Ok(JsonReply::new(b"{}".to_vec()));
        }
        let (limit, per_family) = (limit.unwrap_or(0), per_family.unwrap_or(0));
        let family = context.params.get("metric").to_owned();
        let result =
            lookup::list_metadata(proxy.engine(), &proxy.query_context(&context), family, limit, per_family)
                .await?;
        JsonReply::streamed(bytes_writer(metadata_json(&result.value)), result.resources)
            .with_missing_shards(result.missing, context.allows_partial)
    };
    Ok(proxy.observe("metadata", execute).await?)
}

/// Parses a limit parameter. Returns `None`, which means no limit, if it is missing or negative.
fn parse_optional_limit(context: &RequestContext, name: &str) -> Result<Option<u64>, Error> {
    match context.params.get(name) {
        "" => Ok(None),
        text => match text.parse::<i64>() {
            Ok(count) => Ok(u64::try_from(count).ok()),
            Err(_) => Err(Error::BadData(format!("{name} must be a number"))),
        },
    }
}

/// `GET|POST /query_exemplars`
pub(super) async fn exemplars(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let execute = async {
        let (start_ms, end_ms) =
            (parse_exemplar_time(&context, "start")?, parse_exemplar_time(&context, "end")?);
        let (start_ms, end_ms) = (start_ms.unwrap_or(MIN_TIME_MS), end_ms.unwrap_or(MAX_TIME_MS));
        if end_ms < start_ms {
            return Err(Error::BadData("end timestamp must not be before start timestamp".to_owned()));
        }
        let expr = parse(context.params.get("query"), &proxy.settings().parser_options());
        let expr = expr.map_err(|error| Error::BadData(error.to_string()))?;
        let matchers: Vec<_> =
            expr.selectors().into_iter().map(|selector| selector.matchers.clone()).collect();
        if matchers.is_empty() {
            return Ok(JsonReply::new(b"[]".to_vec()));
        }
        let query = LabelQuery { matchers, start_ms, end_ms, limit: 0 };
        let result =
            tags::lookup::list_exemplars(proxy.engine(), &proxy.query_context(&context), query).await?;
        let write = |out: &mut Vec<u8>, (labels, exemplars): (Labels, Vec<Exemplar>)| {
            write_exemplars(out, &labels, &exemplars)
        };
        JsonReply::streamed(array_writer(result.value, write), result.resources)
            .with_missing_shards(result.missing, context.allows_partial)
    };
    Ok(proxy.observe("exemplars", execute).await?)
}

/// Parses a time parameter. A time after the year 5000 is interpreted as milliseconds, because Grafana's
/// probe request sends milliseconds instead of seconds.
fn parse_exemplar_time(context: &RequestContext, name: &str) -> Result<Option<i64>, Error> {
    const YEAR_5000_MS: i64 = 95_617_584_000_000;
    Ok(context.params.time(name)?.map(|t_ms| if t_ms > YEAR_5000_MS { t_ms / 1000 } else { t_ms }))
}
