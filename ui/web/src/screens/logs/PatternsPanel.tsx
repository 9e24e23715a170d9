// The matching lines, grouped by the server into patterns, followed by the rare lines that the server omits.

import { type ReactElement, type ReactNode, useMemo } from "react";
import { nanosParams } from "../../api/logExport";
import { summarizePattern, toLogLevel } from "../../api/logs";
import type { SeriesPoint, VectorData } from "../../api/series";
import { type ApiQuery, useApi } from "../../api/useApi";
import { Sparkline } from "../../charts/Sparkline";
import { Toggle } from "../../components/Button";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { LEVEL_COLORS, LogLevelLabel } from "../../components/LogLevel";
import { QueryPanel } from "../../components/Panel";
import { FilterButtons } from "../../components/PropertyList";
import { NoResults } from "../../components/status";
import { escapeRegex, quote } from "../../lib/escape";
import { clip, formatCount, formatPercent, pluralize } from "../../lib/format";
import { chooseStepMs, msToNanos, type TimeRange } from "../../lib/time";
import { useTimeRange } from "../../state/timeRange";
import { setParams, useParam } from "../../state/url";
import { appendStage, LEVEL_FIELD, PATTERN_FIELD, rareLinesQuery } from "./logQueries";
import { showQuery } from "./viewState";

const MAX_STEPS = 60;
const MAX_RARE_PATTERNS = 200;
const SORT_PARAM = "pattern_sort";
const RAREST_FIRST = "Lines";
const MAX_PATTERN_LENGTH = 500;

interface LogPattern {
  pattern: string;
  level: string;
  /** The steps with lines, as their start in Unix seconds and their count. */
  samples: [number, number][];
  /** Whether the patterns API omits these lines. Their only sample is then the total. */
  isRare?: boolean;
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
  const { message, details } = summarizePattern(pattern);
  return (
    <span className="mono" title={clip(pattern, MAX_PATTERN_LENGTH)}>
      <WildcardText text={message} />{" "}
      <span className="secondary">
        <WildcardText text={details} />
      </span>
    </span>
  );
}

function WildcardText({ text }: { text: string }): ReactElement {
  return (
    <>
      {[...clip(text, MAX_PATTERN_LENGTH).matchAll(/<_>|(?:(?!<_>).)+/gs)].map(({ 0: part, index }) => (
        <span key={index} className={part === "<_>" ? "logs-wildcard" : undefined}>
          {part}
        </span>
      ))}
    </>
  );
}

function filterByPattern(query: string, { pattern, isRare }: LogPattern, isExcluded: boolean): void {
  // A rare pattern can contain text such as `<div>`, which a pattern filter rejects.
  const filter = isRare
    ? `~ ${quote(pattern.split("<_>").map(escapeRegex).join(".*"))}`
    : `> ${quote(pattern)}`;
  const stage = `${isExcluded ? "!" : "|"}${filter}`;

  // Excluding stays in this view, so that noisy patterns can be removed one after another.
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
      render: (row) =>
        !row.isRare && (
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

/** Counts the lines that match no pattern: those that occur once, and those beyond the server's 300 patterns. */
function useRareLines(
  query: string,
  range: TimeRange,
  patterns: ApiQuery<LogPattern[]>,
): ApiQuery<VectorData> {
  const known = patterns.isLoading ? undefined : patterns.response?.data.map(({ pattern }) => pattern);
  const rareQuery = known && rareLinesQuery(query, known, range.endMs - range.startMs, MAX_RARE_PATTERNS);
  const params = { query: rareQuery, time: msToNanos(range.endMs) };
  return useApi(known && { path: "/loki/api/v1/query", params, isForm: true });
}

function toRarePattern({ metric, value: [seconds, count] }: VectorData["result"][number]): LogPattern {
  const { [PATTERN_FIELD]: pattern = "", [LEVEL_FIELD]: level = "unknown" } = metric;
  return { pattern, level, samples: [[seconds, Number(count)]], isRare: true };
}

export default function PatternsPanel({
  query,
  viewSwitch,
}: {
  query: string;
  viewSwitch: ReactNode;
}): ReactElement {
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, MAX_STEPS);
  const patterns = useApi<LogPattern[]>({
    path: "/loki/api/v1/patterns",
    params: { query, ...nanosParams(range), step: `${stepMs / 1000}s` },
  });
  const rare = useRareLines(query, range, patterns);
  const rareRows = (!rare.isLoading && rare.response?.data.result.map(toRarePattern).toReversed()) || [];
  const rows = [...(patterns.response?.data ?? []), ...rareRows];
  const total = rows.reduce((sum, row) => sum + countLines(row), 0);
  const columns = useMemo(() => createColumns(query, total, range, stepMs), [query, total, range, stepMs]);

  const notes = [
    `${pluralize(rows.length, "pattern")} in ${pluralize(total, "line")}`,
    rareRows.length > 0 && `${formatCount(rareRows.length)} rare`,
    rareRows.length === MAX_RARE_PATTERNS && "Other rare patterns are omitted",
  ];
  const rarestFirst = (
    <Toggle
      isSelected={useParam(SORT_PARAM) === RAREST_FIRST}
      onChange={(isOn) => setParams({ [SORT_PARAM]: isOn ? RAREST_FIRST : undefined }, { replace: true })}
    >
      Rarest first
    </Toggle>
  );
  return (
    <QueryPanel
      title="Patterns"
      className="fill"
      isFlush
      note={rows.length > 0 && notes.filter(Boolean).join(" · ")}
      actions={
        <>
          {rarestFirst}
          {viewSwitch}
        </>
      }
      query={{ ...patterns, isLoading: patterns.isLoading || rare.isLoading }}
      supportingQueries={[rare]}
    >
      {() =>
        rows.length === 0 ? (
          <NoResults title="No patterns">No line matches the query in this time range.</NoResults>
        ) : (
          <DataTable
            label="Log patterns"
            columns={columns}
            rows={rows}
            rowKey={({ level, pattern, isRare }) => `${isRare} ${level} ${pattern}`}
            sortParam={SORT_PARAM}
            onRowAction={(row) => filterByPattern(query, row, false)}
          />
        )
      }
    </QueryPanel>
  );
}
