//! `GET /federate`: the latest sample of the matching series, for a Prometheus server to scrape. The text format
//! cannot carry warnings, so a missing shard fails the request.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::HeaderMap;
use tricord_engine::Error;
use tricord_engine::series_reader::SeriesReader;
use tricord_fragment::LabelQuery;
use tricord_model::{Labels, Sample, SampleValue, SeriesPoints, is_stale};

use super::params::parse_match_selectors;
use crate::api::context::{RequestContext, header_text, read_clusters};
use crate::api::reply::ErrorReply;
use crate::api::response::ApiResponse;
use crate::render::ExpositionWriter;
use crate::response_body::BodyWriter;
use crate::state::Proxy;

const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// Maximum number of `match[]` parameters. Each is a separate read.
const MAX_SELECTORS: usize = 256;
const HISTOGRAM_WARNING: &str = "native histograms are omitted from the text format; use remote read";

/// The latest sample of each series.
type LatestSamples = BTreeMap<Labels, Sample>;

/// `GET /federate`
pub(super) async fn federate(
    State(proxy): State<Proxy>,
    headers: HeaderMap,
    context: RequestContext,
) -> Result<ApiResponse, ErrorReply> {
    let allows_utf8 = header_text(&headers, "accept").contains("escaping=allow-utf-8");
    Ok(proxy.observe("federate", read_latest_samples(&proxy, &context, allows_utf8)).await?)
}

async fn read_latest_samples(
    proxy: &Proxy,
    context: &RequestContext,
    allows_utf8: bool,
) -> Result<ApiResponse, Error> {
    let selectors =
        parse_match_selectors(context).map_err(|reason| Error::invalid_parameter("match[]", reason))?;
    if selectors.len() > MAX_SELECTORS {
        let reason = format!(
            "{} selectors exceed the limit of {MAX_SELECTORS}; split them into several requests",
            selectors.len()
        );
        return Err(Error::invalid_parameter("match[]", reason));
    }

    let engine = proxy.engine();
    let reader = SeriesReader::start(engine, context.tenants.clone()).await?;
    let mut reader = reader.with_federation(engine, &read_clusters(&context.params));

    let end_ms = context.now_ms;
    let start_ms = end_ms.saturating_sub(proxy.settings().lookback_ms).saturating_add(1);
    let mut latest = LatestSamples::new();
    for selector in selectors {
        let query = LabelQuery { matchers: vec![selector], start_ms, end_ms, limit: 0 };
        let (series, resources) = reader.read(engine, query, false).await?;
        reader.resources.join(resources);
        latest = tricord_runtime::blocking(move || add_latest_samples(latest, series)).await;
    }

    let has_histograms = latest.values().any(|sample| matches!(sample.value, SampleValue::Histogram(_)));
    let mut writer = tricord_runtime::blocking(move || ExpositionWriter::new(latest, allows_utf8)).await;
    let body: BodyWriter = Box::new(move |out| Ok(writer.write_part(out)));
    let warning = has_histograms.then(|| HISTOGRAM_WARNING.to_owned());
    Ok(ApiResponse::streamed(CONTENT_TYPE, body)
        .with_resources(reader.resources)
        .with_warning_header(warning))
}

/// Adds the last sample of each series, unless it is a stale marker.
fn add_latest_samples(mut latest: LatestSamples, series: Vec<(Labels, SeriesPoints)>) -> LatestSamples {
    for (labels, points) in series {
        let Some(sample) = points.get(points.len().saturating_sub(1)) else { continue };
        if !matches!(sample.value, SampleValue::Float(value) if is_stale(value)) {
            latest.insert(labels, sample);
        }
    }
    latest
}
