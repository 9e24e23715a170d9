//! Reads from `up` when a service was down, and estimates the requests that it has lost.

use tricord_engine::Error;
use tricord_engine::catalog::ENVIRONMENT_LABELS;
use tricord_model::escape_regexp;
use tricord_model::text::quote;
use tricord_promql::value::EvalGrid;

use crate::period::{MINUTE_MS, Period};
use crate::resource::{ServiceId, any_of};
use crate::session::CorrelationSession;

/// The length of the steps in which outages are counted.
pub const STEP_MS: i64 = 5 * MINUTE_MS;
/// The members of a federation limit the steps of a query.
pub(crate) const MAX_QUERY_MS: i64 = 10_000 * STEP_MS;
/// A smaller part of a step is a single failed scrape rather than an outage.
pub const MIN_DOWN_SHARE: f64 = 0.19;
/// The labels that can have the name of a scraped service.
const NAME_LABELS: [&str; 5] = ["job", "service", "service_name", "app", "app_kubernetes_io_name"];
/// The usual requests are the mean of this many steps before an outage.
const USUAL_STEPS: usize = 6;
/// Failed scrapes are an outage only if this share of the expected requests is missing too.
const MIN_MISSING_SHARE: f64 = 0.75;
/// A counter is collected regularly if more than this share of its steps with samples follow another one.
const MIN_REGULAR_SHARE: f64 = 0.9;

/// Returns the selectors, with braces, for the targets of a service.
pub(crate) fn select_targets(service: &ServiceId) -> Vec<String> {
    let mut scope = String::new();
    if !service.environment.is_empty() {
        let environments = any_of([service.environment.as_str(), ""]);
        scope = ENVIRONMENT_LABELS.map(|label| format!(", {label}=~{environments}")).concat();
    }

    // The prefix of a job is a namespace.
    let name = quote(&format!("(.+/)?{}", escape_regexp(&service.name)));
    NAME_LABELS.iter().map(|label| format!("{{{label}=~{name}{scope}}}")).collect()
}

/// Returns the share of each step in which no target was up. It is 0 for a service that pushes its metrics with OTLP, and NaN
/// if nothing shows whether the service was running.
///
/// # Errors
/// Fails if a query exceeds a limit or times out, or if a shard is missing and partial results are not allowed.
#[tricord_runtime::boxed_future]
pub async fn read_down_shares(
    session: &CorrelationSession<'_>,
    selectors: &[String],
    period: Period,
) -> Result<Vec<f64>, Error> {
    let [scraped, pushed] = ["avg_over_time(up", "count_over_time(target_info"].map(|call| {
        Vec::from_iter(selectors.iter().map(|selector| format!("{call}{selector}[{STEP_MS}ms])")))
            .join(" or ")
    });
    read_steps(session, &format!("1 - (max({scraped}) or group({pushed}))"), period).await
}

/// Like [`read_down_shares`], for the counters of targets without `up` and `target_info`. A step without samples is NaN,
/// unless the counters have samples only now and then.
///
/// # Errors
/// The errors of [`read_down_shares`].
#[tricord_runtime::boxed_future]
pub async fn read_sample_gaps(
    session: &CorrelationSession<'_>,
    selectors: &[String],
    period: Period,
) -> Result<Vec<f64>, Error> {
    let samples =
        Vec::from_iter(selectors.iter().map(|selector| format!("last_over_time({selector}[{STEP_MS}ms])")));
    let shares = read_steps(session, &format!("1 - group({})", samples.join(" or ")), period).await?;

    let sampled = Vec::from_iter((0..shares.len()).filter(|step| !shares[*step].is_nan()));
    let consecutive = sampled.windows(2).filter(|pair| pair[1] == pair[0] + 1).count();
    let is_regular = consecutive as f64 > MIN_REGULAR_SHARE * sampled.len().saturating_sub(1) as f64;
    Ok(if is_regular { shares } else { vec![0.0; shares.len()] })
}

/// Returns the value of a query with at most one series in each step, or NaN.
async fn read_steps(
    session: &CorrelationSession<'_>,
    query: &str,
    period: Period,
) -> Result<Vec<f64>, Error> {
    let mut shares = Vec::new();
    for start_ms in (period.start_ms..period.end_ms).step_by(MAX_QUERY_MS as usize) {
        let end_ms = period.end_ms.min(start_ms + MAX_QUERY_MS);
        let grid = EvalGrid { start_ms: start_ms + STEP_MS, end_ms, step_ms: STEP_MS };
        let column = session.evaluate_promql(query, grid).await?.pop();
        shares.extend(column.map_or_else(|| vec![f64::NAN; grid.steps()], |column| column.floats));
    }
    Ok(shares)
}

/// Returns the requests that each step has lost to an outage, at the rate from before that outage.
pub(crate) fn estimate_lost_requests(requests: &[f64], down_shares: &[f64]) -> Vec<f64> {
    let mut healthy: Vec<f64> = Vec::new();
    let mut lost = vec![0.0; requests.len()];
    for (step, (&count, &share)) in requests.iter().zip(down_shares).enumerate() {
        if share.is_nan() || share < MIN_DOWN_SHARE {
            // The usual rate excludes the time before the first request.
            if count > 0.0 || !healthy.is_empty() {
                healthy.push(count);
            }
            continue;
        }

        let recent = &healthy[healthy.len().saturating_sub(USUAL_STEPS)..];
        let usual = recent.iter().sum::<f64>() / recent.len().max(1) as f64;
        if usual - count >= MIN_MISSING_SHARE * share * usual {
            lost[step] = (share * usual).min(usual - count).round();
        } else if share >= 1.0 {
            // Only the scrapes fail, so a later quiet step is no outage either.
            healthy.clear();
        }
    }
    lost
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failed_scrapes_with_missing_requests_are_an_outage() {
        for (requests, down_shares, expected) in [
            ([100.0, 60.0, 0.0, 100.0], [0.0, 0.4, 1.0, 0.0], [0.0, 40.0, 100.0, 0.0]),
            ([100.0, 0.0, 0.0, 100.0], [0.0, 0.0, f64::NAN, 0.0], [0.0; 4]),
            ([100.0, 90.0, 10.0, 0.0], [0.0, 1.0, 1.0, 1.0], [0.0; 4]),
        ] {
            assert_eq!(estimate_lost_requests(&requests, &down_shares), expected);
        }
    }
}
