//! Links the functions of a profile to their source code.

use tricord_api::types::source_links::{FrameLink, FrameLinks};
use tricord_engine::Error;
use tricord_engine::catalog::resolve_labels;
use tricord_engine::profiles::parse_query;
use tricord_model::{MatchOp, Signal};
use tricord_profile::SERVICE_LABEL;
use tricord_trace_analysis::source_links::{CodeLocations, SourceLinkOverride, SourceOrigin};

use super::origin::complete_origin;
use crate::period::Period;
use crate::session::CorrelationSession;

/// A function and one of its lines, as a profile records them.
#[derive(Clone, Copy, Debug)]
pub struct FrameLocation<'a> {
    /// The name of the function.
    pub function: &'a str,
    /// The path at build or run time.
    pub file: &'a str,
    /// The line, or 0 if it is unknown.
    pub line: u32,
}

/// Links `frames` to the revision that produced the newest profile of `query` in `period`.
///
/// # Errors
/// [`Error::BadData`] if the query is invalid or does not select one service, and the errors of the engine's
/// queries.
#[tricord_runtime::boxed_future]
pub async fn link_frames(
    session: &CorrelationSession<'_>,
    query: &str,
    period: Period,
    frames: &[FrameLocation<'_>],
    overrides: &[SourceLinkOverride],
) -> Result<FrameLinks, Error> {
    let selector = parse_query(query, period.start_ms, period.end_ms)?;
    let has_service = selector
        .matchers
        .iter()
        .flatten()
        .any(|matcher| matcher.name.as_str() == SERVICE_LABEL && matcher.op == MatchOp::Equal);
    if !has_service {
        return Err(Error::invalid_parameter(
            "query",
            "must select one service, such as {service_name=\"cart\"}",
        ));
    }
    let Some(labels) = session.newest_profile_labels(selector).await? else {
        return Ok(FrameLinks::default());
    };
    let mut resource = resolve_labels(Signal::Profiles, &labels);
    Box::pin(complete_origin(session, &mut resource, overrides, period)).await?;
    let revision = if resource.revision.is_empty() { &resource.version } else { &resource.revision };
    let origin = SourceOrigin { service: &resource.service, repository: &resource.repository, revision };
    let links = frames.iter().filter_map(|frame| {
        let locations = CodeLocations::from_frame(frame.function, frame.file, frame.line);
        Some(FrameLink { file: frame.file.to_owned(), link: locations.link(origin, overrides).pop()? })
    });
    Ok(FrameLinks { links: links.collect() })
}
