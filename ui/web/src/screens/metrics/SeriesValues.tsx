// The series of a panel, as a graph with its legend or as a table.

import { type ReactElement, useMemo } from "react";
import type { RangeQueryLanguage } from "../../api/series";
import { useChangeMarkers } from "../../charts/changeMarkers";
import type { AxisOptions } from "../../charts/chartTypes";
import { TimeChart } from "../../charts/TimeChart";
import { useElementSize } from "../../lib/useElementSize";
import { findSelectors } from "../../query/promql";
import { openRelated } from "../../related/relatedLink";
import { useParam } from "../../state/url";
import type { ChartRow } from "./chartRows";
import { LegendCaption } from "./LegendCaption";
import { LegendTable } from "./LegendTable";
import { findService } from "./legend";
import { panelParam, setOption } from "./panelParams";
import type { ChartData } from "./SeriesLoader";
import type { GraphOverlays } from "./useOverlays";

export const SIZES = {
  full: { chart: 360, legend: undefined, table: undefined },
  compact: { chart: 200, legend: 154, table: 322 },
};
const STACK_OPACITY = 0.3;

export interface SeriesValuesProps {
  data: ChartData;
  index: number;
  isCompact: boolean;
  isGraph: boolean;
  isolated: ChartRow | undefined;
  shown: readonly ChartRow[];
  overlays: GraphOverlays;
  /** Called before the Related panel opens. */
  onOpenRelated?(): void;
}

/** Returns the options of one axis. It shows plain numbers if its series have different units. */
function axisOptions(rows: readonly ChartRow[], isRight: boolean, isLogarithmic: boolean): AxisOptions {
  const formats = new Set(rows.filter((row) => row.isOnRightAxis === isRight).map((row) => row.formatValue));
  return {
    formatValue: formats.size === 1 ? [...formats][0] : undefined,
    logBase: isLogarithmic ? 10 : undefined,
  };
}

function toStacked(row: ChartRow): ChartRow {
  return { ...row, stack: "all", fillOpacity: row.fillOpacity ?? STACK_OPACITY };
}

export function SeriesValues(props: SeriesValuesProps): ReactElement {
  const { data, index, isCompact, isGraph, isolated, shown, overlays, onOpenRelated } = props;
  const [{ source, legend }] = data.results;
  const { language, range, stepMs } = source;
  const sizes = SIZES[isCompact ? "compact" : "full"];
  const [graphRef, graphSize] = useElementSize();
  const markers = useChangeMarkers(range);

  const isStacked = useParam(panelParam("stack", index)) === "on";
  const isLogarithmic = useParam(panelParam("log_scale", index)) === "on";
  const graph = useMemo(
    () => ({
      series: isStacked ? shown.map(toStacked) : shown,
      ...axisOptions(shown, false, isLogarithmic),
      rightAxis: axisOptions(shown, true, isLogarithmic),
    }),
    [shown, isStacked, isLogarithmic],
  );

  function toggleIsolated({ isolationKey }: ChartRow): void {
    setOption("series", index, isolationKey === isolated?.isolationKey ? undefined : isolationKey);
  }

  function showRelated(row: ChartRow | undefined, timeMs: number | undefined): void {
    onOpenRelated?.();
    if (row) openRelatedData(language, row, timeMs && timeMs - (row.offsetMs ?? 0));
  }

  // Label columns would not distinguish queries or periods.
  const hasLabelColumns = !isGraph && data.results.length === 1 && data.earlierResults.length === 0;
  return (
    <>
      {isGraph && (
        <div ref={graphRef} className="metrics-graph" style={{ flexBasis: sizes.chart }}>
          {graphSize.height > 0 && (
            <TimeChart
              label="Graph"
              height={graphSize.height}
              hasMenu={false}
              onPointAction={(row, timeMs) => showRelated(shown[row], timeMs)}
              {...{ ...graph, range, stepMs, markers, dots: overlays.dots, band: overlays.band }}
            />
          )}
        </div>
      )}
      <LegendCaption {...{ data, index, overlays, isGraph, isolated }} />
      <LegendTable
        rows={data.rows}
        labelNames={hasLabelColumns ? legend.distinctNames : undefined}
        isolatedKey={isolated?.isolationKey}
        sortParam={panelParam("series_sort", index)}
        maxHeight={isGraph ? sizes.legend : sizes.table}
        onRowAction={isGraph ? toggleIsolated : (row) => showRelated(row, row.points.at(-1)?.[0])}
      />
    </>
  );
}

function openRelatedData(language: RangeQueryLanguage, row: ChartRow, timeMs: number | undefined): void {
  // An aggregation drops the labels that the query matches, although they still describe its result.
  const selectors = language === "traceql" ? [] : findSelectors(row.query);
  const matched = selectors.find(({ labels }) => Object.keys(labels)[0])?.labels;
  const labels = { ...matched, ...row.labels };
  const service = language === "traceql" && findService(labels);
  openRelated(
    language === "logql" ? { log: labels, timeMs } : { series: service ? { service } : labels, timeMs },
  );
}
