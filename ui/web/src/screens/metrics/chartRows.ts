// Combines the results of a chart's queries, and those of an earlier period, into one list of series.

import type { RangeQueryLanguage } from "../../api/series";
import type { ChartSeries } from "../../charts/chartTypes";
import { type Comparison, toEarlierSeries } from "../../charts/comparison";
import { seriesColor } from "../../lib/colors";
import { inferUnit, unitFormatter } from "../../query/units";
import type { LegendRow } from "./legend";

export interface ChartRow extends LegendRow, ChartSeries {
  query: string;
  /** The key by which the row is isolated. A series shares it with that of the earlier period. */
  isolationKey: string;
  /** The time by which the points of an earlier period were moved. */
  offsetMs?: number;
}

export interface ChartQueries {
  language: RangeQueryLanguage;
  queries: readonly string[];
  /** The number of the first query on the screen. */
  firstNumber: number;
}

export interface QueryRows {
  /** The index in `ChartQueries.queries`. */
  position: number;
  current: readonly LegendRow[];
  earlier: readonly LegendRow[];
  comparison: Comparison | undefined;
}

/** Appends the rows of one query. It uses the right axis if its unit differs from that of the first query. */
export function appendRows(previous: readonly ChartRow[], chart: ChartQueries, rows: QueryRows): ChartRow[] {
  const { language, queries, firstNumber } = chart;
  const { position, current, earlier, comparison } = rows;
  const query = queries[position] ?? "";
  const unit = inferUnit(language, query);
  const isOnRightAxis = unit !== inferUnit(language, queries[0] ?? "");
  const usedColors = new Set(previous.map(({ isolationKey }) => isolationKey)).size;

  function toRow(row: LegendRow, index: number): ChartRow {
    const key = position === 0 ? row.key : `${position}:${row.key}`;
    const keepsColor = queries.length === 1 && index < current.length;
    return {
      ...row,
      key,
      isolationKey: key,
      name: queries.length === 1 ? row.name : `Query ${firstNumber + position}: ${row.name}`,
      color: keepsColor ? row.color : seriesColor(usedColors + index),
      query,
      formatValue: unitFormatter(unit),
      isOnRightAxis,
    };
  }

  if (!comparison) return [...previous, ...current.map(toRow)];

  // Each earlier series follows its current one, and has its name and color. Series that have ended come last.
  const earlierByKey = new Map(earlier.map((row) => [row.key, row]));
  const currentKeys = new Set(current.map(({ key }) => key));
  const ended = earlier.filter(({ key }) => !currentKeys.has(key));
  const paired = [...current, ...ended].flatMap((row, index) => {
    const own = currentKeys.has(row.key) ? [toRow(row, index)] : [];
    const past = earlierByKey.get(row.key);
    if (!past) return own;

    const shifted = toEarlierSeries(toRow({ ...past, name: row.name, color: row.color }, index), comparison);
    return [...own, { ...shifted, key: `earlier:${shifted.key}`, offsetMs: comparison.offsetMs }];
  });
  return [...previous, ...paired];
}
