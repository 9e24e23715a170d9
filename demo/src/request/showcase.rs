//! The parts of a request that only the showcase has: card types, exceptions, query texts and the order queue.

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::logs::v1::SeverityNumber;
use opentelemetry_proto::tonic::trace::v1::span::{Event, SpanKind};

use super::{ActiveSpan, CallError, Outcome, RequestSimulator};
use crate::batch::text_attribute;
use crate::topology::{CHECKOUT, EMAIL, PAYMENT};

/// The card types, each repeated in proportion to its customers.
const CARD_TYPES: [&str; 8] =
    ["visa", "visa", "visa", "mastercard", "mastercard", "amex", "amex", "discover"];
const EXCEPTION_TYPE: &str = "java.lang.IllegalStateException";
const STACK_FRAMES: &str = "\tat com.shop.payment.FeeSchedule.forCardType(FeeSchedule.java:58)\n\
                            \tat com.shop.payment.FeeCalculator.calculate(FeeCalculator.java:31)\n\
                            \tat com.shop.payment.PaymentService.charge(PaymentService.java:112)\n\
                            \tat com.shop.rpc.Interceptor.handle(Interceptor.java:41)";

/// The error of the payment version that fails for one card type.
pub(super) const MISSING_FEE_SCHEDULE: CallError =
    CallError { grpc_code: 13, message: "no fee schedule for the card type" };

/// Returns the statement of a database query, given its summary.
pub(super) fn query_text(summary: &str) -> &str {
    match summary {
        "SELECT products" => "SELECT id, name, price FROM products WHERE id = ANY($1)",
        "SELECT stock" => "SELECT quantity FROM stock WHERE sku = ?",
        "UPDATE stock" => "UPDATE stock SET reserved = reserved + ? WHERE sku = ?",
        "INSERT payments" => "INSERT INTO payments (order_id, amount, card_type) VALUES ($1, $2, $3)",
        "INSERT orders" => "INSERT INTO orders (customer_id, total) VALUES ($1, $2)",
        "HGETALL" => "HGETALL cart:?",
        "HSET" => "HSET cart:? ? ?",
        _ => summary,
    }
}

fn messaging_attributes(operation: &str) -> Vec<KeyValue> {
    vec![
        text_attribute("messaging.system", "kafka"),
        text_attribute("messaging.destination.name", "orders"),
        text_attribute("messaging.operation.type", operation),
    ]
}

impl RequestSimulator<'_, '_> {
    /// Returns the customer's card type. It takes no random number, so it does not affect other scenarios.
    pub(super) fn card_type(&self) -> &'static str {
        CARD_TYPES[self.customer_id % CARD_TYPES.len()]
    }

    /// If `span` is a server span of `payment`, adds its card type and records its exception, if any.
    pub(super) fn describe_payment(
        &mut self,
        span: &mut ActiveSpan,
        attributes: &mut Vec<KeyValue>,
        outcome: Outcome,
    ) {
        if *span.pod.service != PAYMENT {
            return;
        }
        attributes.push(text_attribute("payment.card_type", self.card_type()));
        if outcome.error != Some(MISSING_FEE_SCHEDULE) {
            return;
        }
        let message = format!("no fee schedule for card type {}", self.card_type());
        let stack_trace = format!("{EXCEPTION_TYPE}: {message}\n{STACK_FRAMES}");
        self.batch.add_log(
            span.pod,
            outcome.end_ms,
            SeverityNumber::Error,
            &stack_trace,
            Some(&span.context),
        );
        span.events.push(Event {
            time_unix_nano: self.batch.unix_ns(outcome.end_ms),
            name: "exception".to_owned(),
            attributes: vec![
                text_attribute("exception.type", EXCEPTION_TYPE),
                text_attribute("exception.message", &message),
                text_attribute("exception.stacktrace", &stack_trace),
            ],
            ..Event::default()
        });
    }

    /// If `caller` is a span of `checkout`, sends its order through the queue to `email`. Returns the time at
    /// which the caller continues.
    pub(super) fn publish_order(&mut self, caller: &ActiveSpan, start_ms: f64) -> f64 {
        if *caller.pod.service != CHECKOUT {
            return start_ms;
        }
        let producer = self.start_span(caller.pod, &caller.context.span_id, start_ms);
        let sent = Outcome { end_ms: start_ms + self.random.latency(2.0, 0.3), error: None };

        let received_ms = sent.end_ms + self.random.latency(8.0, 0.4);
        let pod = self.scenario.pod(&EMAIL, self.random.below(EMAIL.pods), received_ms);
        let consumer = self.start_span(pod, &producer.context.span_id, received_ms);
        let processed = Outcome { end_ms: received_ms + self.random.latency(25.0, 0.35), error: None };
        let message = format!("sent the order confirmation to customer {}", self.customer_id);
        self.batch.add_log(pod, processed.end_ms, SeverityNumber::Info, &message, Some(&consumer.context));

        self.end_span(
            consumer,
            "process orders",
            SpanKind::Consumer,
            messaging_attributes("process"),
            processed,
        );
        self.end_span(producer, "send orders", SpanKind::Producer, messaging_attributes("send"), sent).end_ms
    }
}
