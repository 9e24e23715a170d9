// Tests of the live tail's buffer.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { LogRecord } from "../../api/logs";
import { MAX_TAIL_LINES, TailBuffer, type TailStatus } from "./TailBuffer";

function timestamp(nanos: number): string {
  return `2026-05-01T10:00:00.${String(nanos).padStart(9, "0")}Z`;
}

function record(nanos: number, line = String(nanos)): LogRecord {
  return { timestamp: timestamp(nanos), labels: {}, line, cursor: `${nanos}_0_0` };
}

function fill(objects: (LogRecord | TailStatus)[], buffer = new TailBuffer()): TailBuffer {
  for (const object of objects) buffer.add(object);
  return buffer;
}

test("discards the lines that a resumed tail repeats, and lists late lines first", () => {
  const buffer = fill([record(1), record(2), record(4), { resume: "r", resume_timestamp: timestamp(2) }]);
  buffer.snapshot();
  const { records, received } = fill(
    [{ end: "shutdown" }, record(2), record(3), record(4)],
    buffer,
  ).snapshot();
  assert.deepEqual(
    [records.map(({ line }) => line), received, buffer.resume],
    [["3", "4", "2", "1"], 4, "r"],
  );
});

test("keeps the newest lines within its limits", () => {
  const many = fill(Array.from({ length: MAX_TAIL_LINES + 5 }, (_, nanos) => record(nanos))).snapshot();
  assert.deepEqual([many.records.length, many.records.at(-1)?.line, many.received], [10_000, "5", 10_005]);
  const line = "x".repeat(1_000_000);
  const long = fill(Array.from({ length: 100 }, (_, nanos) => record(nanos, line))).snapshot();
  assert.equal(long.records.length, 33);
});

test("a checkpoint clears a warning, but not the period of dropped lines", () => {
  const buffer = fill([{ resume: "a", dropped: { start: "1", end: "2" } }, { warning: "shard 3" }, {}]);
  assert.equal(buffer.snapshot().warning, "shard 3");
  fill([{ dropped: { start: "5", end: "6" } }], buffer);
  const { warning, dropped } = fill([{ resume: "b", dropped: { start: "3", end: "4" } }], buffer).snapshot();
  assert.deepEqual([warning, dropped], [undefined, { start: "1", end: "6" }]);
});
