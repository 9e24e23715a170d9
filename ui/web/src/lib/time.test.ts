// Tests of the parsing and formatting of times.

import assert from "node:assert/strict";
import { test } from "node:test";
import {
  chooseStepMs,
  formatClock,
  formatDateTime,
  formatElapsed,
  isTimeZone,
  msToNanos,
  nanosToMs,
  parseDuration,
  parseTime,
  toDurationLiteral,
} from "./time";

const NOW_MS = Date.parse("2026-05-01T10:00:00Z");

function check(text: string, expected: string | undefined, timeZone = "UTC"): void {
  assert.equal(parseTime(text, NOW_MS, timeZone), expected && Date.parse(expected), text);
}

test("durations are parsed and formatted", () => {
  assert.deepEqual(["1h30m", "1.5s", "5ms", "1w"].map(parseDuration), [5_400_000, 1500, 5, 604_800_000]);
  for (const text of ["", "5", "m", "1h ", "-1h", "1x"]) assert.equal(parseDuration(text), undefined, text);
  assert.deepEqual([5_400_000, 86_400_000, 1500, 0].map(toDurationLiteral), ["90m", "1d", "1500ms", "0ms"]);
  assert.deepEqual([-5, 59_999, 7_199_000, 172_800_000].map(formatElapsed), [
    "0 s",
    "59 s",
    "119 min",
    "2 d",
  ]);
});

test("relative times and timestamps of every precision are parsed", () => {
  check(" now - 90m ", "2026-05-01T08:30:00Z");
  for (const text of ["now", "1777629600", "1777629600000", "1777629600000000", "1777629600000000000"]) {
    check(text, "2026-05-01T10:00:00Z");
  }
  check("2026-05-01t12:00:00.123456789+02:00", "2026-05-01T10:00:00.123Z");
});

test("a start rounds down and an end rounds up, on the calendar of the time zone", () => {
  function checkPeriod(text: string, expected: string, timeZone = "UTC", nowMs = NOW_MS): void {
    const bounds = [false, true].map((isEnd) => parseTime(text, nowMs, timeZone, isEnd) ?? 0);
    assert.equal(bounds.map((timeMs) => formatDateTime(timeMs, timeZone)).join(" to "), expected, text);
  }

  checkPeriod("now-1d/d", "2026-04-30 00:00:00 to 2026-05-01 00:00:00", "Asia/Kolkata");
  checkPeriod("now/h", "2026-05-01 15:00:00 to 2026-05-01 16:00:00", "Asia/Kolkata");
  checkPeriod("now/w", "2026-04-27 00:00:00 to 2026-05-04 00:00:00");
  checkPeriod("now-1y/Q", "2025-04-01 00:00:00 to 2025-07-01 00:00:00");
  checkPeriod("now/d+9h", "2026-05-01 09:00:00 to 2026-05-02 09:00:00");
  checkPeriod("now-1M/M", "2026-02-01 00:00:00 to 2026-03-01 00:00:00", "UTC", Date.parse("2026-03-31"));

  // The previous day had 23 hours.
  const afterTransitionMs = Date.parse("2026-03-30T00:30+02:00");
  checkPeriod("now-1d/d", "2026-03-29 00:00:00 to 2026-03-30 00:00:00", "Europe/Berlin", afterTransitionMs);
});

test("a date without an offset is in the selected time zone", () => {
  check("2026-05-01", "2026-04-30T18:30:00Z", "Asia/Kolkata");
  check("2026-03-29 01:30", "2026-03-29T00:30:00Z", "Europe/Berlin");
  check("2026-03-29 03:30", "2026-03-29T01:30:00Z", "Europe/Berlin");
});

test("invalid and unrepresentable times are rejected", () => {
  const texts = [
    "",
    "now-",
    "now-1",
    "now/",
    "now/2d",
    "now-1..5h",
    "now-999999y",
    "yesterday",
    "2026-13-01",
    "2026-02-30",
    "0001-01-01",
    "2300-01-01",
    "now-9999w",
  ];
  for (const text of texts) check(text, undefined, "Europe/Berlin");
});

test("times are formatted in a time zone", () => {
  assert.equal(formatDateTime(NOW_MS + 7.9, "Asia/Tokyo", true), "2026-05-01 19:00:00.007");
  assert.equal(formatClock(NOW_MS, "Pacific/Honolulu"), "00:00:00");
  assert.deepEqual(["UTC", "Mars/Olympus"].map(isTimeZone), [true, false]);
});

test("the step is round and respects the number of points", () => {
  const step = (endMs: number): number => chooseStepMs({ startMs: 0, endMs }, 300);
  assert.deepEqual([1000, 3_600_000, 365 * 86_400_000].map(step), [1000, 15_000, 36 * 3_600_000]);
});

test("nanosecond timestamps are not rounded", () => {
  assert.equal(msToNanos(NOW_MS + 1), "1777629600001000000");
  assert.equal(nanosToMs("1777629600001500999"), NOW_MS + 1.5);
});
