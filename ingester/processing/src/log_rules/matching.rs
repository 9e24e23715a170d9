//! Selects the records that a rule applies to, using a LogQL log query.

use tricord_logql::ast::Expr;
use tricord_logql::certain;
use tricord_logql::pipeline::{Pipeline, PipelineInput, RequiredLabels};
use tricord_model::{Labels, LogRow, Matcher};

/// A compiled log query.
#[derive(Clone, Debug)]
pub(super) struct RecordMatcher {
    selector: Vec<Matcher>,
    /// `None` if the query is only a stream selector.
    pipeline: Option<Pipeline>,
    /// The previous record's stream. Consecutive records usually share a stream, so the selector is evaluated
    /// only when the stream changes.
    stream: Labels,
    /// Whether `selector` matches `stream`.
    is_selected: bool,
}

impl RecordMatcher {
    /// Compiles a rule's query. A rule that drops records acts only on [`certain`] matches. For any other rule, a record
    /// matches if the query would return it, so that a mask also applies in doubt.
    pub(super) fn new(query: &str, drops_records: bool) -> Result<Self, String> {
        let to_message = |error: tricord_logql::ParseError| format!("match: {error}");
        let Expr::Log(log) = tricord_logql::parse(query).map_err(to_message)? else {
            return Err(
                "match: expected a stream selector with optional filters, such as {app=\"shop\"} |= \"text\""
                    .to_owned(),
            );
        };
        certain::check_labels(&log).map_err(to_message)?;
        let log = if drops_records { certain::restrict(&log).map_err(to_message)? } else { log };

        let pipeline = Pipeline::new(&log, None, &RequiredLabels::Only(Vec::new()), 0).map_err(to_message)?;
        Ok(Self {
            pipeline: (!log.stages.is_empty()).then_some(pipeline),
            selector: log.matchers,
            // No selector matches a stream without labels.
            stream: Labels::empty(),
            is_selected: false,
        })
    }

    pub(super) fn matches(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool {
        if !self.stream.iter().eq(stream.iter().copied()) {
            self.stream = Labels::from_pairs(stream.iter().copied());
            let value = |name: &str| self.stream.get(name).unwrap_or_default();
            self.is_selected = self.selector.iter().all(|matcher| matcher.matches(value(&matcher.name)));
            if let Some(pipeline) = self.pipeline.as_mut().filter(|_| self.is_selected) {
                pipeline.set_stream(&self.stream);
            }
        }
        let record = PipelineInput { time_ns: row.time_ns, line: row.line, metadata: row.metadata };
        self.is_selected && self.pipeline.as_mut().is_none_or(|pipeline| pipeline.run(&record).is_some())
    }
}
