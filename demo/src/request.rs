//! Simulates user requests on their way through the shop, with their spans and log records.

mod showcase;

use std::ops::Range;

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::logs::v1::SeverityNumber;
use opentelemetry_proto::tonic::trace::v1::span::{Event, SpanKind};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};

use crate::batch::{SpanContext, TelemetryBatch, integer_attribute, text_attribute};
use crate::fault::Outage;
use crate::random::Random;
use crate::scenario::Scenario;
use crate::topology::{ADS, ENDPOINTS, Operation, Pod, REGIONS, Step};

/// One request starts at a random time in each interval.
const REQUEST_INTERVAL_MS: f64 = 1_500.0;
/// With daily traffic, the number of requests per interval at the peak. The night has half as many.
const PEAK_REQUESTS: i64 = 3;
const CALL_TIMEOUT_MS: f64 = 1_000.0;
const MAX_ATTEMPTS: usize = 4;
/// The share of requests that fail on a healthy pod. `NORMAL_REJECTION_RATE` is the share that such a pod
/// rejects with a retryable error.
const NORMAL_ERROR_RATE: f64 = 0.002;
const NORMAL_REJECTION_RATE: f64 = 0.005;

/// The reason why a call failed.
#[derive(Clone, Copy, PartialEq, Eq)]
struct CallError {
    grpc_code: i64,
    message: &'static str,
}

const GRPC_UNAVAILABLE: i64 = 14;
const DEADLINE_EXCEEDED: CallError = CallError { grpc_code: 4, message: "deadline exceeded" };
const INTERNAL: CallError =
    CallError { grpc_code: 13, message: "unexpected state while processing the request" };
const DEPENDENCY_FAILED: CallError = CallError { grpc_code: 13, message: "a dependency failed" };
const OVERLOADED: CallError =
    CallError { grpc_code: GRPC_UNAVAILABLE, message: "too many requests in flight" };
const CONNECTION_REFUSED: CallError =
    CallError { grpc_code: GRPC_UNAVAILABLE, message: "connection refused" };

#[derive(Clone, Copy)]
struct Outcome {
    end_ms: f64,
    error: Option<CallError>,
}

/// A span that has not ended yet.
struct ActiveSpan {
    pod: Pod,
    context: SpanContext,
    parent_id: Vec<u8>,
    start_ms: f64,
    events: Vec<Event>,
}

/// The state of one user request.
struct RequestSimulator<'a, 'b> {
    scenario: &'a Scenario,
    batch: &'a mut TelemetryBatch<'b>,
    random: Random,
    trace_id: Vec<u8>,
    region: &'static str,
    tier: &'static str,
    customer_id: usize,
}

pub(crate) fn simulate(scenario: &Scenario, range_ms: &Range<f64>, batch: &mut TelemetryBatch<'_>) {
    let [first, last] = [range_ms.start, range_ms.end].map(|ms| (ms / REQUEST_INTERVAL_MS).floor() as i64);
    let slots = if scenario.traffic.is_some() { PEAK_REQUESTS } else { 1 };
    for (interval, slot) in (first..=last).flat_map(|interval| (0..slots).map(move |slot| (interval, slot))) {
        let mut random = match slot {
            0 => Random::new(scenario.seed, "request", &[interval]),
            _ => Random::new(scenario.seed, "extra request", &[slot, interval]),
        };
        let start_ms = (interval as f64 + random.between(0.0, 1.0)) * REQUEST_INTERVAL_MS;
        let is_sent =
            scenario.traffic.is_none_or(|traffic| random.chance(0.5 + 0.5 * traffic.busyness(start_ms)));
        if !is_sent || !range_ms.contains(&start_ms) {
            continue;
        }
        let endpoint = random.choose(&ENDPOINTS);
        let pod = scenario.pod(endpoint.service, random.below(endpoint.service.pods), start_ms);
        let mut request = RequestSimulator {
            scenario,
            batch: &mut *batch,
            trace_id: [random.id(), random.id()].concat(),
            region: random.choose(&REGIONS),
            tier: random.choose(&["free", "free", "free", "plus", "business"]),
            customer_id: 10_000 + random.below(90_000),
            random,
        };
        request.serve(endpoint, pod, &[], start_ms);
    }
}

impl RequestSimulator<'_, '_> {
    /// Runs an operation in `pod`, and records its server span.
    fn serve(&mut self, operation: &Operation, pod: Pod, parent_id: &[u8], start_ms: f64) -> Outcome {
        let mut span = self.start_span(pod, parent_id, start_ms);
        let outcome = self.execute(operation, &span);
        let (name, customer_id) = (operation.name, self.customer_id);
        let (severity, message) = match outcome.error {
            Some(error) => (
                SeverityNumber::Error,
                format!("{name} failed for customer {customer_id}: {}", error.message),
            ),
            // A new version rewords this message, whether or not it is faulty.
            None if pod.is_updated => {
                (SeverityNumber::Info, format!("served {name} to customer {customer_id}"))
            }
            None => {
                (SeverityNumber::Info, format!("{name} completed in {:.1} ms", outcome.end_ms - start_ms))
            }
        };
        self.batch.add_log(pod, outcome.end_ms, severity, &message, Some(&span.context));

        let mut attributes = match name.split_once(' ') {
            Some((method, route)) => vec![
                text_attribute("http.request.method", method),
                text_attribute("http.route", route),
                integer_attribute(
                    "http.response.status_code",
                    if outcome.error.is_some() { 500 } else { 200 },
                ),
                text_attribute("customer.id", &customer_id.to_string()),
                text_attribute("customer.tier", self.tier),
            ],
            None => rpc_attributes(operation, outcome),
        };
        attributes.push(text_attribute("customer.region", self.region));
        if self.scenario.is_showcase {
            self.describe_payment(&mut span, &mut attributes, outcome);
        }
        self.end_span(span, name, SpanKind::Server, attributes, outcome)
    }

    /// Runs an operation's own work and its steps, up to the first failure.
    fn execute(&mut self, operation: &Operation, span: &ActiveSpan) -> Outcome {
        let condition = self.scenario.condition(span.pod, span.start_ms);
        if self.random.chance(NORMAL_REJECTION_RATE + condition.rejection_rate) {
            return Outcome {
                end_ms: span.start_ms + self.random.latency(0.5, 0.3),
                error: Some(OVERLOADED),
            };
        }
        let (sigma, mut error_rate) =
            if *operation.service == ADS { (1.1, 0.12) } else { (0.35, NORMAL_ERROR_RATE) };
        if condition.failing_region.is_none_or(|region| region == self.region) {
            error_rate += condition.error_rate;
        }
        let self_time_ms = self.random.latency(operation.self_time_ms, sigma) * (1.0 + condition.slowdown);
        let mut time_ms = span.start_ms + 0.6 * self_time_ms;
        if self.random.chance(error_rate) {
            return Outcome { end_ms: time_ms, error: Some(INTERNAL) };
        }
        if condition.failing_card_type == Some(self.card_type()) {
            return Outcome { end_ms: time_ms, error: Some(showcase::MISSING_FEE_SCHEDULE) };
        }
        if self.random.chance(condition.exception_rate) {
            let message = format!(
                "cannot write audit record {}\njava.lang.NullPointerException: actor is null\n\
                 \tat com.shop.audit.AuditWriter.append(AuditWriter.java:87)\n\
                 \tat com.shop.rpc.Interceptor.handle(Interceptor.java:41)",
                self.random.below(1_000_000)
            );
            self.batch.add_log(span.pod, time_ms, SeverityNumber::Error, &message, Some(&span.context));
        }
        let mut error = None;
        for step in operation.steps {
            let start_ms = time_ms;
            match *step {
                Step::Query(summary, median_ms) => time_ms = self.query(span, summary, median_ms, start_ms),
                Step::Calls(callees) => {
                    for callee in callees {
                        let outcome = self.call(span, callee, start_ms);
                        time_ms = time_ms.max(outcome.end_ms);
                        if outcome.error.is_some() && !callee.service.is_optional() {
                            error = Some(DEPENDENCY_FAILED);
                        }
                    }
                }
            }
            if error.is_some() {
                break;
            }
        }
        if self.scenario.is_showcase && error.is_none() {
            time_ms = self.publish_order(span, time_ms);
        }
        Outcome { end_ms: time_ms + 0.4 * self_time_ms, error }
    }

    /// Calls another service, and retries while it is unavailable.
    fn call(&mut self, caller: &ActiveSpan, callee: &Operation, mut start_ms: f64) -> Outcome {
        let mut attempt = 1;
        loop {
            let outcome = self.call_once(caller, callee, start_ms);
            let Some(error) = outcome.error else { return outcome };
            let message = format!("attempt {attempt} of {} failed: {}", callee.name, error.message);
            self.batch.add_log(
                caller.pod,
                outcome.end_ms,
                SeverityNumber::Warn,
                &message,
                Some(&caller.context),
            );
            if error.grpc_code != GRPC_UNAVAILABLE || callee.service.is_optional() || attempt == MAX_ATTEMPTS
            {
                return outcome;
            }
            attempt += 1;
            start_ms = outcome.end_ms + self.random.between(5.0, 15.0);
        }
    }

    /// Sends a request to a random pod of the callee, and records the client span.
    fn call_once(&mut self, caller: &ActiveSpan, callee: &Operation, start_ms: f64) -> Outcome {
        let span = self.start_span(caller.pod, &caller.context.span_id, start_ms);
        let pod = self.scenario.pod(callee.service, self.random.below(callee.service.pods), start_ms);
        let arrival_ms = self.transmit(caller.pod, start_ms);
        let outcome = match self.scenario.condition(pod, arrival_ms).outage {
            Some(Outage::ConnectionRefused) => {
                Outcome { end_ms: arrival_ms, error: Some(CONNECTION_REFUSED) }
            }
            Some(Outage::Timeout) => {
                Outcome { end_ms: start_ms + CALL_TIMEOUT_MS, error: Some(DEADLINE_EXCEEDED) }
            }
            None => {
                let served = self.serve(callee, pod, &span.context.span_id, arrival_ms);
                Outcome { end_ms: self.transmit(pod, served.end_ms), ..served }
            }
        };
        let mut attributes = rpc_attributes(callee, outcome);
        attributes.push(text_attribute("server.address", callee.service.name));
        self.end_span(span, callee.name, SpanKind::Client, attributes, outcome)
    }

    /// Records the client span of a database query, and returns its end time.
    fn query(&mut self, caller: &ActiveSpan, summary: &str, median_ms: f64, start_ms: f64) -> f64 {
        let pod = caller.pod;
        let span = self.start_span(pod, &caller.context.span_id, start_ms);
        let slowdown = self.scenario.condition(pod, start_ms).query_slowdown;
        let end_ms = self.transmit(pod, start_ms) + self.random.latency(median_ms, 0.45) * (1.0 + slowdown);
        let mut attributes = vec![
            text_attribute("db.system.name", pod.service.database.unwrap_or_default()),
            text_attribute("db.query.summary", summary),
            text_attribute("server.address", &format!("{}-db", pod.service.name)),
        ];
        if self.scenario.is_showcase {
            attributes.push(text_attribute("db.query.text", showcase::query_text(summary)));
        }
        self.end_span(span, summary, SpanKind::Client, attributes, Outcome { end_ms, error: None }).end_ms
    }

    /// Returns the arrival time of a message that `sender` sends at `time_ms`.
    fn transmit(&mut self, sender: Pod, time_ms: f64) -> f64 {
        let delay_ms = self.scenario.condition(sender, time_ms).egress_delay_ms;
        time_ms + self.random.latency(0.4, 0.4) + delay_ms * self.random.between(0.8, 1.2)
    }

    fn start_span(&mut self, pod: Pod, parent_id: &[u8], start_ms: f64) -> ActiveSpan {
        let context = SpanContext { trace_id: self.trace_id.clone(), span_id: self.random.id() };
        ActiveSpan { pod, context, parent_id: parent_id.to_vec(), start_ms, events: Vec::new() }
    }

    /// Records a span, and returns `outcome`.
    fn end_span(
        &mut self,
        span: ActiveSpan,
        name: &str,
        kind: SpanKind,
        attributes: Vec<KeyValue>,
        outcome: Outcome,
    ) -> Outcome {
        let status = outcome
            .error
            .map(|error| Status { code: StatusCode::Error.into(), message: error.message.to_owned() });
        let ended = Span {
            trace_id: span.context.trace_id,
            span_id: span.context.span_id,
            parent_span_id: span.parent_id,
            name: name.to_owned(),
            kind: kind.into(),
            start_time_unix_nano: self.batch.unix_ns(span.start_ms),
            end_time_unix_nano: self.batch.unix_ns(outcome.end_ms),
            attributes,
            events: span.events,
            status,
            ..Span::default()
        };
        self.batch.add_span(span.pod, ended);
        outcome
    }
}

fn rpc_attributes(operation: &Operation, outcome: Outcome) -> Vec<KeyValue> {
    let (service, method) = operation.name.split_once('/').unwrap_or_default();
    vec![
        text_attribute("rpc.system", "grpc"),
        text_attribute("rpc.service", service),
        text_attribute("rpc.method", method),
        integer_attribute("rpc.grpc.status_code", outcome.error.map_or(0, |error| error.grpc_code)),
    ]
}
