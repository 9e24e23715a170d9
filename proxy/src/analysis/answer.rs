//! The response body of the trace analysis endpoint.

use serde::Serialize;
use tricord_proxy_engine::Error;

use super::Reading;
use super::errors::Failures;
use super::gaps::{GapLine, gaps};
use super::marks::{Asynchronous, ClockShift, LinkLine, LostSpan};
use super::own_time::OwnTime;
use super::path::CriticalPath;
use super::shown::{Limit, Overview, SpanLine};

/// Report on where a trace spent its time and what failed. A list that exceeds the limit loses its least
/// important entries.
#[derive(Debug, Serialize)]
pub struct Analysis {
    #[serde(flatten)]
    overview: Overview,
    critical_path: CriticalPath,
    #[serde(flatten)]
    failures: Failures,
    own_time: OwnTime,
    call_gaps: Vec<GapLine>,
    lost_spans: Vec<LostSpan>,
    asynchronous: Vec<Asynchronous>,
    links: Vec<LinkLine>,
    clock_shifts: Vec<ClockShift>,
    /// Roots of the span trees other than the main span's tree.
    other_roots: Vec<SpanLine>,
}

impl Analysis {
    /// Builds the report.
    ///
    /// # Errors
    /// [`Error::Internal`] if a stored span is not valid OTLP.
    pub fn new(reading: &Reading<'_>, limit: &Limit) -> Result<Self, Error> {
        let others = reading.tree.tops.iter().skip(1).copied().collect();
        Ok(Self {
            overview: reading.overview(),
            critical_path: CriticalPath::new(reading, limit),
            failures: Failures::new(reading, limit)?,
            own_time: OwnTime::new(reading, limit),
            call_gaps: gaps(reading, limit),
            lost_spans: LostSpan::all(reading, limit),
            asynchronous: Asynchronous::all(reading, limit),
            links: LinkLine::all(reading, limit),
            clock_shifts: ClockShift::all(reading, limit),
            other_roots: limit.of(others).into_iter().map(|root| reading.line(root)).collect(),
        })
    }
}
