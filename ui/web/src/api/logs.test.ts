// Tests of the interpretation of log records.

import assert from "node:assert/strict";
import { test } from "node:test";
import { type LogRecord, type LogSummary, summarizeLog, summarizePattern } from "./logs";

const TRACE_ID = "5b8efff798038103d269b633813fc60c";

function summarize(line: string, metadata: LogRecord["metadata"] = {}): LogSummary {
  const timestamp = "2026-05-01T10:00:00.123456789Z";
  return summarizeLog({ timestamp, labels: { service_name: "shop", app: "a" }, metadata, line, cursor: "" });
}

test("shows the message of a structured line, followed by its other fields", () => {
  for (const [line, message, details] of [
    ['{"level":"info","msg":"paid","user":{"id":7}}', "paid", "user_id=7"],
    ['ts=1 msg="no \\"tea\\"" err="timed out"', 'no "tea"', 'err="timed out"'],
    ['{"path":"/cart","status":200}', "path=/cart status=200", ""],
    ["GET /cart status=200\n", "GET /cart status=200", ""],
    ['{"msg":"cut off', '{"msg":"cut off', ""],
    ["\u001b[31mfailed\u001b[0m", "failed", ""],
    ["x".repeat(1_000_000), `${"x".repeat(2000)}…`, ""],
  ] as const) {
    const summary = summarize(line);
    assert.deepEqual([summary.message, summary.details], [message, details]);
  }
});

test("names the fields of a line as the parser stages do", () => {
  const { fields } = summarize('{"app":"b","http.code":500,"9":true,"list":[1],"__proto__":"x"}');
  assert.deepEqual(
    [...fields.keys()],
    ["service_name", "app", "_9", "app_extracted", "http_code", "__proto__"],
  );
  assert.deepEqual(fields.get("http_code"), {
    name: "http_code",
    value: "500",
    source: "parsed",
    parser: "json",
  });
});

test("finds the fields in a line with free text", () => {
  assert.equal(summarize("GET /cart status=200").fields.get("status")?.parser, "logfmt");
});

test("finds the trace ID in metadata, in fields and in text", () => {
  assert.equal(summarize("paid", { trace_id: TRACE_ID }).traceId, TRACE_ID);
  assert.equal(summarize(`{"traceId":"${TRACE_ID.toUpperCase()}"}`).traceId, TRACE_ID);
  assert.equal(summarize(`INFO paid [trace_id=${TRACE_ID}]`).traceId, TRACE_ID);
  assert.equal(summarize("paid", { trace_id: "0".repeat(32) }).traceId, undefined);
  assert.equal(summarize("trace_id=javascript:alert(1)").traceId, undefined);
});

test("finds the native trace IDs of agents", () => {
  const [skywalking, pinpoint] = [`${TRACE_ID}.53.17980000000000001`, "Web-1^1798000000000^42"];
  for (const [line, id] of [
    [`INFO [TID:${skywalking}] paid`, skywalking],
    [`{"TID":"TID: ${skywalking}"}`, skywalking],
    [`paid in traceId: ${skywalking}.`, skywalking],
    [`INFO [TID:${TRACE_ID}] paid`, TRACE_ID],
    [`INFO [TxId : ${pinpoint} , SpanId : 7] paid`, pinpoint],
    [`{"PtxId":"${pinpoint}"}`, pinpoint],
    ["trace_id=shop-0a000001-499444-7", "shop-0a000001-499444-7"],
    ["INFO [TID:N/A] started", undefined],
    ["TID=4711 started", undefined],
  ] as const) {
    assert.equal(summarize(line).traceId, id, line);
  }
});

test("reads the time, the level and the service", () => {
  const { timeMs, level, service } = summarize("down", { detected_level: "critical" });
  assert.deepEqual([timeMs, level, service], [1_777_629_600_123, "fatal", "shop"]);
  assert.equal(summarize("down", { detected_level: "SEVERE" }).level, "error");
});

test("the message of a pattern precedes its other fields", () => {
  const summary = summarizePattern('{"level":"<_>","took":<_>.<_>,"msg":"order <_> failed"}');
  assert.deepEqual(summary, { message: "order <_> failed", details: "level=<_> took=<_>.<_>" });
  assert.equal(summarizePattern('{"a":<_>,<_>').message, '{"a":<_>,<_>');
});
