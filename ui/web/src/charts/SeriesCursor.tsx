// The highlight and the tooltip for the cursor of a time chart.

import type { ReactElement, ReactNode } from "react";
import { cssColor } from "../lib/colors";
import { formatCount, formatNumber, type ValueFormatter } from "../lib/format";
import { clamp } from "../lib/numbers";
import { timeFraction, valueFraction } from "./axes";
import { positionStyle, TooltipRow } from "./ChartTooltip";
import type { ChartSeries, TimeChartProps } from "./chartTypes";
import { columnTime, type GridCell, rankColumn } from "./grid";
import type { SeriesDrawing } from "./seriesDrawing";

const MAX_TOOLTIP_SERIES = 8;

interface CursorProps {
  drawing: SeriesDrawing;
  series: readonly ChartSeries[];
  cell: GridCell;
}

/** Marks the point at the cursor, and traces its line so that it stands out among lines of the same color. */
export function LineHighlight({ drawing, series, cell }: CursorProps): ReactNode {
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
export function SeriesValues({
  drawing,
  series,
  cell,
  formatValue = formatNumber,
  rightAxis,
}: CursorProps & Pick<TimeChartProps, "formatValue" | "rightAxis">): ReactElement {
  const ranked = rankColumn(drawing.tops, cell.column);
  const rank = ranked.findIndex(({ row }) => row === cell.row);
  const first = clamp(rank - MAX_TOOLTIP_SERIES / 2, 0, ranked.length - MAX_TOOLTIP_SERIES);
  const shown = ranked.slice(first, first + MAX_TOOLTIP_SERIES);
  const [upper, lower] = drawing.bandEdges.map((edge) => edge[cell.column]);
  const formatOf = (line: ChartSeries | undefined): ValueFormatter =>
    line?.formatValue ?? (line?.isOnRightAxis ? (rightAxis?.formatValue ?? formatNumber) : formatValue);

  return (
    <>
      {shown.map(({ row }) => (
        <TooltipRow
          key={row}
          name={series[row]?.name ?? ""}
          color={series[row]?.color}
          value={formatOf(series[row])(drawing.values[row]?.[cell.column] ?? 0)}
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
