//! `/graph`, the target of the generator URL in alerts, for clients other than browsers. The server
//! redirects browsers to the web UI before their requests reach this route.

use axum::extract::Query;
use axum::response::Redirect;
use reqwest::Url;
use serde::Deserialize;
use tricord_rules::{QueryLanguage, RuleExpression};

#[derive(Deserialize)]
pub(super) struct GraphParams {
    #[serde(rename = "g0.expr", default)]
    expression: String,
}

/// Redirects to an instant query for the expression.
pub(super) async fn redirect(Query(GraphParams { expression }): Query<GraphParams>) -> Redirect {
    let (path, name) = match RuleExpression::parse(&expression, None).map(|parsed| parsed.language()) {
        Ok(QueryLanguage::LogQl) => ("loki/api/v1/query", "query"),
        Ok(QueryLanguage::TraceQl) => ("tempo/api/metrics/query", "q"),
        _ => ("api/v1/query", "query"),
    };
    let url = Url::parse_with_params("http://here", [(name, expression)]);
    Redirect::to(&format!("{path}?{}", url.as_ref().ok().and_then(Url::query).unwrap_or_default()))
}
