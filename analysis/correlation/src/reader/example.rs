//! Loads the message and the code location of a failure from one span or log line.

use tricord_engine::Error;
use tricord_fragment::operation_stats::SpanExample;
use tricord_model::text::truncate_chars;
use tricord_model::{SpanRecord, TraceId, protobuf};
use tricord_trace_analysis::source_links::CodeLocations;

use crate::log_fields::LogFields;
use crate::period::Period;
use crate::session::CorrelationSession;

/// Field numbers of OTLP messages.
const SPAN_PARENT_ID: u32 = 4;
const SPAN_EVENTS: u32 = 11;
const SPAN_STATUS: u32 = 15;
const STATUS_MESSAGE: u32 = 2;
const EVENT_ATTRIBUTES: u32 = 3;

const MAX_MESSAGE_CHARS: usize = 500;
/// The most spans in which the details of a failed span are searched.
const MAX_SEARCHED_SPANS: usize = 50;

/// The details of one failure. Unknown fields are empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailureExample {
    pub(crate) exception: String,
    /// The first line of the message.
    pub(crate) message: String,
    /// The innermost exception that the stack trace names as a cause.
    pub(crate) root_cause: String,
    /// The top frame of the application, such as `checkout (orders.py:42)`.
    pub(crate) frame: String,
}

fn first_line(text: &str) -> String {
    truncate_chars(text.trim().lines().next().unwrap_or_default(), MAX_MESSAGE_CHARS).trim_end().to_owned()
}

impl FailureExample {
    fn new(exception: &str, message: &str, stack_trace: &str, locations: &CodeLocations) -> Self {
        let root_cause = stack_trace.lines().rev().find_map(|line| line.strip_prefix("Caused by: "));
        Self {
            exception: first_line(exception),
            message: first_line(message),
            root_cause: first_line(root_cause.unwrap_or_default()),
            frame: locations.describe_top_frame().unwrap_or_default(),
        }
    }

    fn from_span(span: &[u8]) -> Self {
        let attribute = |key: &str| {
            let events = protobuf::messages(span, SPAN_EVENTS);
            events
                .filter_map(|event| protobuf::attribute_text(event, EVENT_ATTRIBUTES, key))
                .last()
                .unwrap_or_default()
        };

        let mut message = attribute("exception.message");
        if message.is_empty() {
            message = protobuf::text(protobuf::bytes(span, SPAN_STATUS), STATUS_MESSAGE).into();
        }
        let locations = CodeLocations::from_span(span);
        Self::new(&attribute("exception.type"), &message, &attribute("exception.stacktrace"), &locations)
    }

    /// Returns the details of a span or, if it has no exception, those of its closest descendant in the same process
    /// that has one. Web frameworks often record the exception on the span of the handler.
    fn from_trace(spans: &[SpanRecord], id: [u8; 8]) -> Self {
        let mut searched: Vec<&SpanRecord> = spans.iter().filter(|span| span.span_id == id).take(1).collect();
        let own = searched.first().map(|span| Self::from_span(&span.span)).unwrap_or_default();

        for index in 0..MAX_SEARCHED_SPANS {
            let Some(&span) = searched.get(index) else { break };
            let example = Self::from_span(&span.span);
            if !example.exception.is_empty() {
                return example;
            }

            let is_child = |child: &&SpanRecord| {
                child.resource == span.resource
                    && protobuf::bytes(&child.span, SPAN_PARENT_ID) == span.span_id
            };
            searched.extend(spans.iter().filter(is_child).take(MAX_SEARCHED_SPANS));
        }
        own
    }

    /// Returns all texts, in which a failure definition or a host name may be searched.
    pub(crate) fn text(&self) -> String {
        format!("{} {} {}", self.exception, self.message, self.root_cause)
    }
}

/// Returns the details of a failed span.
pub(crate) async fn load_span_example(
    session: &CorrelationSession<'_>,
    example: SpanExample,
) -> Result<FailureExample, Error> {
    let inspect = move |spans: &[SpanRecord]| FailureExample::from_trace(spans, example.span_id);
    let result = session.inspect_trace(TraceId(example.trace_id), inspect).await;
    Ok(session.skip_over_limit("an example trace", result)?.unwrap_or_default())
}

/// Returns the details of the newest line of a LogQL query, if there is one.
pub(crate) async fn load_log_example(
    session: &CorrelationSession<'_>,
    query: &str,
    period: Period,
) -> Result<Option<FailureExample>, Error> {
    let result = session.read_lines(query, period, 1, false).await;
    let Some((found, _memory)) = session.skip_over_limit("an example log line", result)? else {
        return Ok(None);
    };
    let Some(line) = found.lines.first() else { return Ok(None) };

    let labels = &found.labels[line.labels_index as usize];
    let pairs =
        labels.stream.iter().chain(&labels.metadata).map(|(name, value)| (name.as_str(), value.as_str()));
    let fields = LogFields::new(pairs, &line.text);

    let messages =
        [fields.first(&["exception.message", "error", "err"]), fields.first(&["message", "msg"]), &line.text];
    let message = messages.into_iter().find(|message| !message.is_empty()).unwrap_or_default();
    let locations = fields.code_locations(&line.text);
    let stack_trace = fields.first(&["exception.stacktrace"]);
    Ok(Some(FailureExample::new(fields.first(&["exception.type"]), message, stack_trace, &locations)))
}
