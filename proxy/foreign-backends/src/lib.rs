//! Lets Prometheus, Loki and Tempo servers be members of a federation.
//!
//! [`execute`] translates a fragment into requests to the backend's public HTTP API, and the responses into
//! partials that the engine merges like those of a data node. A backend returns final values instead of
//! aggregation states, so only aggregations whose states can be rebuilt from such values are pushed down.
//!
//! The crate opens no connection. The caller's [`BackendTransport`] handles addresses, credentials, failover
//! and timeouts. Responses are untrusted: a malformed response makes the member unavailable. The backend
//! applies its own retention, so the fragment's retention horizon is ignored.

mod backend_limits;
mod envelope;
mod error;
mod loki;
mod prometheus;
mod request;
mod session;
mod tempo;
#[cfg(test)]
mod tests;
mod transport;

use std::time::Instant;

use tricord_fragment::{Fragment, FragmentBody, Partial};
use tricord_model::HumanDuration;

pub use error::Error;
use session::BackendSession;
pub use transport::{BackendRequest, BackendResponse, BackendTransport};

/// The API that a backend serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackendKind {
    /// The Prometheus HTTP API, which Mimir, Thanos and VictoriaMetrics also serve.
    Prometheus,
    /// The Loki HTTP API.
    Loki,
    /// The Tempo HTTP API.
    Tempo,
}

/// The settings of a backend.
#[derive(Clone, Copy, Debug)]
pub struct BackendOptions {
    /// The API that the backend serves.
    pub kind: BackendKind,
    /// Whether a Prometheus backend evaluates PromQL. If not, it only supplies raw samples. Loki and Tempo
    /// backends ignore this setting.
    pub pushdown: bool,
    /// The most recent period, whose spans a Tempo backend omits from searches and metrics. `None` selects the
    /// default of its version.
    pub query_end_cutoff: Option<HumanDuration>,
}

/// A backend's result for one fragment.
#[derive(Debug, Default)]
pub struct BackendResult {
    /// The partials. Empty if the backend does not store the fragment's signal, or the result exceeds its limits.
    pub partials: Vec<Partial>,
    /// The backend's warnings, including the reasons for `is_incomplete`.
    pub warnings: Vec<String>,
    /// Whether the backend returned a truncated or partial response.
    pub is_incomplete: bool,
}

/// Runs a fragment on a backend. Neither the fragment nor the partials have the cluster label.
///
/// # Errors
/// [`Error`] if the backend fails, cannot run this kind of fragment, or rejects the query.
pub async fn execute(
    transport: &dyn BackendTransport,
    options: BackendOptions,
    fragment: &Fragment,
) -> Result<BackendResult, Error> {
    let (body, tags) = match &fragment.body {
        FragmentBody::Tagged { tags, body } => (&**body, Some(tags)),
        body => (body, None),
    };
    if required_kind(body)? != Some(options.kind) {
        return Ok(BackendResult::default());
    }
    let started = Instant::now();
    let mut session = BackendSession::new(transport, fragment);
    let result = match options.kind {
        BackendKind::Prometheus => prometheus::execute(&mut session, body, tags, options.pushdown).await,
        _ if tags.is_some() => {
            return Err(Error::Unsupported("Loki and Tempo members cannot use tag tables".to_owned()));
        }
        BackendKind::Loki => loki::execute(&mut session, body).await,
        BackendKind::Tempo => tempo::execute(&mut session, body, options.query_end_cutoff).await,
    };
    let mut partial = match result {
        // The query is valid, so the other members can still return their results.
        Err(Error::Rejected(reason)) if backend_limits::is_limit_message(&reason) => {
            session.mark_incomplete(&reason);
            None
        }
        result => result?,
    };

    if let Some(partial) = &mut partial {
        partial.stats.bytes = session.received_bytes;
        partial.stats.micros = started.elapsed().as_micros() as u64;
    }
    Ok(BackendResult {
        partials: partial.into_iter().collect(),
        warnings: session.warnings.into_iter().collect(),
        is_incomplete: session.is_incomplete,
    })
}

/// Returns the kind of backend that stores the data of `body`, or `None` if only Tricord stores it.
fn required_kind(body: &FragmentBody) -> Result<Option<BackendKind>, Error> {
    use FragmentBody as B;
    Ok(match body {
        B::Promql(_)
        | B::Raw(_)
        | B::LabelNames(_)
        | B::LabelValues { .. }
        | B::Series(_)
        | B::Exemplars(_)
        | B::Metadata { .. }
        | B::Cardinality { .. }
        | B::Estimate(_) => Some(BackendKind::Prometheus),
        B::LogLines(_) | B::LogSeries(_) | B::LogStreams(_) => Some(BackendKind::Loki),
        B::TraceById(_)
        | B::TraceSearch(_)
        | B::Operations { .. }
        | B::Traceql(_)
        | B::TraceqlSeries(_)
        | B::TraceqlValues(_) => Some(BackendKind::Tempo),
        B::Catalog(_) | B::Changes(_) | B::OperationStats(_) | B::Profiles(_) => None,
        B::Sql(_) => {
            return Err(Error::Unsupported("SQL cannot read Prometheus, Loki or Tempo members".to_owned()));
        }
        B::Downsampled { .. } => return Err(Error::invalid_fragment("it has downsampling rules")),
        B::Tagged { .. } => return Err(Error::invalid_fragment("it has more than one set of tags")),
    })
}
