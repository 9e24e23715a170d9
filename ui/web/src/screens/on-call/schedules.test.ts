// Tests the time inputs, and the entries of a schedule.

import assert from "node:assert/strict";
import { test } from "node:test";
import { formatWithOffset, parseDurationInput, resolveInput, toInputText } from "./localTime";
import { checkPeriod, toEntries } from "./schedules";

const BERLIN = "Europe/Berlin";
const NOW_MS = Date.parse("2026-03-01T00:00:00Z");

test("an entered time is in the selected zone, and a skipped time is rejected", () => {
  assert.equal(resolveInput("2026-03-29T01:30", BERLIN), Date.parse("2026-03-29T00:30:00Z"));
  assert.equal(resolveInput("2026-03-29T03:30", BERLIN), Date.parse("2026-03-29T01:30:00Z"));
  assert.equal(resolveInput("2026-03-29T02:30", BERLIN), undefined);
  assert.equal(resolveInput("2026-03-08T02:30", "America/New_York"), undefined);
  assert.equal(resolveInput("", BERLIN), undefined);
});

test("a prefilled time stays the same instant, also in a repeated hour", () => {
  for (const [time, offset] of [
    ["2026-10-25T00:30:00Z", "+2"],
    ["2026-10-25T01:30:00Z", "+1"],
  ] as const) {
    const timeMs = Date.parse(time);
    assert.equal(toInputText(timeMs, BERLIN), "2026-10-25T02:30");
    assert.equal(resolveInput(timeMs, BERLIN), timeMs);
    assert.equal(formatWithOffset(timeMs, BERLIN, NOW_MS), `Sun 25 Oct 02:30 UTC${offset}`);
  }
});

test("a time has its offset, and its year if that is not the current one", () => {
  const timeMs = Date.parse("2026-12-31T20:00:00Z");
  assert.equal(formatWithOffset(timeMs, "UTC", NOW_MS), "Thu 31 Dec 20:00 UTC");
  assert.equal(formatWithOffset(timeMs, "Asia/Kolkata", NOW_MS), "Fri 1 Jan 2027 01:30 UTC+5:30");
  assert.equal(formatWithOffset(timeMs, "America/St_Johns", NOW_MS), "Thu 31 Dec 16:30 UTC-3:30");
});

test("an override must end after its start and in the future", () => {
  const check = (start: string, end: string): ReturnType<typeof checkPeriod> =>
    checkPeriod(start, end, BERLIN, NOW_MS);
  assert.deepEqual(check("2026-03-28T09:00", "2026-03-29T09:00").range, {
    startMs: Date.parse("2026-03-28T08:00:00Z"),
    endMs: Date.parse("2026-03-29T07:00:00Z"),
  });
  assert.match(check("2026-03-29T02:00", "2026-03-30T09:00").startError ?? "", /exists in Europe\/Berlin/);
  assert.match(check("2026-03-28T09:00", "2026-03-28T09:00").endError ?? "", /after the start/);
  assert.match(check("2026-02-01T09:00", "2026-02-02T09:00").endError ?? "", /future/);
});

test("a duration needs a unit and a plausible length", () => {
  assert.equal(parseDurationInput("1H 30m"), 5_400_000);
  for (const text of ["", "2", "0s", "soon", "99999999999w"])
    assert.equal(parseDurationInput(text), undefined, text);
});

test("shifts and gaps are interleaved", () => {
  const period = (day: number): { start: string; end: string } => ({
    start: `2026-03-0${day}T00:00:00Z`,
    end: `2026-03-0${day + 1}T00:00:00Z`,
  });
  const entries = toEntries({
    shifts: [
      { ...period(1), person: "first-responder" },
      { ...period(3), person: "substitute", override_id: "1" },
    ],
    gaps: [period(2)],
  });
  assert.deepEqual(
    entries.map(({ person, isOverride }) => [person, isOverride]),
    [
      ["first-responder", false],
      [undefined, false],
      ["substitute", true],
    ],
  );
});
