// Tests of the number and label formatters.

import assert from "node:assert/strict";
import { test } from "node:test";
import {
  clip,
  formatBytes,
  formatCount,
  formatLabels,
  formatNumber,
  formatOptional,
  formatPercent,
  formatSeconds,
  NO_VALUE,
  pluralize,
  type ValueFormatter,
} from "./format";

function check(format: ValueFormatter, cases: Record<string, number>): void {
  assert.deepEqual(
    Object.values(cases).map((value) => format(value)),
    Object.keys(cases),
  );
}

test("numbers have three significant digits and roll over to the next unit", () => {
  check(formatNumber, { "0": 0, "999": 999.4, "1k": 999.5, "-12.3k": -12_345, "0.00123": 0.001234 });
  check(formatNumber, { "1.00e-7": 1e-7, "1.00e+18": 9.999e17, "-Inf": -Infinity, NaN: Number.NaN });
  check(formatBytes, { "512 B": 512, "1 KiB": 1024, "1.5 GiB": 1.5 * 2 ** 30 });
  check(formatCount, { "0": -0.2, "1,340": 1339.6 });
});

test("durations use the unit that fits", () => {
  check(formatSeconds, { "0 s": 0, "250 ns": 2.5e-7, "1 ms": 0.0009999, "-1.5 s": -1.5, "1.5 min": 90 });
  check(formatSeconds, { "36 h": 129_600, "3 d": 259_200, "+Inf": Infinity });
});

test("a percentage is 0% or 100% only if it is exact", () => {
  check(formatPercent, {
    "0%": 0,
    "<0.01%": 1e-6,
    "12.3%": 0.1234,
    ">99.9%": 0.9999,
    "100%": 1,
    "+Inf": Infinity,
  });
});

test("missing values and plurals", () => {
  for (const value of [undefined, null, Number.NaN]) assert.equal(formatOptional(value, String), NO_VALUE);
  assert.equal(formatOptional(0, String), "0");
  assert.deepEqual([pluralize(1, "span"), pluralize(1340, "query", "queries")], ["1 span", "1,340 queries"]);
});

test("label sets look like selectors", () => {
  assert.equal(formatLabels({ __name__: "up" }), "up");
  assert.equal(formatLabels({ __name__: "up", job: 'a"' }), 'up{job="a\\""}');
  assert.equal(formatLabels({}), "{}");
});

test("clipping does not split a character", () => {
  assert.deepEqual([clip("abc", 3), clip("abcd", 3), clip("ab😀", 3)], ["abc", "abc…", "ab…"]);
});
