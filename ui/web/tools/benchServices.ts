// The benchmark's system of 200 services, which send all three signals. One of them has failed for ten minutes.

import type { IncidentList } from "../src/api/generated";
import { MINUTE_MS, msToNanos } from "../src/lib/time";
import { poll, type TestServer } from "../walks/support/server";
import { post, sendSamples, sendSpans, spanId, type TestSpan } from "../walks/support/telemetry";

export const SERVICE_COUNT = 200;
/** Each request passes through this many services. */
const CHAIN_LENGTH = 10;
const FAULTY_SERVICE = 4;
const REQUEST_INTERVAL_MS = 5000;
const SCRAPE_INTERVAL_MS = 30_000;
const HISTORY_MS = 70 * MINUTE_MS;
const FAULT_DURATION_MS = 10 * MINUTE_MS;
const BATCH_MS = 2 * MINUTE_MS;

const SERVICES = Array.from({ length: SERVICE_COUNT }, (_, index) => `service-${index}`);

/** Returns the multiples of `stepMs` from `startMs` up to `endMs`, which is excluded. */
function listTimes(startMs: number, endMs: number, stepMs: number): number[] {
  const first = Math.ceil(startMs / stepMs);
  return Array.from({ length: Math.ceil(endMs / stepMs) - first }, (_, index) => (first + index) * stepMs);
}

function createSpan(index: number, timeMs: number, faultMs: number): TestSpan {
  const depth = index % CHAIN_LENGTH;
  const request = timeMs / REQUEST_INTERVAL_MS;
  const hasFailed = timeMs >= faultMs && index <= FAULTY_SERVICE && request % 2 === 0;

  return {
    service: SERVICES[index] ?? "",
    name: `GET /items/${["list", "search", "details"][request % 3]}`,
    traceId: spanId(request) + spanId(index - depth + 1),
    spanId: spanId(depth + 1),
    parentSpanId: depth > 0 ? spanId(depth) : undefined,
    startMs: timeMs + depth,
    durationMs: 5 * (CHAIN_LENGTH - depth) + (request % 7),
    error: hasFailed ? "timeout after 30 ms" : undefined,
  };
}

async function sendPeriod(
  server: TestServer,
  startMs: number,
  endMs: number,
  faultMs: number,
): Promise<void> {
  const times = listTimes(startMs, endMs, REQUEST_INTERVAL_MS);
  const spans = SERVICES.map((_, index) => times.map((timeMs) => createSpan(index, timeMs, faultMs)));
  await sendSpans(server, spans.flat());

  const streams = spans.map((own, index) => ({
    stream: { service_name: SERVICES[index] },
    values: own.map(({ startMs, name, traceId, error }) => [
      msToNanos(startMs),
      `level=${error ? "error" : "info"} msg="${error ?? "served"}" route="${name}" trace_id=${traceId}`,
    ]),
  }));
  await post(server, "/loki/api/v1/push", "application/json", JSON.stringify({ streams }));

  const samples = listTimes(startMs, endMs, SCRAPE_INTERVAL_MS).flatMap((timeMs) =>
    SERVICES.flatMap((job) => [
      `process_cpu_seconds_total{job="${job}",instance="${job}:80"} ${timeMs / 10_000} ${timeMs}`,
      `process_resident_memory_bytes{job="${job}",instance="${job}:80"} 2e8 ${timeMs}`,
    ]),
  );
  await sendSamples(server, samples);
}

/** Sends the history, and returns the ID of the incident that the server's inspection opens. */
export async function loadServices(server: TestServer): Promise<string> {
  const faultMs = Date.now() - FAULT_DURATION_MS;
  let startMs = Date.now() - HISTORY_MS;
  while (startMs < Date.now() - REQUEST_INTERVAL_MS) {
    const endMs = Math.min(startMs + BATCH_MS, Date.now());
    await sendPeriod(server, startMs, endMs, faultMs);
    startMs = endMs;
  }

  return poll("the incident", async () => {
    const response = await fetch(`${server.url}/api/v1/incidents?status=open`);
    const { incidents }: IncidentList = (await response.json()).data;
    return incidents.find(({ cause }) => cause.kind === "harm")?.id;
  });
}
