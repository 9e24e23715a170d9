//! Seeded generator of traces for a simulated online shop. Services call each other and their databases, and
//! every span has ten attributes.

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status, status::StatusCode};
use prost::Message;
use tricord_testkit::{TRACES_REQUEST, encode_like_collector};

use super::client_seed;
use crate::fleet::mix_bits;
use crate::random::SeededRng;

const PODS_PER_SERVICE: usize = 3;
/// One in this many calls fails, and the error propagates to its callers.
const ERROR_ONE_IN: usize = 200;
/// One in this many calls takes a hundred times as long.
const SLOW_CALL_ONE_IN: usize = 500;
/// Maximum nesting depth of service calls below the root span.
const MAX_CALL_DEPTH: usize = 6;
const USERS: usize = 100_000;

const SERVICE_NAMES: [&str; 8] =
    ["gateway", "cart", "checkout", "payment", "catalog", "stock", "users", "mail"];
const ROUTES: [&str; 6] =
    ["/api/orders/{id}", "/api/items/{id}", "/api/users/{id}", "/api/cart", "/api/search", "/api/prices"];
const METHODS: [&str; 4] = ["GET", "GET", "POST", "PUT"];
const TABLES: [&str; 5] = ["orders", "items", "users", "sessions", "prices"];

/// The size and time range of a trace load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TraceLoadSpec {
    pub(crate) spans: usize,
    pub(crate) spans_per_request: usize,
    pub(crate) services: usize,
    pub(crate) start_ns: u64,
    pub(crate) end_ns: u64,
    pub(crate) seed: u64,
}

/// One client's request bodies, and the ID of a trace from the middle of its time range.
#[derive(Debug, Default)]
pub(crate) struct ClientLoad {
    pub(crate) bodies: Vec<Vec<u8>>,
    pub(crate) spans: u64,
    pub(crate) trace_id: String,
}

/// Returns the name of service `number`.
fn service_name(number: usize) -> String {
    let (name, suffix) = (SERVICE_NAMES[number % SERVICE_NAMES.len()], number / SERVICE_NAMES.len());
    if suffix == 0 { name.to_owned() } else { format!("{name}-{suffix}") }
}

fn string_attribute(key: &str, value: impl Into<String>) -> KeyValue {
    attribute(key, Value::StringValue(value.into()))
}

fn int_attribute(key: &str, value: usize) -> KeyValue {
    attribute(key, Value::IntValue(value as i64))
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
}

/// Accumulates the spans of one trace.
struct TraceBuilder<'a> {
    rng: &'a mut SeededRng,
    id: Vec<u8>,
    user: usize,
    services: usize,
    /// Each span with the number of its pod, which also identifies the service.
    spans: Vec<(usize, Span)>,
}

impl TraceBuilder<'_> {
    /// Adds the span of a call to `service`, and the spans of its nested calls. Returns the time at which the
    /// caller continues, and whether the call failed.
    fn add_call(&mut self, service: usize, parent: &[u8], start_ns: u64, depth: usize) -> (u64, bool) {
        let (pod, id) = (
            service * PODS_PER_SERVICE + self.rng.below(PODS_PER_SERVICE),
            self.rng.next_u64().to_be_bytes().to_vec(),
        );
        let self_time_ns = 200_000 + self.rng.below(3_000_000) as u64;
        let self_time_ns = if self.rng.one_in(SLOW_CALL_ONE_IN) { self_time_ns * 100 } else { self_time_ns };
        let (mut now_ns, mut is_error) = (start_ns + self_time_ns / 2, self.rng.one_in(ERROR_ONE_IN));
        for _ in 0..self.rng.below(3) {
            now_ns = self.add_db_call(pod, &id, now_ns);
        }
        let child_calls = if depth < MAX_CALL_DEPTH { self.rng.below(4) } else { 0 };
        for _ in 0..child_calls.min(self.services - 1 - service) {
            let callee = service + 1 + self.rng.below(self.services - 1 - service);
            let (ended_ns, failed) = self.add_call(callee, &id, now_ns, depth + 1);
            (now_ns, is_error) = (ended_ns, is_error || failed);
        }
        let end_ns = now_ns + self_time_ns / 2;
        let (route, method) = (self.rng.choose(&ROUTES), self.rng.choose(&METHODS));
        let number = self.rng.below(1_000_000);
        let attributes = vec![
            string_attribute("http.request.method", method),
            string_attribute("http.route", route),
            string_attribute("url.path", route.replace("{id}", &number.to_string())),
            int_attribute("http.response.status_code", if is_error { 500 } else { 200 }),
            string_attribute("user.id", format!("user-{}", self.user)),
            string_attribute(
                "network.peer.address",
                format!("10.0.{}.{}", service % 250, self.rng.below(250)),
            ),
            int_attribute("network.peer.port", 32_768 + self.rng.below(28_000)),
            string_attribute("server.address", format!("{}.shop.svc", self::service_name(service))),
            int_attribute("thread.id", self.rng.below(64)),
            int_attribute("http.response.body.size", self.rng.below(40_000)),
        ];
        let kind = SpanKind::Server;
        self.spans.push((
            pod,
            self.build_span(
                (id, parent),
                (format!("{method} {route}"), kind),
                (start_ns, end_ns),
                (attributes, is_error),
            ),
        ));
        (end_ns + 50_000, is_error)
    }

    /// Adds the client span of a database call, and returns the time at which the caller continues. Databases
    /// emit no spans.
    fn add_db_call(&mut self, pod: usize, parent: &[u8], start_ns: u64) -> u64 {
        let (id, table) = (self.rng.next_u64().to_be_bytes().to_vec(), self.rng.choose(&TABLES));
        let end_ns = start_ns + 50_000 + self.rng.below(800_000) as u64;
        let attributes = vec![
            string_attribute("db.system.name", "postgresql"),
            string_attribute("db.namespace", "shop"),
            string_attribute("db.collection.name", table),
            string_attribute("db.operation.name", "SELECT"),
            string_attribute("db.query.text", format!("SELECT * FROM {table} WHERE id = $1")),
            string_attribute("server.address", format!("db-{}.shop.svc", pod % 4)),
            int_attribute("server.port", 5_432),
            int_attribute("db.response.returned_rows", self.rng.below(50)),
            int_attribute("thread.id", self.rng.below(64)),
            string_attribute("db.pool.name", "main"),
        ];
        let name = format!("SELECT {table}");
        let span =
            self.build_span((id, parent), (name, SpanKind::Client), (start_ns, end_ns), (attributes, false));
        self.spans.push((pod, span));
        end_ns + 20_000
    }

    fn build_span(
        &self,
        (span_id, parent): (Vec<u8>, &[u8]),
        (name, kind): (String, SpanKind),
        (start_time_unix_nano, end_time_unix_nano): (u64, u64),
        (attributes, is_error): (Vec<KeyValue>, bool),
    ) -> Span {
        let code = if is_error { StatusCode::Error } else { StatusCode::Unset };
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

/// Encodes spans as the Collector does, in an OTLP request with one resource per pod.
fn encode_request(mut spans: Vec<(usize, Span)>) -> Vec<u8> {
    spans.sort_by_key(|(pod, _)| *pod);
    let resource_spans = spans.chunk_by(|left, right| left.0 == right.0).map(|spans| {
        let (pod, name) = (spans[0].0, service_name(spans[0].0 / PODS_PER_SERVICE));
        let attributes = vec![
            string_attribute("service.name", name.clone()),
            string_attribute("service.version", "2.14.1"),
            string_attribute("k8s.namespace.name", "shop"),
            string_attribute(
                "k8s.pod.name",
                format!("{name}-{:010x}", SeededRng::new(pod as u64).next_u64() & 0xff_ffff_ffff),
            ),
            string_attribute("telemetry.sdk.language", "go"),
        ];
        let scope = InstrumentationScope { name: "shop/http".to_owned(), ..InstrumentationScope::default() };
        let spans = spans.iter().map(|(_, span)| span.clone()).collect();
        ResourceSpans {
            resource: Some(Resource { attributes, ..Resource::default() }),
            scope_spans: vec![ScopeSpans { scope: Some(scope), spans, ..ScopeSpans::default() }],
            ..ResourceSpans::default()
        }
    });

    let request = ExportTraceServiceRequest { resource_spans: resource_spans.collect() };
    encode_like_collector(&TRACES_REQUEST, &request.encode_to_vec())
}

impl ClientLoad {
    /// Generates the load for one of `clients` clients.
    pub(crate) fn new(spec: TraceLoadSpec, (client, clients): (usize, usize)) -> Self {
        let mut rng = SeededRng::new(mix_bits(501 + client_seed(spec.seed, client)));
        let mut load = Self::default();
        let (target_spans, mut pending) = ((spec.spans / clients) as u64, Vec::new());
        while load.spans < target_spans {
            let progress = load.spans as f64 / target_spans as f64;
            let start_ns = spec.start_ns + ((spec.end_ns - spec.start_ns) as f64 * progress) as u64;
            let id = [rng.next_u64().to_be_bytes(), rng.next_u64().to_be_bytes()].concat();
            if progress > 0.5 && load.trace_id.is_empty() {
                load.trace_id = id.iter().map(|byte| format!("{byte:02x}")).collect();
            }
            let user = rng.below(USERS);
            let mut trace = TraceBuilder { rng: &mut rng, id, user, services: spec.services, spans: vec![] };
            trace.add_call(0, &[], start_ns, 0);
            load.spans += trace.spans.len() as u64;
            pending.extend(trace.spans);
            if pending.len() >= spec.spans_per_request {
                load.bodies.push(encode_request(std::mem::take(&mut pending)));
            }
        }
        load.bodies.push(encode_request(pending));
        load
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_selects_the_trace_ids() {
        let trace_id = |seed| {
            let spec = TraceLoadSpec {
                spans: 100,
                spans_per_request: 10,
                services: 1,
                start_ns: 1,
                end_ns: 2,
                seed,
            };
            ClientLoad::new(spec, (0, 1)).trace_id
        };

        assert_eq!(trace_id(1), trace_id(1));
        assert_ne!(trace_id(1), trace_id(2));
    }

    #[test]
    fn generates_requested_number_of_spans() {
        let spec = TraceLoadSpec {
            spans: 30_000,
            spans_per_request: 4_000,
            services: 20,
            start_ns: 1,
            end_ns: 3_600_000_000_000,
            seed: 0,
        };
        let loads: Vec<ClientLoad> = (0..3).map(|client| ClientLoad::new(spec, (client, 3))).collect();
        let spans: u64 = loads.iter().map(|load| load.spans).sum();
        assert!((30_000..32_000).contains(&spans), "{spans}");
        let decoded = loads.iter().flat_map(|load| &load.bodies).map(|body| {
            let request = ExportTraceServiceRequest::decode(body.as_slice()).unwrap();
            let scopes = request.resource_spans.iter().flat_map(|spans| &spans.scope_spans);
            scopes.map(|scope| scope.spans.len() as u64).sum::<u64>()
        });
        assert_eq!(decoded.sum::<u64>(), spans);
        assert_eq!(loads[0].trace_id.len(), 32);
    }
}
