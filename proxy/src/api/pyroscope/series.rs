//! The method `SelectSeries`: the totals of profiles over time, with the largest profile of each point as its
//! exemplar.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tricord_engine::resources::QueryResources;
use tricord_engine::{Error, profiles};
use tricord_model::Labels;
use tricord_profile::{ProfileHeader, TotalSeries};

use super::connect::ConnectCall;
use super::messages::{
    LabelPair, ProfileExemplar, SelectSeriesRequest, SelectSeriesResponse, SeriesPoint, TimeSeries,
};
use super::rendering::render_body;
use super::selection::{check_list_length, default_step_ms, from_matchers, parse_call_site, parse_type};
use crate::api::response::ApiResponse;
use crate::state::Proxy;

const AGGREGATION_SUM: i32 = 0;
const AGGREGATION_AVERAGE: i32 = 1;
const EXEMPLARS_INDIVIDUAL: i32 = 2;
/// Exemplars are chosen among this number of the newest profiles.
const MAX_EXEMPLAR_CANDIDATES: u64 = 10_000;

/// The largest profile by group and by the start of the step in milliseconds.
type Exemplars<'a> = BTreeMap<Labels, BTreeMap<i64, &'a ProfileHeader>>;

pub(super) async fn select_series(proxy: &Proxy, call: &ConnectCall) -> Result<ApiResponse, Error> {
    let request: SelectSeriesRequest = call.message()?;
    check_list_length("group_by", &request.group_by)?;
    if !parse_call_site(request.stack_trace_selector.as_ref())?.is_empty() {
        return Err(Error::invalid_parameter("stack_trace_selector", "SelectSeries does not support it"));
    }
    let mut selector =
        from_matchers(&[request.label_selector], request.start, request.end, call.context.now_ms())?;
    selector.profile_type = Some(parse_type(&request.profile_type_id)?);
    let is_average = match request.aggregation {
        AGGREGATION_SUM => false,
        AGGREGATION_AVERAGE => !selector.is_level(),
        other => return Err(Error::invalid_parameter("aggregation", format!("unknown value {other}"))),
    };
    if !request.step.is_finite() || request.step < 0.0 {
        return Err(Error::invalid_parameter("step", "must be a positive number of seconds"));
    }
    let step_ms = match (request.step * 1000.0).round() as i64 {
        0 => default_step_ms(&selector),
        step_ms => step_ms,
    };
    let limit = usize::try_from(request.limit).unwrap_or(0);

    let (engine, start_ms, group_by) = (proxy.engine(), selector.start_ms, request.group_by);
    let (mut candidates, mut candidate_memory) = (Vec::new(), QueryResources::default());
    if request.exemplar_type == EXEMPLARS_INDIVIDUAL {
        let listed =
            profiles::list_profiles(engine, &call.context, selector.clone(), MAX_EXEMPLAR_CANDIDATES).await?;
        (candidates, candidate_memory) = (listed.value, listed.resources);
        // A tenant may have only one permit, which the second query needs.
        candidate_memory.release_permit();
    }
    let totals = profiles::query_totals(engine, &call.context, selector, group_by.clone(), step_ms).await?;

    let encoding = call.encoding;
    let body = render_body(proxy, totals, move |groups, _| {
        let _memory = candidate_memory;
        let exemplars = choose_exemplars(&candidates, &group_by, start_ms, step_ms);
        encoding.encode(&totals_response(groups, &exemplars, is_average, limit))
    });
    Ok(body.await?.with_warnings(&call.context).into_api_response(encoding.content_type()))
}

fn choose_exemplars<'a>(
    headers: &'a [ProfileHeader],
    group_by: &[String],
    start_ms: i64,
    step_ms: i64,
) -> Exemplars<'a> {
    let mut exemplars = Exemplars::new();
    for header in headers {
        let group = header.labels.filtered(|name| group_by.iter().any(|kept| kept == name));
        let step_start_ms = header.time_ms - header.time_ms.saturating_sub(start_ms) % step_ms;
        let largest = exemplars.entry(group).or_default().entry(step_start_ms).or_insert(header);
        if header.total > largest.total {
            *largest = header;
        }
    }
    exemplars
}

fn to_exemplar(header: &ProfileHeader, group: &Labels) -> ProfileExemplar {
    let own_labels = header.labels.filtered(|name| !name.starts_with("__") && group.get(name).is_none());
    ProfileExemplar {
        timestamp: header.time_ms,
        profile_id: header.id.to_string(),
        value: i64::try_from(header.total).unwrap_or(i64::MAX),
        labels: LabelPair::from_labels(&own_labels),
    }
}

/// Unless `limit` is 0, returns only that many series, by descending sum of their points.
fn totals_response(
    groups: Vec<TotalSeries>,
    exemplars: &Exemplars<'_>,
    is_average: bool,
    limit: usize,
) -> SelectSeriesResponse {
    let convert = |group: TotalSeries| {
        let steps = exemplars.get(&group.labels);
        let exemplar_at = |time_ms: i64| Some(to_exemplar(steps?.get(&time_ms)?, &group.labels));
        let points = group.points.iter().map(|point| SeriesPoint {
            value: if is_average {
                point.sum as f64 / point.profiles.max(1) as f64
            } else {
                point.value as f64
            },
            timestamp: point.time_ms,
            exemplars: exemplar_at(point.time_ms).into_iter().collect(),
        });
        TimeSeries { labels: LabelPair::from_labels(&group.labels), points: points.collect() }
    };
    let mut series: Vec<TimeSeries> = groups.into_iter().map(convert).collect();
    if limit > 0 {
        // The bits of non-negative floats are ordered like their values. Ties stay sorted by labels.
        series.sort_by_cached_key(|series| {
            Reverse(series.points.iter().map(|point| point.value).sum::<f64>().to_bits())
        });
        series.truncate(limit);
    }
    SelectSeriesResponse { series }
}
