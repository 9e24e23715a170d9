//! Renders query results in the blocking pool, within the query memory budget.

use tricord_engine::lookup::LookupResult;
use tricord_engine::resources::QueryResources;
use tricord_engine::{Error, QueryContext};
use tricord_runtime::MemoryBudget;

use crate::api::reply::JsonReply;
use crate::api::response::ApiResponse;
use crate::api::typed_handler::{ApiResult, TypedReply};
use crate::response_body::bytes_writer;
use crate::state::Proxy;

/// The value of the `kind` metric label for queries of values and stacks.
pub(super) const QUERY_KIND: &str = "profiles";
/// The value of the `kind` metric label for lookups of types, labels and series.
pub(super) const LOOKUP_KIND: &str = "profile_labels";

/// The reservation for the temporary memory that rendering needs.
pub(super) struct RenderMemory {
    budget: MemoryBudget,
    reservation: QueryResources,
    bytes: u64,
}

impl RenderMemory {
    /// Reserves `bytes` more. Fails if the budget is exhausted.
    pub(super) fn add(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes = self.bytes.saturating_add(bytes as u64);
        self.reservation.resize(self.bytes, &self.budget)
    }
}

/// A response body with the missing shards, the permit and the memory reservation of its query.
pub(super) struct RenderedBody {
    result: LookupResult<Vec<u8>>,
    warning: Option<String>,
}

impl RenderedBody {
    /// Adds the warnings of the queries that ran with `context`.
    pub(super) fn with_warnings(self, context: &QueryContext) -> Self {
        let warnings = context.warnings();
        Self { warning: (!warnings.is_empty()).then(|| warnings.join("; ")), ..self }
    }

    /// Returns the body as the `data` of the Prometheus envelope, with warnings about missing data.
    pub(super) fn into_reply<R>(self) -> ApiResult<R> {
        let LookupResult { value, missing, resources } = self.result;
        let reply = JsonReply::streamed(bytes_writer(value), resources).with_warning(self.warning);
        reply.with_missing_shards(missing, true).map(TypedReply::from_rendered)
    }

    pub(super) fn into_api_response(self, content_type: &'static str) -> ApiResponse {
        let LookupResult { value, mut missing, resources } = self.result;
        // Both sides of a diff report the same shards.
        missing.sort_unstable();
        missing.dedup();
        ApiResponse::streamed(content_type, bytes_writer(value))
            .with_resources(resources)
            .with_warning_header(self.warning)
            .with_missing_shards(missing)
    }
}

/// Converts a result to a response body with `write`, and resizes the result's reservation to the body.
pub(super) async fn render_body<T, F>(
    proxy: &Proxy,
    result: LookupResult<T>,
    write: F,
) -> Result<RenderedBody, Error>
where
    T: Send + 'static,
    F: FnOnce(T, &mut RenderMemory) -> Result<Vec<u8>, Error> + Send + 'static,
{
    let budget = proxy.engine().memory().clone();
    let LookupResult { value, missing, mut resources } = result;
    let work = move || -> Result<RenderedBody, Error> {
        let mut memory = RenderMemory { budget, reservation: QueryResources::default(), bytes: 0 };
        let body = write(value, &mut memory)?;
        memory.reservation = QueryResources::default();
        resources.resize(body.len() as u64, &memory.budget)?;
        Ok(RenderedBody { result: LookupResult { value: body, missing, resources }, warning: None })
    };
    tricord_runtime::blocking(work).await
}
