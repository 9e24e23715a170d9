// Sends test data through the ingestion APIs.

import assert from "node:assert/strict";
import { msToNanos } from "../../src/lib/time";

type TextMap = Record<string, string>;
/** Numbers become integer attributes. */
export type AttributeMap = Record<string, string | number>;

/** A server, and the headers that select the tenant and authenticate. */
export interface WriteTarget {
  url: string;
  headers?: TextMap;
}

export interface TestSpan {
  service: string;
  name: string;
  traceId: string;
  spanId: string;
  parentSpanId?: string;
  startMs: number;
  durationMs: number;
  /** The status message of a failed span. */
  error?: string;
  attributes?: TextMap;
  /** The OTLP number of the span kind. The default is server. */
  kind?: number;
}

export function spanId(number: number): string {
  return number.toString(16).padStart(16, "0");
}

export async function post(
  { url, headers }: WriteTarget,
  path: string,
  type: string,
  body: string,
): Promise<void> {
  const response = await fetch(url + path, {
    method: "POST",
    headers: { ...headers, "Content-Type": type },
    body,
  });
  assert.ok(response.ok, `${path}: ${response.status} ${await response.text()}`);
}

/** Writes samples in the Prometheus text format. */
export function sendSamples(target: WriteTarget, lines: readonly string[]): Promise<void> {
  return post(target, "/api/v1/import/prometheus", "text/plain", `${lines.join("\n")}\n`);
}

/** Writes log lines as nanosecond timestamp, text and optional metadata. */
export function sendLogs(
  target: WriteTarget,
  stream: TextMap,
  values: readonly (readonly [nanos: string, line: string, metadata?: TextMap])[],
): Promise<void> {
  return post(
    target,
    "/loki/api/v1/push",
    "application/json",
    JSON.stringify({ streams: [{ stream, values }] }),
  );
}

export function sendSpans(
  target: WriteTarget,
  spans: readonly TestSpan[],
  resource: AttributeMap = {},
): Promise<void> {
  const toAttributes = (map: AttributeMap): unknown =>
    Object.entries(map).map(([key, value]) => ({
      key,
      value: typeof value === "number" ? { intValue: value } : { stringValue: value },
    }));
  const toOtlp = ({
    service: _,
    startMs,
    durationMs,
    error,
    attributes = {},
    ...ids
  }: TestSpan): unknown => ({
    kind: 2,
    ...ids,
    startTimeUnixNano: msToNanos(startMs),
    endTimeUnixNano: msToNanos(startMs + durationMs),
    attributes: toAttributes(attributes),
    status: error === undefined ? {} : { code: 2, message: error },
  });
  const resourceSpans = [...new Set(spans.map(({ service }) => service))].map((service) => ({
    resource: { attributes: toAttributes({ "service.name": service, ...resource }) },
    scopeSpans: [{ spans: spans.filter((span) => span.service === service).map(toOtlp) }],
  }));
  return post(target, "/v1/traces", "application/json", JSON.stringify({ resourceSpans }));
}
