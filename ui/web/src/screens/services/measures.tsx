// The three measures of requests, as every table, chart and map node shows them.

import type { ReactElement } from "react";
import type { TableColumn } from "../../components/DataTable";
import type { ColorToken } from "../../lib/colors";
import {
  formatNumber,
  formatOptional,
  formatPercent,
  formatRate,
  formatSeconds,
  type ValueFormatter,
} from "../../lib/format";
import type { RequestStats } from "./health";
import type { TrafficSeries } from "./traffic";
import "./services.css";

export interface Measure {
  header: string;
  title: string;
  series: keyof TrafficSeries;
  color: ColorToken;
  format: ValueFormatter;
  /** Keeps a few errors from filling a sparkline. */
  minPeak?: number;
  read(stats: RequestStats): number | undefined;
}

export const RATE: Measure = {
  header: "Requests",
  title: "Request rate",
  series: "rate",
  color: "--series-0",
  // Rare requests would have too many digits per second.
  format: (rate) => (rate > 0 && rate < 0.01 ? `${formatNumber(rate * 3600)}/h` : formatRate(rate)),
  read: (stats) => stats.request_rate,
};

export const ERRORS: Measure = {
  header: "Errors",
  title: "Error ratio",
  series: "errorRatio",
  color: "--error",
  format: formatPercent,
  minPeak: 0.1,
  read: (stats) => stats.error_ratio,
};

export const LATENCY: Measure = {
  header: "p95",
  title: "p95 latency",
  series: "p95",
  color: "--series-3",
  format: formatSeconds,
  read: (stats) => stats.latency_seconds?.p95,
};

export const MEASURES = [RATE, ERRORS, LATENCY];

export function MeasureValue({ measure, stats }: { measure: Measure; stats: RequestStats }): ReactElement {
  const isAlarming = measure === ERRORS && stats.is_failing;
  return (
    <span className={`numeric ${isAlarming ? "text-error" : ""}`}>
      {formatOptional(measure.read(stats), measure.format)}
    </span>
  );
}

export function measureColumn(measure: Measure): TableColumn<RequestStats> {
  return {
    header: measure.header,
    width: "68px",
    isNumeric: true,
    sortValue: measure.read,
    render: (stats) => <MeasureValue measure={measure} stats={stats} />,
  };
}

/** Returns the columns of the measures that at least one row has. */
export function measureColumns(rows: readonly RequestStats[]): TableColumn<RequestStats>[] {
  return MEASURES.filter((measure) => rows.some((row) => measure.read(row) !== undefined)).map(measureColumn);
}

export function MeasureSummary({ stats }: { stats: RequestStats }): ReactElement {
  return (
    <dl className="measure-summary">
      {MEASURES.filter((measure) => measure.read(stats) !== undefined).map((measure) => (
        <div key={measure.series}>
          <dt className="secondary">{measure.title}</dt>
          <dd>
            <MeasureValue measure={measure} stats={stats} />
          </dd>
        </div>
      ))}
    </dl>
  );
}
