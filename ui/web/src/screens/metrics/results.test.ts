// Tests how responses become a legend, a heatmap and overlays.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { TimeSeries } from "../../api/series";
import { serviceColor } from "../../lib/colors";
import { type HistogramSeries, toHeatmapRows } from "./buckets";
import { buildLegend, omitLabelNames, selectExtremes } from "./legend";
import { type ExemplarSeries, selectExemplars, usualRange } from "./overlays";

function series(labels: Record<string, string>, ...values: number[]): TimeSeries {
  return { labels, points: values.map((value, index) => [index, value]) };
}

test("the legend omits shared labels and ignores NaN", () => {
  const result = [
    series({ __name__: "up", job: "a", pod: "1" }, 4, 2, Number.NaN),
    series({ __name__: "up", job: "a" }),
  ];
  const { rows, sharedLabels } = buildLegend(result, "query");
  assert.deepEqual(sharedLabels, { __name__: "up", job: "a" });
  assert.deepEqual(
    rows.map(({ name, last, min, mean, max }) => [name, last, min, mean, max]),
    [
      ['pod="1"', 2, 2, 3, 4],
      ["{}", undefined, undefined, undefined, undefined],
    ],
  );
  assert.equal(buildLegend([series({})], "query").rows[0]?.name, "query");
});

test("services keep their colors, unless two would share one", () => {
  const names = [..."abcdefghijklmnopq"];
  const pairs = names.flatMap((first, index) => names.slice(index + 1).map((second) => [first, second]));
  // Seventeen names have sixteen colors, so at least one pair collides.
  for (const [first = "", second = ""] of pairs) {
    const [a, b] = buildLegend([series({ service: first }), series({ service: second })], "").rows;
    assert.equal(a?.color, serviceColor(first));
    assert.notEqual(b?.color, a?.color);
  }
});

test("sixteen series have different colors", () => {
  const { rows } = buildLegend(
    [..."abcdefghijklmnop"].map((job) => series({ job })),
    "",
  );
  assert.equal(new Set(rows.map(({ color }) => color)).size, 16);
});

test("a shortened name keeps the values of its labels", () => {
  assert.equal(
    omitLabelNames('Query 2: up{code="200", route="/a?b=\\"c\\""}'),
    'Query 2: up{200, /a?b=\\"c\\"}',
  );
});

test("cumulative buckets become counts in numeric order", () => {
  const bucket = (le: string, count: string): HistogramSeries => ({ metric: { le }, values: [[1, count]] });
  assert.deepEqual(toHeatmapRows([bucket("+Inf", "9"), bucket("10", "7"), bucket("2", "3")]), [
    { lower: 0, upper: 2, points: [[1000, 3]] },
    { lower: 2, upper: 10, points: [[1000, 4]] },
    { lower: 10, upper: Number.POSITIVE_INFINITY, points: [[1000, 2]] },
  ]);
});

test("many native buckets are merged without losing observations", () => {
  const buckets = Array.from({ length: 100 }, (_, index): [number, string, string, string] => [
    0,
    `${index}`,
    `${index + 1}`,
    "2",
  ]);
  const rows = toHeatmapRows([{ metric: {}, histograms: [[1, { buckets }]] }]);
  assert.deepEqual(rows[0], { lower: 0, upper: 3, points: [[1000, 6]] });
  assert.deepEqual(rows.at(-1), { lower: 99, upper: 100, points: [[1000, 2]] });
});

test("of close exemplars, the largest typical one and the largest outlier of the shown series remain", () => {
  const exemplar = (job: string, value: string): ExemplarSeries => ({
    seriesLabels: { job, le: "1" },
    exemplars: [{ labels: { traceID: job + value }, value, timestamp: 1 }],
  });
  const data = [exemplar("a", "2"), exemplar("a", "1"), exemplar("b", "3"), exemplar("a", "9")];
  const selected = selectExemplars(data, [series({ job: "a" })], { startMs: 0, endMs: 60_000 }, 5);
  assert.deepEqual(
    selected.map(({ traceId }) => traceId),
    ["a2", "a9"],
  );
});

test("the usual range belongs to the same labels and stays above zero", () => {
  const [medians, deviations] = [
    [series({ job: "b" }, 99), series({ job: "a" }, 10)],
    [series({ job: "a" }, 3)],
  ];
  assert.deepEqual(usualRange(series({ __name__: "up", job: "a" }, 1), medians, deviations), {
    lower: [[0, 0]],
    upper: [[0, 22]],
  });
  assert.equal(usualRange(series({ job: "c" }, 1), medians, deviations), undefined);
});

test("series are ranked by their extremes before they are limited", () => {
  const values = [[Number.NaN], [1, 1], [1, 9], [0, 1], [2, 2]];
  const all = values.map((row, id) => ({
    labels: { id: String(id) },
    points: row.map((value, timeMs) => [timeMs, value] as const),
  }));
  assert.deepEqual(selectExtremes(all, "highest", 2), [all[2], all[4]]);
  assert.deepEqual(selectExtremes(all, "lowest", 1), [all[3]]);
});
