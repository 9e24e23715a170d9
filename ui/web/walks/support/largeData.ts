// Sends the large logs and traces that the walks and the benchmark share.

import { msToNanos } from "../../src/lib/time";
import { sendLogs, sendSpans, spanId, type WriteTarget } from "./telemetry";

/** The trace ID in the lines of failed orders. */
export const ORDER_TRACE_ID = "5b8efff798038103d269b633813fc60c";
const BATCH_SIZE = 10_000;

/** Calls `send` with the numbers below `count`, in batches that fit into a request. */
async function sendInBatches(count: number, send: (numbers: number[]) => Promise<void>): Promise<void> {
  for (let first = 0; first < count; first += BATCH_SIZE) {
    await send(Array.from({ length: Math.min(BATCH_SIZE, count - first) }, (_, index) => first + index));
  }
}

/** Writes JSON lines of the service `payment`. One order in 100 fails. */
export function sendOrderLines(target: WriteTarget, count: number): Promise<void> {
  // All lines have the same timestamp, so paging must rely on cursors.
  const nanos = msToNanos(Date.now() - 60_000);
  function toLine(order: number): [string, string] {
    const fields =
      order % 100 === 50
        ? { level: "error", card: "amex", trace_id: ORDER_TRACE_ID }
        : { level: "info", card: "visa" };
    return [nanos, JSON.stringify({ msg: `order ${order} charged`, ...fields })];
  }
  return sendInBatches(count, (orders) => sendLogs(target, { service_name: "payment" }, orders.map(toLine)));
}

/** Writes a line of the service `dump` that is older than the order lines. */
export function sendMegabyteLine(target: WriteTarget): Promise<void> {
  const line = `${"data ".repeat(200_000)}end`;
  return sendLogs(target, { service_name: "dump" }, [[msToNanos(Date.now() - 120_000), line]]);
}

/** Writes a trace in which each span is the child of the previous one, so that no rows can be folded. */
export function sendSpanChain(target: WriteTarget, traceId: string, count: number): Promise<void> {
  const shared = { traceId, service: "shop", startMs: Date.now() - 60_000, durationMs: 1 };
  return sendInBatches(count, (steps) =>
    sendSpans(
      target,
      steps.map((step) => ({
        ...shared,
        name: `step ${step}`,
        spanId: spanId(step + 1),
        parentSpanId: step ? spanId(step) : undefined,
      })),
    ),
  );
}
