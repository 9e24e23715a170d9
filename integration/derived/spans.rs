//! Generates calls between services, and counts them as span metrics, the service graph and entities must.
//!
//! Each kind of call has its own services, so that a lenient check of one kind cannot hide an error in another.

use rand::Rng;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tricord_model::time_units::{HOUR_MS, MINUTE_MS, NANOS_PER_MS};
use tricord_testkit::{SpanKind, TestSpan, items, resource_spans};

use super::check::{Check, Figures, number, text};
use super::ledger::{Ledger, Payload, ROUNDS, Target};

const TRACE_KINDS: usize = 6;
const TRACES: usize = 8 * TRACE_KINDS;
/// The trace states of head samplers, with their weights.
const SAMPLERS: [(&str, f64); 4] = [("", 1.0), ("", 1.0), ("ot=th:8", 2.0), ("ot=th:c", 4.0)];
const ZIPKIN_TICK_NS: i64 = 1000;
/// The callers whose span always arrives together with that of the callee.
const PROMPT_CLIENTS: [&str; 3] = ["web", "gate", "risk"];

/// A trace that is being generated. Its spans all fail, or none does.
struct Trace {
    id: u128,
    start_ns: i64,
    /// The resolution of the tracer's timestamps.
    tick_ns: i64,
    state: &'static str,
    weight: f64,
    is_failed: bool,
}

/// The expected figures of a seed's tenant.
struct SpanLedger {
    tenant: String,
    span_metrics: Check,
    traceql: Check,
    entities: Check,
    dependencies: Check,
    calls: Vec<Call>,
}

struct Call {
    client: &'static str,
    server: &'static str,
    weight: f64,
    is_failed: bool,
}

pub(super) fn generate(seed: u64, rng: &mut StdRng, ledger: &mut Ledger) {
    let mut spans = SpanLedger::new(format!("spans-seed-{seed}"), ledger.now_ms);
    let target = Target::local(&spans.tenant);

    for index in 0..TRACES {
        let mut trace = Trace::generate(rng, ledger.now_ms);
        let is_first = index < TRACE_KINDS;
        let parts = match index % TRACE_KINDS {
            0 => vec![spans.call(&trace, "web", "shop", SpanKind::Client).concat()],
            1 => spans.call(&trace, "orders", "mail", SpanKind::Producer).to_vec(),
            2 => spans.call(&trace, "cron", "books", SpanKind::Client).to_vec(),
            3 if is_first || rng.random_bool(0.5) => {
                vec![spans.call(&trace, "cart", "pay", SpanKind::Client).concat()]
            }
            3 => {
                trace.is_failed = true;
                vec![spans.caller(&trace, "cart", "pay", SpanKind::Client)]
            }
            4 => vec![spans.sampled_by_jaeger(trace)],
            _ => {
                if is_first {
                    ledger.expect(chain_lookup(&spans.tenant, &trace));
                }
                vec![spans.chain_with_shared_ids(&Trace { tick_ns: ZIPKIN_TICK_NS, ..trace })]
            }
        };

        for part in parts {
            ledger.add(rng, &target, 0..ROUNDS, Payload::Spans(part));
        }
    }
    spans.finish(ledger);
}

impl Trace {
    fn generate(rng: &mut StdRng, now_ms: i64) -> Self {
        let (state, weight) = SAMPLERS[rng.random_range(0..SAMPLERS.len())];
        Self {
            // Every sampler keeps a trace whose randomness starts with these bits.
            id: rng.random::<u128>() | (0xc_u128 << 52),
            start_ns: (now_ms - rng.random_range(2000..30 * MINUTE_MS)) * NANOS_PER_MS,
            tick_ns: if rng.random_bool(0.5) { 1 } else { ZIPKIN_TICK_NS },
            state,
            weight,
            is_failed: rng.random_bool(0.2),
        }
    }

    fn span(&self, id: i64, parent: i64, name: &str) -> TestSpan {
        let inset_ns = id * self.tick_ns;
        TestSpan::new(self.id, id, name, self.start_ns + inset_ns, self.start_ns + NANOS_PER_MS - inset_ns)
            .with_parent(parent)
            .with_error(self.is_failed)
            .with_field("traceState", json!(self.state))
    }
}

impl SpanLedger {
    fn new(tenant: String, now_ms: i64) -> Self {
        let calls = "sum by (service, status_code) (last_over_time(traces_spanmetrics_calls_total[1d]))";
        let in_range = |check: Check| check.with_time("start", now_ms - HOUR_MS).with_time("end", now_ms);
        let traceql = Check::new(&tenant, "/tempo/api/metrics/query", read_traceql);

        Self {
            span_metrics: Check::promql(&tenant, calls),
            traceql: in_range(traceql.with("q", "{} > {} | count_over_time() by (resource.service.name)")),
            entities: in_range(
                Check::new(&tenant, "/api/v1/entities", read_entities).with("kind", "service"),
            ),
            dependencies: Check::new(&tenant, "/jaeger/api/dependencies", read_dependencies)
                .with("lookback", 6 * HOUR_MS),
            calls: Vec::new(),
            tenant,
        }
    }

    /// Counts a span, and returns it with its resource.
    fn record(&mut self, trace: &Trace, service: &str, kind: SpanKind, span: TestSpan) -> Value {
        let status = if trace.is_failed { "ERROR" } else { "UNSET" };
        self.span_metrics.add(format!("service={service} status_code=STATUS_CODE_{status}"), trace.weight);

        if matches!(kind, SpanKind::Server | SpanKind::Consumer) {
            self.entities.add(format!("{service} requests"), trace.weight);
            self.entities.add(format!("{service} errors"), trace.weight * f64::from(trace.is_failed));
        }
        resource_spans(&[("service.name", service)], &[span.with_kind(kind)])
    }

    /// Like [`Self::record`], for a span that has a parent.
    fn record_child(&mut self, trace: &Trace, service: &str, kind: SpanKind, span: TestSpan) -> Value {
        self.traceql.add(service, trace.weight);
        self.record(trace, service, kind, span)
    }

    fn record_call(&mut self, trace: &Trace, client: &'static str, server: &'static str) {
        self.calls.push(Call { client, server, weight: trace.weight, is_failed: trace.is_failed });
    }

    /// Returns the root span of `client`, and the span of its call.
    fn caller(
        &mut self,
        trace: &Trace,
        client: &'static str,
        server: &'static str,
        kind: SpanKind,
    ) -> Vec<Value> {
        self.record_call(trace, client, server);

        let address = format!("{server}.internal");
        let outgoing = trace.span(2, 1, "call").with_attributes(&[("server.address", address.as_str())]);
        let root = self.record(trace, client, SpanKind::Server, trace.span(1, 0, "serve"));
        vec![root, self.record_child(trace, client, kind, outgoing)]
    }

    /// Returns the spans of the caller, and that of the callee.
    fn call(
        &mut self,
        trace: &Trace,
        client: &'static str,
        server: &'static str,
        kind: SpanKind,
    ) -> [Vec<Value>; 2] {
        let callee_kind =
            if matches!(kind, SpanKind::Producer) { SpanKind::Consumer } else { SpanKind::Server };

        let callee = self.record_child(trace, server, callee_kind, trace.span(3, 2, "serve"));
        [self.caller(trace, client, server, kind), vec![callee]]
    }

    /// Returns two consecutive calls. As in Zipkin, both spans of a call have the same ID and parent.
    fn chain_with_shared_ids(&mut self, trace: &Trace) -> Vec<Value> {
        let mut resources =
            vec![self.record(trace, "gate", SpanKind::Server, trace.span(1, 0, "gate serves"))];

        for (id, client, server) in [(2, "gate", "risk"), (3, "risk", "bank")] {
            self.record_call(trace, client, server);
            for (service, kind, verb) in
                [(client, SpanKind::Client, "calls"), (server, SpanKind::Server, "serves")]
            {
                let span = trace.span(id, id - 1, &format!("{service} {verb}"));
                let span = span.with_attributes(&[("network.local.address", "10.0.0.1")]);
                resources.push(self.record_child(trace, service, kind, span));
            }
        }
        resources
    }

    /// Returns a request of a service whose sampler records its rate in attributes, as under an agent policy.
    fn sampled_by_jaeger(&mut self, trace: Trace) -> Vec<Value> {
        let trace = Trace { state: "", weight: 4.0, ..trace };
        let sampler = json!([
            {"key": "jaeger.sampler.type", "value": {"stringValue": "probabilistic"}},
            {"key": "jaeger.sampler.param", "value": {"doubleValue": 0.25}},
        ]);

        let span = trace.span(1, 0, "serve").with_field("attributes", sampler);
        vec![self.record(&trace, "catalog", SpanKind::Server, span)]
    }

    fn finish(mut self, ledger: &mut Ledger) {
        for (metric, is_only_failed) in [("request_total", false), ("request_failed_total", true)] {
            let calls = Vec::from_iter(self.calls.iter().filter(|call| call.is_failed || !is_only_failed));
            expect_graph(&self.tenant, metric, &calls, ledger);
        }
        for call in &self.calls {
            self.dependencies.add(format!("{} > {}", call.client, call.server), call.weight);
        }

        for check in [self.span_metrics, self.traceql, self.entities, self.dependencies] {
            ledger.expect(check);
        }
    }
}

fn expect_graph(tenant: &str, metric: &str, calls: &[&Call], ledger: &mut Ledger) {
    let totals =
        |clients: &str| format!("last_over_time(traces_service_graph_{metric}{{client=~\"{clients}\"}}[1d])");

    // The calls to a dead callee may be on any edge of their caller.
    let (prompt, dead) = (totals(&PROMPT_CLIENTS.join("|")), totals("cart"));
    let mut exact =
        Check::promql(tenant, &format!("sum by (client, server) ({prompt}) or sum by (client) ({dead})"));
    for Call { client, server, weight, .. } in calls {
        if PROMPT_CLIENTS.contains(client) {
            exact.add(format!("client={client} server={server}"), *weight);
        } else if *client == "cart" {
            exact.add("client=cart", *weight);
        }
    }
    ledger.expect(exact);

    // The two spans of these calls arrive in any rounds. Unpaired spans may account for missing calls, but no call
    // may count twice.
    for (client, server) in [("orders", "mail"), ("cron", "books")] {
        let expected: f64 = calls.iter().filter(|call| call.client == client).map(|call| call.weight).sum();
        let counted = format!("(sum({}) or vector(0))", totals(client));
        let ends = format!("client=~\"{client}|\",server=~\"{server}|\"");
        let unpaired = format!(
            "(sum(last_over_time(traces_service_graph_unpaired_spans_total{{{ends}}}[1d])) or vector(0))"
        );

        let query = format!("{counted} >= {expected} or clamp_max({counted} + {unpaired}, {expected})");
        ledger.expect(Check::promql(tenant, &query).expecting("", expected));
    }
}

fn chain_lookup(tenant: &str, trace: &Trace) -> Check {
    let names = ["", "gate serves", "gate calls", "risk serves", "risk calls", "bank serves"];

    let mut lookup = Check::trace(tenant, trace.id);
    for pair in names.windows(2) {
        lookup.add(pair.join(" > "), 1.0);
    }
    lookup
}

fn read_traceql(response: &Value) -> Figures {
    let to_figure = |series: &Value| {
        (text(&series["labels"][0]["value"]["stringValue"]).to_owned(), number(&series["value"]))
    };
    items(&response["series"]).iter().map(to_figure).collect()
}

fn read_entities(response: &Value) -> Figures {
    let to_figures = |entity: &Value| {
        ["requests", "errors"]
            .map(|field| (format!("{} {field}", text(&entity["name"])), number(&entity[field])))
    };
    items(&response["data"]["entities"]).iter().flat_map(to_figures).collect()
}

fn read_dependencies(response: &Value) -> Figures {
    let to_figure = |link: &Value| {
        (format!("{} > {}", text(&link["parent"]), text(&link["child"])), number(&link["callCount"]))
    };
    items(&response["data"]).iter().map(to_figure).collect()
}
