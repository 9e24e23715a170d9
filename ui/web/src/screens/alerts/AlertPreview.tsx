// Shows when an alerting rule would have fired in the last week.

import { type ReactElement, useMemo, useState } from "react";
import {
  type RangeQueryData,
  type RangeQueryLanguage,
  rangeQueryRequest,
  toTimeSeries,
} from "../../api/series";
import { filterWarnings, useApiOnce } from "../../api/useApi";
import type { ChartSeries } from "../../charts/chartTypes";
import { TimeChart } from "../../charts/TimeChart";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { QueryResult } from "../../components/Panel";
import { Section } from "../../components/Section";
import { formatCount, formatSeconds, pluralize } from "../../lib/format";
import { DAY_MS, formatDateTime, HOUR_MS, type TimeRange } from "../../lib/time";
import { useDebounced } from "../../lib/useDebounced";
import { useTimeZone } from "../../state/timeRange";
import { describeLabels } from "../metrics/legend";
import { TRUNCATION_WARNING } from "../metrics/useSeries";
import { type AlertTiming, findFiringPeriods } from "./ruleFields";
import { PREVIEW_DELAY_MS } from "./useRecentSeries";

const PREVIEW_HOURS = 7 * 24;
const MAX_SERIES = 100;

interface FiringPeriod extends TimeRange {
  series: string;
}

interface AlertPreviewProps extends AlertTiming {
  language: RangeQueryLanguage;
  /** An empty string while the form is incomplete. */
  expression: string;
}

export function AlertPreview({
  language,
  expression,
  stepMs,
  forMs,
  keepFiringMs,
}: AlertPreviewProps): ReactElement {
  // The range is fixed, so that a refresh of the screen does not repeat this long query.
  const [range] = useState(() => ({ startMs: Date.now() - 7 * DAY_MS, endMs: Date.now() }));
  const settled = useDebounced(expression, PREVIEW_DELAY_MS);
  // The last step must be the present, because a new series has no earlier samples.
  const { path, params } = rangeQueryRequest(language, settled, range, stepMs, 1000);
  const limit = language === "promql" ? MAX_SERIES : undefined;
  const query = useApiOnce<RangeQueryData>(settled ? { path, params: { ...params, limit } } : undefined);
  const isTruncated = query.response?.warnings.includes(TRUNCATION_WARNING);

  const data = query.response?.data;
  const periods = useMemo(() => {
    const all = (data ? toTimeSeries(data) : []).flatMap(({ labels, points }) => {
      const series = describeLabels(labels);
      return findFiringPeriods(points, { stepMs, forMs, keepFiringMs }).map((period) => ({
        ...period,
        series,
      }));
    });
    return all.sort((a, b) => b.startMs - a.startMs);
  }, [data, stepMs, forMs, keepFiringMs]);

  const shown = filterWarnings(query, (text) => text !== TRUNCATION_WARNING);
  const outcome =
    periods.length > 0 ? `Would have fired ${pluralize(periods.length, "time")}` : "Would not have fired";
  return (
    <Section title="Preview">
      {!settled && <p className="secondary">Complete the condition to see when it would have fired.</p>}
      <QueryResult
        query={{ ...shown, isLoading: query.isLoading || settled !== expression }}
        skeletonHeight={24}
      >
        {() => (
          <div className="section">
            <p role="status">
              {outcome} in the last 7 days, evaluated every {formatSeconds(stepMs / 1000)}.
              {isTruncated && (
                <strong> This covers only the first {MAX_SERIES} series that met the condition.</strong>
              )}
            </p>
            {periods.length > 0 && <FiringHistory periods={periods} range={range} />}
          </div>
        )}
      </QueryResult>
    </Section>
  );
}

/** Counts the periods that overlap each hour. */
function toHourlySeries(periods: readonly FiringPeriod[], range: TimeRange): ChartSeries[] {
  const points = Array.from({ length: PREVIEW_HOURS }, (_, hour) => {
    const timeMs = range.startMs + (hour + 1) * HOUR_MS;
    const firing = periods.filter(({ startMs, endMs }) => startMs <= timeMs && endMs > timeMs - HOUR_MS);
    return [timeMs, firing.length] as const;
  });
  return [{ name: "Firing alerts", color: "--error", points }];
}

function FiringHistory({
  periods,
  range,
}: {
  periods: readonly FiringPeriod[];
  range: TimeRange;
}): ReactElement {
  const timeZone = useTimeZone();
  const series = useMemo(() => toHourlySeries(periods, range), [periods, range]);
  const columns: TableColumn<FiringPeriod>[] = [
    textColumn("Fired at", "148px", ({ startMs }) => formatDateTime(startMs, timeZone)),
    {
      header: "Duration",
      width: "72px",
      render: ({ startMs, endMs }) =>
        endMs > range.endMs ? "Ongoing" : formatSeconds((endMs - startMs) / 1000),
    },
    textColumn("Series", "minmax(96px, 1fr)", (period) => period.series),
  ];
  return (
    <>
      <TimeChart
        label="Firing alerts per hour"
        kind="bars"
        {...{ series, range, stepMs: HOUR_MS, height: 88, formatValue: formatCount }}
        // By default, a drag would zoom the screen behind the dialog.
        onRangeSelect={() => undefined}
      />
      <DataTable
        label="Firing periods"
        columns={columns}
        rows={periods}
        rowKey={(period) => `${period.startMs} ${period.series}`}
        sortParam="preview_sort"
        maxHeight={5 * 28}
      />
    </>
  );
}
