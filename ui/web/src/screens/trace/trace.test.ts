// Tests the span tree, the rows and the timeline.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { TraceAnalysis } from "../../api/generated";
import type { LogRecord } from "../../api/logs";
import { formatOtlpValue, type OtlpAttribute, type OtlpSpan, toScalar } from "../../api/otlp";
import { listFindings } from "./analysis";
import { findNextHop, listFindingsWithHop } from "./hops";
import { buildRows, listVisibleRows, type Row, searchRows } from "./rows";
import { chooseTicks, findCriticalPath, findNetworkGaps, parseZoom } from "./timeline";
import { buildTrace, findProfiledSpanId, type Interval, type Span, type Trace } from "./trace";

/** 2026-05-01T10:00:00Z, which a number cannot represent to the nanosecond. */
const BASE_NANOS = 1_777_629_600_000_000_000n;
const CLIENT = "SPAN_KIND_CLIENT";
const SERVER = "SPAN_KIND_SERVER";
const FAILED = { status: { code: "STATUS_CODE_ERROR" } };
/** Required fields of the analysis that these tests do not depend on. */
const TIMING = { offset_ns: 0, duration_ns: 0 };
const STEP = { ...TIMING, depth: 0, self_ns: 0 };

type TestSpan = [
  id: string,
  parent: string,
  start?: number,
  end?: number,
  rest?: Partial<OtlpSpan> & { service?: string; point?: string },
];

function toAttributes(values: Record<string, string | undefined>): OtlpAttribute[] {
  return Object.entries(values).map(([key, stringValue]) => ({ key, value: { stringValue } }));
}

function toTrace(spans: readonly TestSpan[], analysis?: TraceAnalysis): Trace {
  const otlp = spans.map(([spanId, parentSpanId, start = 0, end = 100, rest]) => ({
    traceId: "ab",
    spanId,
    parentSpanId,
    name: spanId,
    service: "shop",
    startTimeUnixNano: String(BASE_NANOS + BigInt(start)),
    endTimeUnixNano: String(BASE_NANOS + BigInt(end)),
    ...rest,
  }));
  const resources = new Map(otlp.map((span) => [`${span.service}/${span.point}`, span]));
  const batches = [...resources.values()].map(({ service, point }) => ({
    resource: {
      attributes: toAttributes({
        "service.name": service,
        "df.capture_info.signal_source": point && "Packet",
        "df.capture_info.observation_point": point,
      }),
    },
    scopeSpans: [{ spans: otlp.filter((span) => span.service === service && span.point === point) }],
  }));
  return buildTrace({ batches }, analysis);
}

function toAnalysis(fields: Partial<TraceAnalysis>): TraceAnalysis {
  const critical_path = { duration_ns: 100, steps: [], operations: [] };
  const lists = {
    error_chain: [],
    failures: [],
    call_gaps: [],
    lost_spans: [],
    asynchronous: [],
    clock_shifts: [],
    links: [],
  };
  return {
    duration_ns: 100,
    trace_id: "ab",
    start: "2026-05-01T10:00:00Z",
    services: 0,
    spans: 0,
    errors: 0,
    root: null,
    critical_path,
    own_time: { services: [], spans: [] },
    other_roots: [],
    ...lists,
    ...fields,
  };
}

function outline(rows: readonly Row[]): string[] {
  const label = (row: Row): string =>
    row.type === "log"
      ? row.record.line
      : row.span.name + (row.type === "group" ? ` ×${row.members.length}` : "");
  return rows.map((row) => "-".repeat(row.depth) + label(row));
}

function toPairs(intervals: readonly Interval[] = []): number[][] {
  return intervals.map(({ startNs, endNs }) => [startNs, endNs]);
}

test("times are exact and relative to the earliest span", () => {
  const trace = toTrace([
    ["b", "a", 3, 4],
    ["a", "", 1, 8],
    ["backward", "a", 6, 2],
  ]);
  assert.deepEqual(toPairs(trace.spans), [
    [0, 7],
    [2, 3],
    [5, 5],
  ]);
  assert.equal(trace.startUnixNanos, BASE_NANOS + 1n);
});

test("cycles, duplicate IDs and several roots keep every span", () => {
  const trace = toTrace([
    ["a", "b"],
    ["b", "a"],
    ["self", "self"],
    ["c", ""],
    ["c", "c"],
  ]);
  const rows = buildRows(trace, []);
  assert.deepEqual(outline(rows), ["a", "-b", "self", "c", "-c"]);
  assert.equal(new Set(rows.map(({ key }) => key)).size, 5);
});

test("a chain of 50,000 spans is built and searched", () => {
  const chain = Array.from(
    { length: 50_000 },
    (_, index): TestSpan => [`s${index}`, index ? `s${index - 1}` : ""],
  );
  const rows = buildRows(toTrace(chain.reverse()), []);
  assert.equal(rows.at(-1)?.depth, 49_999);
  assert.equal(searchRows(rows, "s49999").rows.length, 50_000);
});

test("a missing parent covers its children and is placed where the analysis assumes", () => {
  const analysis = toAnalysis({
    lost_spans: [{ ...TIMING, span_id: "lost", children: 2, assumed_parent_id: "root" }],
  });
  const trace = toTrace(
    [
      ["root", ""],
      ["a", "lost", 10, 20],
      ["b", "lost", 30, 40],
    ],
    analysis,
  );
  assert.deepEqual(outline(buildRows(trace, [])), ["root", "-Missing span", "--a", "--b"]);
  assert.deepEqual(toPairs(trace.mainSpan?.children), [[10, 40]]);
});

test("a clock correction also moves the descendants that the analysis does not list", () => {
  const analysis = toAnalysis({
    asynchronous: [
      {
        ...TIMING,
        span_id: "server",
        parent_id: "client",
        why: "outlives its client",
        service: "cart",
        shifted_ns: 510,
      },
    ],
  });
  const cart = { service: "cart" };
  const trace = toTrace(
    [
      ["client", ""],
      ["server", "client", -500, -420, cart],
      ["query", "server", -490, -480, cart],
    ],
    analysis,
  );
  assert.deepEqual(toPairs(trace.spans), [
    [0, 100],
    [10, 90],
    [20, 30],
  ]);
});

test("repeated siblings are folded, except those with a failure", () => {
  const queries = Array.from(
    { length: 7 },
    (_, index): TestSpan => [`q${index}`, "root", index, 50, { name: "SELECT", ...(index === 2 && FAILED) }],
  );
  const rows = buildRows(toTrace([["root", ""], ...queries, ["retry", "q4", 5, 6, FAILED]]), []);
  const visible = listVisibleRows(rows, ({ type }) => type === "span");
  assert.deepEqual(outline(visible), ["root", "-SELECT ×5", "-SELECT", "-SELECT", "--retry"]);
});

test("a log line belongs to the span with its ID, or else to the running span of its service", () => {
  const id = "00000000000000aa";
  const log = (line: string, service_name: string, metadata = {}): LogRecord => ({
    timestamp: "2026-05-01T10:00:00.000000015Z",
    labels: { service_name },
    metadata,
    line,
    cursor: line,
  });
  const records = [log("by ID", "shop", { span_id: id }), log("by time", "shop"), log("unrelated", "proxy")];
  const rows = buildRows(
    toTrace([
      ["root", ""],
      ["early", "root", 10, 20],
      [id, "root", 50, 60],
    ]),
    records,
  );
  assert.deepEqual(outline(rows), ["root", "-unrelated", "-early", "--by time", `-${id}`, "--by ID"]);
});

test("a search keeps the matches and their ancestors", () => {
  const attributes = [{ key: "card", value: { stringValue: "Amex" } }];
  const rows = buildRows(
    toTrace([
      ["root", ""],
      ["a", "root"],
      ["b", "root", 0, 9, { attributes }],
      ["c", "b"],
    ]),
    [],
  );
  const found = searchRows(rows, "SHOP card=amex");
  assert.deepEqual([outline(found.rows), outline([...found.matches])], [["root", "-b"], ["-b"]]);
});

test("the critical path and the network gaps exclude the time of children", () => {
  const steps = [
    { ...STEP, span_id: "client" },
    { ...STEP, span_id: "server" },
  ];
  const analysis = toAnalysis({ critical_path: { duration_ns: 100, steps, operations: [] } });
  const trace = toTrace(
    [
      ["client", "", 0, 100, { kind: CLIENT }],
      ["server", "client", 10, 150, { kind: SERVER }],
    ],
    analysis,
  );
  assert.deepEqual([...findCriticalPath(trace, analysis).values()].map(toPairs), [[[0, 10]], [[10, 100]]]);
  assert.deepEqual(
    trace.spans.map((span: Span) => toPairs(findNetworkGaps(span))),
    [[[0, 10]], []],
  );
});

test("many short calls are a finding if they outweigh the slowest span", () => {
  const span = { ...STEP, span_id: "q", service: "cart", name: "SELECT" };
  const titles = (self_ns: number): string[] => {
    const critical_path = { duration_ns: 100, steps: [span], operations: [{ ...span, spans: 30, self_ns }] };
    const analysis = toAnalysis({
      critical_path,
      own_time: { services: [], spans: [{ ...TIMING, span_id: "root", own_ns: 20 }] },
    });
    return listFindings(analysis).map(({ title }) => title);
  };
  assert.deepEqual(titles(80), ["Largest self time", "Repeated operation"]);
  assert.deepEqual(titles(10), ["Largest self time"]);
});

test("the largest self time is on the critical path, unless most of the trace is asynchronous", () => {
  const own_time = {
    services: [],
    spans: [
      { ...TIMING, span_id: "parallel", own_ns: 90 },
      { ...TIMING, span_id: "step", own_ns: 20 },
    ],
  };
  const slowest = (duration_ns: number): string | undefined => {
    const critical_path = { duration_ns, steps: [{ ...STEP, span_id: "step" }], operations: [] };
    return listFindings(toAnalysis({ critical_path, own_time }))[0]?.span.span_id;
  };
  assert.deepEqual([slowest(100), slowest(20)], ["step", "parallel"]);
});

test("ticks stay distinct at any zoom, and an invalid zoom shows the whole trace", () => {
  const labels = (zoom: string): string[] => chooseTicks(parseZoom(zoom, 2e9), 2).map(({ label }) => label);
  assert.deepEqual(labels("1200000000-1200200000"), ["1.2 s", "1.2001 s", "1.2002 s"]);
  for (const zoom of ["", "9-3", "x", "3000000000-4000000000"])
    assert.deepEqual(labels(zoom), ["0", "1 s", "2 s"]);
});

test("large integers and arrays are shown exactly, but offer no filter", () => {
  const large = { intValue: "9007199254740993" };
  const array = { arrayValue: { values: [{ stringValue: "a" }, { boolValue: false }, large] } };
  assert.equal(formatOtlpValue(array), '["a", false, 9007199254740993]');
  assert.deepEqual([large, array, { intValue: "0" }].map(toScalar), [undefined, undefined, 0]);
});

test("a span's samples belong to the nearest profiled span of its service", () => {
  const attributes = [{ key: "pyroscope.profile.id", value: { stringValue: "p" } }];
  const { spans } = toTrace([
    ["a", ""],
    ["b", "a", 0, 100, { attributes }],
    ["c", "b"],
    ["d", "c", 0, 100, { service: "cart" }],
    ["e", "d", 0, 100, { service: "cart" }],
  ]);
  assert.deepEqual(spans.map(findProfiledSpanId), ["a", "p", "p", "d", "d"]);
});

test("placeholders become missing spans, and inferred parents have a reason", () => {
  const placeholder = { attributes: [{ key: "tricord.placeholder", value: { boolValue: true } }] };
  const trace = toTrace([
    ["a", "", 0, 100, placeholder],
    ["b", "a", 0, 100, placeholder],
    ["c", "b", 0, 100, { attributes: toAttributes({ "tricord.inferred_parent": "rpc_id" }) }],
  ]);
  assert.deepEqual(outline(buildRows(trace, [])), ["Missing span", "-Missing span", "--c"]);
  assert.equal(trace.mainSpan?.inferredFrom, "the RpcID path");
});

test("a hop joins two observations of one request, and the slowest hop is a finding", () => {
  const trace = toTrace([
    ["call", "", 0, 100, { kind: CLIENT }],
    ["sent", "call", 1, 99, { kind: CLIENT, point: "Client NIC" }],
    ["received", "sent", 30, 98, { kind: SERVER, point: "Server NIC", service: "cart" }],
    ["query", "received", 40, 50, { kind: CLIENT, point: "Client NIC", service: "cart" }],
    ["request only", "query", 41, 41, { kind: SERVER, point: "Server NIC", service: "db" }],
  ]);
  assert.deepEqual(
    trace.spans.map((span) => findNextHop(span)?.delayNs),
    [2, 30, undefined, undefined, undefined],
  );
  assert.deepEqual(
    buildRows(trace, []).map(({ indent }) => indent),
    [0, 1, 1, 2, 3],
  );
  const analysis = toAnalysis({
    own_time: { services: [], spans: [{ ...TIMING, span_id: "sent", own_ns: 30 }] },
    call_gaps: [
      {
        from: "shop",
        to: "cart",
        kind: "request",
        total_ns: 30,
        calls: 1,
        longest: { span_id: "received", before_ns: 30, after_ns: 0 },
      },
    ],
  });
  assert.deepEqual(
    listFindingsWithHop(trace, analysis).map(({ span, detail }) => [span.name, detail]),
    [["Client NIC → Server NIC", "shop → cart: 30 ns, 30% of the trace"]],
  );
});

test("captures at different points are not folded", () => {
  const captures = [..."abcde"].map((point): TestSpan => [point, "", 0, 100, { name: "GET", point }]);
  assert.deepEqual(outline(buildRows(toTrace(captures), [])), Array(5).fill("GET"));
});
