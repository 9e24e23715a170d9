//! Builds the part of a search result that does not depend on the query.

use std::borrow::Cow;
use std::collections::BTreeMap;

use foldhash::HashSet;
use tricord_traceql::spans::{SpanHeader, find_root};

use super::TraceSummary;

impl TraceSummary {
    /// Summarizes the spans of a trace. The callbacks read the span at an index of `headers`. Returns `None` if there
    /// are no spans.
    pub fn from_spans<'a>(
        trace_id: [u8; 16],
        headers: &[SpanHeader],
        service: impl Fn(usize) -> Cow<'a, str>,
        name: impl Fn(usize) -> Cow<'a, str>,
        is_failed: impl Fn(usize) -> bool,
    ) -> Option<Self> {
        let start_ns = headers.iter().map(|header| header.start_ns).min()?;
        let end_ns = headers.iter().map(|header| header.end_ns).max()?;

        let mut services: BTreeMap<Cow<'a, str>, (u32, u32)> = BTreeMap::new();
        for index in 0..headers.len() {
            let (spans, errors) = services.entry(service(index)).or_default();
            *spans += 1;
            *errors += u32::from(is_failed(index));
        }

        // The parent ID of a root span is all zeros.
        let parents: HashSet<[u8; 8]> = headers.iter().map(|header| header.id).chain([[0; 8]]).collect();
        let orphans = headers.iter().filter(|header| !parents.contains(&header.parent_id)).count();
        let root = find_root(headers);

        Some(Self {
            trace_id,
            root_service: root.map(service).unwrap_or_default().into_owned(),
            root_name: root.map(name).unwrap_or_default().into_owned(),
            start_ns,
            duration_ns: end_ns.saturating_sub(start_ns),
            spans: u32::try_from(headers.len()).unwrap_or(u32::MAX),
            errors: services.values().map(|(_, errors)| *errors).sum(),
            orphans: u32::try_from(orphans).unwrap_or(u32::MAX),
            services: services
                .into_iter()
                .map(|(name, (spans, errors))| (name.into_owned(), spans, errors))
                .collect(),
            ..Self::default()
        })
    }
}
