//! Pinpoint messages that the Node.js agent does not send, built from the protocol's definitions. Together
//! they describe one request to a Java application.

use crate::raw_message::RawMessage;

/// The gRPC headers of the agent.
pub const HEADERS: [(&str, &str); 3] =
    [("agentid", "shop-1"), ("applicationname", "shop"), ("starttime", "1000")];
/// The transaction ID of the request.
pub const TRANSACTION: &str = "shop-1^1000^7";
const SQL_UID: &str = "0123456789abcdef";
const SPAN_ID: i64 = -77;
const CONSUMER_SPAN_ID: i64 = 88;

fn message() -> RawMessage {
    RawMessage::default()
}

/// Returns the metadata of the request, with the gRPC path of each message.
#[must_use]
pub fn metadata() -> Vec<(&'static str, RawMessage)> {
    let entry = |id: i64, text: &str| message().int(1, id).text(2, text);
    let api = |id: i64, text: &str| ("/v1.Metadata/RequestApiMetaData", entry(id, text));
    vec![
        ("/v1.Agent/RequestAgentInfo", message().text(1, "host-a").int(5, 4242)),
        api(1, "Orders.place(long id)"),
        api(-1, "Repository.save(Order order)"),
        api(2, "Statement.execute()"),
        api(-2, "Producer.send(Record record)"),
        api(21, "Callback.run()"),
        ("/v1.Metadata/RequestSqlMetaData", entry(1, "SELECT *\nFROM orders WHERE id = ?")),
        ("/v1.Metadata/RequestSqlUidMetaData", message().text(1, SQL_UID).text(2, "DELETE FROM carts")),
        ("/v1.Metadata/RequestStringMetaData", entry(1, "java.sql.SQLException")),
    ]
}

fn request(span_id: i64) -> RawMessage {
    message().nested(2, message().int(2, 1000).int(3, 7)).fixed(3, span_id)
}

fn event(sequence: i64, depth: i64, api: i64, [offset_ms, elapsed_ms]: [i64; 2]) -> RawMessage {
    message().int(1, sequence).int(2, depth).int(3, offset_ms).int(4, elapsed_ms).sint(10, api)
}

fn with_target(event: RawMessage, service_type: i64, callee: i64, endpoint: &str) -> RawMessage {
    let target = message().fixed(1, callee).text(2, endpoint).text(3, "orders");
    event.sint(5, service_type).nested(12, message().nested(1, target))
}

fn with_sql(event: RawMessage, key: i64, field: u32, sql: RawMessage) -> RawMessage {
    let annotation = message().int(1, key).nested(2, message().nested(field, sql));
    with_target(event, 2101, -1, "db:3306").nested(6, annotation)
}

/// Returns the `PSpanMessage`s of the request: an overflow chunk with two queries, two invocations of an
/// asynchronous callback, the span, and the span of a Kafka consumer.
#[must_use]
pub fn span_messages(start_ms: i64) -> Vec<RawMessage> {
    let select =
        with_sql(event(2, 3, 2, [0, 10]), 20, 11, message().int(1, 1).nested(3, message().text(1, "42")));
    let delete = with_sql(event(3, 0, 2, [15, 5]), 25, 14, message().text(1, SQL_UID))
        .nested(11, message().int(1, 1).nested(2, message().text(1, "deadlock")));
    let overflow = request(SPAN_ID).int(7, start_ms + 20).nested(5, select).nested(5, delete);
    let callback = |invocation: i64| {
        let chunk = request(SPAN_ID).int(7, start_ms + 100 * invocation).nested(5, event(0, 1, 21, [0, 3]));
        chunk.nested(8, message().int(1, 9).int(2, invocation))
    };
    let span = request(SPAN_ID)
        .fixed(4, -1)
        .int(5, start_ms)
        .int(6, 90)
        .int(8, 1010)
        .nested(9, message().text(1, "/orders/42").text(2, "shop:8080"))
        .nested(13, event(0, 1, 1, [5, 80]))
        .nested(13, event(1, 2, -1, [5, 40]))
        .nested(13, with_target(event(4, 0, -2, [50, 2]), 8660, CONSUMER_SPAN_ID, "kafka:9092").int(13, 9))
        .nested(17, message().text(1, "cart.items").nested(2, message().int(3, 3)));
    let consumer = request(CONSUMER_SPAN_ID)
        .fixed(4, SPAN_ID)
        .int(5, start_ms + 70)
        .int(6, 4)
        .int(8, 8660)
        .nested(9, message().text(1, "kafka://topic=orders?offset=1"));
    let messages = [(2, overflow), (2, callback(1)), (2, callback(2)), (1, span), (1, consumer)];
    messages.into_iter().map(|(field, content)| message().nested(field, content)).collect()
}

/// Returns a `PSpanMessageBatch`.
#[must_use]
pub fn span_batch(messages: Vec<RawMessage>) -> RawMessage {
    messages.into_iter().fold(message(), |batch, span| batch.nested(1, span))
}

/// Returns the `PExceptionMetaData` of the request.
#[must_use]
pub fn exception_report(time_ms: i64) -> RawMessage {
    let frame = message().text(1, "Repository").text(2, "Repository.java").int(3, 12).text(4, "save");
    let exception = message().text(1, "java.sql.SQLException").text(2, "deadlock").int(3, time_ms);
    request(SPAN_ID).nested(1, exception.nested(6, frame))
}

/// Returns a `PStatMessage` with equal values for two intervals, the second of which ends at `end_ms`.
#[must_use]
pub fn stat_batch(end_ms: i64) -> RawMessage {
    let snapshot = |time_ms: i64| {
        message()
            .int(1, time_ms)
            .int(2, 5000)
            .nested(3, message().int(3, 4096).int(5, -1).nested(8, message().int(2, 1500)))
            .nested(4, message().fixed(1, 0.25f64.to_bits() as i64))
            .nested(5, message().int(2, 10).int(4, 190))
            .nested(6, message().nested(1, message().nested(3, RawMessage(vec![4, 2, 0, 1]))))
    };
    message().nested(2, message().nested(1, snapshot(end_ms - 5000)).nested(1, snapshot(end_ms)))
}
