//! Seeded generator of traces for a simulated online shop. Services call each other and their databases, and
//! every span has ten attributes.

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status, status::StatusCode};
use prost::Message;

use crate::fleet::mix;
use crate::random::Random;

/// Spans per request, which is typical of collectors.
const SPANS_PER_REQUEST: usize = 4_000;
const PODS: usize = 3;
/// One in this many calls fails, and the error propagates to its callers.
const ERRORS: usize = 200;
/// One in this many calls takes a hundred times as long.
const SLOW: usize = 500;
/// Maximum nesting depth of service calls below the root span.
const DEPTH: usize = 6;
pub(crate) const USERS: usize = 100_000;

const NAMES: [&str; 8] = ["gateway", "cart", "checkout", "payment", "catalog", "stock", "users", "mail"];
const ROUTES: [&str; 6] =
    ["/api/orders/{id}", "/api/items/{id}", "/api/users/{id}", "/api/cart", "/api/search", "/api/prices"];
const METHODS: [&str; 4] = ["GET", "GET", "POST", "PUT"];
const TABLES: [&str; 5] = ["orders", "items", "users", "sessions", "prices"];

/// The size and time range of a trace load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) spans: usize,
    pub(crate) services: usize,
    pub(crate) start_ns: u64,
    pub(crate) end_ns: u64,
}

/// One client's request bodies, and the ID of a trace from the middle of its time range.
#[derive(Debug, Default)]
pub(crate) struct Part {
    pub(crate) bodies: Vec<Vec<u8>>,
    pub(crate) spans: u64,
    pub(crate) trace: String,
}

/// Returns the name of service `number`.
pub(crate) fn service(number: usize) -> String {
    let (name, more) = (NAMES[number % NAMES.len()], number / NAMES.len());
    if more == 0 { name.to_owned() } else { format!("{name}-{more}") }
}

fn text(key: &str, value: impl Into<String>) -> KeyValue {
    pair(key, Value::StringValue(value.into()))
}

fn whole(key: &str, value: usize) -> KeyValue {
    pair(key, Value::IntValue(value as i64))
}

fn pair(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
}

/// Accumulates the spans of one trace.
struct Trace<'a> {
    random: &'a mut Random,
    id: Vec<u8>,
    user: usize,
    services: usize,
    /// Each span with the number of its pod, which also identifies the service.
    spans: Vec<(usize, Span)>,
}

impl Trace<'_> {
    /// Adds the span of a call to `service`, and the spans of its nested calls. Returns the time at which the
    /// caller continues, and whether the call failed.
    fn call(&mut self, service: usize, parent: &[u8], start_ns: u64, depth: usize) -> (u64, bool) {
        let (pod, id) = (service * PODS + self.random.below(PODS), self.random.next().to_be_bytes().to_vec());
        let own_ns = 200_000 + self.random.below(3_000_000) as u64;
        let own_ns = if self.random.one_in(SLOW) { own_ns * 100 } else { own_ns };
        let (mut now_ns, mut fails) = (start_ns + own_ns / 2, self.random.one_in(ERRORS));
        for _ in 0..self.random.below(3) {
            now_ns = self.statement(pod, &id, now_ns);
        }
        let further = if depth < DEPTH { self.random.below(4) } else { 0 };
        for _ in 0..further.min(self.services - 1 - service) {
            let next = service + 1 + self.random.below(self.services - 1 - service);
            let (ended_ns, failed) = self.call(next, &id, now_ns, depth + 1);
            (now_ns, fails) = (ended_ns, fails || failed);
        }
        let end_ns = now_ns + own_ns / 2;
        let (route, method) = (self.random.of(&ROUTES), self.random.of(&METHODS));
        let number = self.random.below(1_000_000);
        let attributes = vec![
            text("http.request.method", method),
            text("http.route", route),
            text("url.path", route.replace("{id}", &number.to_string())),
            whole("http.response.status_code", if fails { 500 } else { 200 }),
            text("user.id", format!("user-{}", self.user)),
            text("network.peer.address", format!("10.0.{}.{}", service % 250, self.random.below(250))),
            whole("network.peer.port", 32_768 + self.random.below(28_000)),
            text("server.address", format!("{}.shop.svc", self::service(service))),
            whole("thread.id", self.random.below(64)),
            whole("http.response.body.size", self.random.below(40_000)),
        ];
        let kind = SpanKind::Server;
        self.spans.push((
            pod,
            self.span(
                (id, parent),
                (format!("{method} {route}"), kind),
                (start_ns, end_ns),
                (attributes, fails),
            ),
        ));
        (end_ns + 50_000, fails)
    }

    /// Adds the client span of a database call, and returns the time at which the caller continues. Databases
    /// emit no spans.
    fn statement(&mut self, pod: usize, parent: &[u8], start_ns: u64) -> u64 {
        let (id, table) = (self.random.next().to_be_bytes().to_vec(), self.random.of(&TABLES));
        let end_ns = start_ns + 50_000 + self.random.below(800_000) as u64;
        let attributes = vec![
            text("db.system.name", "postgresql"),
            text("db.namespace", "shop"),
            text("db.collection.name", table),
            text("db.operation.name", "SELECT"),
            text("db.query.text", format!("SELECT * FROM {table} WHERE id = $1")),
            text("server.address", format!("db-{}.shop.svc", pod % 4)),
            whole("server.port", 5_432),
            whole("db.response.returned_rows", self.random.below(50)),
            whole("thread.id", self.random.below(64)),
            text("db.pool.name", "main"),
        ];
        let name = format!("SELECT {table}");
        let span = self.span((id, parent), (name, SpanKind::Client), (start_ns, end_ns), (attributes, false));
        self.spans.push((pod, span));
        end_ns + 20_000
    }

    fn span(
        &self,
        (span_id, parent): (Vec<u8>, &[u8]),
        (name, kind): (String, SpanKind),
        (start_time_unix_nano, end_time_unix_nano): (u64, u64),
        (attributes, fails): (Vec<KeyValue>, bool),
    ) -> Span {
        let code = if fails { StatusCode::Error } else { StatusCode::Unset };
        Span {
            trace_id: self.id.clone(),
            span_id,
            parent_span_id: parent.to_vec(),
            name,
            kind: kind as i32,
            start_time_unix_nano,
            end_time_unix_nano,
            attributes,
            status: Some(Status { code: code as i32, ..Status::default() }),
            ..Span::default()
        }
    }
}

/// Encodes spans as an OTLP request with one resource per pod.
fn request(mut spans: Vec<(usize, Span)>) -> Vec<u8> {
    spans.sort_by_key(|(pod, _)| *pod);
    let of_pod = spans.chunk_by(|one, other| one.0 == other.0).map(|spans| {
        let (pod, name) = (spans[0].0, service(spans[0].0 / PODS));
        let attributes = vec![
            text("service.name", name.clone()),
            text("service.version", "2.14.1"),
            text("k8s.namespace.name", "shop"),
            text("k8s.pod.name", format!("{name}-{:010x}", Random::new(pod as u64).next() & 0xff_ffff_ffff)),
            text("telemetry.sdk.language", "go"),
        ];
        let scope = InstrumentationScope { name: "shop/http".to_owned(), ..InstrumentationScope::default() };
        let spans = spans.iter().map(|(_, span)| span.clone()).collect();
        ResourceSpans {
            resource: Some(Resource { attributes, ..Resource::default() }),
            scope_spans: vec![ScopeSpans { scope: Some(scope), spans, ..ScopeSpans::default() }],
            ..ResourceSpans::default()
        }
    });
    ExportTraceServiceRequest { resource_spans: of_pod.collect() }.encode_to_vec()
}

impl Part {
    /// Generates the load for one of `clients` clients.
    pub(crate) fn new(load: Load, (number, of): (usize, usize)) -> Self {
        let (mut random, mut part) = (Random::new(mix(501 + number as u64)), Self::default());
        let (target, mut waiting) = ((load.spans / of) as u64, Vec::new());
        while part.spans < target {
            let share = part.spans as f64 / target as f64;
            let start_ns = load.start_ns + ((load.end_ns - load.start_ns) as f64 * share) as u64;
            let id = [random.next().to_be_bytes(), random.next().to_be_bytes()].concat();
            if share > 0.5 && part.trace.is_empty() {
                part.trace = id.iter().map(|byte| format!("{byte:02x}")).collect();
            }
            let user = random.below(USERS);
            let mut trace = Trace { random: &mut random, id, user, services: load.services, spans: vec![] };
            trace.call(0, &[], start_ns, 0);
            part.spans += trace.spans.len() as u64;
            waiting.extend(trace.spans);
            if waiting.len() >= SPANS_PER_REQUEST {
                part.bodies.push(request(std::mem::take(&mut waiting)));
            }
        }
        part.bodies.push(request(waiting));
        part
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_have_as_many_spans_as_were_asked_for() {
        let load = Load { spans: 30_000, services: 20, start_ns: 1, end_ns: 3_600_000_000_000 };
        let parts: Vec<Part> = (0..3).map(|number| Part::new(load, (number, 3))).collect();
        let spans: u64 = parts.iter().map(|part| part.spans).sum();
        assert!((30_000..32_000).contains(&spans), "{spans}");
        let decoded = parts.iter().flat_map(|part| &part.bodies).map(|body| {
            let request = ExportTraceServiceRequest::decode(body.as_slice()).unwrap();
            let scopes = request.resource_spans.iter().flat_map(|spans| &spans.scope_spans);
            scopes.map(|scope| scope.spans.len() as u64).sum::<u64>()
        });
        assert_eq!(decoded.sum::<u64>(), spans);
        assert_eq!(parts[0].trace.len(), 32);
    }
}
