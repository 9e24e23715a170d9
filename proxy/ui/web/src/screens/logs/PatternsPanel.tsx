// The matching lines, grouped by the server into patterns.

import { type ReactElement, type ReactNode, useMemo } from "react";
import { nanosParams } from "../../api/logExport";
import { toLogLevel } from "../../api/logs";
import type { SeriesPoint } from "../../api/series";
import { useApi } from "../../api/useApi";
import { Sparkline } from "../../charts/Sparkline";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { LEVEL_COLORS, LogLevelLabel } from "../../components/LogLevel";
import { QueryPanel } from "../../components/Panel";
import { FilterButtons } from "../../components/PropertyList";
import { NoResults } from "../../components/status";
import { quote } from "../../lib/escape";
import { clip, formatCount, formatPercent, pluralize } from "../../lib/format";
import { chooseStepMs, type TimeRange } from "../../lib/time";
import { useTimeRange } from "../../state/timeRange";
import { appendStage } from "./logQueries";
import { showQuery } from "./viewState";

const MAX_STEPS = 60;
/** The server's limit. */
const MAX_PATTERNS = 300;
const MAX_PATTERN_LENGTH = 500;

interface LogPattern {
  pattern: string;
  level: string;
  /** The steps with lines, as their start in Unix seconds and their count. */
  samples: [number, number][];
}

function countLines({ samples }: LogPattern): number {
  return samples.reduce((sum, [, count]) => sum + count, 0);
}

/** Returns a point for every step, including those without lines. */
function toPoints({ samples }: LogPattern, { startMs, endMs }: TimeRange, stepMs: number): SeriesPoint[] {
  const counts = new Map(samples.map(([seconds, count]) => [Math.floor((seconds * 1000) / stepMs), count]));
  const first = Math.floor(startMs / stepMs);
  return Array.from({ length: Math.ceil(endMs / stepMs) - first }, (_, index) => [
    Math.min(endMs, (first + index + 1) * stepMs),
    counts.get(first + index) ?? 0,
  ]);
}

function PatternText({ pattern }: { pattern: string }): ReactElement {
  const text = clip(pattern, MAX_PATTERN_LENGTH);
  return (
    <span className="mono" title={text}>
      {[...text.matchAll(/<_>|(?:(?!<_>).)+/gs)].map(({ 0: part, index }) => (
        <span key={index} className={part === "<_>" ? "logs-wildcard" : undefined}>
          {part}
        </span>
      ))}
    </span>
  );
}

function filterByPattern(query: string, { pattern }: LogPattern, isExcluded: boolean): void {
  // Excluding stays in this view, so that noisy patterns can be removed one after another.
  const stage = `${isExcluded ? "!>" : "|>"} ${quote(pattern)}`;
  showQuery(appendStage(query, stage), isExcluded ? {} : { view: undefined });
}

function createColumns(
  query: string,
  total: number,
  range: TimeRange,
  stepMs: number,
): TableColumn<LogPattern>[] {
  return [
    {
      header: "Lines",
      width: "64px",
      isNumeric: true,
      sortValue: countLines,
      render: (row) => formatCount(countLines(row)),
    },
    {
      header: "Share",
      width: "56px",
      isNumeric: true,
      isOptional: true,
      render: (row) => formatPercent(countLines(row) / total),
    },
    {
      header: "Trend",
      width: "120px",
      isOptional: true,
      render: (row) => (
        <Sparkline
          points={toPoints(row, range, stepMs)}
          range={range}
          stepMs={stepMs}
          color={LEVEL_COLORS[toLogLevel(row.level)]}
        />
      ),
    },
    {
      header: "Level",
      width: "56px",
      sortValue: ({ level }) => level,
      render: ({ level }) => <LogLevelLabel level={level} />,
    },
    {
      header: "Pattern",
      width: "minmax(160px, 1fr)",
      render: ({ pattern }) => <PatternText pattern={pattern} />,
    },
    {
      header: "Filter",
      width: "40px",
      render: (row) => (
        <span className="logs-pattern-actions">
          <FilterButtons
            subject="pattern"
            onFilter={(isExcluded) => filterByPattern(query, row, isExcluded)}
          />
        </span>
      ),
    },
  ];
}

export function PatternsPanel({ query, viewSwitch }: { query: string; viewSwitch: ReactNode }): ReactElement {
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, MAX_STEPS);
  const patterns = useApi<LogPattern[]>({
    path: "/loki/api/v1/patterns",
    params: { query, ...nanosParams(range), step: `${stepMs / 1000}s` },
  });
  const rows = patterns.response?.data;
  const total = rows?.reduce((sum, row) => sum + countLines(row), 0) ?? 0;
  const columns = useMemo(() => createColumns(query, total, range, stepMs), [query, total, range, stepMs]);
  const prefix = rows?.length === MAX_PATTERNS ? "The most frequent " : "";
  return (
    <QueryPanel
      title="Patterns"
      className="fill"
      isFlush
      note={rows && `${prefix}${pluralize(rows.length, "pattern")} in ${pluralize(total, "line")}`}
      actions={viewSwitch}
      query={patterns}
    >
      {(data) =>
        data.length === 0 ? (
          <NoResults title="No patterns">A pattern needs at least two similar lines.</NoResults>
        ) : (
          <DataTable
            label="Log patterns"
            columns={columns}
            rows={data}
            rowKey={({ level, pattern }) => `${level} ${pattern}`}
            sortParam="pattern_sort"
            onRowAction={(row) => filterByPattern(query, row, false)}
          />
        )
      }
    </QueryPanel>
  );
}
