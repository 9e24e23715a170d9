//! The HTTP API of Prometheus, as Grafana and its other clients call it.

mod admin;
mod cardinality;
pub(super) mod explain;
mod metadata;
mod query;
mod read;
mod series;
mod stats;
pub(super) mod status;

use axum::Router;
use axum::extract::OriginalUri;
use axum::response::Response;
use axum::routing::{get, post};
use tricord_fragment::FragmentBody;
use tricord_model::{Matcher, with_regex_budget};
use tricord_promql::parser::{ParserOptions, parse_selector};

use super::{RequestContext, RuleRoutes};
use crate::Proxy;
use crate::error::Error;
use crate::query::{Asking, QueryResources};
use crate::scatter::{ReplicaSelection, ScatterResult, Shards};

/// The routes under a base such as `/api/v1`. They are not nested: that would make a new URI for each request.
pub(super) fn routes(base: &str, rules: Option<&RuleRoutes>) -> Router<Proxy> {
    let can_change = rules.is_some_and(|rules| rules.can_change);
    let at = |path: &str| format!("{base}{path}");
    Router::new()
        .nest(base, state_of_rules(rules))
        .route(&at("/query"), get(query::instant).post(query::instant))
        .route(&at("/query_range"), get(query::range).post(query::range))
        .route(&at("/query_exemplars"), get(metadata::exemplars).post(metadata::exemplars))
        .route(&at("/format_query"), get(query::format).post(query::format))
        .route(&at("/parse_query"), get(query::parsed).post(query::parsed))
        .route(&at("/explain"), get(explain::explain).post(explain::explain))
        .route(&at("/series"), get(series::series).post(series::series))
        .route(&at("/labels"), get(series::names).post(series::names))
        .route(&at("/label/{name}/values"), get(series::values))
        .route(&at("/metadata"), get(metadata::metadata))
        .route(&at("/cardinality/label_names"), get(cardinality::label_names).post(cardinality::label_names))
        .route(
            &at("/cardinality/label_values"),
            get(cardinality::label_values).post(cardinality::label_values),
        )
        .route(
            &at("/cardinality/active_series"),
            get(cardinality::active_series).post(cardinality::active_series),
        )
        .route(&at("/targets"), get(status::targets))
        .route(&at("/targets/metadata"), get(status::empty_list))
        .route(&at("/scrape_pools"), get(status::scrape_pools))
        .route(&at("/features"), get(status::features))
        .route(&at("/status/cluster"), get(status::cluster))
        .route(&at("/status/buildinfo"), get(move || status::buildinfo(can_change)))
        .route(&at("/status/config"), get(status::config))
        .route(&at("/status/runtimeinfo"), get(status::runtimeinfo))
        .route(&at("/status/tsdb"), get(status::tsdb))
        .route(&at("/status/walreplay"), get(status::walreplay))
        .route(&at("/read"), post(read::read))
        .route(&at("/admin/tsdb/delete_series"), post(admin::delete_series).put(admin::delete_series))
        .route(
            &at("/admin/tsdb/clean_tombstones"),
            post(admin::clean_tombstones).put(admin::clean_tombstones),
        )
        .route(&at("/admin/tsdb/snapshot"), post(admin::snapshot).put(admin::snapshot))
        .route(&at("/admin/flush"), post(admin::flush))
        .route(&at("/admin/merge"), post(admin::merge))
        // Everything else, `status/flags` among it: Grafana takes an answer there for another product.
        .route(&at("/{*rest}"), get(unknown).post(unknown))
}

/// What is known of rules and alerts, relative to `/api/v1`.
pub(super) fn state_of_rules(rules: Option<&RuleRoutes>) -> Router<Proxy> {
    match rules {
        Some(rules) => rules.state.clone().with_state(()),
        None => Router::new()
            .route("/alertmanagers", get(status::alertmanagers))
            .route("/rules", get(status::rules))
            .route("/alerts", get(status::alerts)),
    }
}

async fn unknown(uri: OriginalUri) -> Response {
    super::not_found(uri).await
}

impl Proxy {
    /// Runs a fragment over all shards for a lookup. Its turn ends with what the answer holds.
    async fn look_up(&self, context: &RequestContext, body: FragmentBody) -> Result<ScatterResult, Error> {
        let bounds = self.engine().bounds(&context.tenants);
        let asking = Asking {
            limits: bounds.limits,
            shards: Shards::All,
            spread: ReplicaSelection::Few,
            now_ms: context.now_ms,
            deadline: std::time::Instant::now() + bounds.timeout,
        };
        let permit = self.engine().enter(&context.tenants, asking.deadline).await?;
        let mut scattered = self.engine().ask(&context.tenants, body, &asking).await?;
        scattered.held.join(QueryResources::new(permit));
        Ok(scattered)
    }

    /// What the parser takes.
    fn parser_options(&self) -> ParserOptions {
        ParserOptions {
            experimental_functions: self.settings().config.experimental_functions,
            ..ParserOptions::default()
        }
    }
}

/// The matchers of all `match[]`; the error is the reason, in Prometheus' words.
fn match_sets(context: &RequestContext) -> Result<Vec<Vec<Matcher>>, String> {
    let read = |text: &str| -> Result<Vec<Matcher>, String> {
        let matchers = parse_selector(text).map_err(|error| error.to_string())?;
        if matchers.iter().all(Matcher::matches_empty) {
            return Err("match[] must contain at least one non-empty matcher".to_owned());
        }
        Ok(matchers)
    };
    let sets = with_regex_budget(|| context.params.all("match[]").map(read).collect::<Result<Vec<_>, _>>());
    sets.map_err(|error| error.to_string())?
}

/// `start` and `end`, unbounded where not given, in milliseconds.
fn time_range(context: &RequestContext) -> Result<(i64, i64), Error> {
    let start = context.params.time("start")?.unwrap_or(super::params::MIN_TIME_MS);
    let end = context.params.time("end")?.unwrap_or(super::params::MAX_TIME_MS);
    Ok((start, end))
}
