// Tests of the search for the slowest traces.

import assert from "node:assert/strict";
import { test } from "node:test";
import { findSlowestTraces } from "./slowestTraces";
import type { SearchTrace } from "./traceRows";

/** `durations` starts with the newest trace. */
async function check(durations: number[]): Promise<void> {
  const all = durations.map((durationMs, id) => ({ traceID: String(id), durationMs }) as SearchTrace);
  const { data, warnings } = await findSlowestTraces(async (minMs, pageSize) => {
    const traces = all.filter(({ durationMs }) => durationMs >= minMs).slice(0, pageSize);
    return { data: { traces }, warnings: [], durationMs: 0 };
  }, 100);

  const found = data.traces.map(({ durationMs }) => durationMs);
  assert.deepEqual(found, durations.toSorted((a, b) => b - a).slice(0, 100));
  assert.deepEqual(warnings, []);
}

test("finds the slowest traces wherever they are in the range", async () => {
  const ages = Array.from({ length: 5000 }, (_, age) => age);
  await check([]);
  await check([3, 0, 7]);
  await check(ages);
  await check(ages.toReversed());
  await check(ages.map((age) => (age * 7919) % 1000));
  await check([...ages.map(() => 20), 60_000]);
  await check(ages.map(() => 0));
});
