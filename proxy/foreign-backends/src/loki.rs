//! Runs log fragments on a server with the Loki HTTP API.

mod lines;
mod series;
mod streams;

use tricord_fragment::{FragmentBody, Partial};

use crate::error::Error;
use crate::session::BackendSession;

pub(crate) async fn execute(
    session: &mut BackendSession<'_>,
    body: &FragmentBody,
) -> Result<Option<Partial>, Error> {
    match body {
        FragmentBody::LogLines(query) => lines::execute(session, query).await.map(Some),
        FragmentBody::LogSeries(query) => series::execute(session, query).await.map(Some),
        FragmentBody::LogStreams(query) => streams::execute(session, query).await.map(Some),
        _ => Ok(None),
    }
}

/// Formats a time as nanoseconds. It is padded, because Loki reads up to ten digits as seconds.
fn format_time(time_ns: i64) -> String {
    format!("{:011}", time_ns.max(0))
}
