// Tests the ticks of the axes and the placement of marker labels.

import assert from "node:assert/strict";
import { test } from "node:test";
import { formatBytes, formatCount, formatNumber, formatSeconds, type ValueFormatter } from "../lib/format";
import { logAxis, placeLabels, timeTicks, valueAxis } from "./axes";

function checkValues(low: number, high: number, format: ValueFormatter, expected: string): void {
  assert.equal(
    valueAxis(low, high, 4, format)
      .ticks.map(({ label }) => label)
      .join(", "),
    expected,
  );
}

function checkTimes(start: string, end: string, timeZone: string, expected: string): void {
  const ticks = timeTicks({ startMs: Date.parse(start), endMs: Date.parse(end) }, 4, timeZone);
  assert.equal(ticks.map(({ label }) => label).join(", "), expected);
}

test("value ticks are round in the displayed unit", () => {
  checkValues(3, 17, formatNumber, "0, 5, 10, 15, 20");
  checkValues(-7, 4, formatNumber, "-10, -5, 0, 5");
  checkValues(1e8, 3e8, formatBytes, "0 B, 100 MiB, 200 MiB, 300 MiB");
  checkValues(10, 170, formatSeconds, "0 s, 1 min, 2 min, 3 min");
});

test("byte ticks are round near the limits of a unit, and without decimals", () => {
  const wholeGibibytes = (bytes: number): string => formatBytes(bytes).replace(/\.\d+/, "");
  checkValues(0, 13.7 * 2 ** 30, wholeGibibytes, "0 B, 5 GiB, 10 GiB, 15 GiB");
  checkValues(0, 950 * 2 ** 20, formatBytes, "0 B, 256 MiB, 512 MiB, 768 MiB, 1 GiB");
  assert.equal(valueAxis(0, 1.1 * 2 ** 30, 8, formatBytes).ticks[1]?.label, "256 MiB");
});

test("a logarithmic axis has ticks at powers of its base", () => {
  const labels = (low: number, high: number, format = formatNumber): string =>
    logAxis(low, high, 4, format, 10)
      .ticks.map(({ label }) => label)
      .join(", ");
  assert.equal(labels(2, 900), "1, 10, 100, 1k");
  assert.equal(labels(1, 100_000), "0.1, 10, 1k, 100k");
  assert.equal(labels(1500, 8000, formatBytes), "1 KiB, 2 KiB, 4 KiB, 8 KiB");
  assert.equal(labels(Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY), "0.1, 1");
});

test("value ticks never repeat a label", () => {
  checkValues(0, 1, formatCount, "0, 1");
  checkValues(1_000_000, 1_000_010, formatNumber, "1M, 1.01M");
});

test("empty, constant and extreme data get a finite axis", () => {
  checkValues(Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY, formatNumber, "0, 0.5, 1");
  checkValues(5, 5, formatNumber, "0, 2, 4, 6");
  for (const high of [Number.MAX_VALUE, Number.MIN_VALUE]) {
    for (const low of [-high, 0.95 * high]) {
      const { min, max } = valueAxis(low, high, 4, formatNumber);
      assert.ok(Number.isFinite(max - min) && max > min, `${low} to ${high}`);
    }
  }
});

test("time ticks are round on the clock of the time zone", () => {
  checkTimes("2026-05-01T17:00Z", "2026-05-01T20:00Z", "Asia/Kolkata", "23:00, May 2, 01:00");
  checkTimes("2026-05-01T13:00:05Z", "2026-05-01T13:00:35Z", "UTC", "13:00:10, 13:00:20, 13:00:30");
  checkTimes("2026-03-27T12:00Z", "2026-03-31T12:00Z", "Europe/Berlin", "Mar 28, Mar 29, Mar 30, Mar 31");
});

test("a marker label moves to the free side of its line, or is omitted", () => {
  const labels = [200, 190, 180, 390].map((x) => ({ x, width: 50 }));
  assert.deepEqual(placeLabels(labels, 400), ["right", undefined, "left", "left"]);
});

test("a label avoids the line of another marker", () => {
  const labels = [100, 130].map((x) => ({ x, width: 80 }));
  assert.deepEqual(placeLabels(labels, 400), ["left", "right"]);
});

test("nanoseconds get ticks at round minutes", () => {
  const { ticks } = valueAxis(0, 90e9, 2, (nanos) => formatSeconds(nanos / 1e9));
  assert.deepEqual(
    ticks.map(({ label }) => label),
    ["0 s", "1 min", "2 min"],
  );
});
