// A chart of time series.

import { type ReactElement, type ReactNode, useMemo } from "react";
import { Swatch } from "../components/status";
import { cssColor } from "../lib/colors";
import { formatCount, formatNumber, type ValueFormatter } from "../lib/format";
import { clamp } from "../lib/numbers";
import { setTimeRange } from "../state/timeRange";
import { setParams, useParamList } from "../state/url";
import { timeFraction, valueFraction } from "./axes";
import { ChartDots } from "./ChartDots";
import { positionStyle, TooltipRow } from "./ChartTooltip";
import type { ChartSeries, TimeChartProps } from "./chartTypes";
import { columnRange, columnTime, type GridCell, rankColumn } from "./grid";
import { Plot } from "./Plot";
import { drawSeries, type SeriesDrawing } from "./seriesDrawing";

const MAX_TOOLTIP_SERIES = 8;

/** All charts share a crosshair, and dragging selects a time range. */
export function TimeChart(props: TimeChartProps): ReactElement {
  const {
    label,
    stepMs,
    kind,
    height = 160,
    formatValue = formatNumber,
    threshold,
    bounds,
    band,
    dots,
    onPointAction,
    onRangeSelect = setTimeRange,
  } = props;
  const { startMs, endMs } = props.range;
  const [isolated, toggleIsolated] = useIsolatedSeries(label, props.series);
  const series = useMemo(() => (isolated ? [isolated] : props.series), [isolated, props.series]);
  const drawing = useMemo(
    () =>
      drawSeries({
        series,
        range: { startMs, endMs },
        stepMs,
        kind,
        height,
        formatValue,
        threshold,
        bounds,
        band,
        dots,
      }),
    [series, startMs, endMs, stepMs, kind, height, formatValue, threshold, bounds, band, dots],
  );
  function act({ column, row }: GridCell): void {
    const target = series[row];
    if (target) onPointAction?.(props.series.indexOf(target), columnTime(drawing.grid, column));
  }
  function zoom(from: GridCell, to: GridCell): void {
    const range = columnRange(drawing.grid, from.column, to.column);
    if (range.endMs > range.startMs) onRangeSelect(range);
  }
  return (
    <div className="chart" style={{ height }}>
      <Plot
        label={label}
        drawing={drawing}
        markers={props.markers}
        valueAt={({ column, row }) => drawing.tops[row]?.[column] ?? undefined}
        rowAt={(column, value) => seriesAt(drawing, column, value)}
        rowAbove={(cell, offset) => seriesAbove(drawing, cell, offset)}
        onAction={onPointAction && act}
        onSelect={zoom}
        renderHighlight={(cell) => kind !== "bars" && <LineHighlight {...{ drawing, series, cell }} />}
        renderTooltip={(cell) => !cell.anchor && <SeriesValues {...{ drawing, series, cell, formatValue }} />}
      >
        {threshold !== undefined && Number.isFinite(threshold) && (
          <div className="chart-threshold" style={positionStyle(0, valueFraction(drawing.axis, threshold))}>
            <span>Threshold {formatValue(threshold)}</span>
          </div>
        )}
        {dots && <ChartDots dots={dots} drawing={drawing} />}
      </Plot>
      {props.hasLegend && (
        <div className="chart-legend">
          {props.series.map((item) => (
            <button
              key={item.name}
              type="button"
              aria-pressed={item === isolated}
              onClick={() => toggleIsolated(item)}
            >
              <Swatch color={item.color} />
              <span className="truncate">{item.name}</span>
            </button>
          ))}
        </div>
      )}
    </div>
  );
}

/** Returns the series that a click in the legend has isolated. The URL has one entry per chart. */
function useIsolatedSeries(
  chart: string,
  series: readonly ChartSeries[],
): [ChartSeries | undefined, (item: ChartSeries) => void] {
  const entries = useParamList("legend");
  const isolated = series.find(({ name }) => entries.includes(`${chart}: ${name}`));
  function toggle(item: ChartSeries): void {
    const others = entries.filter((entry) => !entry.startsWith(`${chart}: `));
    setParams({ legend: item === isolated ? others : [...others, `${chart}: ${item.name}`] });
  }
  return [isolated, toggle];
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

interface CursorProps {
  drawing: SeriesDrawing;
  series: readonly ChartSeries[];
  cell: GridCell;
}

/** Marks the point at the cursor, and traces its line so that it stands out among lines of the same color. */
function LineHighlight({ drawing, series, cell }: CursorProps): ReactNode {
  const { grid, axis } = drawing;
  const [values = [], color] = [drawing.tops[cell.row], series[cell.row]?.color];
  const point = values[cell.column];
  if (typeof point !== "number" || !color) return null;
  const locate = (column: number, value: number): [x: number, y: number] => [
    timeFraction(grid, columnTime(grid, column)),
    valueFraction(axis, value),
  ];
  const path = values.map((value, column) =>
    value === null ? "" : `${typeof values[column - 1] === "number" ? "L" : "M"}${locate(column, value)}`,
  );
  return (
    <div className="chart-highlight" style={{ color: cssColor(color) }}>
      {series.length > 1 && (
        <svg viewBox="0 0 1 1" preserveAspectRatio="none" aria-hidden>
          <path d={path.join("")} />
        </svg>
      )}
      <span style={positionStyle(...locate(cell.column, point))} />
    </div>
  );
}

/** Lists the series around the one at the cursor. */
function SeriesValues({
  drawing,
  series,
  cell,
  formatValue,
}: CursorProps & { formatValue: ValueFormatter }): ReactElement {
  const ranked = rankColumn(drawing.tops, cell.column);
  const rank = ranked.findIndex(({ row }) => row === cell.row);
  const first = clamp(rank - MAX_TOOLTIP_SERIES / 2, 0, ranked.length - MAX_TOOLTIP_SERIES);
  const shown = ranked.slice(first, first + MAX_TOOLTIP_SERIES);
  const [upper, lower] = drawing.bandEdges.map((edge) => edge[cell.column]);
  return (
    <>
      {shown.map(({ row }) => (
        <TooltipRow
          key={row}
          name={series[row]?.name ?? ""}
          color={series[row]?.color}
          value={formatValue(drawing.values[row]?.[cell.column] ?? 0)}
          isActive={row === cell.row}
        />
      ))}
      {ranked.length === 0 && "No data"}
      {ranked.length > shown.length && `${formatCount(ranked.length - shown.length)} more series`}
      {typeof lower === "number" && typeof upper === "number" && (
        <TooltipRow
          name="Usual range"
          color="--neutral-fill"
          value={`${formatValue(lower)} – ${formatValue(upper)}`}
        />
      )}
    </>
  );
}
