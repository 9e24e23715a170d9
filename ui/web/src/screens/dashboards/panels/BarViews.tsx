// The bar chart panel and the histogram panel.

import { type ReactElement, useMemo, useState } from "react";
import { CHARACTER_WIDTH, valueAxis } from "../../../charts/axes";
import { cssColor } from "../../../lib/colors";
import { clip, formatCount } from "../../../lib/format";
import { type Bar, type BarGroup, type Bars, toCategoryBars, toHistogramBars } from "../data/bars";
import { ColorKey, colorKeyHeight } from "./ColorKey";
import { type SelectedValue, Selection } from "./Selection";
import { NoData } from "./ValueViews";
import type { ViewProps } from "./viewProps";

const MAX_BARS = 5000;
const LINE_HEIGHT = 16;
const MIN_NAME_WIDTH = 36;
const TICK_SPACING = { horizontal: 110, vertical: 45 };
const LABEL_GAP = 6;
/** The part of a group's width that its bars cover. */
const GROUP_FILL = 0.8;

/** A bar with its extent on the value axis. */
interface PlacedBar extends Bar {
  from: number;
  to: number;
}

/** Stacks positive and negative values separately. */
function placeBars({ bars }: BarGroup, isStacked: boolean): PlacedBar[] {
  const ends = { positive: 0, negative: 0 };
  return bars.map((bar) => {
    const side = bar.value < 0 ? "negative" : "positive";
    const from = isStacked ? ends[side] : 0;
    ends[side] += bar.value;
    return { ...bar, from, to: from + bar.value };
  });
}

function textWidth(texts: string[]): number {
  return texts.reduce((max, text) => Math.max(max, text.length), 0) * CHARACTER_WIDTH + LABEL_GAP;
}

function BarPlot({
  view,
  bars,
  isHorizontal,
}: {
  view: ViewProps;
  bars: Bars;
  isHorizontal: boolean;
}): ReactElement {
  const { title, panel, size } = view;
  const { series, isStacked, bounds, format } = bars;
  const [selection, setSelection] = useState<SelectedValue>();
  if (!bars.groups.some((group) => group.bars.length > 0)) return <NoData panel={panel} />;

  const groups = bars.groups.slice(0, Math.ceil(MAX_BARS / series.length));
  const omitted = bars.groups.length - groups.length;
  const placed = groups.map((group) => placeBars(group, isStacked));
  const labels = groups.map(({ name, label = name }) => label);
  const keyHeight = colorKeyHeight(panel, series, size.width);
  const height = size.height - keyHeight - (omitted > 0 ? LINE_HEIGHT : 0);

  const ends = [0, ...bounds, ...placed.flat().map(({ to }) => to)];
  const intervals = Math.max(
    1,
    Math.floor(isHorizontal ? size.width / TICK_SPACING.horizontal : height / TICK_SPACING.vertical),
  );
  const axis = valueAxis(Math.min(...ends), Math.max(...ends), intervals, format);
  const tickWidth = textWidth(axis.ticks.map(({ label }) => label));

  // The plot area, and the positions of values and groups in it.
  const left = isHorizontal ? Math.min(textWidth(labels), 0.4 * size.width) : tickWidth;
  const right = size.width - (isHorizontal ? tickWidth : 0);
  const top = isHorizontal ? 0 : LINE_HEIGHT;
  const bottom = height - LINE_HEIGHT;
  const [valueStart, valueEnd] = isHorizontal ? [left, right] : [bottom, top];
  const valueAt = (value: number): number =>
    valueStart + ((value - axis.min) / (axis.max - axis.min)) * (valueEnd - valueStart);
  const groupSize = (isHorizontal ? bottom - top : right - left) / groups.length;
  const groupAt = (index: number): number => (isHorizontal ? top : left) + index * groupSize;
  const thickness = (GROUP_FILL * groupSize) / (isStacked ? 1 : series.length);

  // Names are shortened to fit. Times and numbers cannot be, so those that would overlap are skipped.
  const maxLabelWidth = groups[0]?.label === undefined ? MIN_NAME_WIDTH : Infinity;
  const labelSize = isHorizontal ? LINE_HEIGHT - 4 : Math.min(textWidth(labels), maxLabelWidth);
  const labelStride = Math.ceil(labelSize / groupSize);
  const maxLabelLength = Math.floor((isHorizontal ? left : labelStride * groupSize) / CHARACTER_WIDTH);
  const hasLabel = (index: number): boolean =>
    index % labelStride === 0 &&
    (isHorizontal || groupAt(index + 0.5) + labelSize / 2 <= size.width + LABEL_GAP);
  const valueSize = isHorizontal ? LINE_HEIGHT - 4 : textWidth(placed.flat().map(({ text }) => text));
  const hasValues = !isStacked && panel.options?.showValue !== "never" && thickness / GROUP_FILL >= valueSize;

  function renderBar(bar: PlacedBar, index: number): ReactElement {
    const offset =
      groupAt(index) + ((1 - GROUP_FILL) / 2) * groupSize + (isStacked ? 0 : bar.series * thickness);
    const start = Math.min(valueAt(bar.from), valueAt(bar.to));
    const length = Math.abs(valueAt(bar.to) - valueAt(bar.from));
    const box = isHorizontal
      ? { x: start, y: offset, width: length, height: thickness }
      : { x: offset, y: start, width: thickness, height: length };
    const center = offset + thickness / 2;
    const valuePosition = isHorizontal
      ? { x: start + length + 4, y: center }
      : { x: center, y: start - 7, textAnchor: "middle" as const };
    const text = `${groups[index]?.name}, ${series[bar.series]?.name}: ${bar.text}`;
    return (
      <g key={`${index} ${bar.series}`} onPointerUp={() => setSelection({ text, links: bar.getLinks?.() })}>
        <title>{text}</title>
        <rect {...box} fill={cssColor(bar.color)} />
        {hasValues && <text {...valuePosition}>{bar.text}</text>}
      </g>
    );
  }

  function renderLabel(text: string, position: number, isOnLeft: boolean): ReactElement {
    return isOnLeft ? (
      <text key={position} x={left - LABEL_GAP} y={position} textAnchor="end">
        {text}
      </text>
    ) : (
      <text key={position} x={position} y={bottom + LINE_HEIGHT / 2 + 1} textAnchor="middle">
        {text}
      </text>
    );
  }

  const gridLines = axis.ticks.map(({ value }) =>
    isHorizontal ? `M${valueAt(value)},${top}V${bottom}` : `M${left},${valueAt(value)}H${right}`,
  );
  return (
    <>
      <svg className="dashboard-plot" width={size.width} height={height} aria-label={title || "Bar chart"}>
        <path d={gridLines.join("")} />
        {axis.ticks.map(({ value, label }) => renderLabel(label, valueAt(value), !isHorizontal))}
        {labels.map(
          (label, index) =>
            hasLabel(index) && renderLabel(clip(label, maxLabelLength), groupAt(index + 0.5), isHorizontal),
        )}
        {placed.map((group, index) => group.map((bar) => renderBar(bar, index)))}
      </svg>
      {omitted > 0 && <p className="secondary">{formatCount(omitted)} more groups</p>}
      <ColorKey entries={series} height={keyHeight} />
      {selection && <Selection {...selection} onClose={() => setSelection(undefined)} />}
    </>
  );
}

export function BarChartView(view: ViewProps): ReactElement {
  const { frames, panel, timeZone, size } = view;
  const bars = useMemo(() => toCategoryBars(frames, panel, timeZone), [frames, panel, timeZone]);
  const { orientation = "auto" } = panel.options ?? {};
  const isHorizontal = orientation === "auto" ? size.width < size.height : orientation === "horizontal";
  return <BarPlot {...{ view, bars, isHorizontal }} />;
}

export function HistogramView(view: ViewProps): ReactElement {
  const { frames, panel, timeZone, queries } = view;
  const isBuckets =
    queries.every(({ format }) => format === "heatmap") &&
    frames.every(({ fields }) => fields.some(({ labels }) => labels?.le));
  const bars = useMemo(
    () => toHistogramBars(frames, panel, timeZone, isBuckets),
    [frames, panel, timeZone, isBuckets],
  );
  return <BarPlot view={view} bars={bars} isHorizontal={false} />;
}
