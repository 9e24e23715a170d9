// Compares charts with the same period a day or a week earlier. One URL parameter applies to all charts of a screen.

import { CalendarClock } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import type { ApiQuery } from "../api/useApi";
import { Select } from "../components/inputs";
import type { MenuAction } from "../components/Overlay";
import { seriesColor } from "../lib/colors";
import { DAY_MS, type TimeRange } from "../lib/time";
import { setParams, useParam } from "../state/url";
import type { ChartSeries } from "./chartTypes";

export interface Comparison {
  /** The value of the URL parameter. */
  value: string;
  name: string;
  offsetMs: number;
}

const COMPARISONS: readonly Comparison[] = [
  { value: "1d", name: "yesterday", offsetMs: DAY_MS },
  { value: "1w", name: "last week", offsetMs: 7 * DAY_MS },
];
const OPTIONS = [
  { value: "", label: "No comparison" },
  ...COMPARISONS.map(({ value, name }) => ({ value, label: `Compare with ${name}` })),
];

export function useComparison(): Comparison | undefined {
  const offset = useParam("offset");
  return COMPARISONS.find(({ value }) => value === offset);
}

export function earlierRange({ startMs, endMs }: TimeRange, { offsetMs }: Comparison): TimeRange {
  return { startMs: startMs - offsetMs, endMs: endMs - offsetMs };
}

/** Moves a series of the earlier period into the current one, as a dashed line. */
export function toEarlierSeries<T extends ChartSeries>(series: T, { name, offsetMs }: Comparison): T {
  return {
    ...series,
    name: `${series.name} (${name})`,
    points: series.points.map(([timeMs, value]) => [timeMs + offsetMs, value]),
    currentName: series.name,
    isDashed: true,
    fillOpacity: 0,
  };
}

/** Appends the series of an earlier period, in the colors of the current series with the same names. */
export function withEarlierSeries<T extends ChartSeries>(
  current: T[],
  earlier: T[],
  comparison: Comparison | undefined,
): T[] {
  if (!comparison) return current;

  const colors = new Map(current.map(({ name, color }) => [name, color]));
  const shifted = earlier
    .filter(({ points }) => points.length > 0)
    .map((line, index) => {
      const color = colors.get(line.name) ?? seriesColor(current.length + index);
      return toEarlierSeries({ ...line, color }, comparison);
    });
  return [...current, ...shifted];
}

export function describeMissingPeriod({ name }: Comparison): string {
  return `No data for the same period ${name}.`;
}

/** A note below a chart if the earlier period is loading, missing or incomplete. */
export function ComparisonStatus({
  query,
  hasData,
}: {
  query: ApiQuery<unknown>;
  hasData: boolean;
}): ReactNode {
  const comparison = useComparison();
  const problem = query.error?.message ?? query.response?.warnings[0];
  if (!comparison || (hasData && !problem)) return null;

  const absence = query.isLoading ? "Loading…" : describeMissingPeriod(comparison);
  const text = problem ? `Comparison with ${comparison.name}: ${problem}` : absence;
  return (
    <span className="chart-note truncate" title={text} aria-busy={query.isLoading}>
      {text}
    </span>
  );
}

export function ComparisonSelect(): ReactElement {
  const value = useComparison()?.value ?? "";
  return (
    <Select
      label="Compare with an earlier period"
      icon={CalendarClock}
      options={OPTIONS}
      value={value}
      onChange={(offset) => setParams({ offset })}
    />
  );
}

/** Returns the menu items that select another comparison than the current one. */
export function useComparisonActions(): MenuAction[] {
  const current = useComparison()?.value ?? "";
  return OPTIONS.filter(({ value }) => value !== current).map(({ value, label }) => ({
    label,
    icon: CalendarClock,
    run: () => setParams({ offset: value }),
  }));
}
