//! `GET /api/v1/source_links`: links the functions of a profile to their source code.

use tricord_api::types::source_links::{FrameLinks, SourceLinksParams};
use tricord_correlation::correlate::{self, FrameLocation};
use tricord_correlation::{CorrelationSession, Period};
use tricord_engine::Error;
use tricord_trace_analysis::source_links::SourceLinkOverride;

use super::request::{resolve_range, run_in_session, source_link_overrides};
use crate::api::typed_handler::{ApiCall, ApiResult};

const DEFAULT_RANGE_MS: i64 = 3_600_000;
const MAX_FRAMES: usize = 1_000;

struct LinkRequest {
    params: SourceLinksParams,
    period: Period,
    overrides: Vec<SourceLinkOverride>,
}

pub(super) async fn link_frames(call: ApiCall, params: SourceLinksParams) -> ApiResult<FrameLinks> {
    let request = parse_request(params, &call);
    run_in_session(&call, request, |session, request| Box::pin(find_links(session, request))).await
}

fn parse_request(params: SourceLinksParams, call: &ApiCall) -> Result<LinkRequest, Error> {
    let period = resolve_range(params.start, params.end, DEFAULT_RANGE_MS, call.context.now_ms)?;
    Ok(LinkRequest { params, period, overrides: source_link_overrides(&call.proxy, &call.context)? })
}

async fn find_links(session: &CorrelationSession<'_>, request: &LinkRequest) -> Result<FrameLinks, Error> {
    let frames = parse_frames(&request.params)?;
    correlate::link_frames(session, &request.params.query, request.period, &frames, &request.overrides).await
}

fn parse_frames(params: &SourceLinksParams) -> Result<Vec<FrameLocation<'_>>, Error> {
    let count = params.function.len();
    if count > MAX_FRAMES {
        return Err(Error::invalid_parameter(
            "function",
            format!("got {count} frames; the limit is {MAX_FRAMES}"),
        ));
    }
    if params.file.len() != count || params.line.len() != count {
        return Err(Error::BadData("set function, file and line once for each frame".to_owned()));
    }
    let mut frames = Vec::with_capacity(count);
    for ((function, file), line) in params.function.iter().zip(&params.file).zip(&params.line) {
        let Ok(line) = line.parse::<u32>() else {
            return Err(Error::invalid_parameter("line", format!("expected a line number, got {line:?}")));
        };
        frames.push(FrameLocation { function, file, line });
    }
    Ok(frames)
}
