// A chart of time series.

import { type ReactElement, useMemo } from "react";
import { formatNumber } from "../lib/format";
import { clamp } from "../lib/numbers";
import { setTimeRange } from "../state/timeRange";
import { setParams, useParamList } from "../state/url";
import { axisPosition, valueFraction } from "./axes";
import { ChartDots } from "./ChartDots";
import { ChartFrame, type ChartView } from "./ChartFrame";
import { ChartLegend } from "./ChartLegend";
import { positionStyle } from "./ChartTooltip";
import type { ChartSeries, TimeChartProps } from "./chartTypes";
import { ComparisonStatus } from "./comparison";
import { columnRange, columnTime, type GridCell, rankColumn } from "./grid";
import { Plot } from "./Plot";
import { LineHighlight, SeriesValues } from "./SeriesCursor";
import { drawSeries, isBar, type SeriesDrawing } from "./seriesDrawing";

/** The share of the height that is left for the plot above a full legend. */
const MIN_PLOT_SHARE = 0.65;

/** All charts share a crosshair, and dragging selects a time range. */
export function TimeChart(props: TimeChartProps): ReactElement {
  return (
    <ChartFrame {...props} getSeries={() => props.series}>
      {(view) => <SeriesPlot {...props} {...view} />}
    </ChartFrame>
  );
}

function useDrawing(props: TimeChartProps & ChartView, series: readonly ChartSeries[]): SeriesDrawing {
  const { stepMs, kind, formatValue, threshold, bounds, logBase, rightAxis, band, dots, legend } = props;
  const { startMs, endMs } = props.range;
  const hasTableBelow = props.hasLegend && !!legend?.columns?.length && !legend.isBeside;
  const height = props.height * (hasTableBelow ? MIN_PLOT_SHARE : 1);

  return useMemo(() => {
    const axes = { formatValue, bounds, logBase, rightAxis };
    return drawSeries({
      ...axes,
      series,
      range: { startMs, endMs },
      stepMs,
      kind,
      height,
      threshold,
      band,
      dots,
    });
  }, [
    series,
    startMs,
    endMs,
    stepMs,
    kind,
    height,
    formatValue,
    threshold,
    bounds,
    logBase,
    rightAxis,
    band,
    dots,
  ]);
}

function SeriesPlot(props: TimeChartProps & ChartView): ReactElement {
  const { label, kind, height, formatValue = formatNumber, rightAxis, threshold, dots, legend } = props;
  const { onPointAction, onRangeSelect = setTimeRange, earlierQuery, closeFullScreen } = props;
  const [isolatedName, toggleIsolated] = useIsolatedName(props);
  const series = useMemo(() => {
    const visible = props.series.filter(({ hiddenFrom }) => !hiddenFrom?.plot);
    if (isolatedName === undefined) return visible;
    return visible.filter(({ name, currentName = name }) => currentName === isolatedName);
  }, [isolatedName, props.series]);
  const drawing = useDrawing(props, series);
  const { axis, grid } = drawing;
  const hasComparison = props.series.some(({ currentName }) => currentName !== undefined);
  const hasLegend = props.hasLegend ?? (earlierQuery && hasComparison);

  function act({ column, row }: GridCell): void {
    const target = series[row];
    if (!target) return;

    // The full screen view would cover the result of the action.
    closeFullScreen?.();
    onPointAction?.(props.series.indexOf(target), columnTime(grid, column));
  }

  function zoom(from: GridCell, to: GridCell): void {
    const range = columnRange(grid, from.column, to.column);
    if (range.endMs > range.startMs) onRangeSelect(range);
  }

  const thresholdFraction = valueFraction(axis, axisPosition(axis, threshold ?? Number.NaN));
  return (
    <div className={`chart ${hasLegend && legend?.isBeside ? "beside" : ""}`} style={{ height }}>
      <Plot
        label={label}
        drawing={drawing}
        markers={props.markers}
        valueAt={({ column, row }) => drawing.tops[row]?.[column] ?? undefined}
        rowAt={(column, value) => seriesAt(drawing, column, value)}
        rowAbove={(cell, offset) => seriesAbove(drawing, cell, offset)}
        onAction={onPointAction && act}
        onSelect={zoom}
        renderHighlight={(cell) =>
          !isBar(kind, series[cell.row]) && <LineHighlight {...{ drawing, series, cell }} />
        }
        renderTooltip={(cell) =>
          !cell.anchor && <SeriesValues {...{ drawing, series, cell, formatValue, rightAxis }} />
        }
      >
        {threshold !== undefined && Number.isFinite(threshold) && (
          <div className="chart-threshold" style={positionStyle(0, thresholdFraction)}>
            <span className={thresholdFraction > 0.5 ? "above" : undefined}>
              Threshold {formatValue(threshold)}
            </span>
          </div>
        )}
        {dots && <ChartDots dots={dots} drawing={drawing} />}
      </Plot>
      {hasLegend && (
        <ChartLegend
          {...legend}
          series={props.series}
          isolatedName={isolatedName}
          onToggle={toggleIsolated}
        />
      )}
      {earlierQuery && <ComparisonStatus query={earlierQuery} hasData={hasComparison} />}
    </div>
  );
}

/** Returns the name of the series that a click in the legend has isolated. The URL has one entry per chart. */
function useIsolatedName({
  label,
  series,
  legend,
}: TimeChartProps): [string | undefined, (name: string) => void] {
  const param = legend?.isolationParam ?? "legend";
  const prefix = legend?.isolationParam ? "" : `${label}: `;
  const entries = useParamList(param);
  const names = series.map(({ name, currentName = name }) => currentName);
  const isolatedName = names.find((name) => entries.includes(prefix + name));

  function toggle(name: string): void {
    const others = entries.filter((entry) => !entry.startsWith(prefix));
    setParams({ [param]: name === isolatedName ? others : [...others, prefix + name] });
  }

  return [isolatedName, toggle];
}

/** Returns the bar that contains a value or the nearest line, or -1 if the column is empty. */
function seriesAt({ grid, tops }: SeriesDrawing, column: number, target: number): number {
  const ranked = rankColumn(tops, column);
  if (grid.isBinned) return (ranked.findLast(({ value }) => value >= target) ?? ranked[0])?.row ?? -1;
  return ranked.sort((a, b) => Math.abs(a.value - target) - Math.abs(b.value - target))[0]?.row ?? -1;
}

function seriesAbove({ tops }: SeriesDrawing, { column, row }: GridCell, offset: number): number {
  const ranked = rankColumn(tops, column);
  const rank = ranked.findIndex((entry) => entry.row === row);
  return ranked[clamp(rank - offset, 0, ranked.length - 1)]?.row ?? -1;
}
